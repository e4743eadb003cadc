//! The plots and events of the boot server on the status page.

mod devices;

use member::page::{Counted, Measure, Section, Source, Unit, counted};

pub(crate) use devices::parts;

const REQUESTS: &str = "quorate_tftp_requests_total";
const TRANSFERS: &str = "quorate_tftp_transfers_total";
const UPLOADS: &str = "quorate_tftp_uploads_total";

pub(crate) const SECTION: Section = Section {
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
            source: Source::Rate(REQUESTS),
        },
    ],
    counted: &[
        counted(REQUESTS, "not_found", "request refused: no such file"),
        counted(REQUESTS, "busy", "request refused: too many concurrent transfers"),
        counted(REQUESTS, "bad_mode", "request refused: unknown mode"),
        counted(REQUESTS, "malformed", "request refused: malformed"),
        counted(REQUESTS, "unreadable", "request refused: the file cannot be read"),
        counted(REQUESTS, "write_refused", "upload refused: no rule allows it"),
        counted(REQUESTS, "exists", "upload refused: the file exists"),
        counted(REQUESTS, "too_large", "upload refused: too large"),
        counted(REQUESTS, "disk_full", "upload refused: the disk is full"),
        counted(
            TRANSFERS,
            "gave_up",
            "download aborted: the client did not respond",
        ),
        counted(TRANSFERS, "idle", "download aborted: the client was idle"),
        counted(UPLOADS, "idle", "upload aborted: the client was idle"),
        counted(UPLOADS, "not_stored", "upload not stored"),
        counted(UPLOADS, "too_large", "upload ended: too large"),
        Counted {
            metric: "quorate_tftp_resumed_transfers_total",
            label: None,
            says: "transfer taken over from the former leader",
        },
    ],
};
