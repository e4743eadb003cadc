//! Each field of each sample resource and configuration is dropped, emptied and set to null. The result is invalid, keeps
//! every restriction and source, or has a lapse.

use std::collections::BTreeSet;
use std::path::PathBuf;

use operator_api::MemberConfig;
use operator_api::config::{AdcClass, ServiceSettings};
use serde::Deserialize as _;
use serde_json::json;

use super::*;
use crate::kinds::{self, Group};
use crate::validate::{Settings, validate};

/// `document` with one slip each, and a description of that.
fn slips(document: &Value) -> Vec<(String, Value)> {
    let children: Vec<(String, &Value)> = match document {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), value)).collect(),
        Value::Array(items) => (0..).map(|index: u32| index.to_string()).zip(items).collect(),
        _ => return Vec::new(),
    };
    let mut all = Vec::new();
    for (name, value) in children {
        let mut changes = slips(value);
        if let Some(mut fields) = document.as_object().cloned() {
            fields.remove(&name);
            all.push((format!(".{name} is dropped"), fields.into()));
            changes.extend(
                [json!(null), json!(""), json!([]), json!({})].map(|blank| (format!(" is {blank}"), blank)),
            );
        }
        for (what, changed) in changes {
            let mut whole = document.clone();
            *whole
                .pointer_mut(&format!("/{}", name.replace('/', "~1")))
                .unwrap() = changed;
            all.push((format!(".{name}{what}"), whole));
        }
    }
    all
}

/// What a configuration refuses, and then the data that it keeps. It reads the typed options, which [`Lapse`] does not.
fn guarantees(config: &MemberConfig) -> [BTreeSet<String>; 2] {
    let (mut refused, mut kept) = (BTreeSet::new(), BTreeSet::new());
    let mut refuses = |holds: bool, what: &str| refused.extend(holds.then(|| what.to_owned()));
    let days = config
        .continuous_backup
        .iter()
        .flat_map(|backup| 1..=backup.keep_days);
    kept.extend(days.map(|day| format!("day {day} of continuous backup")));
    match &config.service {
        ServiceSettings::Kv(store) => {
            refuses(store.tokens_file.is_some(), "no token");
            refuses(store.client_ca_file.is_some(), "no certificate");
            refuses(store.client_crl_file.is_some(), "a revoked certificate");
            refuses(!store.limits.allowed_client_hostnames.is_empty(), "another host");
        }
        ServiceSettings::Other(_) => {}
        ServiceSettings::Adc(hub) => {
            let rules = &hub.admission;
            refuses(rules.registered_only, "a guest");
            refuses(rules.tls_class_min.is_some(), "plain TCP");
            let classes = [
                rules.chat_class_min,
                rules.private_class_min,
                rules.search_class_min,
                rules.download_class_min,
            ];
            for (right, class) in classes.iter().enumerate() {
                refuses(*class != AdcClass::Guest, &format!("right {right} of a guest"));
            }
            kept.extend(hub.users_file.as_ref().map(|_| "the file's accounts".to_owned()));
        }
        ServiceSettings::Tftp(server) => {
            refuses(server.map_file.is_some(), "what the map file does");
            for (index, rule) in server.names.iter().enumerate() {
                refuses(
                    rule.refuse || rule.users.is_some(),
                    &format!("the names of rule {index}"),
                );
            }
            let uploads = || server.uploads.iter();
            refuses(
                uploads().all(|rule| !rule.from.is_empty()),
                "an upload from anywhere",
            );
            refuses(
                uploads().all(|rule| !rule.prefix.is_empty()),
                "an upload of any name",
            );
            refuses(uploads().any(|rule| rule.write_only), "reading an upload");
            kept.extend(server.sources.iter().map(|source| source.name().to_owned()));
        }
    }
    [refused, kept]
}

/// Checks one valid slip, and returns whether it is held.
fn check(what: &str, [before, after]: [&MemberConfig; 2], is_held: bool, is_reported: bool) -> usize {
    let ([refused, kept], [still_refused, still_kept]) = (guarantees(before), guarantees(after));
    assert!(
        is_held || refused.is_subset(&still_refused),
        "{what} admits {:?}",
        &refused - &still_refused
    );
    assert!(
        is_reported || kept.is_subset(&still_kept),
        "{what} loses {:?}",
        &kept - &still_kept
    );
    is_held.into()
}

