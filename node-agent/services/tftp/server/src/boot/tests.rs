use std::collections::BTreeMap;

use expect_test::expect;
use replication::{LogTime, State as _};
use tftp_core::inventory::{
    Action, Attachment, Change, Choice, Edit, Hold, Loader, Meaning, Migrated, Profile, Start, Target,
};
use tftp_core::path::FilePath;
use tftp_core::state::{Command, ContentHash, NewFile, Outcome, TftpState};

use super::history::{Protocol, RequestRecord};
use super::route::{Generated, is_void, route};
use super::script::{Cmdline, InvalidCmdline, kernel_profile};
use super::stage::Stage;
use super::*;

const MAC: &str = "52:54:00:12:34:56";
const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";

#[derive(Default)]
struct Group {
    state: TftpState,
    index: u64,
}

fn machine() -> Identity {
    Identity::parse(&format!("525400123456_{UUID}_")).unwrap()
}

fn debian() -> ProfileName {
    "debian".parse().unwrap()
}

impl Group {
    fn with_profile() -> Self {
        let mut group = Self::default();
        group.put("quorate-boot/profiles/debian/1-ks.j2");
        let answers = Attachment {
            stored: "1-ks.j2".to_owned(),
            is_template: true,
        };
        let profile = Profile {
            loader: Loader::Ipxe,
            start: Start::Script("ks".to_owned()),
            files: BTreeMap::from([("ks".to_owned(), answers)]),
            is_unnamed: false,
        };
        group.change(Change::PutProfile(debian(), profile));
        group
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let index = self.index;
        self.state.apply(LogTime { unix_ms: 1, index }, command)
    }

    fn put(&mut self, path: &str) {
        let file = NewFile {
            path: FilePath::try_new(path).unwrap(),
            content: ContentHash([1; 32]),
            size: 1,
        };
        self.apply(Command::Put {
            files: vec![file],
            limits: tftp_core::state::FileLimits {
                files_max: 100,
                content_bytes_max: 1 << 20,
            },
        });
    }

    fn change(&mut self, change: Change) {
        let outcome = self.apply(Command::Boot(Box::new(change)));
        assert!(matches!(outcome, Outcome::Boot(Ok(_))), "{outcome:?}");
    }

    fn assign(&mut self, device: &str, target: Target) {
        let edit = Edit {
            variables: BTreeMap::from([("of".to_owned(), Some(device.to_owned()))]),
            ..Edit::of(device.parse().unwrap(), Action::Assign(target))
        };
        self.change(Change::Edit {
            edits: vec![edit],
            request: self.index,
            is_dry_run: false,
        });
    }

    fn generated(&self, name: &str) -> Option<Generated> {
        route(&self.state, &format!("/{ROOT}{name}"))?.generated
    }

    /// Restores the state from its snapshot, as from a backup.
    fn restore(&mut self) {
        self.index += 1000;
        self.state.count_from(self.index);
        self.state = TftpState::restore(&self.state.snapshot()).unwrap();
    }
}

#[test]
fn default_profile_applies_to_unknown_machines_but_makes_none_known() {
    let mut group = Group::with_profile();
    group.assign("default", Target::Always(debian()));
    assert_eq!(Standing::of(&group.state, &machine()), Standing::Unknown);
    assert!(script::selection(&group.state, &machine(), 1).ends_with("/profiles/debian/boot.ipxe\n"));
    group.assign(UUID, Target::Local);
    assert_eq!(Standing::of(&group.state, &machine()), Standing::Local);
    assert_eq!(script::selection(&group.state, &machine(), 1), script::LOCAL);
}

#[test]
fn ticket_in_the_selection_is_confirmed_and_turns_void_when_it_is_cancelled() {
    let mut group = Group::with_profile();
    let lagging = TftpState::restore(&group.state.snapshot()).unwrap();
    group.assign(MAC, Target::Once(debian()));
    let script = script::selection(&group.state, &machine(), 7);
    let ticket = script
        .lines()
        .find_map(|line| line.strip_prefix("set quorate-once "))
        .unwrap();
    let Some(Generated::Receipt(Some(ticket))) =
        group.generated(&format!("for/{}/booted/{ticket}", machine()))
    else {
        panic!("{script}");
    };
    group.change(Change::Confirm(ticket.clone()));
    assert!(!is_void(&group.state, &ticket) && !is_void(&lagging, &ticket));
    group.assign(MAC, Target::Local);
    assert!(is_void(&group.state, &ticket));
    assert_eq!(
        group.generated("booted/x/index.html"),
        Some(Generated::Receipt(None))
    );
}

