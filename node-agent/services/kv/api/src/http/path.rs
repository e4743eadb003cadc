//! The method and the path of each operation.

use std::sync::Arc;

use hyper::{Method, StatusCode};

use super::text::{escaped, unescaped};
use crate::operation::name;
use crate::{LIMIT, Lifetime, LogPosition, Operation, Refusal, Ticket, Token, Transaction, Value};

/// The method and the path for an operation.
pub(super) fn write(operation: &Operation) -> (Method, String) {
    let named = |kind: &str, name: &str, end: &str| format!("/v1/{kind}/{}{end}", escaped(name));
    let lease = |id: &u64, end: &str| format!("/v1/leases/{id}{end}");
    match operation {
        Operation::Get { key } => (Method::GET, named("kv", key, "")),
        Operation::Set { key, .. } => (Method::PUT, named("kv", key, "")),
        Operation::Delete { key } => (Method::DELETE, named("kv", key, "")),
        Operation::Swap { key, .. } => (Method::POST, named("kv", key, "/swap")),
        Operation::Range { .. } => (Method::GET, "/v1/kv".to_owned()),
        Operation::DeleteRange { .. } => (Method::DELETE, "/v1/kv".to_owned()),
        Operation::Transact(_) => (Method::POST, "/v1/txn".to_owned()),
        Operation::GrantLease { .. } => (Method::POST, "/v1/leases".to_owned()),
        Operation::Lease { lease: id } => (Method::GET, lease(id, "")),
        Operation::KeepAlive { lease: id } => (Method::POST, lease(id, "/keepalive")),
        Operation::Revoke { lease: id } => (Method::DELETE, lease(id, "")),
        Operation::OpenSession => (Method::POST, "/v1/sessions".to_owned()),
        Operation::Outcome { .. } => (Method::GET, "/v1/outcome".to_owned()),
        Operation::Cancel { .. } => (Method::POST, "/v1/cancel".to_owned()),
        Operation::Outbox => (Method::GET, "/v1/outbox".to_owned()),
        Operation::Watch { prefix, .. } => (Method::GET, named("watch", prefix, "")),
        Operation::Append { journal, .. } => (Method::POST, named("journal", journal, "")),
        Operation::Entries { journal, .. } => (Method::GET, named("journal", journal, "")),
        Operation::RemoveJournal { journal } => (Method::DELETE, named("journal", journal, "")),
        Operation::Publish { address, .. } => (Method::POST, named("bus", address, "/publish")),
        Operation::Send { address, .. } => (Method::POST, named("bus", address, "/send")),
        Operation::Subscribe { address } => (Method::GET, named("bus", address, "/subscribe")),
        Operation::Reply { .. } => (Method::POST, "/v1/bus/reply".to_owned()),
        Operation::Extract { server, .. } => (Method::POST, named("logs", server, "/extract")),
    }
}

/// Parses the method and path into an operation. Fields that come from the query or the body are left empty.
pub(super) fn read(method: &Method, path: &str) -> Result<Operation, Refusal> {
    // RFC 9110, 9.3.2: HEAD is served like GET. The server omits the body when it sends the response.
    let method = match *method {
        Method::HEAD => &Method::GET,
        _ => method,
    };
    if let Some(rest) = path.strip_prefix("/v1/kv/") {
        return of_key(method, rest);
    }
    if let Some(rest) = path.strip_prefix("/v1/bus/") {
        return of_bus(method, path, rest);
    }
    if let Some(name) = path.strip_prefix("/v1/journal/") {
        return of_journal(method, name);
    }
    if let Some(rest) = path.strip_prefix("/v1/leases/") {
        return of_lease(method, path, rest);
    }
    let only = |wanted, operation| only(method, path, wanted, operation);
    if let Some(rest) = path.strip_prefix("/v1/logs/") {
        let server = rest.strip_suffix("/extract").ok_or_else(no_such_path)?;
        let extract = Operation::Extract {
            server: name_of(server, "server")?,
            log: Value::empty(),
            position: LogPosition::Unknown,
            whole_lines: false,
        };
        return only(Method::POST, extract);
    }
    if let Some(prefix) = path.strip_prefix("/v1/watch") {
        let prefix = match prefix {
            "" | "/" => Arc::default(),
            named => name_of(named.strip_prefix('/').ok_or_else(no_such_path)?, "prefix")?,
        };
        let watch = Operation::Watch {
            prefix,
            exact: false,
            from: None,
        };
        return only(Method::GET, watch);
    }
    let ticket = Ticket::default();
    match path {
        "/v1/kv" => of_range(method),
        "/v1/txn" => only(Method::POST, Operation::Transact(Transaction::default())),
        "/v1/leases" => only(Method::POST, Operation::GrantLease { ttl_ms: 0 }),
        "/v1/sessions" => only(Method::POST, Operation::OpenSession),
        "/v1/outcome" => only(Method::GET, Operation::Outcome { ticket }),
        "/v1/cancel" => only(Method::POST, Operation::Cancel { ticket }),
        "/v1/outbox" => only(Method::GET, Operation::Outbox),
        // The server handles `GET /v1/openapi.json` before it parses operations, because that request needs no token.
        // Only other methods get here.
        "/v1/openapi.json" => Err(not_allowed(
            "method not allowed: /v1/openapi.json takes GET",
            "GET, HEAD",
        )),
        _ => Err(no_such_path()),
    }
}

