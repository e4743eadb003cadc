//! The status page's definitions for each service: which metrics are plotted, and which counters produce an event when
//! they increase.

use serde_json::Value;

use super::measures::{Measure, Source};
use super::text::Unit;

/// One service, as the page presents it.
pub(super) struct Service {
    pub(super) name: &'static str,
    /// The heading of the table that shows the service's status details, if those are a list.
    pub(super) list: &'static str,
    pub(super) measures: &'static [Measure],
    pub(super) counted: &'static [Counted],
}

/// A counter that adds an event to the status page whenever it increases.
pub(super) struct Counted {
    /// Name of the counter.
    pub(super) metric: &'static str,
    /// Only series with this label value are counted; with `None`, all series are.
    pub(super) label: Option<&'static str>,
    /// The event's text, in the singular.
    pub(super) says: &'static str,
}

const fn counted(metric: &'static str, label: &'static str, says: &'static str) -> Counted {
    Counted {
        metric,
        label: Some(label),
        says,
    }
}

/// The plots that are shown for every service.
pub(super) const COMMON: &[Measure] = &[
    Measure {
        title: "Log entries",
        unit: Unit::PerSecond,
        source: Source::Rate("quorate_commit_index"),
    },
    Measure {
        title: "CPU, of one core",
        unit: Unit::Percent,
        source: Source::Share("process_cpu_seconds_total"),
    },
    Measure {
        title: "Memory",
        unit: Unit::Bytes,
        source: Source::Present("process_resident_memory_bytes"),
    },
];

pub(super) const TFTP: Service = Service {
    name: "TFTP server",
    list: "Running transfers",
    measures: &[
        Measure {
            title: "Sent to clients",
            unit: Unit::BytesPerSecond,
            source: Source::Rate("quorate_tftp_sent_bytes_total"),
        },
        Measure {
            title: "Transfers",
            unit: Unit::Number,
            source: Source::Present("quorate_tftp_sessions"),
        },
        Measure {
            title: "Requests",
            unit: Unit::PerSecond,
            source: Source::Rate("quorate_tftp_requests_total"),
        },
    ],
    counted: &[
        counted(
            "quorate_tftp_requests_total",
            "not_found",
            "request refused: no such file",
        ),
        counted(
            "quorate_tftp_requests_total",
            "busy",
            "request refused: too many concurrent transfers",
        ),
        counted(
            "quorate_tftp_requests_total",
            "bad_mode",
            "request refused: unknown mode",
        ),
        counted(
            "quorate_tftp_requests_total",
            "malformed",
            "request refused: malformed",
        ),
        counted(
            "quorate_tftp_requests_total",
            "unreadable",
            "request refused: the file cannot be read",
        ),
        counted(
            "quorate_tftp_requests_total",
            "write_refused",
            "upload refused: no rule allows it",
        ),
        counted(
            "quorate_tftp_requests_total",
            "exists",
            "upload refused: the file exists",
        ),
        counted(
            "quorate_tftp_requests_total",
            "too_large",
            "upload refused: too large",
        ),
        counted(
            "quorate_tftp_requests_total",
            "disk_full",
            "upload refused: the disk is full",
        ),
        counted(
            "quorate_tftp_transfers_total",
            "gave_up",
            "download aborted: the client did not respond",
        ),
        counted(
            "quorate_tftp_transfers_total",
            "idle",
            "download aborted: the client was idle",
        ),
        counted(
            "quorate_tftp_uploads_total",
            "idle",
            "upload aborted: the client was idle",
        ),
        counted("quorate_tftp_uploads_total", "not_stored", "upload not stored"),
        counted(
            "quorate_tftp_uploads_total",
            "too_large",
            "upload ended: too large",
        ),
        Counted {
            metric: "quorate_tftp_resumed_transfers_total",
            label: None,
            says: "transfer taken over from the former leader",
        },
    ],
};

pub(super) const KV: Service = Service {
    name: "Key-value store",
    list: "Store",
    measures: &[
        Measure {
            title: "Requests",
            unit: Unit::PerSecond,
            source: Source::Rate("quorate_kv_requests_total"),
        },
        Measure {
            title: "Time for a put, mean",
            unit: Unit::Seconds,
            source: Source::Mean("quorate_kv_request_seconds", "set"),
        },
        Measure {
            title: "Stored",
            unit: Unit::Bytes,
            source: Source::Present("quorate_kv_storage_bytes"),
        },
    ],
    counted: &[
        counted("quorate_kv_requests_total", "refused", "request refused"),
        counted(
            "quorate_kv_requests_total",
            "timeout",
            "request timed out: no quorum",
        ),
        counted(
            "quorate_kv_requests_total",
            "unknown",
            "request whose outcome is not known",
        ),
        counted(
            "quorate_kv_requests_total",
            "remembered",
            "offline write queued until there is a quorum",
        ),
    ],
};

pub(super) const ADC: Service = Service {
    name: "ADC hub",
    list: "Hub",
    measures: &[
        Measure {
            title: "Users of the hub",
            unit: Unit::Number,
            source: Source::Present("quorate_adc_users"),
        },
        Measure {
            title: "Users of this member",
            unit: Unit::Number,
            source: Source::Present("quorate_adc_member_users"),
        },
        Measure {
            title: "Lines sent to users",
            unit: Unit::PerSecond,
            source: Source::Rate("quorate_adc_delivered_lines_total"),
        },
    ],
    counted: &[
        counted(
            "quorate_adc_refused_logins_total",
            "full",
            "login refused: the hub is full",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "nick",
            "login refused: the nick is taken",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "cid",
            "login refused: the client is connected already",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "sid",
            "login refused: the session id is taken",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "password",
            "login refused: the nick needs its password",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "unregistered",
            "login refused: only for registered users",
        ),
        counted(
            "quorate_adc_refused_logins_total",
            "banned",
            "login refused: banned",
        ),
        Counted {
            metric: "quorate_adc_turned_away_connections_total",
            label: None,
            says: "connection refused: a limit was reached",
        },
        Counted {
            metric: "quorate_adc_slow_readers_total",
            label: None,
            says: "user dropped: reads too slowly",
        },
    ],
};

/// Whether the page may show key names and journal entries. It may not if the store requires tokens, because the admin
/// port is open to more users. Other services have nothing to hide here: TFTP applies its access rules separately, and
/// the hub's log contains no nicks.
pub(super) fn shows_names(detail: &Value) -> bool {
    match detail.get("access") {
        // Whether tokens are required is unknown until the store runs.
        Some(Value::Null) => false,
        Some(access) => access.get("tokens").is_none_or(Value::is_null),
        None => true,
    }
}

/// Fields of a service's status that are left out when names are not shown.
pub(super) const PRIVATE: &[&str] = &["journalTail"];
