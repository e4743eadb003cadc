use super::*;
use crate::files::trash::KEPT_MS;

/// Collects garbage on a member as after a long time, while its disk lacks `shortage` bytes.
fn collect(files: &FilesOf<TestGroup>, shortage: u64) {
    let start = background::now();
    files.collect(true, start);
    files.give_way(files.collect(true, start + pins::GRACE), shortage);
}

#[tokio::test]
async fn removed_file_outlasts_garbage_collection_until_it_expires() {
    let fixture = fixture(1).await;
    let (files, content) = (
        &fixture.files[&1],
        fixture.put("a", b"one").await.unwrap().content,
    );
    files.remove(path("a"), Actor::Admin).await.unwrap();
    for (now_ms, is_kept) in [(KEPT_MS, true), (KEPT_MS + 2000, false)] {
        files.expire_trash(now_ms).await;
        collect(files, 0);
        assert_eq!(fixture.store(1).contains(&content), is_kept);
    }
}

#[tokio::test]
async fn filling_disk_loses_the_oldest_version_first() {
    let fixture = fixture(1).await;
    let mut contents = Vec::new();
    for bytes in [b"one", b"two", b"new"] {
        contents.push(fixture.put("a", bytes).await.unwrap().content);
    }
    collect(&fixture.files[&1], 1);
    assert_eq!(fixture.files[&1].undelete(&[1, 2, 9]).await.unwrap(), [1, 9]);
    assert_eq!(fixture.net.members[&1].has("a"), Some(contents[1]));
}

#[tokio::test]
async fn new_member_fetches_the_trash_and_supplies_an_undelete() {
    let fixture = fixture(3).await;
    fixture.net.fail(3, Fault::Down);
    let content = fixture.put("a", b"one").await.unwrap().content;
    fixture.files[&1].remove(path("a"), Actor::Admin).await.unwrap();
    fixture.net.fail(3, Fault::None);
    fixture.files[&3].fetch_trash(&mut BTreeSet::new()).await;
    collect(&fixture.files[&1], 1);
    collect(&fixture.files[&2], 1);
    assert_eq!(fixture.holders(&content), [3]);
    assert!(fixture.files[&1].undelete(&[1]).await.unwrap().is_empty());
    assert_eq!(fixture.read(1, content).await, b"one");
}

#[tokio::test]
async fn undelete_of_a_damaged_version_keeps_the_current_one() {
    let fixture = fixture(1).await;
    let old = fixture.put("a", b"old").await.unwrap().content.to_string();
    let current = fixture.put("a", b"new").await.unwrap().content;
    std::fs::write(fixture.dir.path().join("1").join(&old[..2]).join(&old), "odd").unwrap();
    assert_eq!(fixture.files[&1].undelete(&[1]).await.unwrap(), [1]);
    assert_eq!(fixture.net.members[&1].has("a"), Some(current));
}

#[tokio::test]
async fn stalled_download_of_a_damaged_and_replaced_version_leaves_the_member_ready() {
    let fixture = fixture(1).await;
    let old = fixture.put("a", b"old\n").await.unwrap().content;
    start_download(&fixture, "a", old);
    let (files, name) = (&fixture.files[&1], old.to_string());
    std::fs::write(fixture.dir.path().join("1").join(&name[..2]).join(&name), "odd\n").unwrap();
    files.scrub().await;
    assert_eq!(files.needed().len(), 1);
    fixture.put("a", b"new").await.unwrap();
    assert_eq!((files.missing().len(), files.needed().len()), (1, 0));
}
