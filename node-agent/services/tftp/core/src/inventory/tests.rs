mod declared;
mod installations;
mod model;
mod orders;

use expect_test::expect;

use super::*;

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const OTHER_UUID: &str = "99112233-4455-6677-8899-aabbccddeeff";

impl StoredFiles for BTreeMap<String, u64> {
    fn version(&self, path: &str) -> Option<u64> {
        self.get(path).copied()
    }
    fn is_sourced(&self, _: &str) -> bool {
        false
    }
    fn below(&self, prefix: &str) -> Vec<String> {
        self.keys()
            .filter(|path| path.starts_with(prefix))
            .cloned()
            .collect()
    }
}

/// An inventory with its files and its log.
#[derive(Clone, Default)]
struct Group {
    inventory: Inventory,
    files: BTreeMap<String, u64>,
    index: u64,
    unix_ms: u64,
}

fn mac(port: u8) -> Mac {
    Mac([0x52, 0x54, 0, 0, 0, port])
}

fn port(port: u8) -> DeviceName {
    DeviceName::Identifier(Device::Mac(mac(port)))
}

fn machine(port: u8, uuid: &str, serial: &str) -> Identity {
    Identity {
        mac: mac(port),
        uuid: uuid.parse().ok(),
        serial: (!serial.is_empty()).then(|| serial.to_owned()),
    }
}

fn once() -> Target {
    Target::Once("debian".parse().unwrap())
}

fn row(name: &str, ports: &[u8], action: Action) -> Edit {
    Edit {
        macs: Some(ports.iter().copied().map(mac).collect()),
        ..Edit::of(name.parse().unwrap(), action)
    }
}

impl Group {
    fn new() -> Self {
        let mut group = Self::former();
        group.apply(Change::Adopt).unwrap();
        group
    }

    /// A group whose log has the rules of formats 11 to 13.
    fn former() -> Self {
        let mut group = Self::default();
        group.put_profile("debian", false);
        group
    }

    fn put_profile(&mut self, name: &str, is_unnamed: bool) {
        let name: ProfileName = name.parse().unwrap();
        self.files.insert(format!("{}menu", name.directory()), 1);
        let profile = Profile {
            loader: Loader::Ipxe,
            start: Start::Script("menu".to_owned()),
            files: BTreeMap::new(),
            is_unnamed,
        };
        self.apply(Change::PutProfile(name, profile)).unwrap();
    }

    fn apply(&mut self, change: Change) -> Result<Vec<Edited>, Refusal> {
        self.index += 1;
        let at = At {
            index: self.index,
            unix_ms: self.unix_ms + 1,
        };
        let applied = self.inventory.apply(at, change, &self.files)?;
        self.files.retain(|path, _| !applied.obsolete.contains(path));
        Ok(applied.edited)
    }

    fn edit(&mut self, edits: Vec<Edit>) -> Result<Vec<Edited>, Refusal> {
        self.apply(Change::Edit {
            edits,
            request: self.index,
            is_dry_run: false,
        })
    }

    fn assign(&mut self, device: DeviceName, target: Target) {
        self.edit(vec![Edit::of(device, Action::Assign(target))]).unwrap();
    }

    fn choice(&self, identity: &Identity) -> Choice {
        match self.inventory.has_safeguards() {
            true => self.inventory.choice(identity, &self.files),
            false => self.inventory.legacy_choice(identity, &self.files),
        }
    }

    /// The first step of a boot. Returns the ticket of a one-time boot.
    fn select(&mut self, identity: &Identity) -> Option<Change> {
        self.apply(Change::Observe(identity.clone())).unwrap();
        let Choice::Once(_, generation) = self.choice(identity) else {
            return None;
        };
        Some(Change::Confirm(Confirmation::Ticket {
            identity: identity.clone(),
            generation,
            nonce: self.index,
        }))
    }

    fn installs(&mut self, identity: &Identity) -> bool {
        self.select(identity)
            .is_some_and(|ticket| self.apply(ticket).is_ok())
    }

    fn migrate(&mut self, device: &str, target: Target) {
        let device: Device = device.parse().unwrap();
        self.index += 1;
        self.files.insert(device.script_path(), self.index);
        let script = Migrated {
            path: device.script_path(),
            version: self.index,
            meaning: Meaning::Assignment(device, target),
        };
        self.apply(Change::Migrate(vec![script])).unwrap();
    }

