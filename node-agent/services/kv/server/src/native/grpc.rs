//! The native API over gRPC, on the same ports as HTTP. Each call is one operation.

mod large;
mod messages;

use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use kv_api::{Operation, Refusal, Value};
use replication::Shutdown;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::Service as _;

use crate::native::proto::kv_server::{Kv, KvServer};
use crate::native::proto::{
    Answer, AppendRequest, DeleteRangeRequest, EntriesRequest, ExtractRequest, GrantLeaseRequest,
    JournalRequest, Json, JsonRequest, KeyRequest, LeaseRequest, Message, MessageRequest, OpenSessionRequest,
    OutboxRequest, RangeRequest, ReplyRequest, SetRequest, SubscribeRequest, SwapRequest, Terms,
    TicketRequest, WatchRequest, WatchResponse,
};
use crate::native::{NativeApi, NativeResponse};
use crate::requests::access::TokenUse;
use crate::requests::budget::{EvictionSignal, Reserved};
use crate::requests::events::{EventStream, StreamEvent};
use crate::requests::{Handles, metrics};
use crate::transport::bodies::IncomingRequest;
use crate::transport::http::ConnectionSignals;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::{streamed, streamed_all, with_streamed_body};
use messages::{
    given, lifetime, limit, named, prefix, received, refused, refused_message, terms, ticket, ttl_ms,
    unexpected_response, watched,
};

/// Bytes that a message may have in addition to two values of the maximum size.
const MESSAGE_MARGIN_BYTES: usize = 64 << 10;

/// The response to a call that reaches no API: a gRPC status without a body, which a client would read as a message.
#[must_use]
pub fn refuse(refusal: Refusal) -> Response<tonic::body::Body> {
    refused(refusal).into_http()
}

/// Serves a gRPC call.
pub fn serve(
    api: Arc<NativeApi>,
    signals: ConnectionSignals,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<tonic::body::Body>> {
    Box::pin(async move {
        let Handles {
            authenticator,
            limits,
            ..
        } = &*api.handles;
        let bytes_max = 2 * limits.value_bytes_max() + MESSAGE_MARGIN_BYTES;
        // Every call has exactly one request message, so it is read like an HTTP body, with the same timeout and memory
        // budget.
        let mut incoming = IncomingRequest::new(request, &limits.bodies);
        let message = match incoming
            .body(bytes_max, |headers| {
                authenticator.grant(headers, TokenUse::Start).map(drop)
            })
            .await
        {
            Ok(message) => message,
            Err(refusal) => return refused_message(refusal).into_http(),
        };
        if incoming.request.uri().path().ends_with("/Send") {
            incoming.make_evictable(&signals.eviction);
        }
        let request = incoming.request.map(|_| Full::new(message));
        let service = GrpcService {
            api: api.clone(),
            until: signals.until,
            eviction: signals.eviction,
        };
        let mut server = KvServer::new(service).max_decoding_message_size(bytes_max);
        match server.call(request).await {
            Ok(response) => with_streamed_body(response),
            Err(never) => match never {},
        }
    })
}

/// Implements the generated gRPC service for one connection.
struct GrpcService {
    api: Arc<NativeApi>,
    until: Shutdown,
    eviction: EvictionSignal,
}

/// The operation and options decoded from a request message.
type DecodedCall = Result<(Operation, Option<Terms>), Refusal>;
type UnaryResult = Result<tonic::Response<Answer>, Status>;

impl GrpcService {
    /// Executes a call's operation, and records it in the metrics.
    async fn perform<M>(
        &self,
        request: tonic::Request<M>,
        asked: impl FnOnce(M) -> DecodedCall + Send,
    ) -> Result<(NativeResponse, Reserved), Status> {
        let api = &self.api;
        let (began, mut label) = (Instant::now(), metrics::REFUSED);
        let (metadata, _, message) = request.into_parts();
        let asked = asked(message);
        let performing = async {
            let (operation, terms_given) = asked?;
            let terms = terms(terms_given)?;
            operation.check(&terms)?;
            let grant = api.admit(&operation, metadata.as_ref())?;
            label = metrics::operation(&operation);
            operation.check_size(api.handles.limits.value_bytes_max())?;
            let key = metadata.get(kv_api::IDEMPOTENCY_KEY);
            let terms = terms.keyed(key.map(|key| key.as_bytes()), &operation)?;
            api.respond(operation, &terms, &grant, &self.until).await
        };
        let performed = performing.await;
        api.record(label, &performed, began.elapsed());
        performed.map_err(refused)
    }

    async fn answer<M>(
        &self,
        request: tonic::Request<M>,
        asked: impl FnOnce(M) -> DecodedCall + Send,
    ) -> UnaryResult {
        match self.perform(request, asked).await? {
            (NativeResponse::Answer(answer), None) => Ok(tonic::Response::new(answer.into())),
            (NativeResponse::Answer(answer), Some(reserved)) => Ok(streamed(
                large::answer(answer.into()).holding(Some(self.eviction.hold(reserved))),
            )),
            (NativeResponse::Results(results), reserved) => Ok(streamed(
                large::results(results).holding(reserved.map(|reserved| self.eviction.hold(reserved))),
            )),
            (NativeResponse::Outbox(_) | NativeResponse::Events(_), _) => Err(unexpected_response()),
        }
    }

    async fn events<M>(
        &self,
        request: tonic::Request<M>,
        asked: impl FnOnce(M) -> DecodedCall + Send,
    ) -> Result<EventStream, Status> {
        match self.perform(request, asked).await?.0 {
            NativeResponse::Events(events) => Ok(events),
            _ => Err(unexpected_response()),
        }
    }

    /// The response of a streaming call. `write` encodes each event, or skips it with `None`.
    fn stream<M: Send + 'static>(
        &self,
        events: EventStream,
        write: fn(StreamEvent) -> Option<Result<Outgoing, Status>>,
    ) -> tonic::Response<BoxStream<'static, Result<M, Status>>> {
        let transfer = self.eviction.transfer();
        streamed_all(events.filter_map(move |event| {
            let hold = event.reserved().map(|reserved| transfer.hold(reserved));
            std::future::ready(write(event).map(|written| written.map(|message| message.holding(hold))))
        }))
    }
}

