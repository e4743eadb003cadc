use net::outbound::scripted::{QUICK, Scripted, cut_short, environment, header, response};

use super::*;
use crate::chunks;

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "fixed"),
    ("AWS_SECRET_ACCESS_KEY", "secret"),
];

fn at(endpoint: &str) -> ArchiveConfig {
    ArchiveConfig {
        endpoint: Some(endpoint.to_owned()),
        ..ArchiveConfig::default()
    }
}

fn open(config: &ArchiveConfig, variables: &[(&str, &str)]) -> anyhow::Result<Bucket> {
    Bucket::open_in("b/Site 1", config, &environment(variables), QUICK)
}

async fn scripted(responses: impl IntoIterator<Item = String>) -> (Scripted, Bucket) {
    let server = Scripted::start(responses).await;
    let bucket = open(&at(&server.url()), &KEYS).unwrap();
    (server, bucket)
}

fn error(status: &str, code: &str) -> String {
    response(
        status,
        &format!("<Error><Code>{code}</Code><Message>it\nfailed</Message></Error>"),
    )
}

/// The access key that signed each request.
fn signers(server: &Scripted) -> Vec<String> {
    let signer = |request: &String| {
        Some(
            request
                .split_once("X-Amz-Credential=")?
                .1
                .split_once("%2F")?
                .0
                .to_owned(),
        )
    };
    server.requests().iter().filter_map(signer).collect()
}

#[test]
fn url_follows_from_name_region_and_endpoint() {
    let (default, both) = (
        [("AWS_DEFAULT_REGION", "eu-west-1")],
        [("AWS_DEFAULT_REGION", "x"), ("AWS_REGION", "cn-north-1")],
    );
    for (name, endpoint, variables, expected) in [
        ("b", "", &[][..], "https://b.s3.us-east-1.amazonaws.com/"),
        ("b", "", &default, "https://b.s3.eu-west-1.amazonaws.com/"),
        ("b", "", &both, "https://b.s3.cn-north-1.amazonaws.com.cn/"),
        ("a.b", "", &[], "https://s3.us-east-1.amazonaws.com/a.b/"),
        ("b", "https://b.test:9000", &[], "https://b.test:9000/b/"),
        (
            "b",
            "https://key:secret@{bucket}.s3.test",
            &[],
            "https://b.s3.test/",
        ),
    ] {
        let (bucket, _) = endpoint::locate(name, &at(endpoint), &environment(variables)).unwrap();
        assert_eq!(bucket.base_url().as_str(), expected);
    }
}

