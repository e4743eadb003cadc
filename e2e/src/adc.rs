//! Test tools for ADC hubs: three clients, uhub as a reference hub, and a swarm of thousands of users.
//!
//! [`Ncdc`] and [`Eiskalt`] run stock clients headless. [`Air`] imitates the handshake, delays and flood limits of
//! AirDC++, which Debian does not package. [`meeting`] runs a scenario with all three on any hub. [`swarm`] drives
//! thousands of users from one thread, with minimal parsing.

pub mod air;
pub mod churn;
pub mod eiskalt;
pub mod identity;
pub mod line;
pub mod load;
pub mod meeting;
pub mod ncdc;
pub mod swarm;
pub mod tls;
pub mod uhub;

pub use air::Air;
pub use eiskalt::Eiskalt;
pub use identity::Identity;
pub use meeting::Meeting;
pub use ncdc::Ncdc;
pub use swarm::Swarm;
pub use uhub::Uhub;

/// Hub options that lift Quorate's limits, to match the configuration of [`Uhub`].
#[must_use]
pub fn unlimited(threads: u16) -> serde_json::Value {
    let rate = serde_json::json!({"burst": 1_000_000, "intervalMilliseconds": 0});
    serde_json::json!({
        "usersMax": 50_000,
        "connectionsMax": 50_000,
        "connectionsPerAddressMax": 0,
        "sendQueueBytesMax": 128 << 20,
        "historyLinesOnJoin": 0,
        "historyLinesMax": 0,
        "threads": threads,
        "floodLimits": {"chat": rate, "private": rate, "search": rate, "info": rate, "other": rate},
    })
}