fn files(folder: &str) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(format!("../{folder}"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
}

struct Resources {
    documents: Vec<Value>,
    held: usize,
}

impl kinds::Visitor for Resources {
    fn visit<K: Group>(&mut self) {
        let settings = Settings {
            agent_image: Some("agent".to_owned()),
            cluster_domain: "local".to_owned(),
            ..Settings::default()
        };
        let read = |spec: &Value| {
            let object = json!({"metadata": {"name": "a", "namespace": "b", "uid": "c"}, "spec": spec});
            let resource: K = serde_json::from_value(object).ok()?;
            Some((
                json!(resource)["spec"].take(),
                validate(&resource, &settings).ok()?,
            ))
        };
        for document in self
            .documents
            .iter()
            .filter(|document| document["kind"] == *K::kind(&()))
        {
            let before = read(&document["spec"]).unwrap();
            for (what, spec) in slips(&document["spec"]) {
                let Some(after) = read(&spec) else { continue };
                let lost = Lost::between((&before.0, &before.1), (&after.0, &after.1));
                let is_held = lost
                    .iter()
                    .any(|lost| lost.why_held(&json!({"spec": spec})).is_some());
                let volume = (before.1.restrictions.as_deref().unwrap_or_default(), None);
                let since = Lost::since(volume, &after.1, Some("a secret"));
                let is_refused = since
                    .iter()
                    .any(|lost| lost.why_held(&json!({"spec": spec})).is_some());
                assert_eq!(is_refused, is_held, "recreated with spec{what}");
                let what = format!("{}: spec{what}", document["metadata"]["name"]);
                let backups = |group: &Validated| Some(group.backup.as_ref()?.keep.last);
                let prunes = backups(&after.1).is_some_and(|kept| Some(kept) < backups(&before.1));
                assert!(is_held || !prunes, "{what} deletes backups");
                self.held += check(
                    &what,
                    [&before.1.agent, &after.1.agent],
                    is_held,
                    !lost.is_empty(),
                );
            }
        }
    }
}

#[test]
fn no_slip_in_a_resource_opens_access_or_loses_data_silently() {
    let mut resources = Resources {
        documents: Vec::new(),
        held: 0,
    };
    for file in files("crds/samples") {
        let text = std::fs::read_to_string(file).unwrap();
        resources.documents.extend(
            serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap()),
        );
    }
    resources.documents.push(json!({"kind": "AdcHub", "spec": {"admission": {"registeredOnly": true, "chatClassMin": "Operator"}}}));
    let mut longer = resources
        .documents
        .iter()
        .find(|document| document["spec"]["backup"].is_object())
        .unwrap()
        .clone();
    longer["spec"]["backup"]["continuous"] = json!({"keepDays": 30});
    resources.documents.push(longer);
    kinds::each(&mut resources);
    assert!(resources.held > 10, "{}", resources.held);
}

#[test]
fn no_slip_in_a_members_file_opens_access_or_loses_data_silently() {
    let mut held = 0;
    for file in files("e2e/stored/cdc92fe8/config") {
        let read = |name| serde_json::from_slice::<Value>(&std::fs::read(file.join(name)).unwrap()).unwrap();
        // The first sample has the machine's options, and the second has every other one.
        let (mut document, every) = (read("member.json"), read("seeds.json"));
        document["continuousBackup"] = every["continuousBackup"].clone();
        document["continuousBackup"]["keepDays"] = json!(30);
        for (name, value) in every["service"].as_object().unwrap() {
            document["service"][name] = value.clone();
        }
        let before = MemberConfig::deserialize(&document).unwrap();
        for (what, written) in slips(&document) {
            let Some(after) = MemberConfig::deserialize(&written)
                .ok()
                .filter(|after| after.service.validate().is_ok())
            else {
                continue;
            };
            let lapses = Lapse::between(
                &GroupConfig::of_whole_file(&before),
                &GroupConfig::of_whole_file(&after),
            );
            let is_held = lapses
                .iter()
                .any(|lapse| lapse.opens && !lapse.is_stated_in(&written));
            held += check(
                &format!("{}: {what}", file.display()),
                [&before, &after],
                is_held,
                !lapses.is_empty(),
            );
        }
    }
    assert!(held > 20, "{held}");
}

