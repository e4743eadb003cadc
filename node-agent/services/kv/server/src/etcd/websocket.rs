//! Watches and lease renewals of the JSON gateway over WebSocket (RFC 6455), with one JSON object in each message.

use std::sync::Arc;

use etcd_api::{Method, gateway};
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use http_body_util::{Either, Full, StreamBody};
use hyper::Request;
use hyper::body::{Frame, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig, frame};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::Status;
use tonic::body::Body;

use crate::etcd::STREAMED_BYTES_MAX;
use crate::etcd::gateway::{call_grpc, to_messages};
use crate::etcd::service::EtcdService;
use crate::transport::http::HttpResponse;

/// Size of each connection's read buffer. Requests are small.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// The rest of a connection that has switched to WebSocket, as an extension of the response. The connection's own task must
/// run it, so that it keeps counting against the connection limit.
#[derive(Clone)]
pub struct WebSocketSession(Arc<Mutex<BoxFuture<'static, ()>>>);

impl WebSocketSession {
    /// Serves the connection until it ends. Does nothing if this has been cloned.
    pub async fn run(self) {
        if let Some(session) = Arc::into_inner(self.0) {
            session.into_inner().await;
        }
    }
}

pub(crate) fn is_upgrade(request: &Request<Incoming>) -> bool {
    request
        .headers()
        .get(UPGRADE)
        .is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Completes the handshake. The listener has refused foreign origins.
pub(crate) fn accept(
    service: EtcdService,
    method: Method,
    mut request: Request<Incoming>,
) -> Result<HttpResponse, Status> {
    let response = create_response_with_body(&request, || Either::Left(Full::default()));
    let mut response = response.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut headers = request.headers().clone();
    // Browsers cannot set `Authorization`, so etcd takes the token as the subprotocols `Bearer, TOKEN`.
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL).map(HeaderValue::as_bytes);
    if let Some(Ok(token)) = protocols
        .and_then(|protocols| protocols.strip_prefix(b"Bearer,"))
        .map(|token| HeaderValue::from_bytes(token.trim_ascii()))
    {
        headers.insert(AUTHORIZATION, token);
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    let session = Box::pin(serve(service, method, headers, hyper::upgrade::on(&mut request)));
    response
        .extensions_mut()
        .insert(WebSocketSession(Arc::new(Mutex::new(session))));
    Ok(response)
}

async fn serve(service: EtcdService, method: Method, headers: HeaderMap, upgrade: OnUpgrade) {
    let Ok(upgraded) = upgrade.await else { return };
    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
    let config = config
        .max_message_size(Some(STREAMED_BYTES_MAX))
        .max_frame_size(Some(STREAMED_BYTES_MAX));
    let (mut sink, mut received) =
        WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config))
            .await
            .split();
    let (mut requests, messages) = futures::channel::mpsc::channel(0);
    let mut close = None;
    let receive = async {
        while let Some(message) = received.next().await {
            if let Err(Error::Capacity(_)) = message {
                // RFC 6455 §7.4.1: status 1009.
                close = Some(CloseFrame {
                    code: CloseCode::Size,
                    reason: format!("a message may have {STREAMED_BYTES_MAX} bytes").into(),
                });
            }
            let Ok(message) = message else { break };
            if message.is_text() || message.is_binary() {
                let frame = Frame::data(to_messages(method, &message.into_data())?);
                requests.send(Ok::<_, Status>(frame)).await.ok();
            }
        }
        Ok(())
    };
    let mut is_continued = false;
    let respond = async {
        let (_, mut responses) =
            call_grpc(service, method, headers, Body::new(StreamBody::new(messages))).await?;
        while let Some(text) = responses.next().await {
            // A large response arrives in parts, which become the fragments of one message.
            for part in text?.split_inclusive('\n') {
                let opcode = OpCode::Data(if is_continued { Data::Continue } else { Data::Text });
                is_continued = !part.ends_with('\n');
                let fragment =
                    frame::Frame::message(part.trim_end_matches('\n').to_owned(), opcode, !is_continued);
                if sink.send(Message::Frame(fragment)).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    };
    let ended: Result<(), Status> = tokio::select! {
        ended = receive => ended,
        ended = respond => ended,
    };
    if let (Err(status), false) = (ended, is_continued) {
        sink.send(Message::text(gateway::error_line(&status).trim_end()))
            .await
            .ok();
    }
    sink.send(Message::Close(close)).await.ok();
    sink.close().await.ok();
}
