//! Seeded random requests under random identities get the same responses and events from Quorate as from etcd, except for
//! the differences that `docs/reference/etcd-api.md` lists.

mod requests;

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use data_encoding::BASE64;
use e2e::clock::DEADLINE;
use e2e::etcd::Store;
use serde_json::{Value, json};

use requests::{ALARMS, HASHED, PASSWORD, ROOT, Request, Requests, USERS};

/// One thing of etcd, and the same of the judged store.
type Both<T> = [T; 2];

/// A client that sends no token, and one that sends a token which no store has issued.
const ANONYMOUS: &str = "anonymous";
const FORGER: &str = "forger";
/// The stores may differ in their state after one difference, so many more say nothing.
const DIFFERENCES_MAX: usize = 20;

#[test]
fn thousand_requests_have_etcds_responses_and_events() -> anyhow::Result<()> {
    compare(1, 1000).map(drop)
}

#[test]
fn ten_thousand_requests_have_etcds_responses_and_events() -> anyhow::Result<()> {
    let seed = std::env::var_os("QUORATE_ETCD_SEED").and_then(|seed| seed.to_str()?.parse().ok());
    let seen = compare(seed.unwrap_or(2), 10_000)?;
    for outcome in [
        "event",
        "kv/txn: ok",
        "kv/put: etcdserver: permission denied",
        "kv/put: etcdserver: corrupt cluster",
        "kv/range: etcdserver: invalid auth token",
        "lease/leases: etcdserver: permission denied",
        "lease/keepalive: etcdserver: permission denied",
    ] {
        ensure!(
            seen.contains_key(outcome),
            "no request had the outcome `{outcome}`: {seen:#?}"
        );
    }
    Ok(())
}

