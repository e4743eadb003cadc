//! A member without Raft and without a disk, for tests of the admin port and of its clients.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "test support: a panic fails the test"
)]

use std::io;
use std::sync::Mutex;

use replication::{BackupHeader, MemberInfo};
use serde_json::json;

use super::*;

/// A fake Raft node that leads or follows, and records the calls that it gets.
pub struct Fake {
    leads: bool,
    status: NodeStatus,
    pub health: Health,
    /// Leadership transfers complete only while this is true.
    pub may_end: watch::Sender<bool>,
    pub asked: Mutex<Vec<String>>,
}

impl Fake {
    fn response<T: Send + 'static>(&self, asked: String, response: T) -> Step<'_, T> {
        self.asked.lock().unwrap().push(asked);
        let outcome = if self.leads {
            Ok(response)
        } else {
            Err(MembershipError::NotLeader {
                leader_admin_address: Some("127.0.0.1:9402".to_owned()),
            })
        };
        Box::pin(std::future::ready(outcome))
    }
}

impl Control for Fake {
    fn status(&self) -> NodeStatus {
        self.status.clone()
    }
    fn health(&self) -> Health {
        self.health.clone()
    }
    fn edge_caches(&self) -> Vec<(EdgeCacheReport, Duration)> {
        Vec::new()
    }
    fn initialize(&self, group_id: Uuid) -> Step<'_, Identity> {
        self.response(
            format!("initialize {group_id}"),
            Identity { group_id, node_id: 1 },
        )
    }
    fn add_learner(&self, name: String, peer: String, admin: String) -> Step<'_, Identity> {
        self.response(
            format!("add {name} {peer} {admin}"),
            Identity {
                group_id: GROUP,
                node_id: 12,
            },
        )
    }
    fn join(&self, identity: Identity) -> Step<'_, ()> {
        self.response(format!("join {}", identity.node_id), ())
    }
    fn promote(&self, id: NodeId) -> Step<'_, ()> {
        self.response(format!("promote {id}"), ())
    }
    fn remove(&self, _: NodeId) -> Step<'_, ()> {
        Box::pin(std::future::ready(Err(MembershipError::Invalid(
            "node 9 is no member".to_owned(),
        ))))
    }
    fn transfer(&self, to: Option<NodeId>) -> Step<'_, ()> {
        let (mut may_end, response) = (
            self.may_end.subscribe(),
            self.response(format!("transfer {to:?}"), ()),
        );
        Box::pin(async move {
            may_end.wait_for(|may_end| *may_end).await.unwrap();
            let response = response.await;
            self.asked.lock().unwrap().push("transferred".to_owned());
            response
        })
    }
    fn probe(&self) -> Step<'_, ()> {
        self.response("probe".to_owned(), ())
    }
    fn log_end(&self) -> LogEnd {
        LogEnd::default()
    }
    fn recover(&self, group_id: Uuid) -> Result<(), MembershipError> {
        self.asked.lock().unwrap().push(format!("recover {group_id}"));
        Ok(())
    }
    fn backup(&self, service: ServiceKind, at_least: u64) -> Step<'_, TakenBackup> {
        self.asked
            .lock()
            .unwrap()
            .push(format!("backup {service} {at_least}"));
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            service: service.name().to_owned(),
            group_id: Uuid::nil(),
            member: "fake".to_owned(),
            index: at_least,
            unix_ms: 0,
            secret: None,
        };
        let taken = TakenBackup::new(&header, Box::new(|to| to.write_all(b"its state"))).unwrap();
        Box::pin(std::future::ready(Ok(taken)))
    }
    fn recent(&self, _: u64) -> BoxFuture<'_, io::Result<Vec<RecentEntry>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// The credentials of a member that knows [`TOKEN`], and has no peer certificate.
pub struct OneToken;

impl server::Credentials for OneToken {
    fn token_keys(&self) -> Vec<admin_client::TokenKey> {
        vec![admin_client::TokenKey::of_token(TOKEN.as_bytes())]
    }
    fn peer_tls(&self) -> Option<operator_api::config::PeerTls> {
        None
    }
}

pub const GROUP: Uuid = Uuid::from_u128(7);
pub const TOKEN: &str = "correct-horse";

/// Settings from which a test builds a member.
pub struct Setup {
    pub status: NodeStatus,
    pub token: Option<String>,
    pub admin_address: String,
}

impl Setup {
    /// Node 1 at the first address, in a group with node 2 at the second one; one of the two leads.
    pub fn new(leads: bool, own_address: &str, other_address: &str) -> Self {
        let info = |id: u64, admin_address: &str| MemberInfo {
            id,
            name: format!("tftp-{id}"),
            peer_address: format!("127.0.0.1:740{id}"),
            admin_address: admin_address.to_owned(),
            voter: true,
            matched_index: None,
            away: None,
        };
        let status = NodeStatus {
            group_id: Some(GROUP),
            node_id: Some(1),
            role: if leads {
                replication::Role::Leader
            } else {
                replication::Role::Follower
            },
            term: 3,
            commit_index: 99,
            applied_index: 99,
            first_log_index: 1,
            last_log_index: 99,
            snapshot_index: 0,
            leader: Some(if leads { 1 } else { 2 }),
            serving: leads,
            ready: true,
            cut_off: false,
            promise: Duration::from_millis(200),
            members: vec![info(2, other_address), info(1, own_address)],
            alarm: None,
            peer_certificates: None,
            succession: None,
        };
        let token = Some(TOKEN.to_owned());
        Self {
            status,
            token,
            admin_address: own_address.to_owned(),
        }
    }

    /// Makes the member. Returns its node, too, and the sender of its phase.
    pub fn admin(self) -> (Admin, Arc<Fake>, watch::Sender<Phase>) {
        let leads = self.status.role == replication::Role::Leader;
        let node = Arc::new(Fake {
            leads,
            status: self.status,
            health: Health::default(),
            may_end: watch::channel(true).0,
            asked: Mutex::default(),
        });
        let (sender, phase) = watch::channel(Phase::Running);
        let admin = Admin {
            service: ServiceKind::Tftp,
            name: "tftp-0".to_owned(),
            client_address: "127.0.0.1:6969".to_owned(),
            admin_address: self.admin_address,
            is_witness: false,
            is_local: false,
            control: Arc::clone(&node) as Arc<dyn Control>,
            detail: Arc::new(|| json!({"files": 1})),
            content: Arc::new(|| json!({"transfers": [{"file": "vmlinuz"}]})),
            lacks: Arc::new(|| None),
            commit: "unknown",
            version: "0.1.0",
            discovery: Discovery::new(false),
            config: None,
            monitor: None,
            missing_files: Some(Arc::new(Vec::new)),
            section: &crate::page::Section::PLAIN,
            page_parts: None,
            handlers: Handlers::default(),
            archived: None,
            sent_backup: None,
            metrics: Arc::new(Metrics::new(ServiceKind::Tftp, "tftp-0", "unknown").unwrap()),
            tokens: Box::new(move || Vec::from_iter(self.token.clone())),
            phase,
        };
        (admin, node, sender)
    }
}
