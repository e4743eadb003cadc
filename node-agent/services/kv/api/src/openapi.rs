//! Generates `docs/openapi.json`: schemas and parameters from the types, the rest from the tables here.
//!
//! `UPDATE_EXPECT=1 cargo test -p kv-api` renews the file.

use std::collections::BTreeMap;

use expect_test::expect_file;
use hyper::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize as _;
use serde_json::{Map, Value, json};

use crate::http::{self, JsonTransaction, Query, Swap};
use crate::{ApiResponse, KEY_BYTES_MAX, Operation, Outbox, RetrySafety};

/// The method and the path of every operation.
const ROUTES: [(&str, &str); 24] = [
    ("get", "/v1/kv/{key}"),
    ("put", "/v1/kv/{key}"),
    ("delete", "/v1/kv/{key}"),
    ("post", "/v1/kv/{key}/swap"),
    ("get", "/v1/kv"),
    ("delete", "/v1/kv"),
    ("post", "/v1/txn"),
    ("post", "/v1/leases"),
    ("get", "/v1/leases/{id}"),
    ("post", "/v1/leases/{id}/keepalive"),
    ("delete", "/v1/leases/{id}"),
    ("post", "/v1/sessions"),
    ("get", "/v1/outcome"),
    ("post", "/v1/cancel"),
    ("get", "/v1/outbox"),
    ("get", "/v1/watch/{prefix}"),
    ("post", "/v1/journal/{name}"),
    ("get", "/v1/journal/{name}"),
    ("delete", "/v1/journal/{name}"),
    ("post", "/v1/bus/{address}/publish"),
    ("post", "/v1/bus/{address}/send"),
    ("get", "/v1/bus/{address}/subscribe"),
    ("post", "/v1/bus/reply"),
    ("post", "/v1/logs/{server}/extract"),
];

/// Path parameters: the component name, the name in the path, and the description.
const IN_PATHS: [(&str, &str, &str); 6] = [
    (
        "key",
        "key",
        "The key: 1 to 1024 bytes of UTF-8. `/` need not be escaped.",
    ),
    ("id", "id", "ID of the lease."),
    ("prefixPath", "prefix", "The key prefix. `/` need not be escaped."),
    ("name", "name", "The journal's name."),
    ("address", "address", "The address on the event bus."),
    ("server", "server", "Name of the server that wrote the log."),
];

/// Query parameters that some operations require, with a different meaning than where they are optional.
const REQUIRED: [(&str, &str, &str); 5] = [
    (
        "ticketSession",
        "session",
        "The session of the request to look up or cancel.",
    ),
    (
        "ticketSeq",
        "seq",
        "The sequence number of that request in its session.",
    ),
    ("ttl", "ttlSeconds", "The lease's TTL in seconds."),
    ("deletedPrefix", "prefix", "The key prefix; empty for all keys."),
    ("replyToken", "token", "The token that came with the message."),
];

/// The shared responses with a status other than 200.
const RESPONSES: [(&str, &str); 16] = [
    (
        "Remembered",
        "The member queued the write on its disk as an offline write. A quorum commits it later, once and in order.",
    ),
    (
        "Bad",
        "The request is invalid, and a retry cannot help. `error` says why.",
    ),
    ("Unauthorized", "The token is missing or unknown."),
    ("Forbidden", "The token does not permit this operation."),
    ("Slow", "The body did not arrive within 30 s."),
    (
        "Gone",
        "The revision, journal entry or session is no longer available, or the session belongs to another token. This attempt changed nothing.",
    ),
    (
        "NoLength",
        "The request has no body. An empty value needs `Content-Length: 0`.",
    ),
    ("TooLarge", "The body, or a value in it, is too large."),
    (
        "KeyReused",
        "The `Idempotency-Key` belongs to a different request. Nothing was changed.",
    ),
    (
        "KeysFull",
        "The store has no room for another `Idempotency-Key` now. Retry later with the same key.",
    ),
    ("Busy", "This member is temporarily unavailable."),
    (
        "TimedOut",
        "With `timeout`, the request was not applied and never will be. With `unknown`, its outcome is not known yet: use `ticket` to look it up or to cancel it.",
    ),
    ("Full", "The quota or another limit of the store is reached."),
    ("NoValue", "With `raw=true`: there is no value."),
    (
        "NoLease",
        "The lease does not exist or has expired. Nothing was changed.",
    ),
    ("NobodyWaits", "The sender is no longer waiting for the reply."),
];