    /// The state as another member gets it from a snapshot.
    fn reloaded(&self) -> Inventory {
        let bytes = postcard::to_stdvec(&self.inventory).unwrap();
        let inventory = postcard::from_bytes::<Inventory>(&bytes).unwrap().indexed();
        let mut inventory = inventory.with_declarations(self.inventory.declarations().clone());
        inventory.restore_installations(self.inventory.installations());
        match self.inventory.safeguards() {
            Some(safeguards) => inventory.with_safeguards(safeguards),
            None => inventory,
        }
    }
}

#[test]
fn ticket_succeeds_again_after_a_lost_response_and_no_other_does() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group.assign(port(1), once());
    let (first, second) = (group.select(&server).unwrap(), group.select(&server).unwrap());
    assert!(group.apply(first.clone()).is_ok() && group.apply(first.clone()).is_ok());
    assert_eq!(group.apply(second), Err(Refusal::Void));
    group.assign(port(1), once());
    assert_eq!(group.apply(first), Err(Refusal::Void));
    assert!(group.installs(&server));
}

#[test]
fn second_port_is_not_installed_and_only_a_former_log_merges_its_record() {
    let swapped = "33221100-5544-7766-8899-aabbccddeeff";
    for (first, second) in [((UUID, ""), (swapped, "")), (("", "CZ1"), ("", "CZ1"))] {
        for (mut group, records) in [(Group::new(), 2), (Group::former(), 1)] {
            group.assign(port(1), once());
            group.assign(port(2), once());
            assert!(group.installs(&machine(1, first.0, first.1)));
            assert!(!group.installs(&machine(2, second.0, second.1)));
            assert_eq!(group.choice(&machine(3, second.0, second.1)), Choice::Local);
            assert_eq!(group.inventory.devices.len(), records);
        }
    }
}

