//! HTTP and gRPC plumbing that both front ends of the key-value service share.
//!
//! - [`bodies`]: reads request bodies within limits on size, time and memory
//! - [`outgoing`]: encodes large responses while they are sent
//! - [`http`]: the response type, and what a request knows of its connection

pub mod bodies;
pub mod http;
pub mod outgoing;

#[cfg(test)]
fn test_budget() -> crate::requests::budget::Budget {
    let metrics =
        crate::requests::metrics::Metrics::register(&prometheus::Registry::new(), Default::default());
    crate::requests::budget::Budget::of_responses(0, metrics.unwrap().responses)
}