#[test]
fn explicit_value_or_annotation_lets_a_hub_open() {
    let lost = Lost(Lapse::new("admission.registeredOnly", "", true));
    let annotated = |fields: &str| json!({"metadata": {"annotations": {ANNOTATION: fields}}});
    assert!(lost.why_held(&annotated("tokens")).is_some());
    assert_eq!(
        lost.why_held(&annotated("tokens, admission.registeredOnly")),
        None
    );
    assert_eq!(
        lost.why_held(&json!({"spec": {"admission": {"registeredOnly": false}}})),
        None
    );
}

#[test]
fn shorter_retention_is_held_unless_it_has_a_value() {
    let spec =
        |last: u32, days: u32| json!({"backup": {"keep": {"last": last}, "continuous": {"keepDays": days}}});
    let options = GroupConfig::default();
    let lost = |after: &Value| Lost::of((&spec(744, 30), &options), (after, &options));
    let (defaults, dropped) = (spec(30, 7), json!({"spec": {"backup": {"continuous": {}}}}));
    let shortened = lost(&defaults);
    assert_eq!(shortened.len(), 2);
    for one in shortened {
        assert!(one.why_held(&dropped).is_some(), "{one:?}");
        let stated = json!({"spec": defaults});
        assert_eq!((one.why_held(&stated), one.warning(&stated)), (None, None));
    }
    assert_eq!(lost(&spec(800, 30)), []);
}

#[test]
fn disabling_the_network_policy_lets_its_sources_go() {
    let lost = Lost(Lapse::new("networkPolicy.clientsFrom", "", true));
    let held = |policy: Value| lost.why_held(&json!({"spec": {"networkPolicy": policy}}));
    assert_eq!(held(json!({"enabled": false})), None);
    assert!(held(json!({"enabled": true})).is_some());
    assert!(held(json!({})).is_some());
}

#[test]
fn item_that_loses_a_part_is_widened_and_one_that_is_changed_or_removed_is_not() {
    let peer = |labels: Value| json!({"namespaceSelector": {"matchLabels": labels}});
    let before = json!([peer(json!({"team": "a"})), {"ipBlock": {"cidr": "10.0.0.0/8"}}]);
    for (after, expected) in [
        (json!([{"namespaceSelector": {}}]), true),
        (json!([{}]), true),
        (json!([peer(json!({}))]), true),
        (json!([peer(json!({"team": "b"}))]), false),
        (json!([peer(json!({"team": "a"}))]), false),
    ] {
        assert_eq!(has_widened_item(&before, &after), expected, "{after}");
    }
}

#[test]
fn volume_that_lists_only_field_names_holds_a_resource_without_them() {
    let lost = |spec: Value| {
        let resource = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "store"}, "spec": spec,
        });
        let resource: operator_api::resources::KvCluster = serde_json::from_value(resource).unwrap();
        let group = validate(&resource, &Settings::default()).unwrap();
        Lost::since(("tokens", None), &group, None).len()
    };
    assert_eq!(lost(json!({"image": "agent", "access": "Open"})), 1);
    assert_eq!(lost(json!({"image": "agent", "tokens": {}})), 0);
}

#[test]
fn recreated_resource_is_held_for_the_same_edits_of_its_map_file_as_a_running_one() {
    let resource = json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "TftpCluster",
        "metadata": {"name": "a", "namespace": "b", "uid": "c"},
        "spec": {"image": "agent", "mapFile": {"name": "map", "key": "rules"}},
    });
    let typed: operator_api::resources::TftpCluster = serde_json::from_value(resource.clone()).unwrap();
    let group = validate(&typed, &Settings::default()).unwrap();
    let config = |text: &str| {
        let mut config = GroupConfig::default();
        config.store(MAP_FILE, text.to_owned());
        config
    };
    let is_held = |rank, map| {
        let lost = Lost::since((group.restrictions.as_deref().unwrap(), rank), &group, map);
        lost.iter().any(|lost| lost.why_held(&resource).is_some())
    };
    let maps = [
        "",
        "\n",
        "# managed\n",
        "r a b\n",
        "a key\n",
        "r ^ public/\n",
        "a key\na secret\n",
    ];
    for before in maps {
        let rank = map_rank(&config(before));
        for after in maps {
            let opens = !Lapse::between(&config(before), &config(after)).is_empty();
            assert_eq!(is_held(rank, Some(after)), opens, "{before:?} to {after:?}");
        }
        assert_eq!(is_held(rank, None), is_held(rank, Some("")), "{before:?}");
    }
    assert!(is_held(None, Some("")) && !is_held(None, Some("r a b")));
}