/// Returns `operation` if the request has the only method that the path allows.
fn only(method: &Method, path: &str, wanted: Method, operation: Operation) -> Result<Operation, Refusal> {
    if *method == wanted {
        return Ok(operation);
    }
    let allow = if wanted == Method::GET {
        "GET, HEAD"
    } else {
        "POST"
    };
    Err(not_allowed(format!("{path} takes {wanted}"), allow))
}

fn of_range(method: &Method) -> Result<Operation, Refusal> {
    let prefix = Arc::default();
    match *method {
        Method::GET => Ok(Operation::Range {
            prefix,
            after: None,
            limit: LIMIT,
        }),
        Method::DELETE => Ok(Operation::DeleteRange { prefix }),
        _ => Err(not_allowed(
            "method not allowed: /v1/kv takes GET and DELETE",
            "GET, HEAD, DELETE",
        )),
    }
}

/// Parses an operation on a key; `rest` is the path after `/v1/kv/`.
fn of_key(method: &Method, rest: &str) -> Result<Operation, Refusal> {
    let swap = rest.strip_suffix("/swap");
    let lifetime = Lifetime::Forever;
    if let (&Method::POST, Some(key)) = (method, swap) {
        return Ok(Operation::Swap {
            key: name_of(key, "key")?,
            old: Value::empty(),
            new: Value::empty(),
            lifetime,
        });
    }
    let key = name_of(rest, "key")?;
    match *method {
        Method::GET => Ok(Operation::Get { key }),
        Method::PUT => Ok(Operation::Set {
            key,
            value: Value::empty(),
            lifetime,
        }),
        Method::DELETE => Ok(Operation::Delete { key }),
        _ => Err(not_allowed(
            "method not allowed: a key takes GET, PUT, DELETE, and POST at /swap",
            match swap {
                Some(_) => "GET, HEAD, PUT, DELETE, POST",
                None => "GET, HEAD, PUT, DELETE",
            },
        )),
    }
}

/// Parses an operation on the event bus; `rest` is the path after `/v1/bus/`.
fn of_bus(method: &Method, path: &str, rest: &str) -> Result<Operation, Refusal> {
    let message = Value::empty();
    if rest == "reply" {
        let reply = Operation::Reply {
            token: Token::default(),
            reply: message,
        };
        return only(method, path, Method::POST, reply);
    }
    let (address, what) = rest.rsplit_once('/').ok_or_else(no_such_path)?;
    let address = name_of(address, "address")?;
    match what {
        "publish" => only(
            method,
            path,
            Method::POST,
            Operation::Publish { address, message },
        ),
        "send" => only(method, path, Method::POST, Operation::Send { address, message }),
        "subscribe" => only(method, path, Method::GET, Operation::Subscribe { address }),
        _ => Err(no_such_path()),
    }
}

fn of_journal(method: &Method, name: &str) -> Result<Operation, Refusal> {
    let journal = name_of(name, "journal")?;
    match *method {
        Method::GET => Ok(Operation::Entries {
            journal,
            from: None,
            limit: LIMIT,
        }),
        Method::POST => Ok(Operation::Append {
            journal,
            value: Value::empty(),
        }),
        Method::DELETE => Ok(Operation::RemoveJournal { journal }),
        _ => Err(not_allowed(
            "method not allowed: a journal takes GET, POST and DELETE",
            "GET, HEAD, POST, DELETE",
        )),
    }
}

/// Parses an operation on a lease; `rest` is the path after `/v1/leases/`.
fn of_lease(method: &Method, path: &str, rest: &str) -> Result<Operation, Refusal> {
    if let Some(id) = rest.strip_suffix("/keepalive") {
        return only(
            method,
            path,
            Method::POST,
            Operation::KeepAlive { lease: id_of(id)? },
        );
    }
    let lease = id_of(rest)?;
    match *method {
        Method::GET => Ok(Operation::Lease { lease }),
        Method::DELETE => Ok(Operation::Revoke { lease }),
        _ => Err(not_allowed(
            "method not allowed: a lease takes GET, DELETE, and POST at /keepalive",
            "GET, HEAD, DELETE",
        )),
    }
}

/// A refusal with status 405. `allow` is the value of the `Allow` header (RFC 9110, 10.2.1).
fn not_allowed(sentence: impl Into<String>, allow: &'static str) -> Refusal {
    Refusal {
        allow: Some(allow),
        ..Refusal::new(StatusCode::METHOD_NOT_ALLOWED, sentence)
    }
}

/// Decodes and validates a key or name from the path. `what` names it in the error message.
fn name_of(encoded: &str, what: &str) -> Result<Arc<str>, Refusal> {
    name(&unescaped(encoded, format_args!("the {what}"))?, what)
}

fn id_of(text: &str) -> Result<u64, Refusal> {
    text.parse()
        .map_err(|_| Refusal::bad("the lease ID must be a number: /v1/leases/{id}"))
}

fn no_such_path() -> Refusal {
    Refusal::new(
        StatusCode::NOT_FOUND,
        "there is no such path: keys are at /v1/kv/{key}, key ranges at /v1/kv; the other paths are /v1/txn, /v1/leases, \
         /v1/watch/{prefix}, /v1/journal/{name}, /v1/bus/{address}/publish, send and subscribe, /v1/logs/{server}/extract, \
         /v1/sessions, /v1/outcome, /v1/cancel and /v1/outbox; /v1/openapi.json describes them all",
    )
}
