//! The CRDs are up to date, small and conventional, and each validation rule accepts and rejects what it should.
//! `e2e/tests/kubernetes/resources.rs` runs the same table of rules against a real API server.

mod documents;
mod stored;

use std::collections::BTreeSet;

use expect_test::expect_file;
use kube::core::cel::Validator;
use operator_api::resources::KINDS;
use serde::Deserialize;
use serde_json::json;

use super::*;

/// A validation rule, with specifications that it must accept and others that it must refuse.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Case {
    /// The kind that has the rule. Without it every kind of group has it.
    kind: Option<String>,
    /// The rule's message.
    rule: String,
    /// The specification before the change, for rules about changes.
    old: Option<Value>,
    accept: Value,
    reject: Value,
    accept_name: Option<String>,
    reject_name: Option<String>,
}

fn cases() -> Vec<Case> {
    serde_json::from_str(include_str!("rules.json")).unwrap()
}

fn crds_as_written() -> Vec<Value> {
    let files = files().unwrap();
    let read = |text: &String| serde_yaml::from_str(text).unwrap();
    files.values().map(read).collect()
}

/// A folder of the source tree that is tested: cargo starts tests in their package's folder.
fn tree(folder: &str) -> std::path::PathBuf {
    std::path::absolute("..").unwrap().join(folder)
}

/// Every schema below `schema`, with its path.
fn each(path: &str, schema: &Value, visit: &mut dyn FnMut(&str, &Value)) {
    visit(path, schema);
    let properties = schema["properties"].as_object().into_iter().flatten();
    for (name, below) in properties {
        each(&format!("{path}.{name}"), below, visit);
    }
    for (name, below) in [("[]", "items"), ("{}", "additionalProperties")] {
        if let Some(below) = schema.get(below) {
            each(&format!("{path}{name}"), below, visit);
        }
    }
}

fn for_each_schema(visit: &mut dyn FnMut(&str, &Value)) {
    for mut crd in crds_as_written() {
        let kind = crd["spec"]["names"]["kind"].as_str().unwrap().to_owned();
        each(&kind, schema(&mut crd).unwrap(), visit);
    }
}

/// Fills in defaults, as the API server does before it evaluates the rules.
fn with_defaults(schema: &Value, value: &mut Value) {
    let (Some(properties), Some(object)) = (schema["properties"].as_object(), value.as_object_mut()) else {
        if let (Some(items), Some(list)) = (schema.get("items"), value.as_array_mut()) {
            list.iter_mut().for_each(|item| with_defaults(items, item));
        }
        return;
    };
    for (name, below) in properties {
        if let Some(default) = below.get("default") {
            object.entry(name).or_insert_with(|| default.clone());
        }
        if let Some(value) = object.get_mut(name) {
            with_defaults(below, value);
        }
    }
}

#[test]
fn files_in_the_tree_are_fresh() {
    // A chart cannot reach files outside its folder, so it has a copy.
    for folder in ["crds", "charts/quorate/files/crds"] {
        for (name, text) in files().unwrap() {
            // UPDATE_EXPECT=1 regenerates the files.
            expect_file![tree(folder).join(&name)].assert_eq(&text);
        }
    }
}

#[test]
fn each_file_is_small_enough_for_plain_kubectl_apply() {
    for (name, text) in files().unwrap() {
        // Client-side apply keeps a copy, as JSON, in an annotation. Annotations may have 256 KiB together.
        assert!(text.len() < 128 * 1024, "{name} has {} bytes", text.len());
    }
}