#[test]
fn the_description_is_generated() {
    let mut text = Vec::new();
    let pretty = serde_json::ser::PrettyFormatter::with_indent(b" ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, pretty);
    sorted(document()).serialize(&mut serializer).unwrap();
    text.push(b'\n');
    expect_file!["../../../../../docs/openapi.json"].assert_eq(&String::from_utf8(text).unwrap());
}

fn document() -> Value {
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    let summaries = summaries();
    for (method, path) in ROUTES {
        let read = http::head(
            &method.to_uppercase().parse::<Method>().unwrap(),
            &path.replace("{id}", "1"),
            Some(required_query(path, method)),
        );
        let operation = read.unwrap().operation;
        let id = id(&operation);
        let described = described(&operation, path, &id, &summaries[&id]);
        paths
            .entry(path)
            .or_default()
            .insert(method.to_owned(), described);
    }
    let described: usize = paths.values().map(Map::len).sum();
    assert_eq!(
        described,
        summaries.len(),
        "an operation lacks its line in ROUTES"
    );
    let openapi = json!({"get": {
        "operationId": "openapi",
        "summary": "Returns this description; no token is needed.",
        "security": [{}],
        "responses": {"200": {"description": "OpenAPI 3.1.", "content": {"application/json": {"schema": {"type": "object"}}}}},
    }});
    let mut paths = json!(paths);
    paths["/v1/openapi.json"] = openapi;
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate key-value store",
            "version": "1",
            "summary": "A replicated key-value store with linearizable reads and writes, offline writes without a quorum, and idempotent retries.",
            "description": "Every path that allows GET also allows HEAD. Other methods get status 405 with an `Allow` header.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{
            "url": "http://127.0.0.1:2390",
            "description": "The leader of a local group; its members listen on 2391 and up.",
        }],
        "security": [{"token": []}, {}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "parameters": parameters(),
            "schemas": schemas(),
            "responses": RESPONSES
                .iter()
                .map(|(name, description)| {
                    let response = json!({"description": description, "content": answer()});
                    ((*name).to_owned(), response)
                })
                .collect::<Map<_, _>>(),
        },
    })
}

/// The query parameters that the route requires.
fn required_query(path: &str, method: &str) -> &'static str {
    match (method, path) {
        ("delete", "/v1/kv") => "prefix=p",
        ("post", "/v1/leases") => "ttlSeconds=1",
        (_, "/v1/outcome" | "/v1/cancel") => "session=1&seq=1",
        (_, "/v1/bus/reply") => "token=1.1.1",
        _ => "",
    }
}

/// The `operationId`: the variant's name in camel case.
fn id(operation: &Operation) -> String {
    let shown = format!("{operation:?}");
    let name = shown.split(|letter: char| !letter.is_alphanumeric()).next();
    let (first, rest) = name.unwrap().split_at(1);
    first.to_lowercase() + rest
}

/// The doc comment of each operation, by `operationId`.
fn summaries() -> BTreeMap<String, String> {
    let schema = SchemaGenerator::default().into_root_schema_for::<Operation>();
    let mut summaries = BTreeMap::new();
    for variant in schema.as_value()["oneOf"].as_array().unwrap() {
        let id = match &variant["properties"] {
            Value::Object(fields) => fields.keys().next().unwrap(),
            _ => variant["const"].as_str().unwrap(),
        };
        let summary = variant["description"].as_str().unwrap().replace('\n', " ");
        summaries.insert(id.to_owned(), summary);
    }
    summaries
}

fn described(operation: &Operation, path: &str, id: &str, summary: &str) -> Value {
    let in_path = IN_PATHS
        .iter()
        .filter(|(_, name, _)| path.contains(&format!("{{{name}}}")));
    let names: Vec<_> = in_path
        .map(|(listed, ..)| *listed)
        .chain(taken(operation))
        .collect();
    let mut described = json!({
        "operationId": id,
        "summary": summary,
        "responses": responses(operation, &names),
    });
    if !names.is_empty() {
        let refer = |name: &&str| json!({"$ref": format!("#/components/parameters/{name}")});
        described["parameters"] = names.iter().map(refer).collect();
    }
    let (kind, schema) = match operation {
        _ if http::body_bytes_max(operation, 1).is_none() => return described,
        Operation::Swap { .. } => ("application/json", json!({"$ref": "#/components/schemas/Swap"})),
        Operation::Transact(_) => (
            "application/json",
            json!({"$ref": "#/components/schemas/Transaction"}),
        ),
        _ => ("application/octet-stream", binary()),
    };
    described["requestBody"] = json!({"required": true, "content": {kind: {"schema": schema}}});
    described
}

