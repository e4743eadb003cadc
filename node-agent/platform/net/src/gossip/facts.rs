//! The metadata that a member publishes about itself, and its encoding. Pure.
//!
//! Each field is a key with a text value. Members ignore unknown keys, and treat a missing or unreadable value as
//! unset. Later versions may therefore add keys, but must not change the meaning of a key.

use std::fmt::Display;

/// Metadata that a member publishes about itself to all other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Whether the member is joining, up or leaving.
    pub state: Lifecycle,
    /// Version of the member's binary.
    pub version: String,
    /// Address of the member's Raft port, as `host:port`.
    pub peer_address: String,
    /// Address of the member's admin API, as `host:port`.
    pub admin_address: String,
    /// UUID of the member's Raft group.
    pub group_id: Option<String>,
    /// The member's Raft node id.
    pub node_id: Option<u64>,
    /// The member's Raft role, such as `leader`.
    pub role: String,
    /// The member's current Raft term.
    pub term: u64,
    /// Node id of the leader, if the member knows one.
    pub leader: Option<u64>,
    /// Last log index that the member has applied. It is published every 10 seconds, or together with another change.
    pub applied_index: u64,
}

/// Lifecycle phase that a member reports for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lifecycle {
    /// The member has started but does not serve yet.
    #[default]
    Joining,
    /// The member serves.
    Up,
    /// The member is shutting down gracefully.
    Leaving,
}

/// Everything that a member publishes: its own metadata and its view of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) facts: Facts,
    /// Hash of the names of the members that this member considers up.
    pub(crate) sees: String,
    /// Members that are alive, but from which this member receives no datagrams directly.
    pub(crate) unheard: Vec<String>,
}

impl Published {
    /// Encodes the metadata as key-value pairs. An unset field has an empty value.
    pub(crate) fn write(&self) -> [(&'static str, String); 12] {
        let facts = &self.facts;
        let state = match facts.state {
            Lifecycle::Joining => "joining",
            Lifecycle::Up => "up",
            Lifecycle::Leaving => "leaving",
        };
        let values = [
            (STATE, state.to_owned()),
            ("version", facts.version.clone()),
            ("peer", facts.peer_address.clone()),
            ("admin", facts.admin_address.clone()),
            ("group", text(facts.group_id.as_ref())),
            ("node", text(facts.node_id)),
            ("role", facts.role.clone()),
            ("term", text(Some(facts.term).filter(|term| *term > 0))),
            ("leader", text(facts.leader)),
            (
                "applied",
                text(Some(facts.applied_index).filter(|index| *index > 0)),
            ),
            ("sees", self.sees.clone()),
            ("unheard", self.unheard_text()),
        ];
        values.map(|(key, value)| (key, if is_readable(&value) { value } else { String::new() }))
    }

    /// Decodes the metadata. Returns `None` until the member has published any.
    pub(crate) fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let value = |key| value(key).filter(|value| !value.is_empty() && is_readable(value));
        let text = |key| value(key).unwrap_or_default().to_owned();
        let state = match value(STATE)? {
            "joining" => Lifecycle::Joining,
            "leaving" => Lifecycle::Leaving,
            // An unknown state from a later version counts as up, since the member is evidently alive.
            _ => Lifecycle::Up,
        };
        let facts = Facts {
            state,
            version: text("version"),
            peer_address: text("peer"),
            admin_address: text("admin"),
            group_id: value("group").map(str::to_owned),
            node_id: number(value("node")),
            role: text("role"),
            term: number(value("term")).unwrap_or_default(),
            leader: number(value("leader")),
            applied_index: number(value("applied")).unwrap_or_default(),
        };
        let unheard = value("unheard").unwrap_or_default().split(' ');
        Some(Self {
            facts,
            sees: text("sees"),
            unheard: unheard.filter(|name| is_name(name)).map(str::to_owned).collect(),
        })
    }

