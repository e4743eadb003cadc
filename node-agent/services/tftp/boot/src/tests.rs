use expect_test::expect;
use replication::{LogTime, State as _};
use tftp_files::state::{Command, NewFile};

use super::script::{Cmdline, InvalidProfile, kernel_profile};
use super::*;

const MAC: &str = "52:54:00:12:34:56";
const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";

fn state(assignments: &[(&str, Assignment)]) -> TftpState {
    let files = assignments.iter().map(|(device, assignment)| {
        let device: Device = device.parse().unwrap();
        let script = assignment.script(&device);
        NewFile {
            path: device.path(),
            content: ContentHash(Sha256::digest(&script).into()),
            size: script.len() as u64,
        }
    });
    let (mut state, time) = (TftpState::default(), LogTime { unix_ms: 1, index: 1 });
    let command = Command::Put {
        files: files.collect(),
        files_max: 100,
        content_bytes_max: 1 << 20,
    };
    state.apply(time, command);
    state
}

fn debian() -> Assignment {
    Assignment::Always("debian".parse().unwrap())
}

#[test]
fn the_most_specific_assignment_is_selected() {
    let name = format!("/quorate-boot/select/525400123456_{UUID}_{}", hex::encode("A/1 "));
    let mut assigned = Vec::new();
    assert_eq!(stored_name(&state(&assigned), &name).unwrap(), LOCAL);
    let swapped = "33221100-5544-7766-8899-aabbccddeeff";
    for device in ["default", "serial:A/1", swapped, UUID, MAC] {
        assigned.push((device, debian()));
        let expected = device.parse::<Device>().unwrap().path();
        assert_eq!(stored_name(&state(&assigned), &name).unwrap(), expected.as_str());
    }
    let other = stored_name(&state(&assigned), "quorate-boot/select/525400000001__");
    assert_eq!(other.unwrap(), "quorate-boot/devices/default");
    assert_eq!(stored_name(&state(&assigned), "select/525400123456__"), None);
}

#[test]
fn a_default_profile_makes_no_device_known() {
    let identity = Identity::parse(&format!("525400123456_{UUID}_")).unwrap();
    let standing = |assignments: &[_]| Standing::of(&state(assignments), &identity);
    assert_eq!(standing(&[("default", debian())]), Standing::Unknown);
    assert_eq!(standing(&[(UUID, debian())]), Standing::Assigned);
    assert_eq!(
        standing(&[(UUID, debian()), (MAC, Assignment::Local)]),
        Standing::Local
    );
}

#[test]
fn devices_are_read_in_any_spelling_and_found_by_their_file() {
    for spelling in ["52-54-00-AB-cd-EF", "5254.00ab.cdef", "525400ABCDEF"] {
        assert_eq!(
            spelling.parse::<Device>().unwrap().to_string(),
            "52:54:00:ab:cd:ef"
        );
    }
    for text in [MAC, UUID, "serial:../a b", "default"] {
        let device: Device = text.parse().unwrap();
        let file = device.path();
        assert_eq!(
            Device::from_file_name(&file.as_str()[DEVICES.len()..]),
            Some(device)
        );
    }
    for text in ["", "52:54:00:12:34", "serial:", "CZ123"] {
        assert_eq!(text.parse::<Device>(), Err(InvalidDevice));
    }
}

/// Groups keep these files, and the server recognises them by their exact bytes.
#[test]
fn stored_assignments_keep_their_meaning() {
    let (device, once) = (MAC.parse().unwrap(), Assignment::Once("debian".parse().unwrap()));
    let all = [Assignment::Local, Assignment::RaspberryPi, debian(), once];
    let scripts = all.each_ref().map(|assignment| assignment.script(&device));
    expect![[r#"
        #!ipxe
        # The firmware boots the local disk.
        #!ipxe
        # The firmware of a Raspberry Pi loads its own files.
        #!ipxe
        chain --timeout 5000 ../profiles/debian/boot.ipxe
        #!ipxe
        set quorate-once mac-525400123456
        chain --timeout 5000 ../profiles/debian/boot.ipxe
    "#]]
    .assert_eq(&scripts.concat());
    assert_eq!(
        scripts.map(|script| Assignment::parse(script.as_bytes(), &device)),
        all.map(Some)
    );
    assert_eq!(Assignment::parse(b"#!ipxe\nchain a/b/c\n", &device), None);
}

#[test]
fn a_command_line_never_becomes_ipxe_commands() {
    for text in ["a ; shell", "a || b", "a && b", "a #b", "a\\", "a\u{1b}"] {
        assert!(
            matches!(text.parse::<Cmdline>(), Err(InvalidProfile::Syntax(_))),
            "{text}"
        );
    }
    let cmdline = "ds=nocloud;s=x\r\nshell --- quiet".parse().unwrap();
    let script = kernel_profile("k", &["i".to_owned()], &cmdline);
    let kernel = "kernel --timeout 5000 k initrd=initrd0 ds=nocloud;s=x shell --- quiet";
    assert_eq!(script.lines().nth(1), Some(kernel));
    for name in ["", "..", "a/b", "a b", "local"] {
        assert_eq!(name.parse::<ProfileName>(), Err(InvalidProfile::Name));
    }
}
