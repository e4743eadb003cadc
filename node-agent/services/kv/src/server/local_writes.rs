//! Writes with `consistent=false`: if there is no quorum in time, this member accepts and remembers them.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use kv_api::{Answer, Refusal, Value};

use super::Context;
use super::answers::{answer, merged};
use super::cache::Cache;
use super::deadline::{Deadline, reached};
use super::outbox::Room;
use super::perform::Client;
use super::writes::{Identity, Settled};
use crate::outbox::{self, Draft};
use crate::state::{Change, KvState, Lifetime, Outcome, Owner, Policy};

/// How long a write waits for a quorum before this member remembers it.
const REMEMBER_AFTER: Duration = Duration::from_millis(50);

/// The result of asking a quorum for a while.
enum Tried {
    Settled(Outcome, Identity),
    /// No answer came in time. The request may still be ordered under this number.
    GivenUp(Option<Identity>),
}

impl Context {
    /// Stores a value, or removes the key if there is none. Without a quorum, this member accepts that alone.
    pub(super) async fn write_here(
        &self,
        key: Arc<str>,
        value: Option<Value>,
        client: Client<'_>,
    ) -> Result<Answer, Refusal> {
        let change = match &value {
            Some(value) => Change::set(key.clone(), value.clone(), Lifetime::Forever),
            None => Change::Delete { key: key.clone() },
        };
        // A numbered request may have been carried out already, and is then answered even if there is no
        // room. The quota is the group's, not that of a cache.
        if !client.may_repeat()
            && self.cache.is_none()
            && let Some(reason) = self.no_room(&change, self.local_deadline(client)).await
        {
            return Err(Refusal::new(StatusCode::INSUFFICIENT_STORAGE, reason));
        }
        let member = self.cache.as_ref().map_or_else(|| self.replica.id(), Cache::id);
        if member == 0 {
            return Err(Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "this member has not joined its group yet: it can remember nothing",
            ));
        }
        let room = match self.outbox.room(outbox::size(&key, value.as_ref())) {
            Ok(room) => room,
            // It has been full since the line broke.
            Err(reason) if self.cache.is_some() => {
                return Err(Refusal::new(StatusCode::INSUFFICIENT_STORAGE, reason));
            }
            Err(reason) => {
                // Without room in the outbox, only a quorum can take the write.
                let deadline = self.local_deadline(client);
                let answer = self.change(change, Client { deadline, ..client }).await?;
                return if answer.timeout {
                    Err(Refusal {
                        timeout: true,
                        ..Refusal::new(StatusCode::INSUFFICIENT_STORAGE, reason)
                    })
                } else {
                    Ok(answer)
                };
            }
        };
        // If writes are remembered already, this one goes behind them: the order is the same here and at the
        // merge. A cache remembers each write at once: asking far away takes too long for a local answer.
        let given_up = if self.cache.is_none() && self.outbox.is_empty() {
            let deadline = self.local_deadline(client);
            match self.try_quorum(change.clone(), client, deadline).await {
                Tried::Settled(outcome, identity) => {
                    if self.is_kept(&outcome, &key, deadline).await {
                        return answer(Settled::Outcome(outcome), &change, identity.ids());
                    }
                    Some(identity)
                }
                Tried::GivenUp(identity) => identity,
            }
        } else {
            client.numbered()
        };
        let draft = Draft {
            member,
            policy: self.policy_of(&key),
            key,
            value,
            request: given_up.as_ref().map_or((0, 0), Identity::ids),
            owner: match (&self.cache, client.owner()) {
                (None, _) => given_up.as_ref().map_or(Owner::NOBODY, Identity::owner),
                // The member that merges the write checks its owner's rights again.
                (Some(_), Owner::NOBODY) => Owner::anonymous(),
                (Some(_), owner) => owner,
            },
            unix_ms: self.replica.unix_ms(),
        };
        self.remember(draft, given_up, room, client).await
    }

    /// When a local write that begins now is remembered.
    fn local_deadline(&self, client: Client<'_>) -> Deadline {
        Deadline::new(client.terms.timeout.unwrap_or(REMEMBER_AFTER), self.doubt)
    }

    /// What happens to a remembered write of this key if a quorum wrote it meanwhile.
    fn policy_of(&self, key: &str) -> Policy {
        let fitting = self
            .policies
            .iter()
            .filter(|(prefix, _)| key.starts_with(prefix.as_str()));
        fitting
            .max_by_key(|(prefix, _)| prefix.len())
            .map(|(_, policy)| *policy)
            .unwrap_or_default()
    }

    async fn remember(
        &self,
        draft: Draft,
        request: Option<Identity>,
        room: Room,
        client: Client<'_>,
    ) -> Result<Answer, Refusal> {
        let number = match request {
            Some(Identity::Own(number)) => Some(number),
            _ => None,
        };
        let (member, key) = (draft.member, draft.key.clone());
        let remembered = self.outbox.remember(draft, number, room).await;
        let number = remembered.map_err(|reason| Refusal::new(StatusCode::INSUFFICIENT_STORAGE, reason))?;
        if !client.terms.blocking {
            return Ok(Answer {
                valid: true,
                timeout: true,
                remembered: true,
                ..Answer::default()
            });
        }
        self.outbox.merged_to(number).await;
        Ok(self.replica.local(|state| merged(state, member, number, &key)))
    }

    /// Waits until this member shows a change that a quorum has made, and would still show it after a restart
    /// alone. Returns `false` if the deadline comes first. The write is then remembered, because this member
    /// must show what it has accepted.
    async fn is_kept(&self, outcome: &Outcome, key: &str, deadline: Deadline) -> bool {
        let is_shown = |state: &KvState| match outcome {
            Outcome::Done { revision } => state.revision() >= *revision,
            // There was nothing to delete.
            Outcome::Differs { .. } => state.get(key).is_none(),
            _ => true,
        };
        let mut applied = self.replica.applied();
        while !self.replica.local(is_shown) {
            tokio::select! {
                _ = applied.changed() => {}
                () = reached(deadline.at) => return false,
            }
        }
        self.replica.keep_applied().await.is_ok()
    }

    /// Asks a quorum for a while. A request that is given up may still take place, under its number.
    async fn try_quorum(&self, change: Change, client: Client<'_>, deadline: Deadline) -> Tried {
        let Some(identity) = self.identity(client, deadline).await else {
            return Tried::GivenUp(None);
        };
        let outcome = tokio::select! {
            outcome = self.propose(identity.propose(change, false)) => outcome,
            () = reached(deadline.at) => return Tried::GivenUp(Some(identity)),
        };
        match (outcome, &identity) {
            (Ok(Outcome::NoSession), Identity::Own(number)) => {
                self.session_is_lost(number.session);
                Tried::GivenUp(None)
            }
            (Ok(outcome), _) => Tried::Settled(outcome, identity),
            (Err(_), _) => Tried::GivenUp(Some(identity)),
        }
    }
}
