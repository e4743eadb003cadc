//! `docs/openapi.json` describes every request that is served, and nothing else.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use kv_api::http::{Encoding, Head, head};
use kv_api::{ApiResponse, Operation as ApiOperation, Refusal, RequestOutcome, Row, Ticket};
use serde_json::Value;

const DESCRIPTION: &str = include_str!("../../../../../docs/openapi.json");

/// The `operationId` of an operation. A new operation needs a line here, and one in the list below.
fn operation_id(operation: &ApiOperation) -> &'static str {
    match operation {
        ApiOperation::Get { .. } => "get",
        ApiOperation::Set { .. } => "set",
        ApiOperation::Delete { .. } => "delete",
        ApiOperation::Swap { .. } => "swap",
        ApiOperation::OpenSession => "openSession",
        ApiOperation::Outcome { .. } => "outcome",
        ApiOperation::Cancel { .. } => "cancel",
        ApiOperation::Outbox => "outbox",
        ApiOperation::Extract { .. } => "extract",
        ApiOperation::Range { .. } => "range",
        ApiOperation::DeleteRange { .. } => "deleteRange",
        ApiOperation::Watch { .. } => "watch",
        ApiOperation::Publish { .. } => "publish",
        ApiOperation::Send { .. } => "send",
        ApiOperation::Subscribe { .. } => "subscribe",
        ApiOperation::Reply { .. } => "reply",
        ApiOperation::Append { .. } => "append",
        ApiOperation::Entries { .. } => "entries",
        ApiOperation::RemoveJournal { .. } => "removeJournal",
        ApiOperation::Transact(_) => "transact",
        ApiOperation::GrantLease { .. } => "grantLease",
        ApiOperation::Lease { .. } => "lease",
        ApiOperation::KeepAlive { .. } => "keepAlive",
        ApiOperation::Revoke { .. } => "revoke",
    }
}

const OPERATION_IDS: [&str; 24] = [
    "get",
    "set",
    "delete",
    "swap",
    "openSession",
    "outcome",
    "cancel",
    "outbox",
    "extract",
    "range",
    "deleteRange",
    "transact",
    "grantLease",
    "lease",
    "keepAlive",
    "revoke",
    "watch",
    "append",
    "entries",
    "removeJournal",
    "publish",
    "send",
    "subscribe",
    "reply",
];

/// Follows a reference inside the document.
fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let Some(reference) = value["$ref"].as_str() else {
        return value;
    };
    let found = document.pointer(reference.trim_start_matches('#'));
    found.unwrap_or_else(|| panic!("{reference} leads nowhere"))
}

/// One operation of the OpenAPI document.
struct Operation {
    id: String,
    method: Method,
    /// The path, with an example in the place of each parameter.
    path: String,
    /// The query parameters, by name.
    parameters: BTreeMap<String, Value>,
}

impl Operation {
    /// Parses a request for this operation with `query`, plus any required parameters that `query` lacks.
    fn head(&self, query: &str) -> Result<Head, Refusal> {
        let given: Vec<_> = query.split('&').filter(|part| !part.is_empty()).collect();
        let is_given = |name: &str| given.iter().any(|part| part.split('=').next() == Some(name));
        let needed = self.parameters.iter().filter_map(|(name, parameter)| {
            let example = parameter["example"].as_str().unwrap_or("1");
            (parameter["required"] == true && !is_given(name)).then(|| format!("{name}={example}"))
        });
        let query: Vec<_> = needed.chain(given.iter().map(ToString::to_string)).collect();
        head(&self.method, &self.path, Some(&query.join("&")))
    }
}

/// All operations of the document, except the one that returns the document itself.
fn operations(document: &Value) -> Vec<Operation> {
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let (mut path, mut parameters) = (path.clone(), BTreeMap::new());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let parameter = resolved(document, parameter);
                let name = parameter["name"].as_str().unwrap();
                match parameter["in"].as_str().unwrap() {
                    "path" => path = path.replace(&format!("{{{name}}}"), "1"),
                    "query" => {
                        parameters.insert(name.to_owned(), parameter.clone());
                    }
                    _ => {}
                }
            }
            operations.push(Operation {
                id: operation["operationId"].as_str().unwrap().to_owned(),
                method: method.to_uppercase().parse().unwrap(),
                path,
                parameters,
            });
        }
    }
    operations.retain(|operation| operation.id != "openapi");
    operations
}

fn document() -> Value {
    serde_json::from_str(DESCRIPTION).unwrap()
}

#[test]
fn every_route_is_described_and_every_description_is_served() {
    let mut described = BTreeSet::new();
    for operation in operations(&document()) {
        let head = operation.head("");
        let head = head.unwrap_or_else(|refusal| panic!("{}: {refusal}", operation.id));
        assert_eq!(operation_id(&head.operation), operation.id);
        assert!(described.insert(operation.id), "an operation is described twice");
    }
    let served: BTreeSet<String> = OPERATION_IDS.into_iter().map(str::to_owned).collect();
    assert_eq!(described, served);
}

