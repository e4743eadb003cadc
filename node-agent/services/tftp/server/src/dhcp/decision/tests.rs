use expect_test::expect;
use replication::{LogTime, State as _};
use tftp_core::path::FilePath;
use tftp_core::state::{Command, ContentHash, NewFile, Outcome};

use super::*;
use crate::boot::inventory::{Action, Attachment, Change, Edit, Profile, Target};

fn state_after(loader: Loader, targets: &[Target]) -> TftpState {
    let attached = ["shim.efi", "grubx64.efi", "own.0"];
    let loaders = [Platform::Bios, Platform::UefiX64].map(|platform| platform.loader().to_owned());
    let paths = attached
        .iter()
        .chain(&["linux"])
        .map(|name| format!("quorate-boot/profiles/p/1-{name}"));
    let files = paths.chain(loaders).map(|path| NewFile {
        path: FilePath::try_new(&path).unwrap(),
        content: ContentHash([1; 32]),
        size: 1,
    });
    let put = Command::Put {
        files: files.collect(),
        limits: tftp_core::state::FileLimits {
            files_max: 100,
            content_bytes_max: 100,
        },
    };
    let attachment = |name: &str| Attachment {
        stored: format!("1-{name}"),
        is_template: false,
    };
    let kernel = Start::Kernel {
        kernel: "1-linux".to_owned(),
        initrds: Vec::new(),
        cmdline: String::new(),
        cmdline_template: None,
    };
    let profile = Profile {
        start: if matches!(loader, Loader::File(_)) {
            Start::Nothing
        } else {
            kernel
        },
        loader,
        files: attached.map(|name| (name.to_owned(), attachment(name))).into(),
        is_unnamed: false,
    };
    let assignments = targets.iter().zip(1..).map(|(target, request)| Change::Edit {
        edits: vec![Edit::of(
            "52:54:00:12:34:56".parse().unwrap(),
            Action::Assign(target.clone()),
        )],
        request,
        is_dry_run: false,
    });
    let changes = [Change::PutProfile("p".parse().unwrap(), profile)]
        .into_iter()
        .chain(assignments);
    let commands = [put]
        .into_iter()
        .chain(changes.map(|change| Command::Boot(Box::new(change))));
    let mut state = TftpState::default();
    for (command, index) in commands.zip(1..) {
        let outcome = state.apply(LogTime { unix_ms: 1, index }, command);
        assert!(!matches!(outcome, Outcome::Boot(Err(_))), "{outcome:?}");
    }
    state
}

/// What each kind of client is offered after these assignments, if the profile `p` has this loader.
fn offers(loader: Loader, targets: &[Target]) -> String {
    let state = state_after(loader, targets);
    let identity = Identity::parse("525400123456__").unwrap();
    let clients = [
        Client::Pxe(Platform::Bios),
        Client::Pxe(Platform::UefiX64),
        Client::Pxe(Platform::UefiArm64),
        Client::Http(Platform::UefiX64),
        Client::Ipxe { has_http: true },
        Client::RaspberryPi,
    ];
    let words = clients.map(|client| match decide(&state, (client, &identity), false) {
        Ok(decision) if decision.client == Client::RaspberryPi => "menu".to_owned(),
        Ok(decision) => decision.file.rsplit('/').next().unwrap().to_owned(),
        Err((result, _)) => format!("({result})"),
    });
    words.join(" ")
}

#[test]
fn the_assignment_and_its_loader_decide_what_each_client_is_offered() {
    let (p, own) = (
        Target::Always("p".parse().unwrap()),
        Loader::File("own.0".to_owned()),
    );
    let lines = [
        ("nothing", offers(Loader::Ipxe, &[])),
        ("iPXE", offers(Loader::Ipxe, std::slice::from_ref(&p))),
        ("shim", offers(Loader::Shim, std::slice::from_ref(&p))),
        ("own", offers(own, std::slice::from_ref(&p))),
        ("Pi", offers(Loader::Ipxe, &[Target::RaspberryPi])),
        ("local", offers(Loader::Shim, &[Target::Local])),
        ("local after shim", offers(Loader::Shim, &[p, Target::Local])),
    ];
    expect![[r#"
        nothing: (unknown) (unknown) (unknown) (unknown) (unknown) (unknown)
        iPXE: bios.kpxe x86_64.efi (no_loader) x86_64.efi start.ipxe menu
        shim: bios.kpxe shim.efi (no_loader) (unsupported) start.ipxe menu
        own: own.0 own.0 own.0 own.0 own.0 menu
        Pi: menu x86_64.efi (no_loader) x86_64.efi start.ipxe menu
        local: bios.kpxe x86_64.efi (local) x86_64.efi start.ipxe (local)
        local after shim: bios.kpxe (local) (local) (local) start.ipxe (local)
    "#]]
    .assert_eq(&lines.map(|(name, offers)| format!("{name}: {offers}\n")).concat());
}

#[test]
fn default_installer_keeps_its_loader_back_while_only_a_serial_number_spares_a_device() {
    let mut state = state_after(Loader::File("own.0".to_owned()), &[]);
    let assign = |device: &str, target, request| Change::Edit {
        edits: vec![Edit::of(device.parse().unwrap(), Action::Assign(target))],
        request,
        is_dry_run: false,
    };
    let (name, identity) = ("p".parse().unwrap(), Identity::parse("525400123456__").unwrap());
    let changes = [
        (assign("default", Target::Always(Clone::clone(&name)), 1), "own.0"),
        (Change::Adopt, "own.0"),
        (Change::MarkInstaller(name), "own.0"),
        (assign("serial:db1", Target::Local, 2), "bios.kpxe"),
    ];
    for ((change, file), index) in changes.into_iter().zip(10..) {
        let outcome = state.apply(LogTime { unix_ms: 1, index }, Command::Boot(Box::new(change)));
        assert!(!matches!(outcome, Outcome::Boot(Err(_))), "{outcome:?}");
        let decision = decide(&state, (Client::Pxe(Platform::Bios), &identity), true).unwrap();
        assert!(decision.file.ends_with(file), "{decision:?}");
    }
}
