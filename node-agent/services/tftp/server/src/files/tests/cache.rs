//! Edge caches: each byte crosses the WAN link once, even if the link keeps failing.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tokio::time::sleep;

use super::*;

/// A link to the first member of the upstream group.
#[derive(Clone)]
struct TestLink {
    net: Arc<Net>,
    seen: Arc<Observed>,
}

#[derive(Default)]
struct Observed {
    is_down: watch::Sender<bool>,
    /// Responses are cut off after this many messages; 0 for never.
    breaks_after: AtomicUsize,
    content_bytes: AtomicU64,
}

impl FileUpstream for TestLink {
    async fn ask(&self, _: usize, request: Bytes, _: Option<u64>) -> Result<ReplyStream, AskError> {
        let seen = self.seen.clone();
        let mut is_down = seen.is_down.subscribe();
        if *is_down.borrow_and_update() {
            return Err(AskError("the link is down".to_owned()));
        }
        let answerer = self.net.members[&1].answerer.lock().clone().unwrap();
        let is_fetch = request[1] == 2;
        let breaks_after = match seen.breaks_after.load(Ordering::Relaxed) {
            0 => usize::MAX,
            messages => messages,
        };
        let cut = async move { is_down.wait_for(|is_down| *is_down).await.is_ok() };
        let replies = answerer(request)
            .take(breaks_after)
            .take_until(Box::pin(cut))
            .enumerate();
        Ok(replies
            .map(move |(number, message)| {
                if is_fetch && number > 0 {
                    let bytes = message.as_ref().unwrap().len() as u64;
                    seen.content_bytes.fetch_add(bytes, Ordering::Relaxed);
                }
                message
            })
            .boxed())
    }
    fn turn(&self) {}
}

/// Creates an upstream group, a link to it, and the cache's own single-member group.
async fn connected() -> (Fixture, TestLink, Fixture) {
    let (group, edge) = (fixture(1).await, fixture(1).await);
    let link = TestLink {
        net: group.net.clone(),
        seen: Arc::default(),
    };
    (group, link, edge)
}

fn all() -> FileCacheOptions {
    FileCacheOptions {
        bytes_max: u64::MAX,
        ..FileCacheOptions::default()
    }
}

/// The neighbour list of a cache that is alone at its site.
fn alone() -> (String, Vec<(String, TestLink)>) {
    (String::new(), Vec::new())
}

/// Runs the cache until the condition is true.
async fn run_until(cache: &Cache<TestGroup, TestLink>, mut is_true: impl FnMut() -> bool) {
    let waited = async {
        while !is_true() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        never = cache.run() => match never {},
        waited = tokio::time::timeout(Duration::from_secs(60), waited) => waited.expect("it never came true"),
    }
}

#[tokio::test]
async fn each_byte_is_fetched_once_however_often_the_link_fails() {
    let (group, link, edge) = connected().await;
    let came = || link.seen.content_bytes.load(Ordering::Relaxed);
    let bytes = pattern(600_000);
    let version = group.put("image", &bytes).await.unwrap();
    link.seen.breaks_after.store(20, Ordering::Relaxed);
    let cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), all());
    let has = |name: &str| edge.net.members[&1].has(name);
    run_until(&cache, || has("image") == Some(version.content)).await;
    assert!(edge.read(1, version.content).await == bytes);
    assert_eq!(came(), 600_000);

    // Another name for the same content costs nothing.
    group.put("copy", &bytes).await.unwrap();
    group.files[&1].remove(path("image"), Actor::Admin).await.unwrap();
    run_until(&cache, || has("copy").is_some() && has("image").is_none()).await;
    assert_eq!(came(), 600_000);
}

#[tokio::test]
async fn cache_with_another_configuration_removes_files_and_adds_none() {
    let (group, link, edge) = connected().await;
    let has = |name: &str| edge.net.members[&1].has(name).is_some();
    // All files share one blob, so the cache could add `new` before it removes `old`.
    for name in ["kept", "old"] {
        group.put(name, b"same").await.unwrap();
    }
    let cache = Cache::new(edge.files[&1].clone(), link, alone(), all());
    run_until(&cache, || has("old")).await;

    *edge.net.config_stamp.lock() = Some((2, 1000));
    *group.net.config_stamp.lock() = Some((2, 2000));
    group.put("new", b"same").await.unwrap();
    group.files[&1].remove(path("old"), Actor::Admin).await.unwrap();
    run_until(&cache, || !has("old")).await;
    assert!(has("kept") && !has("new"));

    *edge.net.config_stamp.lock() = Some((2, 2000));
    run_until(&cache, || has("new")).await;
}

