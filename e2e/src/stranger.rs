//! A host without any credential, which tries every route of a port.

use admin_client::endpoints;
use anyhow::ensure;
use serde_json::json;

use crate::curl;

/// Stands in each secret that a test plants. The stranger knows the names that lack it.
pub const MARKER: &str = "5ec2e7";
/// As in etcd, its response has the status 200, and holds the refusal.
const WATCH: &str = "/v3/watch";

/// A valid request for all keys, or for a change.
fn body_for(path: &str) -> serde_json::Value {
    match path {
        WATCH => json!({"create_request": {"key": "AA==", "range_end": "AA==", "start_revision": 1}}),
        "/v3/kv/range" | "/v3/kv/deleterange" => json!({"key": "AA==", "range_end": "AA=="}),
        "/v3/kv/put" => json!({"key": "AA=="}),
        "/v3/auth/user/add" => json!({"name": "root", "password": "long-enough"}),
        _ => json!({}),
    }
}

/// Sends each request over HTTP and HTTPS to each `host:port`.
///
/// # Errors
/// When a response has the marker, or a change is accepted.
pub fn try_paths(addresses: &[String], paths: &[(&str, String)]) -> anyhow::Result<()> {
    for (address, scheme) in addresses
        .iter()
        .flat_map(|address| ["http", "https"].map(|scheme| (address, scheme)))
    {
        for (method, path) in paths {
            let request =
                curl(format!("{scheme}://{address}{path}")).args(["--insecure", "-m", "5", "-X", method]);
            let request = if *method == "GET" {
                request
            } else {
                request.post(&body_for(path).to_string())
            };
            let (status, body) = match request.response() {
                // curl's timeout: a stream that stays open may have sent something.
                Err(error) if format!("{error:#}").contains("(28)") => return Err(error),
                // A closed port tells nothing.
                response => response.unwrap_or_default(),
            };
            // etcd's gateway encodes what it returns, so the marker would not show.
            ensure!(
                !body.contains(MARKER) && !body.contains("create_revision"),
                "{request:?}: {body}"
            );
            ensure!(
                *method == "GET" || path == WATCH || !(200..300).contains(&status),
                "{request:?}: {status}"
            );
        }
    }
    Ok(())
}

/// Tries every route of admin ports, also those that relay to the first. `name` fills each parameter.
///
/// # Errors
/// As [`try_paths`], or when the first port does not show the verdict.
pub fn try_admin_ports(addresses: &[String], name: &str) -> anyhow::Result<()> {
    let paths = endpoints::ALL.iter().map(|route| {
        let segments = route
            .path
            .split('/')
            .map(|segment| if segment.starts_with('{') { name } else { segment });
        let method = ["POST", "PUT", "DELETE"]
            .into_iter()
            .find(|method| method.eq_ignore_ascii_case(&format!("{:?}", route.method)));
        (method.unwrap_or("GET"), Vec::from_iter(segments).join("/"))
    });
    let first = &addresses[0];
    let through = ["", "v1/status", "v1/files"].map(|path| ("GET", format!("/v1/members/{first}/{path}")));
    ensure!(
        curl(format!("http://{first}/")).text()?.contains("leads"),
        "the stranger reaches no port"
    );
    try_paths(addresses, &Vec::from_iter(paths.chain(through)))
}

/// Tries to read and change a store that has the key and the journal `known`.
///
/// # Errors
/// As [`try_paths`].
pub fn try_store(addresses: &[String]) -> anyhow::Result<()> {
    let reads = [
        "/v1/kv?prefix=",
        "/v1/kv/known",
        "/v1/kv/known?consistent=false",
        "/v1/journal/known",
        "/v1/outbox",
        "/metrics",
        "/health",
    ];
    let posts = [
        "kv/range",
        "kv/put",
        "kv/deleterange",
        "watch",
        "auth/user/list",
        "auth/user/add",
        "auth/disable",
        "maintenance/snapshot",
    ];
    let mut paths = Vec::from(reads.map(|path| ("GET", path.to_owned())));
    paths.extend(posts.map(|path| ("POST", format!("/v3/{path}"))));
    paths.extend(["PUT", "DELETE"].map(|method| (method, "/v1/kv/known?consistent=false".to_owned())));
    try_paths(addresses, &paths)
}
