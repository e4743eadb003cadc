use expect_test::expect;
use proptest::prelude::*;

use super::*;

const PC: [u8; 6] = [0x52, 0x54, 0, 1, 2, 3];
const SERVER: Server = Server {
    address: Ipv4Addr::new(10, 0, 0, 100),
    http: Some(SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 80))),
};

/// A BOOTREQUEST (RFC 2131 §2) with these options.
fn message(mac: [u8; 6], options: &[(u8, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![1, 1, 6, 0, 0xde, 0xad, 0xbe, 0xef];
    bytes.resize(28, 0);
    bytes.extend(mac);
    bytes.resize(236, 0);
    bytes.extend([99, 130, 83, 99]);
    for (code, value) in options {
        bytes.extend([*code, value.len().try_into().unwrap()]);
        bytes.extend(*value);
    }
    bytes.push(255);
    bytes
}

fn discover(mac: [u8; 6], class: &str, architecture: u8, more: &[(u8, &[u8])]) -> Vec<u8> {
    let architecture = [0, architecture];
    message(
        mac,
        &[
            &[(53, &[1][..]), (60, class.as_bytes()), (93, &architecture)],
            more,
        ]
        .concat(),
    )
}

/// The response that leads to iPXE.
fn respond(request: &BootRequest<'_>, server: Server) -> Result<Vec<u8>, String> {
    request.respond(
        server,
        request
            .client
            .platform()
            .map_or(crate::boot::START, Platform::loader),
    )
}

/// The response's file and options, after checking the fields that all responses share.
fn describe(request: &[u8], port: u16, server: Server) -> String {
    let response = match BootRequest::decode(request, port).map(|request| respond(&request, server)) {
        None => return "ignored".to_owned(),
        Some(Err(why)) => return why,
        Some(Ok(response)) => response,
    };
    assert!(response.len() >= MESSAGE_BYTES_MIN);
    let response = borrowed::Message::new(&response).unwrap();
    assert_eq!(
        (response.opcode(), response.xid()),
        (Opcode::BootReply, 0xdead_beef)
    );
    assert_eq!(
        (response.yiaddr(), response.siaddr()),
        (Ipv4Addr::UNSPECIFIED, server.address)
    );
    assert_eq!(response.chaddr(), &request[28..34]);
    assert_eq!(
        option(&response, OptionCode::ServerIdentifier).unwrap(),
        server.address.octets()
    );
    let options = response
        .opts()
        .filter(|option| option.code() != OptionCode::ServerIdentifier);
    let options =
        options.map(|option| format!(" {}={}", u8::from(option.code()), option.data().escape_ascii()));
    format!(
        "[{}]{}",
        response.fname().escape_ascii(),
        String::from_iter(options)
    )
}

#[test]
fn each_kind_of_client_gets_its_own_answer() {
    let ipxe = |features: &[u8]| discover(PC, "PXEClient", 0, &[(77, b"iPXE"), (175, features)]);
    let request = |architecture| message(PC, &[(53, &[3]), (60, b"PXEClient"), (93, &[0, architecture])]);
    let no_http = Server { http: None, ..SERVER };
    let own_http = Server {
        http: "10.0.0.1:8080".parse().ok(),
        ..SERVER
    };
    let cases = [
        ("BIOS", discover(PC, "PXEClient:Arch:00000", 0, &[]), 67, SERVER),
        (
            "UEFI",
            discover(PC, "PXEClient", 7, &[(97, b"\x000123456789abcdef")]),
            67,
            SERVER,
        ),
        ("UEFI again", request(9), 4011, SERVER),
        ("arm64 again", request(11), 4011, SERVER),
        ("HTTP", discover(PC, "HTTPClient:Arch", 16, &[]), 67, SERVER),
        ("arm64 HTTP", discover(PC, "HTTPClient", 19, &[]), 67, SERVER),
        (
            "HTTP elsewhere",
            discover(PC, "HTTPClient", 16, &[]),
            67,
            own_http,
        ),
        ("HTTP is off", discover(PC, "HTTPClient", 16, &[]), 67, no_http),
        ("iPXE", ipxe(b"\x13\x01\x01\x18\x01\x01"), 67, SERVER),
        ("iPXE without HTTP", ipxe(b"\x24\x01\x01"), 67, SERVER),
        ("iPXE without bzImage", ipxe(b"\x21\x01\x01"), 67, SERVER),
        (
            "Pi",
            discover([0xdc, 0xa6, 0x32, 1, 2, 3], "PXEClient", 0, &[]),
            67,
            SERVER,
        ),
        ("RISC-V", discover(PC, "PXEClient", 27, &[]), 67, SERVER),
        ("a laptop", discover(PC, "MSFT 5.0", 0, &[]), 67, SERVER),
        ("for the DHCP server", request(7), 67, SERVER),
    ];
    let lines =
        cases.map(|(name, bytes, port, server)| format!("{name}: {}\n", describe(&bytes, port, server)));
    expect![[r#"
        BIOS: [quorate-boot/loaders/bios.kpxe] 43=\x06\x01\x08\xff 53=\x02 60=PXEClient
        UEFI: [] 53=\x02 60=PXEClient 97=\x000123456789abcdef
        UEFI again: [quorate-boot/loaders/x86_64.efi] 53=\x05 60=PXEClient
        arm64 again: [quorate-boot/loaders/arm64.efi] 53=\x05 60=PXEClient
        HTTP: [http://10.0.0.100:80/quorate-boot/loaders/x86_64.efi] 53=\x02 60=HTTPClient
        arm64 HTTP: [http://10.0.0.100:80/quorate-boot/loaders/arm64.efi] 53=\x02 60=HTTPClient
        HTTP elsewhere: [http://10.0.0.1:8080/quorate-boot/loaders/x86_64.efi] 53=\x02 60=HTTPClient
        HTTP is off: UEFI HTTP boot needs the option `http`, without TLS
        iPXE: [tftp://10.0.0.100/quorate-boot/start.ipxe] 53=\x02 60=PXEClient 175=\x01\x01\x01 210=http://10.0.0.100:80/quorate-boot/
        iPXE without HTTP: [tftp://10.0.0.100/quorate-boot/start.ipxe] 53=\x02 60=PXEClient 175=\x01\x01\x01
        iPXE without bzImage: [quorate-boot/loaders/bios.kpxe] 43=\x06\x01\x08\xff 53=\x02 60=PXEClient
        Pi: [] 43=\x06\x01\x03\n\x04\x00PXE\t\x17\x00\x00\x14Raspberry Pi Boot   \xff 53=\x02 60=PXEClient
        RISC-V: client architecture 27 is not supported
        a laptop: ignored
        for the DHCP server: ignored
    "#]].assert_eq(&lines.concat());
}

#[test]
fn u_boot_is_recognised_also_when_it_poses_as_uefi() {
    for (class, architecture, interface, client) in [
        (
            "U-Boot.armv8",
            22,
            [1, 0, 0],
            Client::UBoot(Some(Platform::UefiArm64)),
        ),
        (
            "PXEClient",
            11,
            [1, 0, 0],
            Client::UBoot(Some(Platform::UefiArm64)),
        ),
        ("PXEClient", 11, [1, 3, 0], Client::Pxe(Platform::UefiArm64)),
        ("PXEClient", 0, [1, 0, 0], Client::Pxe(Platform::Bios)),
    ] {
        let bytes = discover(PC, class, architecture, &[(94, &interface)]);
        assert_eq!(BootRequest::decode(&bytes, SERVER_PORT).unwrap().client, client);
    }
}

#[test]
fn a_file_whose_name_exceeds_its_field_is_refused() {
    let bytes = discover(PC, "PXEClient", 0, &[]);
    let request = BootRequest::decode(&bytes, SERVER_PORT).unwrap();
    assert!(request.respond(SERVER, &"f".repeat(FILE_BYTES_MAX)).is_ok());
    assert!(request.respond(SERVER, &"f".repeat(FILE_BYTES_MAX + 1)).is_err());
}

#[test]
fn a_relay_gets_the_offer_and_its_own_option() {
    let mut bytes = discover(PC, "PXEClient", 0, &[(82, b"\x01\x04eth3"), (97, &[0; 17])]);
    let from = "10.7.0.1:67".parse().unwrap();
    let destination = |bytes: &[u8]| BootRequest::decode(bytes, SERVER_PORT).unwrap().destination(from);
    assert_eq!(destination(&bytes).to_string(), "255.255.255.255:68");
    bytes[24..28].copy_from_slice(&[10, 8, 0, 1]);
    assert_eq!(destination(&bytes).to_string(), "10.8.0.1:67");
    let response = BootRequest::decode(&bytes, SERVER_PORT)
        .unwrap()
        .respond(SERVER, "")
        .unwrap();
    let response = borrowed::Message::new(&response).unwrap();
    assert_eq!(response.giaddr(), Ipv4Addr::new(10, 8, 0, 1));
    assert!(response.flags().broadcast());
    assert_eq!(response.opts().last().unwrap().data(), b"\x01\x04eth3");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_messages_cause_no_panic(
        changes in prop::collection::vec((prop_oneof![0..4_usize, 236..300_usize], any::<u8>()), 0..4),
        length in 230..320_usize,
    ) {
        let mut bytes = discover(PC, "PXEClient", 0, &[(77, b"iPXE"), (175, b"\x18\x01\x01"), (82, &[1; 9]), (97, &[1; 17])]);
        bytes.resize(320, 0);
        for (place, byte) in changes {
            bytes[place] = byte;
        }
        if let Some(Ok(response)) = BootRequest::decode(&bytes[..length], SERVER_PORT).map(|request| respond(&request, SERVER)) {
            prop_assert_eq!(&response[16..20], [0; 4], "a proxy offers no address");
        }
    }
}