#[tonic::async_trait]
impl Kv for GrpcService {
    async fn get(&self, request: tonic::Request<KeyRequest>) -> UnaryResult {
        self.answer(request, |KeyRequest { key, terms }| {
            Ok((
                Operation::Get {
                    key: named(&key, "key")?,
                },
                terms,
            ))
        })
        .await
    }

    async fn set(&self, request: tonic::Request<SetRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let set = Operation::Set {
                key: named(&message.key, "key")?,
                value: Value::from(&message.value[..]),
                lifetime: lifetime(message.ttl_seconds, message.lease)?,
            };
            Ok((set, message.terms))
        })
        .await
    }

    async fn delete(&self, request: tonic::Request<KeyRequest>) -> UnaryResult {
        self.answer(request, |KeyRequest { key, terms }| {
            Ok((
                Operation::Delete {
                    key: named(&key, "key")?,
                },
                terms,
            ))
        })
        .await
    }

    async fn swap(&self, request: tonic::Request<SwapRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let swap = Operation::Swap {
                key: named(&message.key, "key")?,
                old: Value::from(&message.old_value[..]),
                new: Value::from(&message.new_value[..]),
                lifetime: lifetime(message.ttl_seconds, message.lease)?,
            };
            Ok((swap, message.terms))
        })
        .await
    }

    async fn range(&self, request: tonic::Request<RangeRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let after = (!message.after.is_empty()).then(|| prefix(&message.after, "`after`"));
            let range = Operation::Range {
                prefix: prefix(&message.prefix, "`prefix`")?,
                after: after.transpose()?,
                limit: limit(message.limit)?,
            };
            Ok((range, message.terms))
        })
        .await
    }

    async fn delete_range(&self, request: tonic::Request<DeleteRangeRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let prefix = prefix(&message.prefix, "`prefix`")?;
            Ok((Operation::DeleteRange { prefix }, message.terms))
        })
        .await
    }

    async fn transact(&self, request: tonic::Request<JsonRequest>) -> UnaryResult {
        let value_bytes_max = self.api.handles.limits.value_bytes_max();
        self.answer(request, |JsonRequest { json, terms }| {
            let transaction = kv_api::http::transaction(json.as_bytes(), value_bytes_max)?;
            Ok((Operation::Transact(transaction), terms))
        })
        .await
    }

    async fn extract(&self, request: tonic::Request<ExtractRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let file = (!message.file.is_empty()).then(|| prefix(&message.file, "`file`"));
            let extract = Operation::Extract {
                position: kv_api::LogPosition::new(file.transpose()?, message.timestamps, message.offset)?,
                server: named(&message.server, "server")?,
                log: Value::from(&message.log[..]),
                whole_lines: message.whole_lines,
            };
            Ok((extract, message.terms))
        })
        .await
    }

    async fn grant_lease(&self, request: tonic::Request<GrantLeaseRequest>) -> UnaryResult {
        self.answer(request, |GrantLeaseRequest { ttl_seconds, terms }| {
            let ttl_ms = ttl_ms(ttl_seconds)?;
            Ok((Operation::GrantLease { ttl_ms }, terms))
        })
        .await
    }

    async fn get_lease(&self, request: tonic::Request<LeaseRequest>) -> UnaryResult {
        self.answer(request, |LeaseRequest { id: lease, terms }| {
            Ok((Operation::Lease { lease }, terms))
        })
        .await
    }

    async fn keep_alive(&self, request: tonic::Request<LeaseRequest>) -> UnaryResult {
        self.answer(request, |LeaseRequest { id: lease, terms }| {
            Ok((Operation::KeepAlive { lease }, terms))
        })
        .await
    }

    async fn revoke_lease(&self, request: tonic::Request<LeaseRequest>) -> UnaryResult {
        self.answer(request, |LeaseRequest { id: lease, terms }| {
            Ok((Operation::Revoke { lease }, terms))
        })
        .await
    }

    async fn open_session(&self, request: tonic::Request<OpenSessionRequest>) -> UnaryResult {
        self.answer(request, |OpenSessionRequest { terms }| {
            Ok((Operation::OpenSession, terms))
        })
        .await
    }

    async fn outcome(&self, request: tonic::Request<TicketRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let ticket = ticket(&message)?;
            Ok((Operation::Outcome { ticket }, without_number(message.terms)))
        })
        .await
    }

    async fn cancel(&self, request: tonic::Request<TicketRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let ticket = ticket(&message)?;
            Ok((Operation::Cancel { ticket }, without_number(message.terms)))
        })
        .await
    }

    async fn outbox(&self, request: tonic::Request<OutboxRequest>) -> Result<tonic::Response<Json>, Status> {
        match self.perform(request, |_| Ok((Operation::Outbox, None))).await? {
            (NativeResponse::Outbox(outbox), reserved) => {
                let json = String::from_utf8_lossy(&outbox.to_json()).into_owned();
                let hold = reserved.map(|reserved| self.eviction.hold(reserved));
                Ok(streamed(Outgoing::of(&Json { json }).holding(hold)))
            }
            _ => Err(unexpected_response()),
        }
    }

    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: tonic::Request<WatchRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        let asked = |message: WatchRequest| {
            let watch = Operation::Watch {
                prefix: prefix(&message.prefix, "the prefix")?,
                exact: message.exact,
                from: given(message.from),
            };
            Ok((watch, message.terms))
        };
        let events = self.events(request, asked).await?;
        Ok(self.stream(events, |event| Some(watched(event))))
    }

    async fn append(&self, request: tonic::Request<AppendRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let append = Operation::Append {
                journal: named(&message.journal, "journal")?,
                value: Value::from(&message.value[..]),
            };
            Ok((append, message.terms))
        })
        .await
    }

    async fn entries(&self, request: tonic::Request<EntriesRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let entries = Operation::Entries {
                journal: named(&message.journal, "journal")?,
                from: given(message.from),
                limit: limit(message.limit)?,
            };
            Ok((entries, message.terms))
        })
        .await
    }

    async fn remove_journal(&self, request: tonic::Request<JournalRequest>) -> UnaryResult {
        self.answer(request, |JournalRequest { journal, terms }| {
            let journal = named(&journal, "journal")?;
            Ok((Operation::RemoveJournal { journal }, terms))
        })
        .await
    }

    async fn publish(&self, request: tonic::Request<MessageRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let publish = Operation::Publish {
                address: named(&message.address, "address")?,
                message: Value::from(&message.message[..]),
            };
            Ok((publish, message.terms))
        })
        .await
    }

    async fn send(&self, request: tonic::Request<MessageRequest>) -> UnaryResult {
        self.answer(request, |message| {
            let send = Operation::Send {
                address: named(&message.address, "address")?,
                message: Value::from(&message.message[..]),
            };
            Ok((send, message.terms))
        })
        .await
    }

    type SubscribeStream = BoxStream<'static, Result<Message, Status>>;

    async fn subscribe(
        &self,
        request: tonic::Request<SubscribeRequest>,
    ) -> Result<tonic::Response<Self::SubscribeStream>, Status> {
        let asked = |SubscribeRequest { address }| {
            let address = named(&address, "address")?;
            Ok((Operation::Subscribe { address }, None))
        };
        let events = self.events(request, asked).await?;
        Ok(self.stream(events, received))
    }

    async fn reply(&self, request: tonic::Request<ReplyRequest>) -> UnaryResult {
        self.answer(request, |ReplyRequest { token, reply }| {
            let reply = Operation::Reply {
                token: token.parse()?,
                reply: Value::from(&reply[..]),
            };
            Ok((reply, None))
        })
        .await
    }
}

/// Removes the session and sequence number from the options of an outcome lookup or a cancellation. There they would be
/// redundant, because the message itself names the earlier request.
fn without_number(terms: Option<Terms>) -> Option<Terms> {
    terms.map(|terms| Terms {
        session: 0,
        seq: 0,
        floor: 0,
        first: false,
        ..terms
    })
}
