//! Finds the leader of a group, and retries requests across leader changes.

use std::future::Future;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use operator_api::MemberStatus;
use operator_api::admin::Role;
use tokio::time::Instant;

use super::{AdminClient, ClientError};

/// How many long attempts of one request may fail without their duration counting as time without a leader.
const INTERRUPTIONS_MAX: u32 = 3;

/// A client of one group's current leader.
#[derive(Debug, Clone)]
pub struct Leader {
    client: AdminClient,
    members: Vec<String>,
    wait: Duration,
}

impl Leader {
    /// Creates a client for the group whose members have these admin addresses. One reachable member is enough. While
    /// the group has no leader, each request is retried for at most `wait`.
    pub fn new(members: Vec<String>, token: Option<String>, wait: Duration) -> anyhow::Result<Self> {
        let first = members.first().context("no member addresses were given")?.clone();
        Ok(Self {
            client: AdminClient::new(first, token),
            members,
            wait,
        })
    }

    /// Like [`Self::new`] with one address, which may be a port forward: see [`AdminClient::through`].
    pub fn through(entry: String, token: Option<String>, wait: Duration) -> Self {
        Self {
            client: AdminClient::through(&entry, token),
            members: vec![entry],
            wait,
        }
    }

    /// A client that reads the copy of the member at `address`, which may be stale, and does not wait for a leader.
    #[must_use]
    pub fn stale_at(&self, address: &str) -> Self {
        let client = AdminClient {
            accepts_stale: true,
            ..self.client.at(address)
        };
        Self {
            client,
            members: vec![address.to_owned()],
            wait: Duration::ZERO,
        }
    }

    /// Whether this client comes from [`Self::stale_at`].
    pub const fn is_stale(&self) -> bool {
        self.client.accepts_stale
    }

    /// A client for each address that was passed to [`Self::new`].
    pub fn clients(&self) -> Vec<AdminClient> {
        self.members
            .iter()
            .map(|address| self.client.at(address))
            .collect()
    }

    /// A client of one member of the group.
    pub fn client_at(&self, address: &str) -> AdminClient {
        self.client.at(address)
    }

    /// Sends a request to the leader, and retries it if the member turns out not to be the leader or becomes
    /// unreachable. The request must be idempotent. `request` gets the number of the attempt, from 0.
    pub async fn ask<T, F>(&self, mut request: impl FnMut(AdminClient, u32) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        if self.is_stale() {
            return request(self.client.clone(), 0)
                .await
                .map_err(|error| match error {
                    ClientError::NotLeader { .. } => anyhow::anyhow!(
                        "{error}, and its version neither relays requests nor lists its own copy"
                    ),
                    error => error.into(),
                });
        }
        let mut deadline = Instant::now() + self.wait;
        let mut hint: Option<String> = None;
        let (mut attempt, mut interruptions) = (0, 0);
        loop {
            let address = match hint.take() {
                Some(address) => Ok(address),
                None => self.find().await,
            };
            let began = Instant::now();
            let error = match address {
                Ok(address) => match request(self.client.at(&address), attempt).await {
                    Ok(response) => return Ok(response),
                    Err(error) if !error.is_transient() => return Err(error.into()),
                    Err(error) => {
                        if let ClientError::NotLeader {
                            leader: Some(leader),
                            address,
                        } = &error
                        {
                            hint = (leader != address).then(|| leader.clone());
                        }
                        // A large upload takes longer than `wait`, and still deserves a retry after a failover.
                        if began.elapsed() > self.wait / 2 && interruptions < INTERRUPTIONS_MAX {
                            deadline += began.elapsed();
                            interruptions += 1;
                        }
                        attempt += 1;
                        anyhow::Error::new(error)
                    }
                },
                Err(error) => error,
            };
            let now = Instant::now();
            if now >= deadline {
                return Err(error.context(format!(
                    "no leader served the request within {} s; see `quorate-agent status`",
                    self.wait.as_secs()
                )));
            }
            tokio::time::sleep(RETRY_AFTER.min(deadline - now)).await;
        }
    }

    /// The status of the leader, or of the member of [`Self::stale_at`].
    pub async fn status(&self) -> anyhow::Result<MemberStatus> {
        self.ask(|client, _| async move { self.status_if_leading(&client).await })
            .await
    }

    /// Like [`Self::ask`], for a route that every member serves from its own copy. After a restart, the members name their
    /// former leader before it has applied its log, so this waits until the member leads.
    pub async fn read<T, F>(&self, request: impl Fn(AdminClient) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let request = &request;
        self.ask(|client, _| async move {
            self.status_if_leading(&client).await?;
            request(client).await
        })
        .await
    }

    async fn status_if_leading(&self, client: &AdminClient) -> Result<MemberStatus, ClientError> {
        let status = client.status().await?;
        if status.leads() || self.is_stale() {
            return Ok(status);
        }
        // The error triggers a new search for the leader.
        Err(ClientError::NotLeader {
            address: client.address().to_owned(),
            leader: None,
        })
    }

    /// Requests all members' statuses concurrently, and returns the leader's admin address.
    async fn find(&self) -> anyhow::Result<String> {
        let responses = join_all(self.members.iter().map(|address| {
            let client = self.client.at(address);
            async move { client.status().await.map(|status| (address.as_str(), status)) }
        }))
        .await;
        let (mut responded, mut last_error) = (Vec::new(), None);
        for response in responses {
            match response {
                Ok(response) => responded.push(response),
                Err(error) => last_error = Some(error),
            }
        }
        match (leader_address(&responded), last_error) {
            (Some(address), _) => Ok(address),
            (None, Some(error)) if responded.is_empty() => Err(error.into()),
            _ if responded.iter().all(|(_, status)| status.role == Role::Cache) => Err(anyhow::anyhow!(
                "{} is an edge cache: send the request to a member of its group",
                self.members.join(", ")
            )),
            _ => Err(anyhow::anyhow!(
                "no member of {} knows a leader: `quorate-agent status` shows which members are up and can reach each other",
                self.members.join(", ")
            )),
        }
    }
}