#[test]
fn schemas_keep_the_conventions() {
    let mut wrong = Vec::new();
    let mut check = |path: &str, schema: &Value| {
        let mut must = |holds: bool, what: &str| {
            if !holds {
                wrong.push(format!("{path}: {what}"));
            }
        };
        must(schema.get("nullable").is_none(), "nullable");
        let format = schema["format"].as_str();
        must(
            format.is_none_or(|format| ["int32", "int64", "date-time"].contains(&format)),
            "a format that the API server does not know",
        );
        let text = schema["type"] == "string" && schema.get("enum").is_none() && format.is_none();
        must(
            !text || schema.get("maxLength").is_some(),
            "text without maxLength",
        );
        must(schema["type"] != "number", "a float");
        let list = schema["type"] == "array";
        must(
            !list || schema.get("maxItems").is_some(),
            "a list without maxItems",
        );
        must(
            !list || schema.get("x-kubernetes-list-type").is_some(),
            "a list without its type",
        );
        let map = schema.get("additionalProperties").is_some();
        must(
            !map || schema.get("maxProperties").is_some(),
            "a map without maxProperties",
        );
        let number = schema["type"] == "integer" && path.contains(".spec.");
        let bounded = schema["minimum"].is_i64() && schema["maximum"].is_i64();
        must(!number || bounded, "a number without both bounds");
        let field = path.contains(".spec") || path.contains(".status");
        let item = path.ends_with("[]") || path.ends_with("{}");
        must(
            !field || item || schema["description"].is_string(),
            "no description",
        );
        for (name, _) in schema["properties"].as_object().into_iter().flatten() {
            let first = name.chars().next().unwrap();
            must(
                first.is_ascii_lowercase() && !name.contains(['_', '-']),
                "not camelCase",
            );
        }
    };
    for_each_schema(&mut check);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_rule_has_a_case_and_every_case_a_rule() {
    let mut rules = BTreeSet::new();
    let mut unexplained = Vec::new();
    for_each_schema(&mut |path, schema| {
        for rule in schema["x-kubernetes-validations"]
            .as_array()
            .into_iter()
            .flatten()
        {
            match rule["message"].as_str() {
                Some(message) => _ = rules.insert(message.to_owned()),
                None => unexplained.push(path.to_owned()),
            }
        }
    });
    assert!(unexplained.is_empty(), "rules without a message: {unexplained:?}");
    let cases: BTreeSet<_> = cases().into_iter().map(|case| case.rule).collect();
    assert_eq!(rules, cases);
}

#[test]
fn each_rule_accepts_and_rejects() {
    let mut asked = 0;
    for mut crd in crds_as_written() {
        let kind = crd["spec"]["names"]["kind"].as_str().unwrap().to_owned();
        // Where the API server gives rules an empty optional as the old object, kube's validator gives null.
        let text = schema(&mut crd).unwrap().to_string();
        let text = text
            .replace("oldSelf.hasValue()", "oldSelf != null")
            .replace("oldSelf.value()", "oldSelf");
        let schema: &Value = &serde_json::from_str(&text).unwrap();
        let object = |spec: &Value, name: Option<&str>| {
            let mut object = json!({"metadata": {"name": name.unwrap_or("boot")}, "spec": spec});
            with_defaults(schema, &mut object);
            object
        };
        let cases = cases();
        for case in cases.iter().filter(|case| {
            let of = case.kind.as_ref();
            of.map_or(KINDS.iter().any(|group| group.kind == kind), |of| *of == kind)
        }) {
            let failures = |spec: &Value, name: &Option<String>| {
                let old = case.old.as_ref().map(|spec| object(spec, name.as_deref()));
                let value = object(spec, name.as_deref());
                let failed = Validator::new().validate(schema, &value, old.as_ref());
                let errors = failed.err().map(|failed| failed.to_string());
                errors.unwrap_or_default()
            };
            let accepted = failures(&case.accept, &case.accept_name);
            assert!(accepted.is_empty(), "{kind}, {}: refused: {accepted}", case.rule);
            let rejected = failures(&case.reject, &case.reject_name);
            assert!(
                rejected.contains(&case.rule),
                "{kind}, {}: got `{rejected}`",
                case.rule
            );
            asked += 1;
        }
    }
    assert!(asked > 20, "only {asked} rules were asked");
}

#[test]
fn samples_can_be_read_and_keep_every_rule() {
    let mut crds = crds_as_written();
    let mut samples = 0;
    for entry in std::fs::read_dir(tree("crds/samples")).unwrap() {
        let path = entry.unwrap().path();
        for document in std::fs::read_to_string(&path).unwrap().split("\n---\n") {
            let sample: Value = serde_yaml::from_str(document).unwrap();
            // A sample may have ConfigMaps that its resource refers to.
            if sample["kind"] != "ConfigMap" {
                check_sample(&mut crds, sample, &path);
                samples += 1;
            }
        }
    }
    assert!(samples >= 3);
}

fn check_sample(crds: &mut [Value], mut sample: Value, path: &Path) {
    let crd = crds
        .iter_mut()
        .find(|crd| crd["spec"]["names"]["kind"] == sample["kind"])
        .unwrap();
    let schema = schema(crd).unwrap();
    with_defaults(schema, &mut sample);
    let failed = Validator::new().validate(schema, &sample, None);
    assert!(failed.is_ok(), "{}: {failed:?}", path.display());
    let mut reader = Reader {
        sample,
        read_by: None,
    };
    let sample = &reader.sample;
    match sample["kind"].as_str().unwrap() {
        "QuorateBackup" => return drop(QuorateBackup::deserialize(sample).unwrap()),
        "BootProfile" => return drop(BootProfile::deserialize(sample).unwrap()),
        "BootDevice" => return drop(BootDevice::deserialize(sample).unwrap()),
        "KvUser" => return drop(KvUser::deserialize(sample).unwrap()),
        _ => {}
    }
    kinds::each(&mut reader);
    assert!(reader.read_by.is_some(), "{}: nothing reads it", path.display());
}

/// Parses a sample as its own kind.
struct Reader {
    sample: Value,
    read_by: Option<String>,
}

impl kinds::Visitor for Reader {
    fn visit<K: Group>(&mut self) {
        let kind = K::kind(&()).into_owned();
        if self.sample["kind"] == kind.as_str() {
            serde_json::from_value::<K>(self.sample.clone()).unwrap();
            self.read_by = Some(kind);
        }
    }
}
