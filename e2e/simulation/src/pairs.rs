//! Pairs are two keys that always exist together and have the same value. The checker treats each pair that
//! transactions change as one key, and each lease has a pair too. Seeing one half without the other is an atomicity
//! violation.

use std::sync::Arc;

use kv_api::{
    ApiResponse, Comparison, Condition, LIMIT, Lifetime, Operation, Refusal, RequestOptions, Row, Step,
    Transaction, Value,
};
use kv_server::server::simulated::Front;
use linearizability::Action;

/// Whether a name is a pair's.
pub(crate) fn is_pair(key: &str) -> bool {
    key.starts_with('p')
}

/// The two keys of a pair.
pub(crate) fn halves(pair: &str) -> [Arc<str>; 2] {
    ["a", "b"].map(|half| format!("{pair}/{half}").into())
}

/// Runs an action on both halves, and responds as if they were one key. Reads that block or have their own timeout use
/// a range request; the rest are transactions.
pub(crate) async fn ask(
    front: &Front,
    action: &Action,
    pair: &str,
    terms: &RequestOptions,
) -> Result<ApiResponse, Refusal> {
    if *action == Action::Get && (terms.blocking || terms.timeout.is_some()) {
        let range = Operation::Range {
            prefix: format!("{pair}/").into(),
            after: None,
            limit: LIMIT,
        };
        let answer = front.perform(range, terms).await?;
        let items = answer.items.as_deref().unwrap_or_default();
        let found = halves(pair).map(|half| {
            let item = items.iter().find(|row| row.key.as_ref() == Some(&half));
            item.map(|row| row.value.clone())
        });
        return Ok(as_one(action, pair, &answer, &found));
    }
    let answer = front
        .perform(Operation::Transact(transaction(pair, action)), terms)
        .await?;
    let rows = answer.results.as_deref().unwrap_or_default();
    let found = |row: &Row| (row.valid == Some(true)).then(|| row.value.clone());
    let found: Vec<_> = rows.iter().map(found).collect();
    Ok(as_one(action, pair, &answer, &found))
}

fn transaction(pair: &str, action: &Action) -> Transaction {
    let keys = halves(pair);
    let get = || keys.iter().cloned().map(|key| Step::Get { key }).collect();
    let set = |value: &str| {
        let set = |key| Step::Set {
            key,
            value: Value::from(value),
            lifetime: Lifetime::Forever,
        };
        keys.iter().cloned().map(set).collect()
    };
    match action {
        Action::Get => Transaction {
            then: get(),
            ..Transaction::default()
        },
        Action::Set(value) => Transaction {
            then: set(value),
            ..Transaction::default()
        },
        Action::Delete => Transaction {
            then: keys.iter().cloned().map(|key| Step::Delete { key }).collect(),
            ..Transaction::default()
        },
        Action::Swap { old, new } => {
            let compared = |key| Comparison {
                key,
                condition: match old.as_str() {
                    "" => Condition::Exists(false),
                    old => Condition::Value(Value::from(old)),
                },
            };
            Transaction {
                compare: keys.iter().cloned().map(compared).collect(),
                then: set(new),
                otherwise: get(),
            }
        }
    }
}

/// Merges the results for both halves into the response for a single key. Panics if they differ.
fn as_one(action: &Action, pair: &str, answer: &ApiResponse, found: &[Option<Value>]) -> ApiResponse {
    if answer.timeout || answer.unknown {
        return answer.clone();
    }
    let [first, second] = found else {
        panic!("{pair}: {action:?} was answered {answer:?}");
    };
    assert_eq!(first, second, "{pair}: {action:?} met one half without the other");
    let valid = match action {
        Action::Get | Action::Delete => first.is_some(),
        Action::Set(_) | Action::Swap { .. } => answer.valid,
    };
    ApiResponse {
        valid,
        value: first.clone().unwrap_or_default(),
        ..ApiResponse::default()
    }
}
