//! A restore to an earlier moment opens nothing that was closed later.
#![expect(clippy::disallowed_methods, reason = "the archives lose files on purpose")]

use std::fs;

use kv_core::auth::{Access, AuthChange, Permission};
use operator_api::config::ArchivedBackup;
use replication::Backup;

use super::*;

impl Site {
    /// Three entries, the last of which adds an access rule. Only the first is archived yet.
    async fn closed_later() -> Self {
        let mut site = Self::of("a b c");
        site.log[2].change = ArchivedChange::Config(ConfigVersion {
            version: 1,
            unix_ms: 3000,
            bytes: "\x03`a rule`\0\x01".into(),
        });
        site.base(0, 0).await;
        site.segment(1..=1).await;
        site
    }

    async fn restore_first_entry(&self) -> anyhow::Result<Backup> {
        let (mut from, file) = (ArchivedBackup::default(), self.dir.path().join("fetched"));
        from.archive.place = self.archive.place().into();
        let mut selection = Selection::from(from);
        selection.to = Some(Index(1));
        selection.fetch(&file, crate::Purpose::Restore).await?;
        Ok(Backup::read(&file)?)
    }

    async fn expect_closed(&self) {
        let restored = self.restore_first_entry().await.unwrap();
        assert_eq!((restored.header.index, restored.state.config().version()), (1, 1));
    }
}

#[tokio::test]
async fn later_rule_stays_even_behind_a_damaged_or_lost_segment() {
    let site = Site::closed_later().await;
    let between = site.segment(2..=2).await;
    site.segment(3..=3).await;
    let intact = fs::read(&between).unwrap();
    let mut flipped = intact.clone();
    flipped[20] ^= 1;
    for bytes in [&intact, &flipped, &intact[..20]] {
        fs::write(&between, bytes).unwrap();
        site.expect_closed().await;
    }
    fs::remove_file(between).unwrap();
    site.expect_closed().await;
}

#[tokio::test]
async fn later_rule_stays_after_its_timeline_has_lost_its_backups() {
    let mut site = Site::closed_later().await;
    site.group = replication::successor_id(site.group);
    site.segment(3..=3).await;
    site.archive.put_head(site.group, 3).await.unwrap();
    site.expect_closed().await;
}

#[tokio::test]
async fn later_rule_stays_after_a_new_backup_has_superseded_a_drill() {
    let mut site = Site::closed_later().await;
    site.segment(2..=3).await;
    site.base(1, 9).await;
    site.group = replication::successor_id(site.group);
    site.log = Site::of("a b c d e").log;
    site.log[4].change = ArchivedChange::Config(ConfigVersion {
        version: 2,
        unix_ms: 5000,
        bytes: "\x03`the drill's rule`\0\x01".into(),
    });
    site.base(4, 4).await;
    site.segment(5..=5).await;
    site.archive.put_head(site.group, 5).await.unwrap();
    site.expect_closed().await;
}

#[tokio::test]
async fn later_rule_stays_after_another_group_has_adopted_the_archive() {
    let mut site = Site::closed_later().await;
    site.segment(2..=3).await;
    site.group = Uuid::max();
    site.base(0, 9).await;
    site.expect_closed().await;
}

#[tokio::test]
async fn read_error_in_a_later_segment_refuses_the_restore() {
    let site = Site::closed_later().await;
    let later = site.segment(2..=3).await;
    fs::remove_file(&later).unwrap();
    fs::create_dir(&later).unwrap();
    let error = site.restore_first_entry().await.err().unwrap();
    has(&error.to_string(), "the latest credentials cannot be restored");
}

#[tokio::test]
async fn store_that_was_opened_later_gets_the_latest_configuration_and_still_requires_tokens() {
    let mut site = Site::of("a b c");
    let closed = "\x03`service.tokensFile`\0\x01";
    for (version, (entry, bytes)) in (1..).zip(site.log.iter_mut().zip([closed, closed, "\x01"])) {
        entry.change = ArchivedChange::Config(ConfigVersion {
            version,
            unix_ms: entry.unix_ms,
            bytes: bytes.into(),
        });
    }
    site.base(0, 0).await;
    site.segment(1..=3).await;
    let restored = site.restore_first_entry().await.unwrap();
    let label = crate::continuous::access::label_of(restored.state.config()).unwrap();
    assert_eq!(restored.state.config().version(), 3);
    assert_eq!(Vec::from_iter(label.required), ["service.tokensFile"]);
}

#[tokio::test]
async fn moment_before_auth_enable_gets_the_latest_users_and_stays_closed() {
    let auth = |change| Change::Auth(Box::new(change));
    let permission = Permission {
        span: Span::of_prefix(b"a"),
        access: Access::Read,
    };
    let later = [
        AuthChange::DeleteUser("former".into()),
        AuthChange::AddUser("root".into(), None),
        AuthChange::GrantRole("root".into(), "root".into()),
        AuthChange::AddRole("reader".into()),
        AuthChange::GrantPermission("reader".into(), permission.clone()),
        AuthChange::Enable,
    ];
    let site = Site::with([
        vec![
            set("a", Lifetime::Forever),
            auth(AuthChange::AddUser("former".into(), None)),
        ],
        vec![set("b", Lifetime::Forever)],
        later.map(auth).into(),
    ]);
    site.base(0, 0).await;
    site.segment(1..=3).await;
    let restored = site.restore_first_entry().await.unwrap();
    let state = KvState::read(&mut *restored.state.open()).unwrap();
    assert!(state.auth().is_enabled);
    assert_eq!(
        Vec::from_iter(state.auth().users.keys().map(|name| &**name)),
        ["root"]
    );
    assert_eq!(state.auth().roles["reader"], [permission]);
    assert_eq!(state.revision(), 1);
}

#[tokio::test]
async fn moment_that_required_authentication_stays_closed_after_auth_disable() {
    let auth = |change| vec![Change::Auth(Box::new(change))];
    let enable = [
        AuthChange::AddUser("root".into(), None),
        AuthChange::GrantRole("root".into(), "root".into()),
        AuthChange::Enable,
    ];
    let site = Site::with([
        enable.map(auth).concat(),
        auth(AuthChange::Disable),
        auth(AuthChange::DeleteUser("root".into())),
    ]);
    site.base(0, 0).await;
    site.segment(1..=2).await;
    let restored = site.restore_first_entry().await.unwrap();
    assert!(
        KvState::read(&mut *restored.state.open())
            .unwrap()
            .auth()
            .is_enabled
    );
    site.segment(3..=3).await;
    let error = site.restore_first_entry().await.err().unwrap();
    has(&format!("{error:#}"), "include no `root`");
}
