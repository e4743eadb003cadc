//! Recognises the UUIDs and serial numbers that vendors leave the same on many boards. Pure.
//!
//! Applying the log depends on these rules, so a change of them needs a new log format.

use std::collections::BTreeSet;

use uuid::Uuid;

/// Defaults of firmware kits, and Dell's UUID for a board without a service tag.
const UUIDS: [u128; 8] = [
    0x03000200_0400_0500_0006_000700080009,
    0x00010203_0405_0607_0809_0a0b0c0d0e0f,
    0x01020304_0506_0708_090a_0b0c0d0e0f10,
    0x12345678_1234_5678_90ab_cddeefaabbcc,
    0x01234567_8910_1112_1314_151617181920,
    0x01234567_89ab_cdef_0123_456789abcdef,
    0x4c4c4544_0000_2010_8020_80c04f202020,
    0x4c4c4544_0020_2010_8020_a0c04f202020,
];
/// A UUID with at most this many different bytes is a fill pattern, such as all zeros or all ones (SMBIOS §7.2.1).
const FILL_BYTES_MAX: usize = 3;
/// Words that appear in texts such as "To Be Filled By O.E.M.", "System Serial Number" and "Default string".
const SERIAL_WORDS: [&str; 15] = [
    "productconfig",
    "nodimm",
    "tobefilled",
    "oem",
    "serialnum",
    "default",
    "notspecified",
    "notapplicable",
    "notavailable",
    "notpresent",
    "notset",
    "unknown",
    "invalid",
    "empty",
    "12345678",
];
/// Placeholders that are too short to be searched for inside a serial number.
const SERIALS: [&str; 7] = ["none", "na", "null", "nil", "tbd", "serial", "sn"];

pub(crate) fn is_uuid(uuid: Uuid) -> bool {
    UUIDS.contains(&uuid.as_u128()) || BTreeSet::from(uuid.into_bytes()).len() <= FILL_BYTES_MAX
}

pub(crate) fn is_serial(serial: &str) -> bool {
    let plain = serial.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    BTreeSet::from_iter(plain.chars()).len() <= 1
        || "01234567".contains(&plain)
        || SERIALS.contains(&plain.as_str())
        || SERIAL_WORDS.iter().any(|word| plain.contains(word))
}
