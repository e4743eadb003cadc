use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;

use futures::TryStreamExt;
use http_body_util::Full;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Uri};
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::scripted::{QUICK, Scripted, cut_short, environment, header, read_head, response};
use super::*;

const IMPATIENT: Timing = Timing {
    stall: Duration::from_secs(2),
    ..QUICK
};

fn client(ca_file: Option<&NamedTempFile>, variables: &[(&str, &str)], timing: Timing) -> Client {
    let trust = Trust::new(ca_file.map(NamedTempFile::path), "ca.crt").unwrap();
    Client::new(&trust, Proxies::from_environment(&environment(variables)), timing).unwrap()
}

async fn get(client: &Client, url: &str) -> Result<String, Failure> {
    let response = client.send(Request::get(url).body(Bytes::new()).unwrap()).await?;
    response.into_body().text(1000).await
}

/// A server that speaks only HTTP/2, with a certificate like that of `openssl req -x509`. It responds with the names
/// of the request's headers, but never on the path `/hang` of its first connection.
struct TlsServer {
    address: SocketAddr,
    certificate: NamedTempFile,
    connections: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl TlsServer {
    async fn start(name: &str, last_year: i32) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let signed = params.self_signed(&key).unwrap();
        let certificate = NamedTempFile::new().unwrap();
        std::fs::write(&certificate, signed.pem()).unwrap();
        let mut config = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![signed.der().clone()],
                PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            )
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let (counter, mut task) = (connections.clone(), JoinSet::new());
        task.spawn(async move {
            let mut served = JoinSet::new();
            loop {
                let tcp = listener.accept().await.unwrap().0;
                let is_first = counter.fetch_add(1, Ordering::SeqCst) == 0;
                let Ok(tls) = acceptor.accept(tcp).await else {
                    continue;
                };
                let respond = service_fn(move |request: Request<_>| async move {
                    if is_first && request.uri().path() == "/hang" {
                        std::future::pending::<()>().await;
                    }
                    let names: Vec<_> = request.headers().keys().map(ToString::to_string).collect();
                    Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(names.join(" ")))))
                });
                served.spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(tls), respond),
                );
            }
        });
        Self {
            address,
            certificate,
            connections,
            _task: task,
        }
    }
}

#[tokio::test]
async fn self_signed_certificate_counts_only_if_listed_current_and_for_this_host() {
    let other = TlsServer::start("127.0.0.1", 3000).await;
    for (name, last_year, is_listed, expected) in [
        ("127.0.0.1", 3000, true, "Ok(\"user-agent\")"),
        ("127.0.0.1", 3000, false, "itself, into ca.crt"),
        ("127.0.0.1", 2001, true, "expired"),
        ("elsewhere.test", 3000, true, "subjectAltName"),
    ] {
        let server = TlsServer::start(name, last_year).await;
        let listed = if is_listed { &server } else { &other };
        let client = client(Some(&listed.certificate), &[], QUICK);
        let got = get(&client, &format!("https://{}/", server.address)).await;
        assert!(!matches!(got, Err(Failure::Transient(_))), "{got:?}");
        assert!(
            format!("{got:?}").contains(expected),
            "{got:?}, expected {expected}"
        );
    }
}

#[tokio::test]
async fn stalled_http2_connection_is_not_used_again() {
    let server = TlsServer::start("127.0.0.1", 3000).await;
    let client = client(Some(&server.certificate), &[], IMPATIENT);
    let url = format!("https://{}/hang", server.address);
    let stalled = get(&client, &url).await;
    assert!(matches!(stalled, Err(Failure::Transient(_))), "{stalled:?}");
    get(&client, &url).await.unwrap();
    assert_eq!(server.connections.load(Ordering::SeqCst), 2);
}

/// Uploads 2 MiB to a server that reads 16 KiB each 30 ms, and stops after `chunks` of them.
async fn upload_slowly(chunks: usize) -> Result<Response<Body>, Failure> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(1).unwrap();
    let request = Request::put(format!("http://{}/", listener.local_addr().unwrap()));
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut connection = BufReader::new(listener.accept().await.unwrap().0);
        read_head(&mut connection).await;
        let mut pace = tokio::time::interval(Duration::from_millis(30));
        for _ in 0..chunks {
            pace.tick().await;
            connection.read_exact(&mut vec![0; 16 << 10]).await.unwrap();
        }
        if chunks == 128 {
            connection
                .write_all(response("200", "").as_bytes())
                .await
                .unwrap();
        }
        std::future::pending::<()>().await;
    });
    let request = request.body(vec![0; 2 << 20].into()).unwrap();
    client(None, &[], IMPATIENT).send(request).await
}

