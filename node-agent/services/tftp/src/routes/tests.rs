mod commands;

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::{HeaderMap, Request};
use futures::TryStreamExt;
use member::admin::ErrorResponse;
use member::admin::fake::{Setup, TOKEN};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::error::{conflict, invalid, no_file};
use super::*;

/// A store for one file, in memory. When it is not the leader's, it names node 2 as the leader.
struct OneFile {
    leads: bool,
    content: Mutex<Option<Bytes>>,
    /// How many of the next responses are truncated.
    breaks: Mutex<u32>,
}

impl OneFile {
    fn check(&self, path: &str) -> Outcome<()> {
        if !self.leads {
            return Err(ErrorResponse::NotLeader(Some(2)));
        }
        if path.contains("..") {
            return Err(invalid(format!("`{path}` leaves the store")));
        }
        Ok(())
    }
}

fn info(path: &str, size: u64) -> FileInfo {
    FileInfo {
        path: path.to_owned(),
        size,
        sha256: "ab".repeat(32),
        version: 5,
        source: None,
        modified_unix_ms: 0,
        uploader: None,
        private: false,
    }
}

#[async_trait]
impl FileStore for OneFile {
    async fn list(&self, after: Option<String>) -> Outcome<Vec<FileInfo>> {
        self.check("")?;
        Ok(Vec::from_iter(after.is_none().then(|| info("boot/a b", 3))))
    }
    async fn put(&self, path: &str, _: Author, length: Option<u64>, body: ByteStream) -> Outcome<StoredFile> {
        self.check(path)?;
        let chunks: Vec<Bytes> = body.try_collect().await.map_err(invalid)?;
        let content = Bytes::from(chunks.concat());
        let size = u64::try_from(content.len()).unwrap();
        assert!(length.is_none_or(|length| length == size));
        *self.content.lock().unwrap() = Some(content);
        let (file, warnings) = (info(path, size), Vec::new());
        Ok(StoredFile { file, warnings })
    }
    async fn put_all(&self, _: Batch, _: Author) -> Outcome<Vec<String>> {
        Err(conflict("store the files one by one"))
    }
    async fn get(&self, path: &str) -> Outcome<(FileInfo, ByteStream)> {
        self.check(path)?;
        let content = self.content.lock().unwrap().clone().ok_or(no_file(path))?;
        let size = u64::try_from(content.len()).unwrap();
        let mut breaks = self.breaks.lock().unwrap();
        if *breaks > 0 {
            *breaks -= 1;
            let chunks = [
                Ok(content.slice(..content.len() / 2)),
                Err(io::Error::other("broken")),
            ];
            return Ok((info(path, size), stream::iter(chunks).boxed()));
        }
        Ok((info(path, size), stream::iter([Ok(content)]).boxed()))
    }
    async fn content(&self, sha256: &str) -> Outcome<(u64, ByteStream)> {
        let (info, bytes) = self.get("boot/a b").await?;
        match info.sha256 == sha256 {
            true => Ok((info.size, bytes)),
            false => Err(no_file(sha256)),
        }
    }
    async fn remove(&self, path: &str, _: Author) -> Outcome<()> {
        self.check(path)?;
        self.content.lock().unwrap().take().map(drop).ok_or(no_file(path))
    }
}

/// The admin port of a member with one file, of whose responses the first `breaks` are truncated.
fn router(setup: Setup, breaks: u32) -> Router {
    let files = OneFile {
        leads: setup.status.serving,
        content: Mutex::default(),
        breaks: Mutex::new(breaks),
    };
    let mut admin = setup.admin().0;
    register(&mut admin.handlers, &(Arc::new(files) as Store));
    member::admin::router(admin)
}

struct Member {
    router: Router,
}

fn member(leads: bool) -> Member {
    let setup = Setup::new(leads, "127.0.0.1:9401", "127.0.0.1:9402");
    Member {
        router: router(setup, 0),
    }
}

fn leader() -> Member {
    member(true)
}

fn with_token(path: &str) -> Request<Body> {
    let request = Request::get(path).header("authorization", format!("Bearer {TOKEN}"));
    request.body(Body::empty()).unwrap()
}

impl Member {
    async fn send(&self, request: Request<Body>) -> (StatusCode, HeaderMap, String) {
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
        (
            parts.status,
            parts.headers,
            String::from_utf8(body.to_vec()).unwrap(),
        )
    }

    async fn get(&self, path: &str) -> (StatusCode, String) {
        let (status, _, body) = self.send(with_token(path)).await;
        (status, body)
    }

    /// Sends a request that changes something, with the token.
    async fn change(&self, method: &str, path: &str, body: impl Into<Body>) -> (StatusCode, Value) {
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header("authorization", format!("Bearer {TOKEN}"))
            .body(body.into())
            .unwrap();
        let (status, _, body) = self.send(request).await;
        (status, serde_json::from_str(&body).unwrap_or_default())
    }
}

#[tokio::test]
async fn files_are_stored_read_listed_and_removed() {
    let member = leader();
    let (status, stored) = member.change("PUT", "/v1/files/boot/a%20b", "abc").await;
    assert_eq!(
        (status, &stored["path"], &stored["size"]),
        (StatusCode::OK, &json!("boot/a b"), &json!(3))
    );
    let (status, headers, body) = member.send(with_token("/v1/files/boot/a%20b")).await;
    assert_eq!((status, body.as_str()), (StatusCode::OK, "abc"));
    assert_eq!(headers["content-length"], "3");
    assert_eq!(headers["etag"], format!("\"{}\"", "ab".repeat(32)));
    let (_, list) = member.get("/v1/files").await;
    assert_eq!(
        serde_json::from_str::<Vec<FileInfo>>(&list).unwrap(),
        [info("boot/a b", 3)]
    );
    assert_eq!(
        member.change("DELETE", "/v1/files/boot/a%20b", "").await.0,
        StatusCode::NO_CONTENT
    );
    assert_eq!(
        member.change("DELETE", "/v1/files/boot/a%20b", "").await.0,
        StatusCode::NOT_FOUND
    );
    assert_eq!(
        member
            .change("PUT", "/v1/files/..%2F..%2Fetc%2Fpasswd", "x")
            .await
            .0,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test]
async fn broken_body_stores_nothing() {
    let member = leader();
    let chunks = [Ok(Bytes::from("ab")), Err(io::Error::other("gone"))];
    let (status, body) = member
        .change("PUT", "/v1/files/a", Body::from_stream(stream::iter(chunks)))
        .await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(body["error"].as_str().unwrap().contains("gone"), "{body}");
    assert_eq!(member.get("/v1/files/a").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn refused_body_is_drained_so_that_the_client_sees_the_response() {
    for (asked, token) in [(leader(), "wrong"), (member(false), TOKEN)] {
        let read = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&read);
        let chunks = stream::iter(0..5).map(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Ok::<_, io::Error>(Bytes::from("piece"))
        });
        let request = Request::put("/v1/files/a").header("authorization", format!("Bearer {token}"));
        let (status, ..) = asked.send(request.body(Body::from_stream(chunks)).unwrap()).await;
        assert!(status.is_client_error());
        assert_eq!(read.load(Ordering::Relaxed), 5, "{status}");
    }
}

#[tokio::test]
async fn follower_names_the_leader_of_the_files() {
    let follower = member(false);
    for method in ["PUT", "GET", "DELETE"] {
        let (status, body) = follower.change(method, "/v1/files/a", "").await;
        assert_eq!(status, StatusCode::MISDIRECTED_REQUEST, "{method}");
        assert_eq!(body["leaderAdminAddress"], "127.0.0.1:9402", "{method}");
    }
}
