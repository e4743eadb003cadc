//! What the page shows beside the member's own status: the answers of the other members, and the end of the
//! log. Both are looked up when somebody opens the page, at most once a second however many do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_client::AdminClient;
use futures::future::join_all;
use operator_api::MemberStatus;
use operator_api::admin::GroupMember;
use replication::{NodeId, RecentEntry};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::admin::Admin;

/// Log entries that are shown.
pub(super) const ENTRIES_SHOWN: u64 = 20;
/// Another look within this time gets the same answers.
const ANSWERS_COUNT_FOR: Duration = Duration::from_secs(1);
/// How long the page waits for a member. Members answer at once, and one that hangs must not hold up the page.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// What another member said of itself.
#[derive(Debug, Clone)]
pub(super) enum Answer {
    /// It answered.
    Status(Box<MemberStatus>),
    /// It did not answer, for the first time in a row at this moment. Nobody asked it before somebody looked.
    Silent(Instant),
}

/// What was found when somebody last looked.
pub(super) struct Looked {
    at: Instant,
    /// The other members' answers by node id.
    pub(super) answers: BTreeMap<NodeId, Answer>,
    /// The youngest log entries, the newest first, or why they cannot be read.
    pub(super) log: Result<Vec<RecentEntry>, String>,
}

/// Looks around on behalf of all who have the page open.
#[derive(Default)]
pub(super) struct Outlook(Mutex<Option<(AdminClient, Arc<Looked>)>>);

impl Outlook {
    /// The answers of the other members among `members`, and the end of this member's log.
    pub(super) async fn look(
        &self,
        admin: &Admin,
        own: &MemberStatus,
        members: &[GroupMember],
    ) -> Arc<Looked> {
        let mut last = self.0.lock().await;
        let (client, before) = match &*last {
            Some((_, looked)) if looked.at.elapsed() < ANSWERS_COUNT_FOR => return looked.clone(),
            Some((client, looked)) => (client.clone(), Some(looked.clone())),
            None => (AdminClient::new("", None), None),
        };
        let others = members
            .iter()
            .filter(|member| Some(member.node_id) != own.node_id);
        let answers = others.map(|member| {
            let client = client.at(&member.admin_address);
            async move {
                let status = timeout(ANSWER_TIMEOUT, client.status()).await;
                let status = status.ok().and_then(Result::ok);
                // Another program may have taken the port of a member that is down.
                (
                    member.node_id,
                    status.filter(|status| {
                        status.node_id == Some(member.node_id) && status.service == own.service
                    }),
                )
            }
        });
        let (answers, log) = tokio::join!(join_all(answers), admin.control.recent(ENTRIES_SHOWN));
        let answers = answers.into_iter().map(|(id, status)| {
            let answer = match (status, before.as_ref().and_then(|before| before.answers.get(&id))) {
                (Some(status), _) => Answer::Status(Box::new(status)),
                (None, Some(Answer::Silent(since))) => Answer::Silent(*since),
                (None, _) => Answer::Silent(Instant::now()),
            };
            (id, answer)
        });
        let looked = Arc::new(Looked {
            at: Instant::now(),
            answers: answers.collect(),
            log: log.map_err(|error| error.to_string()),
        });
        *last = Some((client, looked.clone()));
        looked
    }
}
