//! Human-readable descriptions of commands, for log listings and error messages. They never include values.

use replication::EntrySummary;

use crate::alarms::ALARMS_MAX;
use crate::journal::JOURNALS_MAX;
use crate::legacy::LEASES_MAX;
use crate::logs::SERVERS_MAX;
use crate::{Change, Command};

pub(crate) fn command(command: &Command) -> EntrySummary {
    let Command::Batch(requests) = command;
    EntrySummary::of(requests.iter().map(|request| change(&request.change)))
}

impl Change {
    /// The error message for [`Outcome::Full`](crate::Outcome::Full): which limit the change reached, and what the
    /// client can do.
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
            Self::Extract { .. } | Self::ExtractAt { .. } => {
                (SERVERS_MAX, "server logs", "use the name of a known server")
            }
            Self::RaiseAlarm(_) => (ALARMS_MAX, "alarms", "disarm one"),
            // The client reused the ID of a different request, which had reached a limit.
            _ => {
                return "the earlier request with this ID reached a limit of the store: nothing was changed"
                    .to_owned();
            }
        };
        format!("the store has reached its limit of {count} {things}: {advice}")
    }
}

/// The name of the operation, and the key, journal or server that it affects.
fn change(change: &Change) -> (&'static str, Option<&str>) {
    match change {
        Change::Set { key, .. } => ("put", Some(key)),
        Change::SetFor { key, .. } => ("put with a TTL or lease", Some(key)),
        Change::Delete { key } => ("delete", Some(key)),
        Change::Swap { key, .. } | Change::SwapFor { key, .. } => ("swap", Some(key)),
        Change::Open { .. } | Change::OpenAbove { .. } => ("open a session", None),
        Change::Cancel => ("cancel a request", None),
        Change::Merge { .. } | Change::MergeFor { .. } => ("merge offline writes", None),
        Change::Extract { server, .. } | Change::ExtractAt { server, .. } => {
            ("extract log lines", Some(server))
        }
        Change::Transact(_) | Change::Txn(_) => ("transaction", None),
        Change::KeepPast { .. } => ("enable MVCC history", None),
        Change::KeepDeleted => ("keep deleted values in the history", None),
        Change::BeginFormat19 => ("begin log format 19", None),
        Change::Compact { .. } => ("compact", None),
        Change::Grant { .. } | Change::GrantAs { .. } | Change::OpenLease(_) => ("grant a lease", None),
        Change::ExpireLeases(_) => ("expire leases", None),
        Change::Trim { .. } => ("evict old revisions", None),
        Change::Auth(_) => ("change users or roles", None),
        Change::RaiseAlarm(_) => ("raise an alarm", None),
        Change::DisarmAlarm(_) => ("disarm an alarm", None),
        Change::KeepAlive { .. } => ("renew a lease", None),
        Change::Revoke { .. } => ("revoke a lease", None),
        Change::Expire => ("expire keys and leases", None),
        Change::Append { journal, .. } => ("append to a journal", Some(journal)),
        Change::RemoveJournal { journal } => ("remove a journal", Some(journal)),
        Change::Mirror(_) => ("mirror the upstream group", None),
        Change::By { change: inner, .. }
        | Change::Guarded { change: inner, .. }
        | Change::AsUser { change: inner, .. }
        | Change::AsLeaseUser { change: inner, .. } => self::change(inner),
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
