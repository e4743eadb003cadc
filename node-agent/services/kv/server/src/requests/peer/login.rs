//! A login that an edge cache forwards to a member. A wire format between versions: only append variants.

use serde::{Deserialize, Serialize};

/// A password or a token. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// A client's request for a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The name of a user, or of an entry in the tokens file.
    pub name: String,
    /// The user's password, or the entry's token.
    pub password: Secret,
    /// The client's IP address, for the audit log.
    pub from: String,
}

/// A member's response to a [`Login`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginOutcome {
    /// The client's token.
    Token(Secret),
    /// Authentication is not enabled.
    Disabled,
    /// The name or the password is wrong.
    WrongPassword,
    /// The member cannot decide now, for this reason.
    Unavailable(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::peer::{PeerRequest, PeerResponse, encode};

    #[test]
    fn golden_bytes() {
        let login = PeerRequest::Login(Login {
            name: "n".into(),
            password: Secret("pw".into()),
            from: "f".into(),
        });
        assert_eq!(&encode(&login)[..], b"\x0b\x01n\x02pw\x01f");
        assert!(!format!("{login:?}").contains("pw"));
        let outcomes = [
            LoginOutcome::Token(Secret("t".into())),
            LoginOutcome::Disabled,
            LoginOutcome::WrongPassword,
            LoginOutcome::Unavailable("u".into()),
        ];
        assert_eq!(
            &encode(&outcomes.map(PeerResponse::Login))[..],
            b"\x07\0\x01t\x07\x01\x07\x02\x07\x03\x01u"
        );
    }
}