/// The query parameters and headers that an operation accepts.
fn taken(operation: &Operation) -> Vec<&'static str> {
    let mut taken = match operation {
        Operation::Get { .. } | Operation::Send { .. } => vec!["raw"],
        Operation::Set { .. } | Operation::Swap { .. } => vec!["ttlSeconds", "lease"],
        Operation::Range { .. } => vec!["prefix", "after", "limit"],
        Operation::DeleteRange { .. } => vec!["deletedPrefix"],
        Operation::GrantLease { .. } => vec!["ttl"],
        Operation::Outcome { .. } | Operation::Cancel { .. } => vec!["ticketSession", "ticketSeq"],
        Operation::Watch { .. } => vec!["from", "exact", "lastEventId"],
        Operation::Entries { .. } => vec!["from", "limit"],
        Operation::Reply { .. } => vec!["replyToken"],
        Operation::Extract { .. } => vec!["file", "timestamps", "offset", "wholeLines", "raw"],
        _ => Vec::new(),
    };
    if matches!(
        operation,
        Operation::Get { .. }
            | Operation::Set { .. }
            | Operation::Delete { .. }
            | Operation::Range { .. }
            | Operation::Lease { .. }
            | Operation::Entries { .. }
    ) {
        taken.push("consistent");
    }
    if !matches!(
        operation,
        Operation::Outbox | Operation::Publish { .. } | Operation::Subscribe { .. } | Operation::Reply { .. }
    ) {
        taken.extend(["blocking", "timeoutMs"]);
    }
    if operation.repeats() == RetrySafety::ByNumber {
        taken.extend(["idempotencyKey", "session", "seq", "first", "floor"]);
    }
    taken
}

fn responses(operation: &Operation, parameters: &[&str]) -> Value {
    let takes = |name: &str| parameters.contains(&name);
    let is_change = takes("session");
    let has_body = http::body_bytes_max(operation, 1).is_some();
    let is_set = matches!(operation, Operation::Set { .. });
    let names_lease = is_set
        || matches!(
            operation,
            Operation::Swap { .. }
                | Operation::Transact(_)
                | Operation::KeepAlive { .. }
                | Operation::Revoke { .. }
        );
    let is_reply = matches!(operation, Operation::Reply { .. });
    let mut responses = Map::new();
    for (status, name, is_there) in [
        ("202", "Remembered", is_change && takes("consistent")),
        ("400", "Bad", true),
        ("401", "Unauthorized", true),
        ("403", "Forbidden", true),
        ("404", "NoValue", takes("raw")),
        ("404", "NoLease", names_lease),
        ("408", "Slow", has_body),
        ("410", "Gone", is_change || takes("from")),
        ("410", "NobodyWaits", is_reply),
        ("411", "NoLength", is_set),
        ("413", "TooLarge", has_body),
        ("422", "KeyReused", is_change),
        ("429", "KeysFull", is_change),
        ("503", "Busy", !matches!(operation, Operation::Outbox)),
        ("504", "TimedOut", takes("blocking")),
        (
            "507",
            "Full",
            is_change || matches!(operation, Operation::OpenSession),
        ),
    ] {
        if is_there {
            let response = json!({"$ref": format!("#/components/responses/{name}")});
            responses.insert(status.to_owned(), response);
        }
    }
    let (description, content) = match operation {
        Operation::Watch { .. } | Operation::Subscribe { .. } => (
            "An endless stream of server-sent events.",
            json!({"text/event-stream": {"schema": {"type": "string"}}}),
        ),
        Operation::Outbox => (
            "The queued offline writes.",
            json!({"application/json": {"schema": {"$ref": "#/components/schemas/Outbox"}}}),
        ),
        _ if takes("raw") => {
            let mut content = answer();
            content["application/octet-stream"] = json!({"schema": binary()});
            ("The result; with `raw=true`, only the value.", content)
        }
        _ => ("The result.", answer()),
    };
    let done = json!({"description": description, "content": content});
    responses.insert("200".to_owned(), done);
    responses.into()
}

fn answer() -> Value {
    json!({"application/json": {"schema": {"$ref": "#/components/schemas/Answer"}}})
}

fn binary() -> Value {
    json!({"type": "string", "format": "binary"})
}