/// Every query parameter with a value that is not its default, and with the parameters that it needs beside
/// it.
const PARAMETERS: [(&str, &str); 20] = [
    ("consistent", "consistent=false"),
    ("blocking", "blocking=true"),
    ("timeoutMs", "timeoutMs=5"),
    ("session", "session=1&seq=1"),
    ("seq", "session=1&seq=1"),
    ("first", "session=1&seq=1&first=true"),
    ("floor", "session=1&seq=1&floor=1"),
    ("raw", "raw=true"),
    ("wholeLines", "wholeLines=true"),
    ("file", "file=f&offset=1"),
    ("timestamps", "timestamps=true"),
    ("offset", "file=f&offset=1"),
    ("prefix", "prefix=p"),
    ("after", "after=a"),
    ("limit", "limit=1"),
    ("from", "from=1"),
    ("exact", "exact=true"),
    ("token", "token=1.1.1"),
    ("ttlSeconds", "ttlSeconds=1"),
    ("lease", "lease=1"),
];

/// Whether an operation accepts a parameter but ignores it, because it needs no quorum or never waits.
fn is_taken_in_vain(operation: &str, parameter: &str) -> bool {
    match parameter {
        "consistent" => matches!(
            operation,
            "outbox" | "publish" | "send" | "subscribe" | "reply" | "watch"
        ),
        "blocking" | "timeoutMs" => matches!(operation, "outbox" | "publish" | "subscribe" | "reply"),
        // Here `session` and `seq` identify another request, to which `first` and `floor` do not apply.
        "first" | "floor" => matches!(operation, "outcome" | "cancel"),
        _ => false,
    }
}

#[test]
fn every_operation_takes_the_parameters_that_are_described_and_no_others() {
    for operation in operations(&document()) {
        for (name, query) in PARAMETERS {
            let taken = operation.head(query);
            let is_taken = taken.is_ok() && !is_taken_in_vain(&operation.id, name);
            let is_described = operation.parameters.contains_key(name);
            assert_eq!(is_taken, is_described, "`{name}` of {}: {taken:?}", operation.id);
        }
    }
    // Check that the list above is complete: the error for an unknown parameter names all known ones.
    let unknown = head(&Method::GET, "/v1/kv/k", Some("x=")).unwrap_err().sentence;
    let words = unknown.split(|letter: char| !letter.is_ascii_alphabetic());
    let known = words.filter(|word| {
        let refused = head(&Method::GET, "/v1/kv/k", Some(&format!("{word}=?")));
        refused.is_err_and(|refusal| !refusal.sentence.contains("no query parameter"))
    });
    let known: BTreeSet<_> = known.collect();
    assert_eq!(known, PARAMETERS.into_iter().map(|(name, _)| name).collect());
}

#[test]
fn a_client_may_send_every_default() {
    for operation in operations(&document()) {
        let defaults = operation.parameters.iter().filter_map(|(name, parameter)| {
            let default = parameter["schema"].get("default")?;
            Some(format!("{name}={default}"))
        });
        let defaults: Vec<_> = defaults.collect();
        let head = operation.head(&defaults.join("&"));
        assert!(head.is_ok(), "{} with {defaults:?}: {head:?}", operation.id);
    }
}

/// Client generators omit bodies that have no schema.
#[test]
fn every_body_has_a_schema() {
    fn check(document: &Value, at: &str, value: &Value) {
        let value = resolved(document, value);
        for (kind, media) in value["content"].as_object().into_iter().flatten() {
            assert!(media["schema"].is_object(), "{kind} of {at}");
        }
    }
    let document = document();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            check(&document, path, &operation["requestBody"]);
            for (status, response) in operation["responses"].as_object().unwrap() {
                let at = format!("{method} {path}: {status}");
                assert!(resolved(&document, response)["description"].is_string(), "{at}");
                check(&document, &at, response);
            }
        }
    }
}

#[test]
fn every_field_of_an_answer_is_described() {
    let row = Row {
        key: Some("k".into()),
        key_encoding: Some(Encoding::Base64),
        index: Some(1),
        valid: Some(true),
        value: (&[0xff][..]).into(),
        revision: Some(1),
        remembered: true,
        forgotten: true,
        token: "1.1.1".parse().ok(),
        unix_ms: Some(1),
    };
    let answer = ApiResponse {
        valid: true,
        timeout: true,
        value: (&[0xff][..]).into(),
        revision: Some(1),
        remembered: true,
        write: Some(kv_api::WriteStatus::Applied),
        reason: Some(String::new()),
        unknown: true,
        ticket: Some(Ticket { session: 1, seq: 1 }),
        session: Some(1),
        outcome: Some(RequestOutcome::Done),
        gap: true,
        start: Some(1),
        total: Some(1),
        items: Some(vec![row]),
        results: Some(Vec::new()),
        entries: Some(Vec::new()),
        index: Some(1),
        deleted: Some(1),
        delivered: Some(1),
        unreached: Some(Vec::new()),
        oldest: Some(1),
        more: true,
        lease: Some(1),
        ttl_ms: Some(1),
        error: Some(String::new()),
    };
    let answer: Value = serde_json::from_slice(&answer.to_json()).unwrap();
    let names =
        |fields: &Value| -> BTreeSet<String> { fields.as_object().unwrap().keys().cloned().collect() };
    let schemas = &document()["components"]["schemas"];
    assert_eq!(names(&answer), names(&schemas["Answer"]["properties"]));
    assert_eq!(names(&answer["items"][0]), names(&schemas["Row"]["properties"]));
}
