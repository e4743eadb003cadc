//! The plots and events of the store on the status page.

use member::page::{Measure, Section, Source, Unit, counted};
use serde_json::Value;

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
    shows_names,
    private: &["journalTail"],
};

/// Key names and journal entries are hidden if the store requires tokens, because the admin port is open to more users.
fn shows_names(detail: &Value) -> bool {
    match detail.get("access") {
        // Whether tokens are required is unknown until the store runs.
        Some(Value::Null) => false,
        Some(access) => access.get("tokens").is_none_or(Value::is_null),
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn page_names_keys_only_while_the_store_is_known_to_need_no_token() {
        assert!(shows_names(&json!({"access": {"tokens": null}})));
        assert!(!shows_names(&json!({"access": {"tokens": 2}})));
        assert!(!shows_names(&json!({"access": null})));
    }
}
