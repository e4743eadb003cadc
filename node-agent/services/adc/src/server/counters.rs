//! Counters of a member, for its status and for Prometheus.

use adc_core::state::Refusal;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// Why a login is refused: the values of the label `reason`.
const REASONS: [&str; 7] = ["full", "nick", "cid", "sid", "password", "unregistered", "banned"];

/// A member's Prometheus metrics. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics {
    users: IntGauge,
    own_users: IntGauge,
    connections: IntGauge,
    delivered: IntCounter,
    refused: IntCounterVec,
    turned_away: IntCounter,
    slow_readers: IntCounter,
}

impl Metrics {
    /// Makes the counters and registers them.
    ///
    /// # Errors
    /// When they are registered already.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| IntCounter::new(format!("quorate_adc_{name}"), help);
        let gauge = |name: &str, help: &str| IntGauge::new(format!("quorate_adc_{name}"), help);
        let metrics = Self {
            users: gauge(
                "users",
                "Users of the hub, including those whose session is kept for a reconnect.",
            )?,
            own_users: gauge("member_users", "Users that this member serves.")?,
            connections: gauge("connections", "Connections that this member has.")?,
            delivered: counter("delivered_lines_total", "Lines sent to users of this member.")?,
            refused: IntCounterVec::new(
                Opts::new("quorate_adc_refused_logins_total", "Refused logins, by reason."),
                &["reason"],
            )?,
            turned_away: counter(
                "turned_away_connections_total",
                "Connections refused because of a connection limit.",
            )?,
            slow_readers: counter(
                "slow_readers_total",
                "Users disconnected because they read too slowly.",
            )?,
        };
        for reason in REASONS {
            // Initialize the counter to 0. If it appeared only with its first event, Prometheus would see no increase.
            metrics.refused.with_label_values(&[reason]);
        }
        registry.register(Box::new(metrics.users.clone()))?;
        registry.register(Box::new(metrics.own_users.clone()))?;
        registry.register(Box::new(metrics.connections.clone()))?;
        registry.register(Box::new(metrics.delivered.clone()))?;
        registry.register(Box::new(metrics.refused.clone()))?;
        registry.register(Box::new(metrics.turned_away.clone()))?;
        registry.register(Box::new(metrics.slow_readers.clone()))?;
        Ok(metrics)
    }
}

/// Counts what the service does.
#[derive(Debug)]
pub(super) struct Counters(Metrics);

impl Counters {
    pub(super) const fn new(metrics: Metrics) -> Self {
        Self(metrics)
    }

    pub(super) fn delivered(&self, lines: u64) {
        self.0.delivered.inc_by(lines);
    }

    pub(super) fn slow_reader(&self) {
        self.0.slow_readers.inc();
    }

    pub(super) fn turned_away(&self) {
        self.0.turned_away.inc();
    }

    pub(super) fn refused(&self, refusal: &Refusal) {
        let reason = match refusal {
            Refusal::Full => "full",
            Refusal::NickTaken => "nick",
            Refusal::CidTaken => "cid",
            Refusal::SidTaken => "sid",
            Refusal::PasswordNeeded => "password",
            Refusal::RegisteredOnly => "unregistered",
            Refusal::Banned { .. } => "banned",
        };
        self.0.refused.with_label_values(&[reason]).inc();
    }

    pub(super) fn connected(&self) {
        self.0.connections.inc();
    }

    pub(super) fn disconnected(&self) {
        self.0.connections.dec();
    }

    pub(super) fn connections(&self) -> u64 {
        self.0.connections.get().unsigned_abs()
    }

    pub(super) fn set_users(&self, users: usize, own: usize) {
        self.0.users.set(i64::try_from(users).unwrap_or(i64::MAX));
        self.0.own_users.set(i64::try_from(own).unwrap_or(i64::MAX));
    }

    /// Users of the hub, on all members.
    pub(super) fn users(&self) -> usize {
        usize::try_from(self.0.users.get()).unwrap_or_default()
    }
}

/// The counters that the status of a running member shows.
#[derive(Debug, Clone)]
pub struct StatusCounters(Metrics);

impl StatusCounters {
    /// Creates a status view of these metrics.
    #[must_use]
    pub const fn new(metrics: Metrics) -> Self {
        Self(metrics)
    }

    /// Users that this member serves.
    #[must_use]
    pub fn own_users(&self) -> u64 {
        self.0.own_users.get().unsigned_abs()
    }

    /// Connections that this member has.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.0.connections.get().unsigned_abs()
    }

    /// Lines sent to users of this member since it started.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.0.delivered.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_counts_from_nought() {
        let registry = Registry::new();
        let counters = Counters::new(Metrics::register(&registry).unwrap());
        let shown = |registry: &Registry| {
            let families = registry.gather();
            let refused = families
                .iter()
                .find(|family| family.name().contains("refused"))
                .unwrap();
            let counts = refused
                .get_metric()
                .iter()
                .map(|metric| metric.get_counter().get_value());
            counts.collect::<Vec<f64>>()
        };
        assert_eq!(shown(&registry), [0.0; REASONS.len()]);
        counters.refused(&Refusal::Full);
        assert_eq!(shown(&registry).iter().sum::<f64>(), 1.0);
        assert_eq!(shown(&registry).len(), REASONS.len());
    }
}