    /// Lists as many unreachable members as fit into a value. A truncated list still shows the problem.
    fn unheard_text(&self) -> String {
        let mut names = String::new();
        for name in &self.unheard {
            if names.len() + 1 + name.len() > VALUE_BYTES_MAX {
                break;
            }
            if !names.is_empty() {
                names.push(' ');
            }
            names.push_str(name);
        }
        names
    }
}

/// Whether `name` is a valid member name. Names appear in space-separated lists and are shown to users.
pub(crate) fn is_name(name: &str) -> bool {
    let forbidden = |char: char| char.is_whitespace() || char.is_control();
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(forbidden)
}

/// Whether a value is within the size limit and safe to display.
fn is_readable(value: &str) -> bool {
    value.len() <= VALUE_BYTES_MAX && !value.contains(char::is_control)
}

fn number(value: Option<&str>) -> Option<u64> {
    value?.parse().ok()
}

fn text(value: Option<impl Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// The only key that every member always publishes.
const STATE: &str = "state";

/// Maximum length of a member name, which equals the limit for names of Kubernetes objects.
pub(crate) const NAME_BYTES_MAX: usize = 253;

/// Maximum size of a value: room for four names of maximum length.
const VALUE_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn full() -> Published {
        Published {
            facts: Facts {
                state: Lifecycle::Up,
                version: "0.1.0".to_owned(),
                peer_address: "10.0.0.1:9300".to_owned(),
                admin_address: "10.0.0.1:9400".to_owned(),
                group_id: Some("5e1f".to_owned()),
                node_id: Some(3),
                role: "follower".to_owned(),
                term: 7,
                leader: Some(1),
                applied_index: 1200,
            },
            sees: "ab12cd34".to_owned(),
            unheard: vec!["a".to_owned(), "b".to_owned()],
        }
    }

    fn read(values: &BTreeMap<&str, String>) -> Option<Published> {
        Published::read(|key| values.get(key).map(String::as_str))
    }

    /// Members of different versions gossip with each other, so a key must keep its name and meaning.
    #[test]
    fn keys_and_values_stay() {
        let written = full().write().map(|(key, value)| format!("{key}={value}"));
        let expected = [
            "state=up",
            "version=0.1.0",
            "peer=10.0.0.1:9300",
            "admin=10.0.0.1:9400",
            "group=5e1f",
            "node=3",
            "role=follower",
            "term=7",
            "leader=1",
            "applied=1200",
            "sees=ab12cd34",
            "unheard=a b",
        ];
        assert_eq!(written, expected);
        assert_eq!(read(&BTreeMap::from(full().write())), Some(full()));

        let nothing = Published::default();
        let said: Vec<_> = nothing
            .write()
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .collect();
        assert_eq!(said, [("state", "joining".to_owned())]);
        assert_eq!(read(&BTreeMap::from(nothing.write())), Some(nothing));
    }

    #[test]
    fn what_cannot_be_read_is_left_out() {
        let mut values = BTreeMap::from(full().write());
        values.insert("a key of later versions", "1".to_owned());
        assert_eq!(read(&values), Some(full()));

        values.insert("state", "napping".to_owned());
        values.insert("node", "three".to_owned());
        values.insert("role", "x".repeat(VALUE_BYTES_MAX + 1));
        values.insert("admin", "\u{1b}[2J".to_owned());
        let mut expected = full();
        expected.facts.node_id = None;
        expected.facts.role.clear();
        expected.facts.admin_address.clear();
        assert_eq!(read(&values), Some(expected));

        values.remove("state");
        assert_eq!(read(&values), None);
    }

    #[test]
    fn a_long_list_of_names_is_cut_between_two() {
        let published = Published {
            unheard: vec!["n".repeat(NAME_BYTES_MAX); 9],
            ..Published::default()
        };
        let read = read(&BTreeMap::from(published.write())).unwrap();
        assert_eq!(read.unheard, published.unheard[..4]);
    }
}
