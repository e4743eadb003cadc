//! Finds the file for an HTTP request: authenticates the client, applies the name rules, and tries index files.

use std::net::IpAddr;

use tftp_core::path::FilePath;

use super::HttpServer;
use crate::http::message::{HttpResponse, Request, Status};
use crate::rules::Naming;
use crate::rules::names::map_file::NameRequest;
use crate::rules::names::{Login, Resolution};

/// The file that is served for its directory.
const INDEX: &str = "index.html";

impl HttpServer {
    /// Resolves the request's name, or else the index file of the directory with that name. The templates that have
    /// `declined` the request count as missing.
    ///
    /// # Errors
    /// The response, when the client must log in or add a slash to the name.
    pub(super) fn look_up(
        &self,
        naming: &Naming,
        request: &Request,
        client: IpAddr,
        declined: &[FilePath],
    ) -> Result<Resolution, HttpResponse> {
        let login = authenticate(naming, request);
        let resolve = |name: &str| {
            let asked = NameRequest::read(name, client, true);
            self.replica
                .local(|state| naming.resolve(state, asked, &login, declined, &mut |_| {}))
                .unless_uncached(|path| self.files.is_upstream(path))
        };
        let named = resolve(&request.name);
        check_login(&login, request)?;
        if !matches!(named, Resolution::Missing(_)) {
            return Ok(named);
        }
        let index = resolve(&format!("{}/{INDEX}", request.name.trim_end_matches('/')));
        // A rule with a fallback for all names leads to a file that is no index. Templates may be `index.html.j2`.
        let is_index = matches!(&index, Resolution::File(path, _)
            if path.as_str().rsplit('/').next().is_some_and(|name| name.starts_with(INDEX)));
        match (request.name.ends_with('/'), is_index) {
            (true, true) => Ok(index),
            // A browser sends its password for a listing only after a challenge.
            (true, false) if login.is_anonymous() => check_login(&login, request).map(|()| named),
            (false, true) => Err(HttpResponse::moved(&request.target)),
            (_, false) => Ok(named),
        }
    }
}

/// Verifies the request's credentials.
pub(super) fn authenticate(naming: &Naming, request: &Request) -> Login {
    let sent = request.credentials.as_ref();
    sent.map(|sent| naming.log_in(&sent.user, sent.password.as_bytes()))
        .unwrap_or_default()
}

/// Fails with the response if a rule has refused the request because of its user (RFC 9110 §15.5.2 and §15.5.4).
pub(super) fn check_login(login: &Login, request: &Request) -> Result<(), HttpResponse> {
    if !login.is_insufficient() {
        return Ok(());
    }
    let (status, text) = match (login.is_anonymous(), &request.credentials) {
        (false, _) => (Status::FORBIDDEN, "this user has no access to this file"),
        (true, Some(_)) => (Status::UNAUTHORIZED, "the user name or the password is wrong"),
        (true, None) => (
            Status::UNAUTHORIZED,
            "this file needs a user name and a password (Basic authentication)",
        ),
    };
    Err(HttpResponse::text(status, text))
}