/// Sends at least `count` random requests. Returns how often each outcome occurred.
fn compare(seed: u64, count: usize) -> anyhow::Result<BTreeMap<String, usize>> {
    let stores = [Store::Etcd.start(1)?, Store::judged().start(1)?];
    let mut run = Comparison {
        client: reqwest::Client::builder().timeout(DEADLINE).no_proxy().build()?,
        ports: stores.each_ref().map(|store| store.leader),
        requests: Requests::new(seed),
        tokens: BTreeMap::new(),
        is_enabled: false,
        drawn: 0,
        seen: BTreeMap::new(),
        differences: Vec::new(),
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let mut ended = Ok(());
    while ended.is_ok() && run.drawn < count && run.differences.len() < DIFFERENCES_MAX {
        ended = runtime.block_on(run.round());
    }
    ensure!(
        run.differences.is_empty(),
        "seed {seed}:\n{}",
        run.differences.join("\n")
    );
    ended.with_context(|| format!("seed {seed}, request {}", run.drawn))?;
    eprintln!("{} random requests: {:#?}", run.drawn, run.seen);
    Ok(run.seen)
}

struct Comparison {
    client: reqwest::Client,
    ports: Both<u16>,
    requests: Requests,
    /// The tokens of each user's last login, which may have become invalid since.
    tokens: BTreeMap<&'static str, Both<String>>,
    is_enabled: bool,
    drawn: usize,
    seen: BTreeMap<String, usize>,
    differences: Vec<String>,
}

/// The lines of a streamed response, or the one line of another.
struct Lines(reqwest::Response, Vec<u8>);

impl Lines {
    /// The next message, or the error.
    async fn next(&mut self) -> anyhow::Result<Value> {
        while !self.1.contains(&b'\n')
            && let Some(chunk) = self.0.chunk().await?
        {
            self.1.extend_from_slice(&chunk);
        }
        let end = self.1.iter().position(|byte| *byte == b'\n');
        let line = Vec::from_iter(self.1.drain(..end.map_or(self.1.len(), |end| end + 1)));
        let line: Value = serde_json::from_slice(&line)?;
        Ok(line.get("result").or(line.get("error")).unwrap_or(&line).clone())
    }

    /// The events of a watch up to that of `revision`, or up to the reason why it has ended.
    async fn events_to(&mut self, revision: &Value) -> anyhow::Result<Value> {
        let mut events = Vec::<Value>::new();
        while events
            .last()
            .is_none_or(|last| last["kv"]["mod_revision"] != *revision)
        {
            let response = self.next().await.with_context(|| format!("after {events:?}"))?;
            events.extend(response["events"].as_array().into_iter().flatten().cloned());
            if response["canceled"] == true {
                events.push(json!([response["compact_revision"], response["cancel_reason"]]));
                break;
            }
        }
        Ok(events.into())
    }
}

impl Comparison {
    /// Changes rights first, and then watches while it sends other requests. Only Quorate ends a watch with its right.
    async fn round(&mut self) -> anyhow::Result<()> {
        if !self.is_enabled && self.requests.chance(70) {
            self.enable().await?;
        }
        for _ in 0..10 {
            let who = if self.requests.chance(75) {
                ROOT
            } else {
                self.anyone()
            };
            let request = self.requests.administrative();
            self.ask(who, request).await?;
        }
        for user in USERS {
            if user == ROOT || self.requests.chance(40) {
                let is_right = user == ROOT || self.requests.chance(90);
                self.login(user, if is_right { PASSWORD } else { "wrong" })
                    .await?;
            }
        }
        let mut watches = Vec::new();
        for _ in 0..40 {
            let who = self.anyone();
            if self.requests.chance(10) {
                watches.extend(self.watch(who).await?);
            } else {
                let request = self.requests.ordinary();
                self.ask(who, request).await?;
            }
        }
        self.drawn += 50;
        for alarm in ALARMS {
            let disarm = json!({"action": "DEACTIVATE", "alarm": alarm, "memberID": 77});
            self.ask(ROOT, ("maintenance/alarm", disarm)).await?;
        }
        for (watch, streams) in watches {
            self.compare_events(&watch, streams).await?;
        }
        Ok(())
    }

    fn anyone(&mut self) -> &'static str {
        match self.requests.chance(88) {
            true => self.requests.pick(&USERS),
            false => self.requests.pick(&[ANONYMOUS, FORGER]),
        }
    }

    async fn enable(&mut self) -> anyhow::Result<()> {
        for request in [
            ("auth/user/add", json!({"name": ROOT, "password": PASSWORD})),
            (
                "auth/user/changepw",
                json!({"name": ROOT, "hashedPassword": HASHED}),
            ),
            ("auth/user/grant", json!({"user": ROOT, "role": ROOT})),
            ("auth/enable", json!({})),
        ] {
            self.ask(ANONYMOUS, request).await?;
        }
        self.login(ROOT, PASSWORD).await
    }

    async fn login(&mut self, user: &'static str, password: &str) -> anyhow::Result<()> {
        let request = ("auth/authenticate", json!({"name": user, "password": password}));
        let responses = self.ask(ANONYMOUS, request).await?;
        if let [Some(one), Some(other)] = responses.each_ref().map(|response| response["token"].as_str()) {
            self.tokens.insert(user, [one.to_owned(), other.to_owned()]);
        }
        Ok(())
    }

    /// Sends a request to both stores, and compares the first messages of their responses.
    async fn send(&mut self, who: &str, request: Request) -> anyhow::Result<(Both<Value>, Both<Lines>)> {
        let (path, body) = &request;
        let send = async |store: usize| {
            let url = format!("http://127.0.0.1:{}/v3/{path}", self.ports[store]);
            let token = self.tokens.get(who).map(|tokens| &*tokens[store]);
            let mut post = self.client.post(url).json(body);
            if let Some(token) = token.or((who == FORGER).then_some("forged")) {
                post = post.header("Authorization", token);
            }
            let mut lines = Lines(post.send().await?, Vec::new());
            anyhow::Ok((lines.next().await?, lines))
        };
        let (expected, found) =
            tokio::try_join!(send(0), send(1)).with_context(|| format!("{path} {body}"))?;
        let responses = [expected.0, found.0];
        let [reference, judged] = responses.clone().map(|response| comparable(path, response));
        *self
            .seen
            .entry(format!("{path}: {}", outcome(&reference)))
            .or_default() += 1;
        if reference != judged && !is_listed(&request, outcome(&reference), outcome(&judged)) {
            self.differ(&format!("{who}: {path} {body}"), &reference, &judged);
        }
        Ok((responses, [expected.1, found.1]))
    }

    fn differ(&mut self, what: &str, expected: &Value, found: &Value) {
        let round = self.drawn;
        self.differences.push(format!(
            "after {round} requests, {what}\n  etcd:   {expected}\n  judged: {found}"
        ));
    }

    async fn ask(&mut self, who: &str, request: Request) -> anyhow::Result<Both<Value>> {
        let path = request.0;
        let (responses, _) = self.send(who, request).await?;
        if let Some(revision) = responses[0]["header"]["revision"].as_str() {
            self.requests.revision = self.requests.revision.max(revision.parse()?);
        }
        match (path, outcome(&responses[0])) {
            ("auth/enable", "ok") => self.is_enabled = true,
            // A listed difference: etcd forgets all tokens.
            ("auth/disable", "ok") => (self.is_enabled, self.tokens) = (false, BTreeMap::new()),
            _ => {}
        }
        Ok(responses)
    }

    /// Returns the watch and its streams, unless a store refuses it.
    async fn watch(&mut self, who: &str) -> anyhow::Result<Option<(Value, Both<Lines>)>> {
        let watch = self.requests.watch();
        let (responses, streams) = self
            .send(who, ("watch", json!({"create_request": watch})))
            .await?;
        let is_open = |response: &Value| response["created"] == true && response["canceled"] != true;
        Ok(responses.iter().all(is_open).then_some((watch, streams)))
    }

    /// Writes and deletes the watch's first key, so that it is known when all events have arrived.
    async fn compare_events(
        &mut self,
        watch: &Value,
        [mut one, mut other]: Both<Lines>,
    ) -> anyhow::Result<()> {
        let key = &watch["key"];
        let [put, _] = self
            .ask(ROOT, ("kv/put", json!({"key": key, "value": key})))
            .await?;
        let [deleted, _] = self.ask(ROOT, ("kv/deleterange", json!({"key": key}))).await?;
        let last = if watch["filters"][0] == "NODELETE" {
            put
        } else {
            deleted
        };
        let last = &last["header"]["revision"];
        let events = tokio::try_join!(one.events_to(last), other.events_to(last));
        let (expected, found) = events.with_context(|| format!("reading the events of {watch}"))?;
        *self.seen.entry("event".to_owned()).or_default() += expected.as_array().map_or(0, Vec::len);
        if expected != found {
            self.differ(&format!("the events of {watch}"), &expected, &found);
        }
        Ok(())
    }
}

