use std::net::Ipv4Addr;

use super::*;

fn request(id: u64, client: u32, name: &str, end: &str) -> RequestRecord {
    RequestRecord {
        id,
        unix_ms: id,
        protocol: Protocol::Http,
        address: Some(Ipv4Addr::from(client).into()),
        mac: None,
        name: name.to_owned(),
        file: String::new(),
        bytes: 0,
        size: 0,
        end: end.to_owned(),
        reason: String::new(),
    }
}

fn history(records: impl IntoIterator<Item = RequestRecord>) -> History {
    let mut history = History::default();
    records.into_iter().for_each(|record| history.note(record));
    history
}

#[test]
fn an_end_replaces_its_start_in_either_order_and_a_retry_ends_a_lost_download() {
    let history = history([
        request(1, 1, "a", STARTED),
        request(1, 1, "a", "complete"),
        request(2, 1, "b", "complete"),
        request(2, 1, "b", STARTED),
        request(3, 1, "c", STARTED),
        request(4, 1, "c", STARTED),
    ]);
    let ends = Vec::from_iter(history.records().map(|record| record.end.as_str()));
    assert_eq!(ends, ["complete", "complete", "interrupted", STARTED]);
}

#[test]
fn machines_that_share_an_address_in_turn_stay_apart() {
    let boot = |first: u64, mac| {
        let stating = |record| RequestRecord {
            mac: Some(Mac([mac; 6])),
            ..record
        };
        let mut offer = stating(request(first, 0, "BIOS", "answered"));
        (offer.protocol, offer.address) = (Protocol::Dhcp, None);
        [
            offer,
            request(first + 1, 1, "quorate-boot/loaders/bios.kpxe", "complete"),
            stating(request(first + 2, 1, "select", "complete")),
            request(first + 3, 1, "kernel", "complete"),
        ]
    };
    let devices = history([boot(10, 1), boot(20, 2)].concat()).devices();
    let ids = |device: &DeviceHistory| Vec::from_iter(device.requests.iter().map(|record| record.id));
    assert_eq!(
        Vec::from_iter(devices.iter().map(ids)),
        [[20, 21, 22, 23], [10, 11, 12, 13]]
    );
}

#[test]
fn a_flood_stays_within_the_bounds_and_one_client_displaces_no_other() {
    let flood = (1..1000).map(|id| request(id, 2, "a", NOT_FOUND));
    let one = history([request(0, 1, "b", NOT_FOUND)].into_iter().chain(flood));
    let missed = Vec::from_iter(
        one.missed()
            .into_iter()
            .map(|missed| (missed.name, missed.requests)),
    );
    assert_eq!(
        missed,
        [("a".to_owned(), REQUESTS_PER_CLIENT_MAX), ("b".to_owned(), 1)]
    );

    let many = history((0..5000).map(|client| request(client.into(), client, "a", NOT_FOUND)));
    assert_eq!(many.missed()[0].clients, CLIENTS_MAX);
    assert_eq!(many.records().next().unwrap().id, 5000 - CLIENTS_MAX as u64);

    let busy = history((0..30_000).map(|id| request(id.into(), id / 10, "a", "complete")));
    assert_eq!(busy.records().count(), REQUESTS_MAX);
}
