use super::*;

pub(super) fn resource(name: &str, installation: u32) -> DeclaredDevice {
    DeclaredDevice {
        name: name.parse().unwrap(),
        digest: "d".to_owned(),
        macs: vec![mac(1)],
        uuid: None,
        serial: None,
        variables: BTreeMap::from([("disk".to_owned(), "sda".to_owned())]),
        target: once(),
        installation,
        may_have_run: false,
    }
}

fn server() -> Identity {
    machine(1, UUID, "")
}

impl Group {
    fn declares(&mut self, device: DeclaredDevice) -> &mut Self {
        self.apply(Change::Declare(Declared::Device(device))).unwrap();
        self
    }

    fn releases(&mut self, name: &str) -> &mut Self {
        self.apply(Change::Declare(Declared::ReleaseDevice(name.parse().unwrap())))
            .unwrap();
        self
    }

    pub(super) fn restored(&self) -> Self {
        let mut restored = self.clone();
        restored.index += 1000;
        restored.inventory.note_restore(restored.index);
        restored
    }
}

#[test]
fn same_resource_never_installs_again_and_a_raised_number_does() {
    let mut group = Group::new();
    group.put_profile("rocky", false);
    assert!(group.declares(resource("web", 1)).installs(&server()));
    assert!(!group.declares(resource("web", 1)).installs(&server()));
    assert!(
        !group
            .releases("web")
            .declares(resource("web", 1))
            .installs(&server())
    );
    assert!(
        !group
            .releases("web")
            .declares(resource("renamed", 1))
            .installs(&server())
    );
    for target in [Target::Once("rocky".parse().unwrap()), Target::Local, once()] {
        assert!(
            !group
                .declares(DeclaredDevice {
                    target,
                    ..resource("renamed", 1)
                })
                .installs(&server())
        );
    }
    group
        .edit(vec![Edit::of("renamed".parse().unwrap(), Action::Remove)])
        .unwrap();
    assert!(!group.declares(resource("renamed", 1)).installs(&server()));
    assert!(group.declares(resource("renamed", 2)).installs(&server()));
    for reverted in [1, 2] {
        assert!(!group.declares(resource("renamed", reverted)).installs(&server()));
    }
}

#[test]
fn machine_whose_mac_was_edited_out_of_its_device_waits_under_another_name() {
    let with_mac = |name, number| DeclaredDevice {
        macs: vec![mac(number)],
        ..resource(name, 1)
    };
    let mut group = Group::new();
    assert!(group.declares(with_mac("web", 1)).installs(&server()));
    group.declares(with_mac("web", 2));
    let mut pending = group.clone();
    pending.declares(with_mac("db", 3));
    for group in [&mut group, &mut pending] {
        assert!(!group.declares(with_mac("db", 1)).installs(&server()));
        assert!(group.declares(resource("db", 2)).installs(&server()));
    }
}

#[test]
fn deleted_resource_cancels_its_installation_until_it_is_applied_again() {
    let mut group = Group::new();
    let ticket = group.declares(resource("web", 1)).select(&server()).unwrap();
    assert_eq!(group.releases("web").apply(ticket), Err(Refusal::Void));
    assert_eq!(group.choice(&server()), Choice::Local);
    assert!(group.inventory.device(&port(1)).unwrap().1.variables.is_empty());
    assert!(!group.restored().declares(resource("web", 1)).installs(&server()));
    assert!(group.declares(resource("web", 1)).installs(&server()));
}

#[test]
fn installation_that_an_administrator_cancelled_stays_cancelled() {
    let mut group = Group::new();
    group
        .declares(resource("web", 1))
        .assign("web".parse().unwrap(), Target::Local);
    assert!(!group.declares(resource("web", 1)).installs(&server()));
    assert!(
        !group
            .releases("web")
            .declares(resource("web", 1))
            .installs(&server())
    );
}

