//! The credentials of Basic authentication (RFC 7617).

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// The value of `WWW-Authenticate`. It has no `charset`, because some embedded clients parse only the realm.
pub(super) const CHALLENGE: &str = "Basic realm=\"Quorate\"";

/// A user's name and password, as a client has sent them.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: String,
}

impl Credentials {
    /// Parses the value of `Authorization`. `None` if it is invalid or has another scheme.
    pub(super) fn parse(value: &str) -> Option<Self> {
        let (_, encoded) = value
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
        let bytes = STANDARD_NO_PAD
            .decode(encoded.trim_ascii().trim_end_matches('='))
            .ok()?;
        // RFC 7617 appendix B.2: older clients encode credentials in ISO 8859-1.
        let text = String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        let (user, password) = text.split_once(':')?;
        Some(Self {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }
}

impl fmt::Debug for Credentials {
    /// Leaves out the name too, because people type passwords into the wrong field.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_clients_send_them() {
        for (value, expected) in [
            // RFC 7617 §2 and §2.1.
            ("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", Some("Aladdin/open sesame")),
            ("Basic dGVzdDoxMjPCow==", Some("test/123£")),
            ("basic  dGVzdDoxMjOj", Some("test/123£")),
            ("BASIC YTpiOmM", Some("a/b:c")),
            ("Basic YQ==", None),
            ("Basic !", None),
            ("Bearer YTpi", None),
        ] {
            let parsed = Credentials::parse(value).map(|sent| format!("{}/{}", sent.user, sent.password));
            assert_eq!(parsed.as_deref(), expected, "{value}");
        }
    }
}