/// The contents of `components.parameters`.
fn parameters() -> Map<String, Value> {
    let mut listed = Map::new();
    for (name, place, description) in IN_PATHS {
        let schema = match name {
            "id" => json!({"type": "integer", "minimum": 1}),
            "prefixPath" => json!({"type": "string", "maxLength": KEY_BYTES_MAX}),
            _ => json!({"type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX}),
        };
        let parameter = json!({
            "name": place, "in": "path", "required": true, "description": description, "schema": schema,
        });
        listed.insert(name.to_owned(), parameter);
    }
    let query = SchemaGenerator::default().into_root_schema_for::<Query>();
    let query = simplified(query.as_value()["properties"].clone());
    for (name, mut schema) in query.as_object().unwrap().clone() {
        let description = schema.as_object_mut().unwrap().remove("description");
        for (required, _, description) in REQUIRED.iter().filter(|(_, of, _)| *of == name) {
            let mut parameter = json!({
                "name": name, "in": "query", "required": true, "description": description, "schema": schema,
            });
            if name == "token" {
                parameter["example"] = "3.12.00000000000000ff".into();
            }
            listed.insert((*required).to_owned(), parameter);
        }
        if name != "token" {
            let parameter =
                json!({"name": name, "in": "query", "description": description, "schema": schema});
            listed.insert(name, parameter);
        }
    }
    let last_event_id = json!({
        "name": "Last-Event-ID", "in": "header", "schema": {"type": "integer", "minimum": 0},
        "description": "The last revision that the client received on an earlier connection. It takes precedence over `from`.",
    });
    listed.insert("lastEventId".to_owned(), last_event_id);
    let idempotency_key = json!({
        "name": "Idempotency-Key", "in": "header",
        "schema": {"type": "string", "minLength": 1, "maxLength": crate::idempotency::IDEMPOTENCY_KEY_BYTES_MAX},
        "description": "A unique text, such as a UUID. For at least ten minutes, retries with the same key are applied only once.",
    });
    listed.insert("idempotencyKey".to_owned(), idempotency_key);
    listed
}

/// The contents of `components.schemas`: responses as they are serialized, and request bodies as they are deserialized.
fn schemas() -> Value {
    fn add<T: JsonSchema>(generator: &mut SchemaGenerator) {
        generator.subschema_for::<T>();
    }
    let settings = || {
        SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
        })
    };
    let mut written = settings().for_serialize().into_generator();
    add::<ApiResponse>(&mut written);
    add::<Outbox>(&mut written);
    let mut read = settings().for_deserialize().into_generator();
    add::<Swap>(&mut read);
    add::<JsonTransaction>(&mut read);
    let mut all = written.take_definitions(true);
    all.extend(read.take_definitions(true));
    let mut all = simplified(all.into());
    // This is the only field that is serialized as `null` instead of being omitted.
    all["Outbox"]["properties"]["failed"]["type"] = json!(["string", "null"]);
    all
}

/// Removes constructs that most client generators reject or map to worse types: nullable types, integer formats, and a
/// `oneOf` of constants.
fn simplified(schema: Value) -> Value {
    match schema {
        Value::Array(list) => list.into_iter().map(simplified).collect(),
        Value::Object(mut fields) => {
            if let Some(Value::Array(any)) = fields.remove("anyOf") {
                let other = any.into_iter().find(|one| one["type"] != "null");
                fields.extend(other.unwrap().as_object().unwrap().clone());
            }
            let constants = fields.get("oneOf").and_then(Value::as_array).and_then(|all| {
                let constants = all.iter().map(|one| one.get("const").cloned());
                constants.collect::<Option<Vec<_>>>()
            });
            if let Some(constants) = constants {
                fields.remove("oneOf");
                fields.insert("type".to_owned(), "string".into());
                fields.insert("enum".to_owned(), constants.into());
            }
            for name in ["type", "enum"] {
                if let Some(Value::Array(list)) = fields.get_mut(name) {
                    list.retain(|one| !one.is_null() && one != "null");
                    if name == "type" && list.len() == 1 {
                        fields[name] = fields[name][0].clone();
                    }
                }
            }
            fields.retain(|name, value| {
                !(name == "default" && (value.is_null() || *value == json!([])))
                    && !(name == "format" && value.as_str().is_some_and(|format| format.starts_with("uint")))
            });
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = text.replace('\n', " ");
            }
            let fields = fields.into_iter().map(|(name, value)| (name, simplified(value)));
            Value::Object(fields.collect())
        }
        other => other,
    }
}

/// Sorts object keys, so that the output does not depend on the features of `serde_json`.
fn sorted(value: Value) -> Value {
    match value {
        Value::Array(list) => list.into_iter().map(sorted).collect(),
        Value::Object(fields) => {
            let fields: BTreeMap<_, _> = fields.into_iter().collect();
            Value::Object(
                fields
                    .into_iter()
                    .map(|(name, value)| (name, sorted(value)))
                    .collect(),
            )
        }
        other => other,
    }
}