#[test]
fn installation_that_a_lost_log_may_have_started_waits() {
    let mut group = Group::new();
    let mut before_the_resource = group.restored();
    assert!(
        !before_the_resource
            .declares(resource("web", 1))
            .installs(&server())
    );
    assert!(
        before_the_resource
            .declares(resource("web", 2))
            .installs(&server())
    );

    assert!(group.declares(resource("web", 1)).installs(&server()));
    assert!(!group.restored().declares(resource("web", 2)).installs(&server()));
    assert!(
        !group
            .restored()
            .releases("web")
            .declares(resource("web", 2))
            .installs(&server())
    );
    assert!(
        group
            .restored()
            .declares(resource("web", 1))
            .declares(resource("web", 2))
            .installs(&server())
    );

    let of_another_group = DeclaredDevice {
        may_have_run: true,
        ..resource("web", 1)
    };
    assert_eq!(
        Group::new().declares(of_another_group).choice(&server()),
        Choice::Held(Hold::Installed)
    );
}

#[test]
fn undated_installation_waits_at_first_sight_of_a_later_number_and_long_after_a_restore() {
    let dated = Terms {
        deadline_ms: Some(u64::MAX),
        ..Terms::default()
    };
    let mut restored = Group::new().restored();
    restored.declares(DeclaredDevice {
        macs: vec![mac(9)],
        ..resource("other", 1)
    });
    restored.unix_ms += 24 * 3_600_000;
    for (group, installation) in [(Group::new(), 3), (restored, 1)] {
        for (terms, installs) in [(Terms::default(), false), (dated, true)] {
            let mut group = group.clone();
            group
                .apply(Change::DeclareOnTerms(resource("web", installation), terms))
                .unwrap();
            assert_eq!(group.installs(&server()), installs, "{installation} {terms:?}");
        }
    }
}

#[test]
fn waiting_installation_still_waits_after_its_resource_is_deleted_and_applied() {
    let mut group = Group::new();
    group.declares(DeclaredDevice {
        may_have_run: true,
        ..resource("web", 1)
    });
    group.releases("web").declares(resource("web", 1));
    assert_eq!(group.choice(&server()), Choice::Held(Hold::Installed));
}

#[test]
fn resources_leave_alone_what_was_made_by_hand() {
    for by_hand in [
        Edit::of(port(1), Action::Assign(Target::Local)),
        row("db", &[1], Action::Keep),
        row("web", &[2], Action::Keep),
    ] {
        let mut group = Group::new();
        group.edit(vec![by_hand]).unwrap();
        let (before, debian) = (group.inventory.clone(), "debian".parse::<ProfileName>().unwrap());
        let profile = before.profile(&debian).unwrap().clone();
        for change in [
            Declared::Device(resource("web", 1)),
            Declared::Profile(debian.clone(), profile, String::new()),
        ] {
            assert!(matches!(
                group.apply(Change::Declare(change)),
                Err(Refusal::MadeByHand(_))
            ));
        }
        group
            .releases("web")
            .apply(Change::Declare(Declared::ReleaseProfile(debian)))
            .unwrap();
        assert_eq!(group.inventory, before);
    }
}

/// Logs and snapshots of format 12 hold these bytes.
#[test]
fn declarations_keep_their_bytes() {
    let (mut group, name) = (Group::former(), "p".parse::<ProfileName>().unwrap());
    let profile = group
        .inventory
        .profile(&"debian".parse().unwrap())
        .unwrap()
        .clone();
    group.files.insert(format!("{}menu", name.directory()), 1);
    let changes = [
        Declared::ReleaseProfile(name.clone()),
        Declared::Profile(name, profile, "d".to_owned()),
        Declared::Device(resource("a", 2)),
        Declared::ReleaseDevice("a".parse().unwrap()),
    ];
    let mut text = String::new();
    for change in changes.map(Change::Declare) {
        text += &(hex::encode(postcard::to_stdvec(&change).unwrap()) + "\n");
        group.apply(change).unwrap();
    }
    text += &hex::encode(postcard::to_stdvec(group.inventory.declarations()).unwrap());
    expect![[r#"
        07030170
        070201700001046d656e7500000164
        0700000161016401525400000001000001046469736b03736461030664656269616e0200
        0701000161
        010001610002000105050101700164000000"#]]
    .assert_eq(&text);
}
