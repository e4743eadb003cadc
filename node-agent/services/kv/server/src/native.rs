//! The native API of the key-value service, over HTTP and gRPC.
//!
//! [`http`] and [`grpc`] decode a request into a [`kv_api::Operation`]. [`NativeApi`] maps the operation to a call of
//! the request layer, and the result to a response.

mod dispatch;
pub mod grpc;
pub mod http;
mod logs;
mod outcomes;
pub mod proto;
mod results;
mod sse;

pub use dispatch::{DEFAULT_TIMEOUT, EdgeRouter, NativeApi, NativeResponse};
pub use results::LargeResults;
