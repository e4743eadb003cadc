use super::*;

impl Fixture {
    /// Stages these files on a member.
    async fn staged(
        &self,
        id: NodeId,
        files: &[(&str, &[u8])],
    ) -> Result<StagedChange<'_, TestGroup>, PutError> {
        let mut change = StagedChange::new(&self.files[&id], "boot");
        for (name, bytes) in files {
            change
                .add(&path(name), chunks(bytes), ExpectedContent::default())
                .await?;
        }
        Ok(change)
    }

    /// Replaces the kernel `x` by `y` and changes the menu, on a member. Returns each file with the number of the
    /// change's log entry that stored it, and how many entries the change took.
    async fn switch_release(&self, id: NodeId) -> (String, u64) {
        let first = self.staged(id, &[("menu", b"x"), ("x", b"one")]).await.unwrap();
        first.commit(&[]).await.unwrap();
        let before = *self.net.index.lock();
        let second = self.staged(id, &[("menu", b"y"), ("y", b"two")]).await.unwrap();
        second.commit(&[path("x")]).await.unwrap();
        let files = self.files[&id].list().into_iter().map(|(path, file)| {
            assert!(
                self.holders(&file.content).len() >= 2,
                "{path} is not on a quorum"
            );
            format!("{path}@{}", file.version - before)
        });
        (
            files.collect::<Vec<_>>().join(" "),
            *self.net.index.lock() - before,
        )
    }
}

#[tokio::test]
async fn change_is_one_entry_whichever_member_stages_it() {
    for id in [1, 2] {
        let fixture = fixture(3).await;
        assert_eq!(fixture.switch_release(id).await, ("menu@1 y@1".to_owned(), 1));
    }
}

#[tokio::test]
async fn limits_apply_to_all_staged_files_together() {
    let fixture = fixture(1).await;
    let (one, other) = (pattern(1_200_000), pattern(1_200_001));
    assert!(fixture.staged(1, &[("a", &one), ("b", &one)]).await.is_ok());
    let large = fixture.staged(1, &[("a", &one), ("b", &other)]).await;
    assert!(matches!(large, Err(PutError::TooLarge { free: 800_000, .. })));
    let many = fixture
        .staged(1, &[("a", b""), ("b", b""), ("c", b""), ("d", b"")])
        .await;
    assert!(matches!(many, Err(PutError::TooManyFiles { .. })));
}