#[tokio::test]
async fn upload_times_out_only_without_progress() {
    let (slow, stopped) = tokio::join!(upload_slowly(128), upload_slowly(1));
    assert_eq!(slow.unwrap().status(), 200);
    let error = stopped.unwrap_err().into_error().to_string();
    assert_eq!(error, "timed out: no progress for 2s");
}

#[tokio::test]
async fn addresses_that_refuse_or_do_not_respond_are_passed_over() {
    let bound = || {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (socket.local_addr().unwrap(), socket)
    };
    let ((refusing, _closed), (silent, full), (open, socket)) = (bound(), bound(), bound());
    // Linux drops SYNs to a listener whose queue is full.
    let (_full, _open) = (full.listen(0).unwrap(), socket.listen(1).unwrap());
    let _queued = TcpStream::connect(silent).await.unwrap();
    let stream = connect::first_to_accept(vec![refusing, silent, open]).await;
    assert_eq!(stream.unwrap().peer_addr().unwrap(), open);
    let error = connect::first_to_accept(vec![refusing]).await.unwrap_err();
    assert!(error.to_string().starts_with(&refusing.to_string()), "{error}");
}

#[test]
fn environment_decides_about_the_proxy() {
    let both = [
        ("http_proxy", "plain:1"),
        ("HTTP_PROXY", ""),
        ("HTTPS_PROXY", "http://u:p@ss@tls:2/"),
    ];
    let exempt = [
        both[0],
        ("no_proxy", ".lab.test, 10.0.0.0/8,*.star.test,port.test:9000"),
    ];
    let unusable = [
        ("HTTP_PROXY", "socks5://u:secret@p"),
        ("HTTPS_PROXY", "u:1/secret@p"),
    ];
    for (variables, server, expected) in [
        (&both[..], "http://a.test", "http://plain:1/"),
        (&both, "https://a.test", "http://tls:2/"),
        (&both, "http://localhost:9000", "none"),
        (&both, "http://[::1]", "none"),
        (&exempt, "https://a.test", "none"),
        (&exempt, "http://a.lab.test", "none"),
        (&exempt, "http://10.1.2.3", "none"),
        (&exempt, "http://a.star.test", "none"),
        (&exempt, "http://port.test:9000", "none"),
        (&exempt, "http://port.test", "http://plain:1/"),
        (&exempt, "http://192.0.2.1", "http://plain:1/"),
        (&[both[0], ("NO_PROXY", "*")], "http://192.0.2.1", "none"),
        (
            &unusable,
            "http://a.test",
            "HTTP_PROXY cannot be used: it must begin with http:// or https://",
        ),
        (
            &unusable,
            "https://a.test",
            "HTTPS_PROXY cannot be used: percent-encode `/`, `?` and `#` in the proxy's password",
        ),
    ] {
        let proxies = Proxies::from_environment(&environment(variables));
        let chosen = match proxies.for_uri(&Uri::from_static(server)) {
            Ok(proxy) => proxy.map_or_else(|| "none".to_owned(), |proxy| proxy.uri.to_string()),
            Err(error) => error.to_string(),
        };
        assert_eq!(chosen, expected, "{server} with {variables:?}");
    }
}

#[tokio::test]
async fn plain_request_goes_to_the_proxy_with_its_password() {
    let proxy = Scripted::start([response("200", "abc")]).await;
    let setting = format!("http://user:secret@{}", proxy.address);
    let client = client(None, &[("HTTP_PROXY", &setting)], QUICK);
    assert_eq!(get(&client, "http://files.test/a").await.unwrap(), "abc");
    let request = &proxy.requests()[0];
    assert!(
        request.starts_with("GET http://files.test/a HTTP/1.1"),
        "{request}"
    );
    assert_eq!(
        header(request, "proxy-authorization"),
        Some("Basic dXNlcjpzZWNyZXQ=")
    );
    let error = format!("{:?}", get(&client, "http://files.test/a").await.unwrap_err());
    assert!(
        error.contains("through the proxy") && !error.contains("secret"),
        "{error}"
    );
}

