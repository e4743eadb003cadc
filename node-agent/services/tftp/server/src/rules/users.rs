//! The users who can log in over HTTP, with their passwords.

use std::collections::BTreeMap;
use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// How the password hashes of `htpasswd` and `crypt` start.
const HASH_PREFIXES: [&str; 8] = ["$apr1$", "$2y$", "$2b$", "$2a$", "$5$", "$6$", "{SHA}", "{SSHA}"];

/// The content of a users file.
pub struct Users {
    /// The SHA-256 of each password, by the user's name in lower case. Hashes have one length, so comparing them takes
    /// constant time.
    passwords: BTreeMap<String, [u8; 32]>,
}

impl Users {
    /// Parses lines of the form `NAME:PASSWORD` in UTF-8. Empty lines, lines that start with `#`, and spaces around
    /// names and passwords are ignored. Letter case counts only in passwords.
    ///
    /// # Errors
    /// When a line is invalid or repeats a user. The message has the line's number, but none of its text.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let mut passwords = BTreeMap::new();
        for (number, line) in (1..).zip(bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii)) {
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let (name, password) = parse_line(line).map_err(|why| format!("line {number}: {why}"))?;
            if passwords
                .insert(name.to_ascii_lowercase(), Sha256::digest(password).into())
                .is_some()
            {
                return Err(format!("line {number}: an earlier line has the same user"));
            }
        }
        Ok(Self { passwords })
    }

    /// Whether `password` is that of `user`.
    pub fn verify(&self, user: &str, password: &[u8]) -> bool {
        let sent: [u8; 32] = Sha256::digest(password).into();
        let known = self.passwords.get(&user.to_ascii_lowercase());
        known.is_some_and(|known| known.ct_eq(&sent).into())
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Users({})", self.passwords.len())
    }
}

fn parse_line(line: &[u8]) -> Result<(&str, &str), &'static str> {
    let line = str::from_utf8(line).map_err(|_| "it is not text in UTF-8")?;
    let (name, password) = line.split_once(':').unwrap_or_default();
    let (name, password) = (name.trim_ascii(), password.trim_ascii());
    if name.is_empty() || password.is_empty() {
        return Err("write NAME:PASSWORD");
    }
    // Otherwise the hash would silently become the password.
    if HASH_PREFIXES.iter().any(|prefix| password.starts_with(prefix)) {
        return Err("it has a password hash: write the password itself");
    }
    Ok((name, password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_users_own_password_is_accepted() {
        let users = Users::parse("# phones\r\nAABB: pa:ß #1 \r\n\r\nother:x".as_bytes()).unwrap();
        assert!(users.verify("aaBB", "pa:ß #1".as_bytes()));
        for (user, password) in [("aabb", "PA:ß #1"), ("aabb", "x"), ("aabb", ""), ("unknown", "x")] {
            assert!(!users.verify(user, password.as_bytes()), "{user}:{password}");
        }
    }

    #[test]
    fn errors_name_the_line_and_no_password() {
        for line in [
            &b"secret"[..],
            b":secret",
            b"secret:",
            b"A:secret",
            b"b:$apr1$secret",
            b"b:secret\xff",
        ] {
            let error = Users::parse(&[b"a:x\n", line].concat()).unwrap_err();
            assert!(
                error.starts_with("line 2: ") && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
