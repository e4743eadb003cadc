//! The plots and events of the hub on the status page.

use member::page::{Counted, Measure, Section, Source, Unit, counted};

pub(crate) const SECTION: Section = Section {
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