#[tokio::test]
async fn cache_gets_no_file_that_it_must_not_serve() {
    for (has_rules, expected) in [(true, &["open", "refused"][..]), (false, &["open"])] {
        let (group, link, edge) = connected().await;
        group.files[&1].share(Sharing {
            has_rules: true,
            is_public: Box::new(|_| false),
            withholds: Box::new(|path, has_rules| match path.as_str() {
                "refused" => !has_rules,
                name => name == "write-only",
            }),
        });
        let withholds = Box::new(|_: &FilePath, _| false);
        edge.files[&1].share(Sharing {
            has_rules,
            withholds,
            is_public: Box::new(|_| false),
        });
        // All files share one blob, so the cache commits them at once.
        for name in ["refused", "write-only", "open"] {
            group.put(name, b"same").await.unwrap();
        }
        let cache = Cache::new(edge.files[&1].clone(), link, alone(), all());
        run_until(&cache, || edge.net.members[&1].has("open").is_some()).await;
        let held = edge.files[&1].list();
        assert_eq!(
            held.iter().map(|(path, _)| path.as_str()).collect::<Vec<_>>(),
            expected
        );
    }
}

#[tokio::test]
async fn kept_comparison_of_the_list_ends_with_a_new_rule() {
    let (group, ..) = connected().await;
    group.put("key", b"secret").await.unwrap();
    let query = || recent_lists::Query {
        version: (1, 1),
        prefixes: Vec::new(),
        known: vec![0],
        has_rules: false,
    };
    let files = &group.files[&1];
    assert_eq!(files.differing(query()).len(), 1);
    files.share(Sharing {
        has_rules: true,
        is_public: Box::new(|_| false),
        withholds: Box::new(|_, _| true),
    });
    assert_eq!(files.differing(query()), []);
}

#[tokio::test(start_paused = true)]
async fn cache_that_gets_the_list_but_no_content_reports_a_stall() {
    let (group, link, edge) = connected().await;
    let version = group.put("image", b"content").await.unwrap();
    group.files[&1]
        .inner
        .store
        .remove(&BlobKey::Raw(version.content))
        .unwrap();
    let cache = Cache::new(edge.files[&1].clone(), link, alone(), all());
    run_until(&cache, || cache.stall().is_some()).await;
    assert!(cache.stall().unwrap().1.contains("content"));
}

#[tokio::test]
async fn cache_of_a_group_without_files_is_ready() {
    let (_group, link, edge) = connected().await;
    let cache = Cache::new(edge.files[&1].clone(), link, alone(), all());
    assert!(
        cache
            .not_ready()
            .unwrap()
            .starts_with("has not reached its upstream group yet")
    );
    run_until(&cache, || cache.not_ready().is_none()).await;
}

#[tokio::test]
async fn restarted_cache_resumes_and_serves_the_old_file_meanwhile() {
    let (group, link, edge) = connected().await;
    let came = || link.seen.content_bytes.load(Ordering::Relaxed);
    let old = group.put("image", b"old").await.unwrap();
    let has = |name: &str| edge.net.members[&1].has(name);
    let cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), all());
    run_until(&cache, || has("image") == Some(old.content)).await;

    link.seen.breaks_after.store(20, Ordering::Relaxed);
    let bytes = pattern(600_000);
    let new = group.put("image", &bytes).await.unwrap();
    run_until(&cache, || {
        link.seen.is_down.send_if_modified(|is_down| {
            let is_new = !*is_down && came() > 100_000;
            *is_down |= is_new;
            is_new
        });
        // The received data is on disk, so a restarted cache can resume the download.
        let kept = edge.files[&1].inner.store.unfinished_bytes(&new.content);
        cache.progress().trouble.is_some() && kept == Some(came() - 3)
    })
    .await;
    assert_eq!(has("image"), Some(old.content));
    assert_eq!(cache.progress().lacks, 600_000);
    assert!(cache.absent(&path("image")).unwrap().contains("still fetching"));
    assert_eq!(cache.absent(&path("other")), None);
    drop(cache);

    link.seen.is_down.send_replace(false);
    let cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), all());
    run_until(&cache, || has("image") == Some(new.content)).await;
    assert!(edge.read(1, new.content).await == bytes);
    assert_eq!(came(), 600_003);
}

#[tokio::test]
async fn old_menu_and_kernel_stay_until_the_new_kernel_has_arrived() {
    let (group, link, edge) = connected().await;
    let has = |name: &str| edge.net.members[&1].has(name);
    group.put("kernel-1", b"old kernel").await.unwrap();
    let old = group.put("menu", b"boot kernel-1").await.unwrap();
    let cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), all());
    run_until(&cache, || has("kernel-1").is_some() && has("menu").is_some()).await;

    link.seen.breaks_after.store(20, Ordering::Relaxed);
    group.put("kernel-2", &pattern(600_000)).await.unwrap();
    let new = group.put("menu", b"boot kernel-2").await.unwrap();
    group.files[&1]
        .remove(path("kernel-1"), Actor::Admin)
        .await
        .unwrap();
    run_until(&cache, || {
        let named = if has("menu") == Some(old.content) {
            "kernel-1"
        } else {
            "kernel-2"
        };
        assert!(has(named).is_some(), "the menu names the missing {named}");
        has("menu") == Some(new.content) && has("kernel-1").is_none()
    })
    .await;
}