#[test]
fn wrong_endpoint_is_not_shown() {
    for endpoint in [
        "https://key:secret/x@s3.test",
        "https://key:1/secret@s3.test",
        "key:secret@s3.test",
    ] {
        let error = format!("{:#}", open(&at(endpoint), &KEYS).unwrap_err());
        assert!(
            error.starts_with("the endpoint: ") && !error.contains("s3.test"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn upload_has_a_checksum_and_outlasts_transient_errors() {
    let (server, bucket) = scripted([
        response("204", ""),
        error("400", "RequestTimeout"),
        error("400", "BadDigest"),
        error("200", "InternalError"),
        response("503", ""),
        String::new(),
        response("307\nlocation: /elsewhere?old=signature", ""),
        response("200", ""),
    ])
    .await;
    bucket.remove("a").await.unwrap();
    bucket.put("a", chunks::from_bytes("abc".into())).await.unwrap();
    let requests = server.requests();
    assert_eq!(requests.len(), 8);
    let last = &requests[7];
    assert!(
        last.starts_with("PUT /elsewhere?X-Amz-") && last.ends_with("\r\nabc"),
        "{last}"
    );
    assert!(last.contains("SignedHeaders=content-md5%3Bhost"), "{last}");
    // RFC 1321, A.5
    assert_eq!(header(last, "content-md5"), Some("kAFQmDzST7DWlj99KOF/cg=="));
}

#[tokio::test]
async fn errors_quote_the_server() {
    for (responses, expected) in [
        (
            vec![error("403", "AccessDenied")],
            "b: the server responded 403 Forbidden: AccessDenied: it failed",
        ),
        (
            vec![error("301\nx-amz-bucket-region: eu-west-1", "Moved")],
            "(set the region to eu-west-1)",
        ),
        (
            vec![response("502", "<html>"); 5],
            "5 attempts failed: the server responded 502 Bad Gateway: without a reason",
        ),
    ] {
        let (_server, bucket) = scripted(responses).await;
        let error = bucket.remove("a").await.unwrap_err();
        assert!(format!("{error:#}").ends_with(expected), "{error:#}");
        assert!(S3ErrorResponse::of(&error).is_some());
    }
}

#[tokio::test]
async fn upload_is_complete_only_if_the_server_or_the_object_says_so() {
    let tags = ["\"900150983cd24fb0d6963f7d28e17f72\"".to_owned()];
    let (done, gone) = (
        response("200", "  <CompleteMultipartUploadResult/>"),
        error("404", "NoSuchUpload"),
    );
    let ours = response("200\netag: \"af5da9f45af7a300e3aded972f8ff687-1\"", "");
    for (responses, is_complete) in [
        (
            vec![error("200", "InternalError"), response("200", "  "), done],
            true,
        ),
        (vec![error("200", "InvalidPart")], false),
        (vec![String::new(), gone.clone(), ours], true),
        (vec![gone, response("200\netag: \"other-1\"", "")], false),
    ] {
        let count = responses.len();
        let (server, bucket) = scripted(responses).await;
        let completed = bucket.complete("a", "u", &tags).await;
        assert_eq!(
            (completed.is_ok(), server.requests().len()),
            (is_complete, count),
            "{completed:?}"
        );
    }
}

#[tokio::test]
async fn broken_download_resumes() {
    let rest = response("206\netag: 1\ncontent-range: bytes 2-5/6", "cdef");
    let (server, bucket) = scripted([
        cut_short("200\netag: 1", "abcdef", 2),
        error("503", "SlowDown"),
        rest,
    ])
    .await;
    let chunks: Vec<_> = bucket.get("a").await.unwrap().try_collect().await.unwrap();
    assert_eq!(chunks.concat(), b"abcdef");
    assert_eq!(header(&server.requests()[2], "range"), Some("bytes=2-"));
}

#[tokio::test]
async fn list_finds_keys_however_the_server_writes_a_space() {
    let page = |key: &str, next: &str| {
        let object = format!("<Key>{key}</Key><ETag>e</ETag><LastModified>t</LastModified><Size>1</Size>");
        let next = format!("<NextContinuationToken>{next}</NextContinuationToken>");
        response(
            "200",
            &format!("<ListBucketResult><Contents>{object}</Contents>{next}</ListBucketResult>"),
        )
    };
    let (server, bucket) = scripted([
        page("Site+1/a%2B", "x+"),
        page("Site%201/b", "y"),
        page("Site 1/c", ""),
    ])
    .await;
    assert_eq!(bucket.list("", "").await.unwrap(), ["a+", "b", "c"]);
    let second = &server.requests()[1];
    assert!(
        second.contains("prefix=Site%201%2F") && second.contains("token=x%2B&"),
        "{second}"
    );
    assert_eq!(name_below("a+b/", "a+b/c").as_deref(), Some("c"));
}

#[tokio::test]
async fn list_accepts_any_namespace_and_refuses_a_truncated_last_page() {
    let page = |is_truncated: bool| {
        let root = r#"<ListBucketResult xmlns="http://doc.s3.amazonaws.com/2006-03-01">"#;
        let rest = "<Contents><Key>Site 1/a</Key></Contents></ListBucketResult>";
        response(
            "200",
            &format!("{root}<IsTruncated>{is_truncated}</IsTruncated>{rest}"),
        )
    };
    let (_server, bucket) = scripted([page(false), page(true)]).await;
    assert_eq!(bucket.list("", "").await.unwrap(), ["a"]);
    let error = bucket.list("", "").await.unwrap_err().to_string();
    assert!(error.contains("no continuation token"), "{error}");
}

#[test]
fn endpoint_path_counts_up_to_its_last_slash() {
    for (path, object) in [("", "/b/k"), ("/b", "/b/k"), ("/s3/", "/s3/b/k")] {
        let (bucket, _) = endpoint::locate("b", &at(&format!("http://127.0.0.1{path}")), &|_| None).unwrap();
        assert_eq!(bucket.object_url("k").path(), object);
    }
}

#[tokio::test]
async fn keys_come_from_the_directory_the_endpoint_or_the_environment() {
    let server = Scripted::start(vec![response("204", ""); 4]).await;
    let dir = tempfile::tempdir().unwrap();
    let write = |id: &str| KEYS.map(|(name, _)| std::fs::write(dir.path().join(name), id).unwrap());
    let mut config = at(&server.url());
    open(&config, &KEYS).unwrap().remove("a").await.unwrap();
    config.credentials_dir = Some(dir.path().to_owned());
    let error = open(&config, &KEYS).unwrap_err().to_string();
    assert!(error.contains("put the files AWS_ACCESS_KEY_ID"), "{error}");
    config.endpoint = Some(format!("http://url:secret@{}", server.address));
    open(&config, &KEYS).unwrap().remove("a").await.unwrap();
    write("file");
    let bucket = open(&config, &KEYS).unwrap();
    bucket.remove("a").await.unwrap();
    write("rotated");
    bucket.remove("a").await.unwrap();
    assert_eq!(signers(&server), ["fixed", "url", "file", "rotated"]);
    assert!(!server.requests().concat().contains("secret"));
}

#[tokio::test]
async fn web_identity_is_exchanged_for_credentials_and_again_when_they_expire() {
    let issued = |id: &str, year: u32| {
        let keys = format!("<AccessKeyId>{id}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>");
        let rest = format!("<SessionToken>t/1</SessionToken><Expiration>{year}-01-01T00:00:00Z</Expiration>");
        response("200", &format!("<Credentials>{keys}{rest}</Credentials>"))
    };
    let sts = Scripted::start([
        error("400", "IDPCommunicationError"),
        issued("old", 2001),
        issued("new", 3000),
    ])
    .await;
    let server = Scripted::start(vec![response("204", ""); 3]).await;
    let (token, url) = (tempfile::NamedTempFile::new().unwrap(), sts.url());
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
        ("AWS_ROLE_ARN", "arn:role/backup"),
        ("AWS_ENDPOINT_URL_STS", &url),
    ];
    let bucket = open(&at(&server.url()), &variables).unwrap();
    for text in ["first\n", "second\n", "third\n"] {
        std::fs::write(&token, text).unwrap();
        bucket.remove("a").await.unwrap();
    }
    assert_eq!(signers(&server), ["old", "new", "new"]);
    assert!(server.requests()[2].contains("X-Amz-Security-Token=t%2F1"));
    assert_eq!(
        sts.requests()[2].lines().last().unwrap(),
        "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn%3Arole%2Fbackup&RoleSessionName=quorate\
         &WebIdentityToken=second"
    );
}

#[tokio::test]
async fn container_credentials_are_fetched_with_the_pods_token() {
    let issued =
        r#"{"AccessKeyId":"pod","SecretAccessKey":"s","Token":"t","Expiration":"3000-01-01T00:00:00Z"}"#;
    let service = Scripted::start([response("404", ""), response("200", issued)]).await;
    let server = Scripted::start([response("204", "")]).await;
    let (token, url) = (tempfile::NamedTempFile::new().unwrap(), service.url());
    std::fs::write(&token, "of-the-pod").unwrap();
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
    ];
    let bucket = open(&at(&server.url()), &variables).unwrap();
    let error = bucket.remove("a").await.unwrap_err();
    assert!(
        format!("{error:#}").contains("getting credentials from"),
        "{error:#}"
    );
    assert!(
        S3ErrorResponse::of(&error).is_none(),
        "this 404 does not say that an object is missing"
    );
    bucket.remove("a").await.unwrap();
    assert_eq!(signers(&server), ["pod"]);
    assert_eq!(
        header(&service.requests()[1], "authorization"),
        Some("of-the-pod")
    );
}

#[tokio::test]
async fn credentials_outlast_a_failed_renewal_while_they_are_valid() {
    let issued =
        r#"{"AccessKeyId":"pod","SecretAccessKey":"s","Token":"t","Expiration":"3000-01-01T00:00:00Z"}"#;
    let service = Scripted::start([response("200", issued), response("403", "")]).await;
    let (server, url) = (Scripted::start(vec![response("204", ""); 3]).await, service.url());
    let bucket = open(
        &at(&server.url()),
        &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url)],
    )
    .unwrap();
    for later in [3600, 0, 0] {
        bucket.remove("a").await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(later)).await;
        tokio::time::resume();
    }
    assert_eq!(signers(&server), ["pod"; 3]);
    assert_eq!(service.requests().len(), 2);
}

#[tokio::test]
async fn removal_of_a_missing_object_succeeds_unless_the_bucket_is_missing() {
    let (_server, bucket) = scripted([error("404", "NoSuchKey"), error("404", "NoSuchBucket")]).await;
    bucket.remove("a").await.unwrap();
    assert!(bucket.remove("a").await.is_err());
}

#[tokio::test]
async fn multipart_upload_accepts_the_root_element_of_rclone() {
    let (server, bucket) = scripted([
        response(
            "200",
            "<InitiateMultipartUpload><UploadId>u</UploadId></InitiateMultipartUpload>",
        ),
        response("200\netag: a", ""),
        response("200\netag: b", ""),
        response("200", "<CompleteMultipartUploadResult/>"),
    ])
    .await;
    bucket
        .put("a", chunks::from_bytes(vec![0; PART_BYTES + 1].into()))
        .await
        .unwrap();
    assert_eq!(server.requests().len(), 4);
}
