//! The plots and events of the boot server on the status page.

mod devices;

use member::page::{Counted, Measure, Section, Source, Unit, counted};

pub(crate) use devices::parts;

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
