//! The plots and events of the store on the status page.

use member::page::{Measure, Section, Source, Unit, counted};

pub(crate) const SECTION: Section = Section {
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