#[tokio::test]
async fn cache_holds_what_it_is_asked_to() {
    let (group, link, edge) = connected().await;
    for (name, bytes) in [("boot/a", "aaaa"), ("boot/b", "bb"), ("other", "c")] {
        group.put(name, bytes.as_bytes()).await.unwrap();
    }
    let mode = FileCacheOptions {
        prefixes: vec!["boot/".to_owned()],
        bytes_max: 5,
        rate_max: Some(100),
    };
    let cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), mode);
    assert!(cache.not_ready().unwrap().contains("has not reached"));
    run_until(&cache, || edge.net.members[&1].has("boot/a").is_some()).await;
    assert_eq!(edge.files[&1].list().len(), 1);
    assert_eq!((cache.progress().left_out, cache.not_ready()), (1, None));
    assert!(cache.absent(&path("boot/b")).unwrap().contains("does not fit"));
    assert_eq!(cache.absent(&path("other")), None);
    // A restarted cache knows the same without its link.
    let _restarted = Cache::new(edge.files[&1].clone(), link, alone(), all());
    let is_upstream = |name| edge.files[&1].is_upstream(&path(name));
    assert!(is_upstream("other") && !is_upstream("none"));
}

#[tokio::test]
async fn caches_at_one_site_fetch_each_content_once() {
    let (group, link, edge) = connected().await;
    let other = fixture(1).await;
    let names = ["one:1", "other:1"];
    let near = [&edge, &other].map(|edge| TestLink {
        net: edge.net.clone(),
        seen: Arc::default(),
    });
    let caches = [(&edge, names[0]), (&other, names[1])].map(|(edge, own)| {
        let near = names.into_iter().zip(near.clone());
        let near = near.map(|(name, link)| (name.to_owned(), link)).collect();
        Cache::new(
            edge.files[&1].clone(),
            link.clone(),
            (own.to_owned(), near),
            all(),
        )
    });
    for (name, length) in [("a", 300_000), ("b", 300_001), ("c", 300_002)] {
        group.put(name, &pattern(length)).await.unwrap();
    }
    let is_done = || {
        [&edge, &other]
            .iter()
            .all(|edge| edge.files[&1].list().len() == 3)
    };
    tokio::select! {
        never = caches[0].run() => match never {},
        () = run_until(&caches[1], is_done) => {}
    }
    assert_eq!(link.seen.content_bytes.load(Ordering::Relaxed), 900_003);
}

#[tokio::test]
async fn nonsense_is_refused() {
    let group = fixture(1).await;
    let answerer = group.files[&1].answerer();
    for known in [Vec::new(), vec![0; 257]] {
        let request = peer::Request::List {
            prefixes: Vec::new(),
            known,
        };
        let response = answerer(peer::encode_request(&request)).next().await.unwrap();
        assert!(response.unwrap_err().0.contains("1 to 256 bucket digests"));
    }
}

#[tokio::test]
async fn cache_without_its_rules_removes_no_file() {
    let (group, link, edge) = connected().await;
    group.put("secret", b"x").await.unwrap();
    let cache = Cache::new(edge.files[&1].clone(), link, alone(), all());
    let has_it = || edge.net.members[&1].has("secret").is_some();
    run_until(&cache, has_it).await;
    *edge.net.lacks_rules.lock() = true;
    group.files[&1]
        .remove(path("secret"), Actor::Admin)
        .await
        .unwrap();
    run_until(&cache, || {
        !has_it()
            || cache
                .progress()
                .trouble
                .is_some_and(|(_, why)| why.contains("rules"))
    })
    .await;
    assert!(has_it());
    *edge.net.lacks_rules.lock() = false;
    run_until(&cache, || !has_it()).await;
}

#[tokio::test]
async fn files_of_a_cache_are_current_only_while_its_group_says_so() {
    let (group, link, edge) = connected().await;
    let _cache = Cache::new(edge.files[&1].clone(), link.clone(), alone(), all());
    let is_current = async |name, content| {
        edge.files[&1]
            .expect_current(&[(path(name), content)])
            .await
            .is_ok()
    };
    let old = group.put("disk", b"sda").await.unwrap().content;
    let new = group.put("disk", b"sdb").await.unwrap().content;
    assert!(
        is_current("disk", Some(new)).await && is_current("dis", None).await && is_current("x", None).await
    );
    assert!(!is_current("disk", Some(old)).await && !is_current("disk", None).await);
    link.seen.is_down.send_replace(true);
    assert!(!is_current("disk", Some(new)).await);
    edge.files[&1].expect_current(&[]).await.unwrap();
}

#[tokio::test]
async fn files_of_a_follower_are_current_only_while_the_leader_says_so() {
    let group = fixture(3).await;
    let read = [(
        path("disk"),
        Some(group.put("disk", b"sda").await.unwrap().content),
    )];
    group.files[&2].expect_current(&read).await.unwrap();
    group.net.fail(1, Fault::Down);
    group.files[&2].expect_current(&read).await.unwrap_err();
}
