use super::*;

impl Fixture {
    async fn put_via_leader(
        &self,
        id: NodeId,
        name: &str,
        bytes: &[u8],
        overwrite: bool,
    ) -> Result<FileVersion, DeclineKind> {
        let size = Some(bytes.len() as u64);
        let handed = self.files[&id].put_via_leader(
            path(name),
            chunks(bytes),
            size,
            (overwrite, [192, 0, 2, 7].into()),
        );
        handed.await.map_err(|declined| declined.kind)
    }
}

#[tokio::test]
async fn any_member_takes_a_file() {
    let fixture = fixture(3).await;
    fixture.net.fail(3, Fault::Down);
    let bytes = pattern(600_000);
    for id in [1, 2] {
        let name = format!("from-{id}");
        let version = fixture.put_via_leader(id, &name, &bytes, true).await.unwrap();
        assert_eq!(fixture.net.members[&id].has(&name), Some(version.content));
        assert_eq!(fixture.holders(&version.content), [1, 2]);
    }
}

#[tokio::test]
async fn leader_says_why_it_declines() {
    let fixture = fixture(3).await;
    for id in [1, 2] {
        let name = format!("from-{id}");
        fixture.put_via_leader(id, &name, b"old", false).await.unwrap();
        assert_eq!(
            fixture.put_via_leader(id, &name, b"new", false).await,
            Err(DeclineKind::Exists)
        );
        fixture.put_via_leader(id, &name, b"new", true).await.unwrap();
    }
    let large = pattern(usize::try_from(LIMITS.content_bytes_max).unwrap());
    assert_eq!(
        fixture.put_via_leader(2, "large", &large, true).await,
        Err(DeclineKind::NoRoom)
    );
}

#[tokio::test]
async fn file_waits_for_the_next_leader() {
    let fixture = fixture(3).await;
    let lead = |leader| {
        let role = Leadership::Follower { leader };
        fixture.net.members[&2].leadership.send_replace(role);
    };
    // The leader that this member knows is dead.
    lead(Some(3));
    fixture.net.fail(3, Fault::Down);
    let mut handed = Box::pin(fixture.put_via_leader(2, "a", b"bytes", true));
    let asked = until_true(|| fixture.net.asked.lock().contains(&3));
    tokio::select! {
        done = &mut handed => panic!("entered without a leader: {done:?}"),
        () = asked => {}
    }
    lead(None);
    lead(Some(1));
    let version = handed.await.unwrap();
    assert_eq!(fixture.net.members[&2].has("a"), Some(version.content));
}