#[test]
fn stored_profile_script_is_served_but_cannot_skip_the_confirmation() {
    let mut group = Group::with_profile();
    assert_eq!(
        group.generated("profiles/debian/boot.ipxe"),
        Some(Generated::Profile(debian(), None))
    );
    group.put(&debian().script_path());
    assert_eq!(group.generated("profiles/debian/boot.ipxe"), None);
    let wrapper = Generated::Text(script::script_profile("boot.ipxe"));
    assert_eq!(
        group.generated("profiles/debian/quorate-once.ipxe"),
        Some(wrapper)
    );
}

#[test]
fn snapshot_keeps_the_profiles_that_install_and_an_empty_backup_proves_the_restore() {
    let mut group = Group::default();
    group.restore();
    assert!(group.state.inventory().restored_at() > 0);
    group.change(Change::Adopt);
    group.change(Change::MarkInstaller(debian()));
    group.restore();
    assert!(group.state.inventory().installs(&debian()));
}

#[test]
fn restore_holds_a_pending_boot_also_if_the_backup_has_it_as_a_script() {
    let mut group = Group::with_profile();
    group.assign(MAC, Target::Once(debian()));
    group.restore();
    assert_eq!(group.state.boot_choice(&machine()), Choice::Held(Hold::Restored));

    let (mut group, device) = (Group::default(), Device::Mac(machine().mac));
    group.put(&device.script_path());
    group.restore();
    group.change(Change::Migrate(vec![Migrated {
        path: device.script_path(),
        version: 1,
        meaning: Meaning::Assignment(device, Target::Once(debian())),
    }]));
    assert_eq!(group.state.boot_choice(&machine()), Choice::Held(Hold::Restored));
    assert_eq!(group.state.files().len(), 0);
}

#[test]
fn answers_go_to_a_booting_machine_and_in_a_one_time_boot_to_its_confirmed_ticket_for_some_hours() {
    use answers::{Part, Withheld};

    let gets = |group: &Group, ticket, hours: u64| {
        let boot = Boot {
            identity: machine(),
            ticket,
        };
        let check = |part| answers::check(&group.state, (&debian(), part), Some(&boot), hours * 3_600_000);
        [Part::Start, Part::Answers].map(check)
    };
    let anyone_gets =
        |group: &Group| answers::check(&group.state, (&debian(), Part::Answers), None, 0).is_ok();
    let (mut group, no) = (Group::with_profile(), Err(Withheld::NotBooting));
    group.assign(MAC, Target::Always(debian()));
    assert_eq!(gets(&group, None, 0), [Ok(()); 2]);
    assert!(!anyone_gets(&group));

    group.assign(MAC, Target::Once(debian()));
    let [own, other] = [1, 2].map(|nonce| Ticket {
        generation: group.index,
        nonce,
    });
    assert_eq!(gets(&group, None, 0), [no; 2]);
    assert_eq!(gets(&group, Some(own), 0), [Ok(()), no]);
    group.change(Change::Confirm(own.of(&machine())));
    assert_eq!(gets(&group, Some(own), 5), [Ok(()); 2]);
    assert_eq!(gets(&group, Some(own), 7), [Err(Withheld::TooLate); 2]);
    assert_eq!(
        [gets(&group, Some(other), 0), gets(&group, None, 0)],
        [[no; 2]; 2]
    );

    group.assign(MAC, Target::Local);
    group.assign("default", Target::Always(debian()));
    assert_eq!(gets(&group, Some(own), 0), [no; 2]);
    assert!(anyone_gets(&group));
}