#[test]
fn machine_in_a_borrowed_dock_boots_its_disk_and_teaches_the_group_nothing() {
    let mut group = Group::new();
    let laptop = |name, dock, uuid: &str, target| Edit {
        uuid: Some(uuid.parse().ok()),
        ..row(name, &[dock], Action::Assign(target))
    };
    group
        .edit(vec![
            laptop("used", 1, UUID, Target::Local),
            laptop("spare", 2, OTHER_UUID, once()),
        ])
        .unwrap();
    let before = group.inventory.clone();
    let strangers = [
        (2, UUID),
        (2, "77112233-4455-6677-8899-aabbccddeeff"),
        (3, OTHER_UUID),
    ];
    let conflicts = strangers.map(|(dock, uuid)| {
        assert!(!group.installs(&machine(dock, uuid, "CZ1")));
        let Choice::Conflict(conflict) = group.choice(&machine(dock, uuid, "CZ1")) else {
            panic!("{uuid} in dock {dock} is no conflict");
        };
        format!("{conflict}\n")
    });
    expect![[r#"
        one machine has presented identifiers of both spare and used
        a machine with an identifier of spare has presented 77112233-4455-6677-8899-aabbccddeeff, which is not declared for it
        a machine with an identifier of spare has presented 52:54:00:00:00:03, which is not declared for it
    "#]].assert_eq(&conflicts.concat());
    assert_eq!(group.inventory, before);
    assert!(group.installs(&machine(2, OTHER_UUID, "")));
}

#[test]
fn serial_number_of_a_chassis_gives_no_node_the_record_or_installation_of_its_neighbour() {
    let (mut group, neighbour) = (Group::new(), machine(1, UUID, "chassis"));
    group.assign(port(1), once());
    assert!(group.installs(&neighbour));
    let node = Edit {
        serial: Some(neighbour.serial.clone()),
        ..row("node2", &[2], Action::Assign(once()))
    };
    group.edit(vec![node]).unwrap();
    assert!(!group.installs(&neighbour) && group.installs(&machine(2, OTHER_UUID, "chassis")));
}

#[test]
fn boards_with_a_placeholder_or_with_another_identifier_that_differs_stay_apart() {
    let ami = "03000200-0400-0500-0006-000700080009";
    for (first, second) in [
        ((ami, "To Be Filled By O.E.M."), (ami, "To Be Filled By O.E.M.")),
        (
            ("00020003-0004-0005-0006-000700080009", "0"),
            ("00020003-0004-0005-0006-000700080009", "0"),
        ),
        (
            ("ffffffff-ffff-ffff-ffff-ffffffffffff", "N/A"),
            ("ffffffff-ffff-ffff-ffff-ffffffffffff", "N/A"),
        ),
        ((UUID, "chassis-7"), (OTHER_UUID, "chassis-7")),
        ((UUID, "CZ1"), (UUID, "CZ2")),
    ] {
        let mut group = Group::new();
        group.assign(port(1), once());
        assert!(group.installs(&machine(1, first.0, first.1)));
        assert_eq!(
            group.choice(&machine(2, second.0, second.1)),
            Choice::Unknown,
            "{second:?}"
        );
        group.assign(port(1), once());
        group.assign(port(2), once());
        assert!(group.installs(&machine(2, second.0, second.1)), "{second:?}");
        assert!(group.installs(&machine(1, first.0, first.1)), "{first:?}");
    }
}

#[test]
fn placeholder_in_a_sheet_gives_no_other_board_the_installation() {
    let mut group = Group::new();
    let with_serial = |name, port| Edit {
        serial: Some(Some("Default string".to_owned())),
        ..row(name, &[port], Action::Import(once()))
    };
    group
        .edit(vec![with_serial("a", 1), with_serial("b", 2)])
        .unwrap();
    assert_eq!(group.choice(&machine(3, "", "Default string")), Choice::Unknown);
    let by_serial = Edit::of("serial:None".parse().unwrap(), Action::Assign(once()));
    assert!(matches!(
        group.edit(vec![by_serial]),
        Err(Refusal::Placeholder(_))
    ));
}

#[test]
fn second_board_with_the_same_uuid_is_installed_once_that_is_ignored() {
    let (mut group, uuid) = (Group::new(), UUID.parse::<Device>().unwrap());
    [1, 2]
        .into_iter()
        .for_each(|number| group.assign(port(number), once()));
    assert!(group.installs(&machine(1, UUID, "")) && !group.installs(&machine(2, UUID, "")));
    group.apply(Change::Ignore(uuid)).unwrap();
    assert!(!group.installs(&machine(1, UUID, "")) && group.installs(&machine(2, UUID, "")));
    assert_eq!(group.choice(&machine(1, UUID, "")), Choice::Local);
}

#[test]
fn later_assignment_by_a_learned_uuid_applies_after_a_used_boot() {
    let (mut group, server) = (Group::new(), machine(1, UUID, ""));
    group.assign(port(1), Target::Local);
    group.select(&server);
    for _ in 0..2 {
        group.assign(UUID.parse().unwrap(), once());
        assert!(group.installs(&server) && !group.installs(&server));
    }
}

#[test]
fn same_sheet_never_installs_again_whatever_happened_meanwhile() {
    let (mut group, server) = (Group::new(), machine(1, UUID, ""));
    let sheet = || vec![row("a", &[1], Action::Import(once()))];
    group.assign(port(1), once());
    assert!(group.installs(&server));
    group.edit(sheet()).unwrap();
    assert!(!group.installs(&server));
    group.assign(port(1), Target::Local);
    group.edit(sheet()).unwrap();
    assert!(!group.installs(&server));
    group
        .edit(vec![row("a", &[1], Action::Import(Target::Local))])
        .unwrap();
    assert!(group.edit(sheet()).unwrap()[0].is_waiting);
    assert_eq!(group.choice(&server), Choice::Held(Hold::Installed));
    group.edit(vec![Edit::of(port(1), Action::Resume)]).unwrap();
    assert!(group.installs(&server));
}

#[test]
fn board_that_shares_an_unrecognised_uuid_never_gets_the_installation_of_another() {
    let (server, stranger) = (machine(1, UUID, ""), machine(2, UUID, ""));
    for (name, has_record) in [(None, false), (None, true), (Some("a"), false)] {
        let mut group = Group::new();
        group
            .edit(Vec::from_iter(name.map(|name| row(name, &[1], Action::Keep))))
            .unwrap();
        if has_record {
            group.assign(port(2), Target::Local);
        }
        for _ in 0..2 {
            group.assign(port(1), once());
            group.select(&server);
            assert!(
                !group.installs(&stranger) && group.installs(&server),
                "{name:?} {has_record}"
            );
        }
    }
}

#[test]
fn retried_request_does_not_arm_a_boot_that_has_started() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    let request = Change::Edit {
        edits: vec![Edit::of(port(1), Action::Assign(once()))],
        request: 77,
        is_dry_run: false,
    };
    group.apply(request.clone()).unwrap();
    assert!(group.installs(&server));
    group.apply(request).unwrap();
    assert!(!group.installs(&server));
}

#[test]
fn empty_variable_gives_way_to_that_of_default() {
    let mut group = Group::new();
    let set = |device, values: [(&str, &str); 2]| Edit {
        variables: values
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
            .into(),
        ..Edit::of(device, Action::Keep)
    };
    let default = set(
        "default".parse().unwrap(),
        [("disk", "sda"), ("password", "site")],
    );
    group
        .edit(vec![default, set(port(1), [("note", ""), ("password", "")])])
        .unwrap();
    let variables = group
        .inventory
        .variables(group.inventory.device(&port(1)).map(|(_, own)| own));
    expect![[r#"{"disk": "sda", "note": "", "password": "site"}"#]].assert_eq(&format!("{variables:?}"));
}

#[test]
fn refused_edit_undoes_those_before_it() {
    let mut group = Group::new();
    group.assign(port(1), once());
    let before = group.inventory.clone();
    let refused = group.edit(vec![
        row("a", &[1, 2], Action::Keep),
        row("b", &[2], Action::Keep),
    ]);
    expect![
        "b cannot get 52:54:00:00:00:02, which belongs to the device a: if both are one machine, rename it with `quorate-agent devices set a --name b`"
    ]
    .assert_eq(&refused.unwrap_err().to_string());
    assert_eq!(group.inventory, before);
}

#[test]
fn unnamed_profile_goes_with_its_files_when_another_takes_its_last_device() {
    let mut group = Group::new();
    let always = |name: &str| Target::Always(name.parse().unwrap());
    group.put_profile("boot-1", true);
    group.put_profile("boot-2", true);
    [1, 2]
        .into_iter()
        .for_each(|number| group.assign(port(number), always("boot-1")));
    group.assign(port(1), always("boot-2"));
    assert_eq!((group.inventory.profiles.len(), group.files.len()), (3, 3));
    group.assign(port(2), always("boot-2"));
    assert_eq!((group.inventory.profiles.len(), group.files.len()), (2, 2));
}

#[test]
fn replaced_profile_returns_with_a_file_that_only_it_needs() {
    let (mut group, name) = (Group::new(), "debian".parse::<ProfileName>().unwrap());
    let first = group.inventory.profile(&name).unwrap().clone();
    let [old, new] = ["menu", "new"].map(|file| format!("{}{file}", name.directory()));
    group.files.insert(new.clone(), 9);
    let second = Profile {
        start: Start::Script("new".to_owned()),
        ..first.clone()
    };
    group
        .apply(Change::PutProfile(name.clone(), second.clone()))
        .unwrap();
    group.files.insert(old.clone(), 9);
    for (undeleted, expected) in [(&new, &second), (&old, &first)] {
        let obsolete = group
            .inventory
            .undelete(9, &[undeleted.clone()].into(), &group.files);
        assert_eq!(group.inventory.profile(&name), Some(expected));
        assert_eq!(obsolete.contains(&new), *expected == first);
    }
}

#[test]
fn migration_arms_no_script_that_a_more_specific_one_had_hidden() {
    let mut group = Group::new();
    group.migrate(&mac(1).to_string(), Target::Local);
    group.migrate(UUID, once());
    assert!(!group.installs(&machine(1, UUID, "")));
}

#[test]
fn report_without_a_ticket_confirms_only_a_migrated_assignment() {
    let (mut group, device) = (Group::new(), Device::Mac(mac(1)));
    let report = Change::Confirm(Confirmation::Script(device.clone()));
    assert_eq!(group.apply(report.clone()), Err(Refusal::Void));
    group.migrate(&device.to_string(), once());
    assert!(group.apply(report.clone()).is_ok());
    assert_eq!(group.choice(&machine(1, "", "")), Choice::Local);
    group.assign(port(1), once());
    assert_eq!(group.apply(report), Err(Refusal::Void));
}

#[test]
fn stored_script_cancels_a_loaded_ticket_and_gives_way_to_an_assignment() {
    let (mut group, server, device) = (Group::new(), machine(1, "", ""), Device::Mac(mac(1)));
    group.assign(port(1), once());
    let ticket = group.select(&server).unwrap();
    group.files.insert(device.script_path(), 9);
    assert_eq!(group.apply(ticket), Err(Refusal::Void));
    assert_eq!(group.choice(&server), Choice::Script(device));
    group.assign(port(1), once());
    assert!(group.installs(&server));
}

#[test]
fn identifiers_are_read_in_any_spelling_and_found_by_their_file_name() {
    for spelling in ["52-54-00-AB-cd-EF", "5254.00ab.cdef", "525400ABCDEF"] {
        assert_eq!(
            spelling.parse::<Device>().unwrap().to_string(),
            "52:54:00:ab:cd:ef"
        );
    }
    for text in ["52:54:00:12:34:56", UUID, "serial:../a b", "default"] {
        let device: Device = text.parse().unwrap();
        assert_eq!(Device::from_file_name(&device.file_name()), Some(device));
    }
    for text in ["", "52:54:00:12:34", "serial:", "CZ123"] {
        assert_eq!(text.parse::<Device>(), Err(InvalidDevice));
    }
    for name in ["", "..", "a/b", "a b", "local"] {
        assert_eq!(name.parse::<ProfileName>(), Err(InvalidProfileName));
    }
    let identity = machine(1, UUID, "a_/b");
    assert_eq!(Identity::parse(&identity.to_string()), Some(identity));
}

/// Logs and snapshots of format 11 hold these bytes.
#[test]
fn changes_and_snapshots_keep_their_bytes() {
    let (mut group, server) = (Group::former(), machine(1, UUID, "CZ1"));
    let edit = Edit {
        name: Some("b".to_owned()),
        uuid: Some(server.uuid),
        serial: Some(None),
        variables: BTreeMap::from([("k".to_owned(), Some("v".to_owned()))]),
        ..row("a", &[1], Action::Import(once()))
    };
    group.edit(vec![edit.clone()]).unwrap();
    let ticket = group.select(&server).unwrap();
    group.apply(ticket.clone()).unwrap();
    let name: ProfileName = "p".parse().unwrap();
    let attachment = Attachment {
        stored: "s".to_owned(),
        is_template: true,
    };
    let profile = Profile {
        loader: Loader::File("l".to_owned()),
        start: Start::Kernel {
            kernel: "k".to_owned(),
            initrds: vec!["i".to_owned()],
            cmdline: "c".to_owned(),
            cmdline_template: Some("t".to_owned()),
        },
        files: BTreeMap::from([("l".to_owned(), attachment)]),
        is_unnamed: true,
    };
    let changes = [
        Change::Edit {
            edits: vec![edit],
            request: 7,
            is_dry_run: false,
        },
        Change::PutProfile(name.clone(), profile),
        Change::RemoveProfile(name.clone()),
        Change::Observe(server),
        ticket,
        Change::Migrate(vec![Migrated {
            path: "f".to_owned(),
            version: 3,
            meaning: Meaning::Assignment(Device::Default, Target::RaspberryPi),
        }]),
        Change::Mirror {
            devices: vec![(port(1), None)],
            profiles: vec![(name, None)],
            restored_at: 1,
            changed: 2,
        },
    ];
    let encoded = changes
        .iter()
        .map(postcard::to_stdvec)
        .chain([postcard::to_stdvec(&group.inventory)]);
    expect![[r#"
        0001000161010162010152540000000101011000112233445566778899aabbccddeeff010001016b01017602030664656269616e0700
        01017002016c00016b010169016301017401016c01730101
        020170
        03525400000001011000112233445566778899aabbccddeeff0103435a31
        0400525400000001011000112233445566778899aabbccddeeff0103435a310203
        0501016603000301
        0601010052540000000100010170000102
        01000162030052540000000101011000112233445566778899aabbccddeeff010203435a310001016b017601030664656269616e02010101030401000001030664656269616e000404010664656269616e0001046d656e75000001000400
    "#]].assert_eq(&String::from_iter(encoded.map(|bytes| hex::encode(bytes.unwrap()) + "\n")));
}