/// Picks the leader's admin address from the members' statuses.
///
/// If a member reports that it is the leader and holds its lease, returns the address at which that member responded.
/// That address may differ from the advertised one. Otherwise, returns the leader named by the member with the highest
/// term.
fn leader_address(responses: &[(&str, MemberStatus)]) -> Option<String> {
    let serving = responses.iter().filter(|(_, status)| status.leads());
    if let Some((address, _)) = serving.max_by_key(|(_, status)| status.term) {
        return Some((*address).to_owned());
    }
    let mut by_term: Vec<&MemberStatus> = responses.iter().map(|(_, status)| status).collect();
    by_term.sort_by_key(|status| std::cmp::Reverse(status.term));
    by_term.into_iter().find_map(|status| {
        let detail = status.detail.as_ref()?;
        let leader = detail.leader_id?;
        detail
            .members
            .iter()
            .find(|member| member.node_id == leader)
            .map(|member| member.admin_address.clone())
    })
}

/// Delay between retries. An election takes a few hundred milliseconds, so this delay adds little latency without
/// loading the members.
const RETRY_AFTER: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use operator_api::admin::{GroupMember, MemberDetail};
    use operator_api::config::ServiceKind;

    use super::*;

    fn response(
        port: u16,
        term: u64,
        role: Role,
        serving: bool,
        leader_id: Option<u64>,
    ) -> (&'static str, MemberStatus) {
        let member = |id: u16| GroupMember {
            node_id: u64::from(id),
            name: format!("tftp-{id}"),
            peer_address: String::new(),
            admin_address: format!("127.0.0.1:{id}"),
            voter: true,
            matched_index: None,
            away: None,
        };
        let status = MemberStatus {
            service: ServiceKind::Tftp,
            name: format!("tftp-{port}"),
            node_id: Some(u64::from(port)),
            pid: Some(1),
            role,
            term,
            commit_index: 0,
            applied_index: 0,
            client_address: String::new(),
            admin_address: format!("127.0.0.1:{port}"),
            detail: Some(MemberDetail {
                verdict: None,
                config: None,
                witness: false,
                version: String::new(),
                commit: None,
                group_id: None,
                leader_id,
                serving,
                leading: None,
                ready: true,
                first_log_index: 0,
                last_log_index: 0,
                snapshot_index: 0,
                members: vec![member(1), member(2), member(3)],
                alarm: None,
                peer_certificates: None,
                succession: None,
                process: None,
                neighbours: None,
                service_detail: serde_json::Value::Null,
            }),
        };
        (["", "asked:1", "asked:2", "asked:3"][usize::from(port)], status)
    }

    #[tokio::test]
    async fn request_that_outlasts_the_wait_is_retried_a_few_times() {
        use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let members = vec![listener.local_addr().unwrap().to_string()];
        let status = serde_json::to_string(&response(1, 1, Role::Leader, true, Some(1)).1).unwrap();
        let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length";
        let reply = format!("{head}: {}\r\n\r\n{status}", status.len());
        let mut server = tokio::task::JoinSet::new();
        server.spawn(async move {
            loop {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                while lines
                    .next_line()
                    .await
                    .unwrap()
                    .is_some_and(|line| !line.is_empty())
                {}
                lines.get_mut().write_all(reply.as_bytes()).await.unwrap();
            }
        });
        let (wait, mut attempts) = (Duration::from_mins(1), 0);
        let leader = Leader::new(members, None, wait).unwrap();
        let asked = leader.ask(|_, _| {
            attempts += 1;
            async move {
                tokio::time::pause();
                tokio::time::advance(2 * wait).await;
                tokio::time::resume();
                let (address, leader) = (String::new(), None);
                Err::<(), _>(ClientError::NotLeader { address, leader })
            }
        });
        asked.await.unwrap_err();
        assert_eq!(attempts, INTERRUPTIONS_MAX + 1);
    }

    #[test]
    fn serving_leader_is_chosen_over_a_deposed_one() {
        let responses = [
            response(1, 3, Role::Leader, false, Some(1)),
            response(2, 4, Role::Leader, true, Some(2)),
            response(3, 4, Role::Follower, false, Some(2)),
        ];
        assert_eq!(leader_address(&responses).as_deref(), Some("asked:2"));
    }

    #[test]
    fn one_follower_is_enough_to_find_the_leader() {
        let responses = [response(3, 4, Role::Follower, false, Some(2))];
        assert_eq!(leader_address(&responses).as_deref(), Some("127.0.0.1:2"));
    }

    #[test]
    fn newest_term_names_the_leader() {
        let responses = [
            response(1, 3, Role::Follower, false, Some(1)),
            response(3, 4, Role::Follower, false, Some(2)),
        ];
        assert_eq!(leader_address(&responses).as_deref(), Some("127.0.0.1:2"));
    }

    #[test]
    fn no_leader_is_none() {
        assert_eq!(
            leader_address(&[response(1, 3, Role::Candidate, false, None)]),
            None
        );
        assert_eq!(leader_address(&[]), None);
    }
}
