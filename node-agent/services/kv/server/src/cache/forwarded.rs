//! The response to a request that an edge cache has forwarded to a member.

use kv_api::{Refusal, Value};
use replication::AskError;
use serde::{Deserialize, Serialize};

use crate::requests::events::StreamEvent;

/// One part of a member's response to a forwarded request. A wire format between versions: only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ForwardedPart {
    /// The response, in the JSON of the HTTP API.
    Answer(Value),
    /// The request was refused.
    Refused {
        status: u16,
        sentence: String,
        timeout: bool,
        oldest: Option<u64>,
    },
    /// An event of a stream; more parts follow.
    Event(StreamEvent),
}

impl From<Refusal> for ForwardedPart {
    fn from(refusal: Refusal) -> Self {
        Self::Refused {
            status: refusal.status.as_u16(),
            sentence: refusal.sentence,
            timeout: refusal.timeout,
            oldest: refusal.oldest,
        }
    }
}

/// The error for a response stream that ended before its first part.
pub(crate) fn ended() -> AskError {
    AskError("the response ended early".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::bus::BusMessage;
    use crate::requests::peer;
    use crate::requests::rows::timeout;
    use hyper::StatusCode;
    use kv_api::ApiResponse;

    #[test]
    fn golden_bytes() {
        let bytes = |part: &ForwardedPart| {
            let bytes = peer::encode(part);
            assert_eq!(peer::decode::<ForwardedPart>(&bytes).unwrap(), *part);
            bytes
        };
        assert_eq!(&bytes(&ForwardedPart::Answer("{}".into()))[..], b"\0\x02{}");
        let refusal = Refusal {
            oldest: Some(7),
            ..Refusal::new(StatusCode::GONE, "no")
        };
        assert_eq!(&bytes(&refusal.into())[..], b"\x01\x9a\x03\x02no\0\x01\x07");
        let event = |event| bytes(&ForwardedPart::Event(event));
        assert_eq!(&event(StreamEvent::Watching { next: 3 })[..], b"\x02\0\x03");
        let message = BusMessage {
            value: "m".into(),
            token: "1.2.f".parse().ok(),
            reserved: None,
        };
        assert_eq!(
            &event(StreamEvent::Message(message))[..],
            b"\x02\x04\x01m\x01\x141.2.000000000000000f"
        );
        assert_eq!(&event(StreamEvent::Beat)[..], b"\x02\x06");
        let (status, sentence) = (401, "no".to_owned());
        assert_eq!(
            &event(StreamEvent::Refused { status, sentence })[..],
            b"\x02\x07\x91\x03\x02no"
        );
    }

    #[test]
    fn answers_are_read_back() {
        let row = kv_api::Row {
            key: Some("k".into()),
            value: Value::from(&[0xff][..]),
            valid: Some(true),
            ..kv_api::Row::default()
        };
        for answer in [
            ApiResponse::default(),
            timeout(),
            ApiResponse {
                valid: true,
                value: "text".into(),
                revision: Some(0),
                items: Some(vec![row]),
                entries: Some(Vec::new()),
                outcome: Some(kv_api::RequestOutcome::None),
                unreached: Some(vec!["kv-1".to_owned()]),
                ticket: Some("7.9".parse().unwrap()),
                ..ApiResponse::default()
            },
        ] {
            assert_eq!(
                serde_json::from_slice::<ApiResponse>(&answer.to_json()).unwrap(),
                answer
            );
        }
    }
}
