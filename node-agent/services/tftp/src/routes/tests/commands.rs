//! Tests `quorate-agent files` against the admin port's real routes.

use std::fs;
use std::time::Duration;

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use futures::stream;
use member::admin::fake::{Setup, TOKEN};
use replication::Shutdown;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::commands::files::{download, remove, store};

/// A follower and a leader on loopback.
struct Group {
    follower: String,
    leader: String,
    until: Shutdown,
    tasks: JoinSet<()>,
}

impl Group {
    async fn start(breaks: u32) -> Self {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (follower, leader) = (listen().await, listen().await);
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let (follower_address, leader_address) = (address(&follower), address(&leader));
        let (until, mut tasks) = (Shutdown::new(), JoinSet::new());
        for (listener, leads, own, other) in [
            (follower, false, &follower_address, &leader_address),
            (leader, true, &leader_address, &follower_address),
        ] {
            tasks.spawn(member::admin::server::serve(
                listener,
                super::router(Setup::new(leads, own, other), breaks),
                member::admin::fake::OneToken,
                until.clone(),
            ));
        }
        Self {
            follower: follower_address,
            leader: leader_address,
            until,
            tasks,
        }
    }

    /// A client that knows the follower only.
    fn by_follower(&self, token: &str) -> Leader {
        Leader::new(
            vec![self.follower.clone()],
            Some(token.to_owned()),
            Duration::from_secs(10),
        )
        .unwrap()
    }

    async fn stop(mut self) {
        self.until.request();
        while self.tasks.join_next().await.is_some() {}
    }
}

#[tokio::test]
async fn file_goes_to_the_leader_and_comes_back() {
    let group = Group::start(0).await;
    let leader = group.by_follower(TOKEN);
    let dir = tempfile::tempdir().unwrap();
    let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
    let content: Vec<u8> = (0..3_000_000_u32).map(|index| index.to_le_bytes()[1]).collect();
    fs::write(&source, &content).unwrap();
    let info = store(&leader, &source, "boot/a b", Default::default())
        .await
        .unwrap()
        .file;
    assert_eq!((info.path.as_str(), info.size), ("boot/a b", 3_000_000));
    download(
        &leader,
        ("boot/a b", None),
        (&copy, base::atomic::FileMode::Default),
    )
    .await
    .unwrap();
    assert_eq!(fs::read(&copy).unwrap(), content);
    remove(&leader, "boot/a b", None).await.unwrap();
    let error = download(
        &leader,
        ("boot/a b", None),
        (&copy, base::atomic::FileMode::Default),
    )
    .await
    .unwrap_err();
    assert!(
        format!("{error:#}").contains("there is no file `boot/a b`"),
        "{error:#}"
    );
    assert_eq!(fs::read(&copy).unwrap(), content, "what was there stays");
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        2,
        "nothing is left behind"
    );
    group.stop().await;
}

#[tokio::test]
async fn follower_asked_by_mistake_leads_to_the_leader() {
    let group = Group::start(0).await;
    let follower = AdminClient::new(group.follower.as_str(), Some(TOKEN.to_owned()));
    let outcome = follower.remove_file("a", None).await;
    assert!(
        matches!(&outcome, Err(ClientError::NotLeader { leader: Some(leader), .. }) if *leader == group.leader),
        "{outcome:?}"
    );
    group.stop().await;
}

#[tokio::test]
async fn broken_download_resumes() {
    let group = Group::start(3).await;
    let leader = group.by_follower(TOKEN);
    let dir = tempfile::tempdir().unwrap();
    let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
    // More than any buffer on the way holds, so that the first half arrives before the end is known.
    let content: Vec<u8> = (0..12_000_000_u32).map(|index| index.to_le_bytes()[1]).collect();
    fs::write(&source, &content).unwrap();
    store(&leader, &source, "a", Default::default()).await.unwrap();
    download(&leader, ("a", None), (&copy, base::atomic::FileMode::Default))
        .await
        .unwrap();
    assert!(fs::read(&copy).unwrap() == content, "every byte once, in order");
    group.stop().await;
}

#[tokio::test]
async fn wrong_token_is_said_even_for_a_large_body() {
    let group = Group::start(0).await;
    // Not through `Leader`, which would retry after a broken connection.
    let client = AdminClient::new(group.leader.as_str(), Some("wrong".to_owned()));
    let chunk = bytes::Bytes::from(vec![7; 1_000_000]);
    let body = stream::iter((0..64).map(move |_| Ok(chunk.clone())));
    let outcome = client.put_file("a", None, 64_000_000, body).await;
    assert!(
        matches!(&outcome, Err(ClientError::Refused { status, .. }) if *status == hyper::StatusCode::UNAUTHORIZED),
        "{outcome:?}"
    );
    group.stop().await;
}
