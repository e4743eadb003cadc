//! The harness that the end-to-end tests and the benchmarks share. It runs real processes and real clients.
//!
//! Start with [`Setup`] and [`Site`] (a group on loopback, on machines or in pods), [`Client`] (stock TFTP clients), [`Proxy`] (a UDP proxy that
//! observes and disturbs traffic), [`campaign`] (a group under faults), [`adc::Meeting`] (three clients
//! on a hub) and [`eventually`], the only way that tests wait for a state.

pub mod adc;
pub mod adc_user;
pub mod admin;
pub mod alerts;
pub mod archive;
pub mod boot_site;
pub mod browser;
pub mod campaign;
pub mod client;
pub mod clock;
pub mod curl;
pub mod data;
pub mod disk;
pub mod etcd;
pub mod firmware;
pub mod gaps;
pub mod group;
pub mod ipxe;
pub mod kubernetes;
pub mod kv;
pub mod latency;
pub mod machines;
pub mod namespace;
pub mod panels;
pub mod ports;
pub mod process;
pub mod program;
pub mod proxy;
pub mod raw;
pub mod scenario;
pub mod serving;
pub mod site;
pub mod slow;
pub mod stored;
pub mod stranger;
pub mod wan;
pub mod wire;

pub use adc_user::AdcUser;
pub use admin::Admin;
pub use client::Client;
pub use clock::eventually;
pub use curl::curl;
pub use group::{Group, GroupOptions};
pub use proxy::{Link, Proxy};
pub use site::{ServiceClient, Setup, Site};

/// Reads a number that scales a test from an environment variable, or returns `default` if it is not set.
///
/// # Errors
/// When the variable is not a valid number.
#[expect(
    clippy::disallowed_methods,
    reason = "a test driver: the environment enters here"
)]
pub fn setting<T: std::str::FromStr>(variable: &str, default: T) -> anyhow::Result<T> {
    let Ok(text) = std::env::var(variable) else {
        return Ok(default);
    };
    text.parse()
        .map_err(|_| anyhow::anyhow!("{variable}={text} is not a number, or too large"))
}
