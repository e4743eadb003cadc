//! Turns an `Idempotency-Key` into a request ID, so that everything which deduplicates by session serves keys too.
//!
//! The session is a digest of the key, with the highest bit set. The sequence number is a digest of the operation, by which
//! the store notices a key that is used for two different requests.

use sha2::{Digest as _, Sha256};

use crate::http::Call;
use crate::{Operation, Refusal, RequestOptions, RetrySafety, Ticket};

/// The name of the HTTP header, and of the gRPC metadata.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Maximum length of an idempotency key in bytes.
pub(crate) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// The ID of an opened session never reaches this bit.
const KEYED: u64 = 1 << 63;

/// Whether a session ID stands for an idempotency key.
#[must_use]
pub const fn is_keyed(session: u64) -> bool {
    session & KEYED != 0
}

impl RequestOptions {
    /// Takes the request ID from an idempotency key. `operation` must have its body.
    ///
    /// # Errors
    /// If the key is empty or too long, the request has an ID already, or the operation cannot be deduplicated.
    pub fn keyed(self, key: Option<&[u8]>, operation: &Operation) -> Result<Self, Refusal> {
        let refuse = |sentence: &str| Err(Refusal::bad(sentence));
        let key = match (key, operation.repeats()) {
            // Some HTTP libraries add a key to every request.
            (None, _) | (_, RetrySafety::Freely) => return Ok(self),
            (_, RetrySafety::Never) => {
                return refuse(
                    "messages bypass the Raft log and cannot be deduplicated: leave `Idempotency-Key` out",
                );
            }
            (Some(key), RetrySafety::ByNumber) => key,
        };
        if self.request.is_some() {
            return refuse(
                "`Idempotency-Key` and `session` both identify the request: leave one of them out",
            );
        }
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
            return refuse(&format!(
                "`Idempotency-Key` must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"
            ));
        }
        let Call { method, path, body } = Call::new(operation, &Self::default());
        let request = Some(Ticket {
            session: digest(&[key]) | KEYED,
            seq: digest(&[format!("{method} {path}\n").as_bytes(), &body]).max(1),
        });
        Ok(Self { request, ..self })
    }
}

fn digest(parts: &[&[u8]]) -> u64 {
    let digest = parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    digest
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Lifetime;

    fn set(value: &str, lifetime: Lifetime) -> Operation {
        let (key, value) = ("k".into(), value.into());
        Operation::Set { key, value, lifetime }
    }

    fn ticket(key: &str, operation: &Operation) -> Result<Option<Ticket>, Refusal> {
        let terms = RequestOptions::default().keyed(Some(key.as_bytes()), operation);
        terms.map(|terms| terms.request)
    }

    /// A retry may reach a member of another release, so these numbers never change.
    #[test]
    fn key_names_the_session_and_the_operation_names_the_sequence_number() {
        let first = ticket("abc", &set("v", Lifetime::Forever)).unwrap().unwrap();
        assert_eq!(
            (first.session, first.seq),
            (0xba78_16bf_8f01_cfea, 0x7722_6047_6970_eab0)
        );
        for other in [set("w", Lifetime::Forever), set("v", Lifetime::Lease(1))] {
            let other = ticket("abc", &other).unwrap().unwrap();
            assert!(other.session == first.session && other.seq != first.seq);
        }
    }

    #[test]
    fn key_is_ignored_by_a_read_and_refused_where_it_cannot_work() {
        assert_eq!(ticket("abc", &Operation::Get { key: "k".into() }), Ok(None));
        let (address, message) = ("a".into(), "m".into());
        assert!(ticket("abc", &Operation::Publish { address, message }).is_err());
        for key in [String::new(), "k".repeat(IDEMPOTENCY_KEY_BYTES_MAX + 1)] {
            assert!(ticket(&key, &set("v", Lifetime::Forever)).is_err());
        }
    }
}
