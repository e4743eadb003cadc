//! Commands in words, for people who look at the log or read a refusal. Values stay out of them.

use replication::Words;

use crate::journal::JOURNALS_MAX;
use crate::leases::LEASES_MAX;
use crate::logs::SERVERS_MAX;
use crate::{Change, Command};

pub(crate) fn command(command: &Command) -> Words {
    let Command::Batch(requests) = command;
    Words::of(requests.iter().map(|request| change(&request.change)))
}

impl Change {
    /// Which limit the change has reached if its outcome is `Full`, and what the client can do.
    #[must_use]
    pub fn limit_reached(&self) -> String {
        let (count, things, advice) = match self {
            Self::Append { .. } => (
                JOURNALS_MAX,
                "journals",
                "remove one, or append to an existing one",
            ),
            Self::Grant { .. } | Self::GrantAs { .. } => {
                (LEASES_MAX, "leases", "revoke one, or let keys share a lease")
            }
            Self::Extract { .. } => (SERVERS_MAX, "server logs", "use the name of a known server"),
            // A client reused the number of a request that had reached a limit.
            _ => return "the request of this number reached a limit: nothing was done".to_owned(),
        };
        format!("the store has reached its limit of {count} {things}: {advice}")
    }
}

/// What a change does, and the name of the key, journal or server that it does it to.
fn change(change: &Change) -> (&'static str, Option<&str>) {
    match change {
        Change::Set { key, .. } => ("put", Some(key)),
        Change::SetFor { key, .. } => ("put for a time", Some(key)),
        Change::Delete { key } => ("delete", Some(key)),
        Change::Swap { key, .. } | Change::SwapFor { key, .. } => ("swap", Some(key)),
        Change::Open { .. } => ("open a session", None),
        Change::Cancel => ("cancel a request", None),
        Change::Merge { .. } | Change::MergeFor { .. } => ("merge remembered writes", None),
        Change::Extract { server, .. } => ("hand out new records", Some(server)),
        Change::Transact(_) | Change::Txn(_) => ("transaction", None),
        Change::KeepPast { .. } => ("keep old revisions", None),
        Change::Compact { .. } => ("forget old revisions", None),
        Change::Grant { .. } | Change::GrantAs { .. } => ("grant a lease", None),
        Change::KeepAlive { .. } => ("renew a lease", None),
        Change::Revoke { .. } => ("end a lease", None),
        Change::Expire => ("remove what has expired", None),
        Change::Append { journal, .. } => ("append to a journal", Some(journal)),
        Change::RemoveJournal { journal } => ("remove a journal", Some(journal)),
        Change::Mirror(_) => ("copy from the group", None),
        Change::By { change: inner, .. } | Change::Guarded { change: inner, .. } => self::change(inner),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Caller, Request};

    #[test]
    fn reached_limit_is_named_with_its_number() {
        let (journal, value) = ("j".into(), "e".into());
        let append = Change::Append { journal, value };
        assert!(append.limit_reached().contains("limit of 1024 journals"));
        assert!(
            Change::Grant { ttl_ms: 1 }
                .limit_reached()
                .contains("limit of 65536 leases")
        );
    }

    #[test]
    fn keys_are_named_and_values_are_not() {
        let request = |change| Request {
            session: 0,
            seq: 0,
            floor: 0,
            change,
        };
        let put = Change::Set {
            key: "greeting".into(),
            value: "secret".into(),
        };
        let swap = Change::By {
            caller: Caller::default(),
            change: Box::new(Change::Swap {
                key: "door".into(),
                old: "secret".into(),
                new: "secret".into(),
            }),
        };
        let words = command(&Command::Batch(vec![request(put), request(swap)]));
        assert_eq!((&*words.what, &*words.names), ("put, swap", "greeting, door"));
    }
}