/// The error, the reason why a watch is refused, or `ok`.
fn outcome(response: &Value) -> &str {
    let error = response["message"].as_str();
    error.or(response["cancel_reason"].as_str()).unwrap_or("ok")
}

/// Removes what any two stores differ in: IDs, tokens, sizes, remaining times, and the order of sets.
fn comparable(path: &str, mut response: Value) -> Value {
    let is_of_member = ["maintenance/status", "maintenance/hashkv", "cluster/member/list"].contains(&path);
    if is_of_member && outcome(&response) == "ok" {
        return json!({});
    }
    if path == "lease/timetolive" && response.get("grantedTTL").is_some() {
        response["TTL"].take();
    }
    for set in ["keys", "leases", "alarms"] {
        if let Some(set) = response.get_mut(set).and_then(Value::as_array_mut) {
            set.sort_by_key(Value::to_string);
        }
    }
    remove_identities(&mut response);
    response
}

fn remove_identities(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // A listed difference: with `keys_only`, etcd 3.7 mostly omits the lease too.
            let is_key_only = fields.contains_key("create_revision") && !fields.contains_key("value");
            fields.retain(|name, _| {
                !(["cluster_id", "member_id", "raft_term", "token"].contains(&&**name)
                    || is_key_only && name == "lease")
            });
            fields.values_mut().for_each(remove_identities);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_identities),
        _ => {}
    }
}

/// Whether the manual lists that a request has the outcome `found`, where etcd has `expected`.
fn is_listed((path, body): &Request, expected: &str, found: &str) -> bool {
    let [expected, found] = [expected, found].map(|text| text.trim_start_matches("etcdserver: "));
    let has = |text: &str| body.to_string().contains(text);
    match (expected, found) {
        // Listing the members needs no token.
        ("user name is empty" | "invalid auth token", "ok") => *path == "cluster/member/list",
        // A transaction without keys needs a token too.
        ("ok", "user name is empty") => *path == "kv/txn" && !has("key"),
        // A reversed range needs only the permission on its key.
        ("permission denied", "ok") => {
            let bound = |name: &str| BASE64.decode(body[name].as_str()?.as_bytes()).ok();
            let end = bound("range_end").filter(|end| end.as_slice() > b"\0".as_slice());
            *path == "kv/range" && end.is_some() && end < bound("key")
        }
        // A failed login does not tell whether the user has a password.
        (
            "auth: authentication failed, password was given for no password user",
            "authentication failed, invalid user ID or password",
        ) => true,
        // A request with two faults is refused for the other one.
        ("corrupt cluster" | "mvcc: database space exceeded", "permission denied" | "user name is empty")
        | ("corrupt cluster" | "mvcc: database space exceeded", "too large lease TTL")
        | ("requested lease not found", "key not found") => true,
        // `CORRUPT` stops no reads, where etcd stops those in nested transactions.
        ("corrupt cluster", _) => has("request_txn") && !has("request_put") && !has("request_delete_range"),
        _ => false,
    }
}
