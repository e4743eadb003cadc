//! The access rules that a backup names outside its encrypted configuration, and their comparison. Pure.

use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// An option or rule that keeps some clients from some data. Backups store it as JSON, so it must hold no secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Restriction {
    /// Identifies it, in words without control characters.
    pub name: String,
    /// Whom a name rule keeps out. `None` for other restrictions, and in older backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<RefusedClients>,
}

/// The clients that a name rule refuses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedClients {
    /// Their CIDRs; empty for all clients.
    pub from: Vec<String>,
    /// The users whom the rule admits nevertheless. `*` is any user.
    pub except: Vec<String>,
}

impl Restriction {
    /// A restriction that is compared only by its name.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            clients: None,
        }
    }

    /// Whether `others` keep out every client that this one does. Where the clients are unknown, the name decides.
    pub fn is_kept_by(&self, others: &[Self]) -> bool {
        let is_refused = |network: Option<&String>| {
            let mut namesakes = others.iter().filter(|other| other.name == self.name);
            namesakes.any(|other| {
                let both = self.clients.as_ref().zip(other.clients.as_ref());
                both.is_none_or(|(own, other)| {
                    other.covers(network) && other.except.iter().all(|user| own.admits(user))
                })
            })
        };
        match self.clients.as_ref().filter(|clients| !clients.from.is_empty()) {
            Some(clients) => clients.from.iter().map(Some).all(is_refused),
            None => is_refused(None),
        }
    }

    /// Those of `rules` that `kept` lacks or weakens, sorted and without duplicates.
    pub fn lost(mut rules: Vec<Self>, kept: &[Self]) -> Vec<Self> {
        rules.retain(|rule| !rule.is_kept_by(kept));
        rules.sort();
        rules.dedup();
        rules
    }

    /// Describes `rules` in one printable phrase.
    pub fn list(rules: &[Self]) -> String {
        base::printable(&Vec::from_iter(rules.iter().map(Self::to_string)).join(" and "))
    }
}

impl RefusedClients {
    /// `None` stands for all clients.
    fn covers(&self, network: Option<&String>) -> bool {
        let contains = |outer: &String, inner: &String| match (outer.parse::<IpNet>(), inner.parse::<IpNet>())
        {
            (Ok(outer), Ok(inner)) => outer.contains(&inner),
            _ => outer == inner,
        };
        self.from.is_empty()
            || network.is_some_and(|inner| self.from.iter().any(|outer| contains(outer, inner)))
    }

    fn admits(&self, user: &str) -> bool {
        self.except.iter().any(|own| own == "*" || own == user)
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        let Some(RefusedClients { from, except }) = &self.clients else {
            return Ok(());
        };
        match from.is_empty() {
            true => write!(f, " (refusing all clients")?,
            false => write!(f, " (refusing {}", from.join(", "))?,
        }
        if !except.is_empty() {
            write!(f, " except the users {}", except.join(", "))?;
        }
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rule with these networks and users.
    fn rule(words: &str) -> Restriction {
        let (from, except) = words
            .split_whitespace()
            .map(str::to_owned)
            .partition(|word| word.contains('/'));
        Restriction {
            clients: Some(RefusedClients { from, except }),
            ..Restriction::named("a rule")
        }
    }

    #[test]
    fn rule_is_kept_by_stricter_rules_and_not_by_weaker_ones() {
        for (weaker, stricter) in [
            ("10.0.0.0/8", ""),
            ("10.1.0.0/16", "10.0.0.0/8"),
            ("10.0.0.0/8", "10.0.0.0/8 fd00::/8"),
            ("a", ""),
            ("a b", "a"),
            ("*", "a"),
        ] {
            assert!(rule(weaker).is_kept_by(&[rule(weaker)]), "{weaker}");
            assert!(rule(weaker).is_kept_by(&[rule(stricter)]), "{weaker}");
            assert!(!rule(stricter).is_kept_by(&[rule(weaker)]), "{weaker}");
        }
        assert!(rule("10.0.0.0/8 fd00::/8").is_kept_by(&[rule("fd00::/8"), rule("10.0.0.0/8")]));
    }

    #[test]
    fn rule_of_an_older_backup_is_compared_by_its_name() {
        assert!(Restriction::named("a rule").is_kept_by(&[rule("a")]));
        assert!(!Restriction::named("another").is_kept_by(&[rule("")]));
    }
}