#[tokio::test]
async fn https_is_tunnelled_and_the_server_gets_no_proxy_password() {
    let server = TlsServer::start("files.test", 3000).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let setting = format!("user:secret@{}", listener.local_addr().unwrap());
    let (address, mut proxy) = (server.address, JoinSet::new());
    proxy.spawn(async move {
        let mut connection = BufReader::new(listener.accept().await.unwrap().0);
        let request = read_head(&mut connection).await;
        assert!(request.starts_with("CONNECT files.test:443 "), "{request}");
        assert_eq!(
            header(&request, "proxy-authorization"),
            Some("Basic dXNlcjpzZWNyZXQ=")
        );
        connection.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut onward = TcpStream::connect(address).await.unwrap();
        tokio::io::copy_bidirectional(&mut connection, &mut onward)
            .await
            .ok();
    });
    let client = client(Some(&server.certificate), &[("HTTPS_PROXY", &setting)], QUICK);
    assert_eq!(get(&client, "https://files.test/").await.unwrap(), "user-agent");
}

/// Downloads from a server with these responses. Returns the bytes or the error, and each request's range.
async fn download(responses: Vec<String>) -> (String, Vec<String>) {
    let (server, client) = (Scripted::start(responses).await, client(None, &[], QUICK));
    let (url, sender) = (server.url(), client.clone());
    let get = move |headers: HeaderMap| {
        let mut request = Request::get(&url).body(Bytes::new()).unwrap();
        *request.headers_mut() = headers;
        let sender = sender.clone();
        async move { sender.send(request).await }
    };
    let first = get(HeaderMap::new()).await.unwrap();
    let chunks: anyhow::Result<Vec<_>> = resuming(&client, first, get).try_collect().await;
    let got = chunks.map_or_else(
        |error| format!("{error:#}"),
        |all| String::from_utf8(all.concat()).unwrap(),
    );
    let requests = server.requests();
    let ranges = requests.iter().filter_map(|request| {
        Some(format!(
            "{} {}",
            header(request, "range")?,
            header(request, "if-range")?
        ))
    });
    (got, ranges.collect())
}

#[tokio::test]
async fn download_resumes_as_often_as_it_makes_progress() {
    let file = "abcdefghijklmnopqrstuvwxyz";
    let rest = |first| {
        cut_short(
            &format!("206\netag: 1\ncontent-range: bytes {first}-25/26"),
            &file[first..],
            1,
        )
    };
    let responses = [cut_short("200\netag: 1", file, 1)]
        .into_iter()
        .chain((1..26).map(rest));
    let (got, ranges) = download(responses.collect()).await;
    assert_eq!(got, file);
    assert_eq!((ranges.len(), ranges[2].as_str()), (25, "bytes=3- 1"));
}

#[tokio::test]
async fn download_never_joins_bytes_that_do_not_belong_together() {
    let dated = "200\netag: W/1\nlast-modified: Monday";
    for (first, head, body, expected) in [
        ("200\netag: 1", "200\netag: 1", "abcdef", "abcdef"),
        (
            "200\netag: 1",
            "206\netag: 1\ncontent-range: bytes 1-5/6",
            "bcdef",
            "abcdef",
        ),
        (dated, "206\ncontent-range: bytes 2-5/6", "cdef", "abcdef"),
        (
            dated,
            "200\nlast-modified: Tuesday",
            "ABCDEF",
            "changed on the server",
        ),
        (
            "200\netag: 1",
            "206\netag: 2\ncontent-range: bytes 2-5/6",
            "CDEF",
            "changed on the server",
        ),
        (
            "200\netag: 1",
            "206\netag: 1\ncontent-range: bytes 3-5/6",
            "def",
            "different range",
        ),
        (
            "200\netag: 1",
            "206\netag: 1\ncontent-range: bytes 2-3/6",
            "cd",
            "after 4 bytes: 10 attempts failed",
        ),
        ("200", "200", "abcdef", "cannot resume"),
    ] {
        let (got, _) = download(vec![cut_short(first, "abcdef", 2), response(head, body)]).await;
        let is_right = got == expected || expected != "abcdef" && got.contains(expected);
        assert!(is_right, "{head}: {got}, expected {expected}");
    }
}
