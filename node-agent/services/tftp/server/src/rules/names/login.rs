//! Who a client has proved to be, for the name rules that admit only some users. Pure.

use std::cell::Cell;

/// Stands for every user in a rule's list of users.
const ANY_USER: &str = "*";

/// The user of one request. The default is a client without valid credentials, such as any TFTP client.
#[derive(Debug, Default)]
pub struct Login {
    user: Option<String>,
    /// For each further set of rules that has its own users file, the login by that file.
    pub(crate) of_guards: Vec<Option<Self>>,
    is_insufficient: Cell<bool>,
}

impl Login {
    /// A client that has sent the password of `user`.
    #[must_use]
    pub fn of(user: &str) -> Self {
        Self {
            user: Some(user.to_owned()),
            ..Self::default()
        }
    }

    /// Whether the client has sent no valid credentials.
    pub fn is_anonymous(&self) -> bool {
        self.user.is_none() && self.of_guards.iter().flatten().all(Self::is_anonymous)
    }

    /// Whether a rule has refused the request because of its user.
    pub fn is_insufficient(&self) -> bool {
        self.is_insufficient.get() || self.of_guards.iter().flatten().any(Self::is_insufficient)
    }

    /// Returns whether a rule with these `users` admits the client, and records a refusal. `expand` inserts the
    /// pattern's capture groups into a user's name.
    pub(super) fn check(&self, users: &[String], expand: impl Fn(&str) -> String) -> bool {
        // Letter case is ignored, because phones spell their MAC address in either.
        let is_admitted = self.user.as_ref().is_some_and(|user| {
            let mut listed = users.iter();
            listed.any(|listed| listed == ANY_USER || expand(listed).eq_ignore_ascii_case(user))
        });
        self.is_insufficient.set(self.is_insufficient() || !is_admitted);
        is_admitted
    }
}