#[test]
fn templates_get_the_variables_of_their_machine() {
    let mut group = Group::with_profile();
    group.assign("default", Target::Local);
    group.assign(UUID, Target::Always(debian()));
    let boot = Boot {
        identity: machine(),
        ticket: None,
    };
    let variables = variables::of(group.state.inventory(), &debian(), Some(&boot), "http://s");
    expect![[r#"
        done_url=http://s/quorate-boot/for/525400123456_00112233-4455-6677-8899-aabbccddeeff_/ended/done
        failed_url=http://s/quorate-boot/for/525400123456_00112233-4455-6677-8899-aabbccddeeff_/ended/failed
        mac=52:54:00:12:34:56
        of=00112233-4455-6677-8899-aabbccddeeff
        profile=debian
        profile_url=http://s/quorate-boot/for/525400123456_00112233-4455-6677-8899-aabbccddeeff_/profiles/debian
        server_url=http://s
        uuid=00112233-4455-6677-8899-aabbccddeeff
    "#]].assert_eq(&String::from_iter(
        variables.iter().map(|(name, value)| format!("{name}={value}\n")),
    ));
}

#[test]
fn stage_follows_the_requests_and_keeps_a_failure_during_retries_and_boots_from_the_disk() {
    let mut requests = Vec::new();
    let mut after = |protocol, name: &str, end: &str| {
        let name = format!("{ROOT}{name}");
        requests.push(RequestRecord {
            id: 0,
            unix_ms: 0,
            protocol,
            address: None,
            mac: None,
            file: if end == "complete" {
                name.clone()
            } else {
                String::new()
            },
            name,
            bytes: 0,
            size: 0,
            end: end.to_owned(),
            reason: "why".to_owned(),
        });
        stage::of(&requests).unwrap()
    };
    let failed = Stage::Failed("quorate-boot/profiles/p/linux: why".to_owned());
    assert_eq!(after(Protocol::Dhcp, "", "answered"), Stage::Offered);
    assert_eq!(after(Protocol::Tftp, "start.ipxe", "complete"), Stage::Loading);
    assert_eq!(after(Protocol::Http, "profiles/p/linux", "not_found"), failed);
    assert_eq!(after(Protocol::Http, "failed/0x2d0c613b", "complete"), failed);
    assert_eq!(after(Protocol::Http, "profiles/p/boot.ipxe", "complete"), failed);
    assert_eq!(after(Protocol::Http, "booted/1", "complete"), Stage::Started);
    assert_eq!(
        after(Protocol::Http, "profiles/p/vendor-data", "not_found"),
        Stage::Started
    );
    let stage = after(Protocol::Http, "failed/0x2e008001", "complete");
    assert!(matches!(&stage, Stage::Failed(why) if why.contains("check that it is a kernel")));
    assert_eq!(after(Protocol::Http, "local.ipxe", "complete"), stage);
    assert_eq!(after(Protocol::Dhcp, "", "local"), stage);
    assert_eq!(after(Protocol::Dhcp, "", "answered"), Stage::Offered);
    assert_eq!(after(Protocol::Http, "local.ipxe", "complete"), Stage::Local);
}

#[test]
fn a_command_line_never_becomes_ipxe_commands() {
    for text in ["a ; shell", "a || b", "a && b", "a #b", "a\\", "a\u{1b}"] {
        assert!(
            matches!(text.parse::<Cmdline>(), Err(InvalidCmdline::Syntax(_))),
            "{text}"
        );
    }
    let cmdline = "ds=nocloud;s=x\r\nshell initrd=main --- quiet".parse().unwrap();
    let script = kernel_profile("k", &["i".to_owned()], &cmdline);
    let kernel = "kernel --timeout 5000 k initrd=initrd0 ds=nocloud;s=x shell --- quiet";
    assert_eq!(script.lines().nth(1), Some(kernel));
}

#[test]
fn uploaded_file_is_private_until_its_profile_uses_it() {
    let mut group = Group::with_profile();
    let mut is_private = |file: &str| {
        let path = format!("quorate-boot/profiles/{file}");
        group.put(&path);
        route::is_template_source(&group.state, &path)
    };
    assert!(is_private("debian/010101010101-secret.inc") && is_private("new/010101010101-secret.inc"));
    assert!(!is_private("debian/525400123456-preseed.cfg"));
    assert!(is_private("debian/ks.cfg.j2.bak") && !is_private("debian/logo.j2k"));
    assert!(!is_private("former/boot.ipxe") && !is_private("former/010101010101-vmlinuz"));
}
