//! Directory listings, filtered by what the requesting client may download.

use std::net::IpAddr;

use tftp_core::path::FilePath;

use super::lookup::authenticate;
use super::{BodySource, Found, HttpServer};
use crate::http::message::{Entry, HttpResponse, Request, Status, listing};
use crate::rules::names::Resolution;
use crate::rules::names::map_file::NameRequest;

/// Maximum number of entries in a listing. A listing is also truncated after this many files hidden by name rules.
const LISTED_MAX: usize = 10_000;
/// Maximum total length of the names in a listing, in bytes. The HTML page can be nine times as large, because each
/// name is escaped once as a link and once as text.
const NAME_BYTES_MAX: usize = 1 << 20;

impl HttpServer {
    /// Builds the response if listings are enabled and the request names a directory. `path` is the name after the name
    /// rules were applied.
    pub(super) fn list(&self, request: &Request, client: IpAddr, path: Option<&FilePath>) -> Option<Found> {
        let settings = self.controls.settings();
        let http = settings.declared.http.as_ref();
        if !http.is_some_and(|http| http.limits.list_directories) {
            return None;
        }
        let is_root = request.name.trim_matches('/').is_empty();
        let name = if is_root {
            String::new()
        } else {
            format!("{}/", path?)
        };
        let login = authenticate(&settings.naming, request);
        let (entries, is_cut) = self.entries(&name, |path, rest| {
            let name = format!("{}/{rest}", request.name.trim_end_matches('/'));
            let asked = NameRequest::read(&name, client, true);
            let named = self
                .replica
                .local(|state| settings.naming.resolve(state, asked, &login, &[], &mut |_| {}));
            matches!(named, Resolution::File(file, _) if file == *path)
        });
        if !is_root && entries.is_empty() {
            return None;
        }
        if !request.name.ends_with('/') {
            return Some(Err(HttpResponse::moved(&request.target)));
        }
        let page = listing(&name, entries, is_cut).into_bytes();
        let busy = "the server is busy with other directory listings: try again later";
        Some(match settings.naming.memory.try_hold(page) {
            Some(page) => Ok((
                HttpResponse::page(page.len() as u64),
                BodySource::Memory(page, None),
            )),
            None => Err(HttpResponse::text(Status::SERVICE_UNAVAILABLE, busy)),
        })
    }

    /// Lists the direct children of directory `name`, which is empty or ends with a slash. Also returns whether a limit
    /// truncated the list. `may_have` receives a file's path and its name relative to the directory, and returns
    /// whether the client may download it.
    fn entries(&self, name: &str, may_have: impl Fn(&FilePath, &str) -> bool) -> (Vec<Entry>, bool) {
        let (mut entries, mut refused, mut bytes) = (Vec::new(), 0, 0);
        let mut after = name.to_owned();
        loop {
            // Lock the state for one name at a time. Holding the lock while the rules run for thousands of names would
            // block applying the Raft log.
            let next = self.replica.local(|state| {
                let next = state.files_after(&after).next();
                next.map(|(path, file)| (path.clone(), file.size))
            });
            let Some((path, size)) = next.filter(|(path, _)| path.as_str().starts_with(name)) else {
                return (entries, false);
            };
            if entries.len() == LISTED_MAX || refused == LISTED_MAX || bytes >= NAME_BYTES_MAX {
                return (entries, true);
            }
            path.as_str().clone_into(&mut after);
            let rest = &path.as_str()[name.len()..];
            if !may_have(&path, rest) {
                refused += 1;
                continue;
            }
            bytes += rest.len();
            entries.push(match rest.split_once('/') {
                Some((directory, _)) => {
                    // Skips the other files of that directory.
                    after = after.max(format!("{name}{directory}/{}", char::MAX));
                    Entry::Directory(directory.to_owned())
                }
                None => Entry::File(rest.to_owned(), size),
            });
        }
    }
}
