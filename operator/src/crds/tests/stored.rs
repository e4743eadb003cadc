//! The resources and chart values of earlier releases, in `e2e/stored`, are still accepted with all their fields.

use std::fs;

use operator_api::resources::{AdcHub, KvCluster, TftpCluster};
use regex_lite::Regex;
use serde::Serialize;

use super::*;
use crate::validate::{Settings, validate};

/// The YAML documents in this file of each release that has it.
fn documents(file: &str) -> Vec<Value> {
    let mut documents = Vec::new();
    for release in fs::read_dir(tree("e2e/stored")).unwrap() {
        let folder = release.unwrap().path().join("kubernetes");
        if folder.exists() {
            let text = fs::read_to_string(folder.join(file)).unwrap();
            let parts = serde_yaml::Deserializer::from_str(&text);
            documents.extend(parts.map(|part| Value::deserialize(part).unwrap()));
        }
    }
    assert!(!documents.is_empty(), "no release has {file}");
    documents
}

/// Asserts that a JSON schema accepts `value`, and that the API server would prune none of its fields.
fn assert_fits(root: &Value, schema: &Value, path: &str, value: &Value) {
    if let Some(target) = schema["$ref"].as_str() {
        return assert_fits(root, root.pointer(&target[1..]).unwrap(), path, value);
    }
    for (keyword, rule) in schema.as_object().unwrap() {
        assert!(
            obeys(value, keyword, rule),
            "{path}: {value} violates {keyword}: {rule}"
        );
    }
    for item in value.as_array().into_iter().flatten() {
        assert_fits(root, &schema["items"], &format!("{path}[]"), item);
    }
    // Helm accepts unlisted fields by default, whereas the API server prunes them. Only Helm's schema has `$schema`.
    let is_open = schema["x-kubernetes-preserve-unknown-fields"] == true
        || root["$schema"].is_string() && schema["additionalProperties"] != false;
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        match schema["properties"]
            .get(name)
            .unwrap_or(&schema["additionalProperties"])
        {
            below @ Value::Object(_) => assert_fits(root, below, &path, field),
            _ => assert!(is_open, "{path} is not in the schema"),
        }
    }
}

/// Whether a value satisfies one keyword of a schema.
fn obeys(value: &Value, keyword: &str, rule: &Value) -> bool {
    let (type_, length) = match value {
        Value::Null => ("null", None),
        Value::Bool(_) => ("boolean", None),
        Value::Number(_) => ("integer", None),
        Value::String(text) => ("string", Some(text.chars().count() as u64)),
        Value::Array(items) => ("array", Some(items.len() as u64)),
        Value::Object(fields) => ("object", Some(fields.len() as u64)),
    };
    let mut listed = rule.as_array().into_iter().flatten();
    match keyword {
        "type" => rule == type_ || listed.any(|one| one == type_),
        "x-kubernetes-int-or-string" => value.is_number() || value.is_string(),
        "enum" => listed.any(|one| one == value),
        "required" => listed.all(|name| value.get(name.as_str().unwrap()).is_some()),
        "minimum" => !value.is_number() || value.as_f64() >= rule.as_f64(),
        "maximum" => !value.is_number() || value.as_f64() <= rule.as_f64(),
        "minLength" | "minItems" => length.is_none() || length >= rule.as_u64(),
        "maxLength" | "maxItems" | "maxProperties" => length <= rule.as_u64(),
        "pattern" => {
            let pattern = Regex::new(rule.as_str().unwrap()).unwrap();
            value.as_str().is_none_or(|text| pattern.is_match(text))
        }
        // The callers check these.
        "properties" | "additionalProperties" | "items" => true,
        "x-kubernetes-preserve-unknown-fields" | "x-kubernetes-validations" => true,
        // Formats and the uniqueness of items are not checked.
        "format" | "uniqueItems" | "x-kubernetes-list-type" | "x-kubernetes-list-map-keys" => true,
        // It only decides how server-side apply merges.
        "x-kubernetes-map-type" => true,
        "$schema" | "title" | "description" | "default" | "definitions" => true,
        _ => panic!("this test does not know the keyword {keyword}"),
    }
}

/// Asserts that `kept` has every field of `given`, with the same value.
fn assert_kept(path: &str, given: &Value, kept: &Value) {
    match given {
        Value::Object(fields) if kept.is_object() => {
            for (name, field) in fields {
                assert_kept(&format!("{path}.{name}"), field, &kept[name]);
            }
        }
        Value::Array(items) if kept.is_array() => {
            for (index, item) in items.iter().enumerate() {
                assert_kept(&format!("{path}[{index}]"), item, &kept[index]);
            }
        }
        // The operator keeps a size such as `64Mi` in bytes.
        Value::String(size) if kept.is_number() => {
            let mut units = [("Ki", 10), ("Mi", 20), ("Gi", 30)].into_iter();
            let bytes =
                units.find_map(|(unit, shift)| Some(size.strip_suffix(unit)?.parse::<u64>().ok()? << shift));
            assert_eq!(bytes, kept.as_u64(), "{path}");
        }
        // An enum accepts both `KeepQuorum` and `keep-quorum`.
        Value::String(value) => {
            let folded = |text: &str| text.replace('-', "").to_lowercase();
            assert_eq!(Some(folded(value)), kept.as_str().map(folded), "{path}");
        }
        _ => assert_eq!(given, kept, "{path}"),
    }
}

/// Parses and validates a resource as the operator does, and returns what it has read.
fn validated<K: Group + Serialize>(resource: &Value) -> Value {
    let parsed: K = serde_json::from_value(resource.clone()).unwrap();
    let settings = Settings {
        agent_image: Some("registry.example/agent:1".to_owned()),
        cluster_domain: "cluster.local".to_owned(),
        ..Settings::default()
    };
    if let Err(why) = validate(&parsed, &settings) {
        panic!("{}: {why}", resource["metadata"]);
    }
    json!(parsed)
}

#[test]
fn resources_of_every_release_are_accepted_with_all_fields() {
    let mut crds = crds_as_written();
    for given in ["resources.yaml", "samples.yaml"].into_iter().flat_map(documents) {
        let kind = given["kind"].as_str().unwrap();
        let name = format!("{kind} {}", given["metadata"]["name"]);
        let crd = crds.iter_mut().find(|crd| crd["spec"]["names"]["kind"] == kind);
        let schema = schema(crd.unwrap()).unwrap();
        let mut resource = given.clone();
        resource["metadata"]["namespace"] = "racks".into();
        with_defaults(schema, &mut resource);
        assert_fits(schema, &schema["properties"]["spec"], &name, &resource["spec"]);
        let rules = Validator::new().validate(schema, &resource, None);
        assert!(rules.is_ok(), "{name}: {rules:?}");
        let kept = match kind {
            "TftpCluster" => validated::<TftpCluster>(&resource),
            "KvCluster" => validated::<KvCluster>(&resource),
            "AdcHub" => validated::<AdcHub>(&resource),
            "KvUser" => json!(KvUser::deserialize(resource).unwrap()),
            "BootProfile" => json!(BootProfile::deserialize(resource).unwrap()),
            "BootDevice" => json!(BootDevice::deserialize(resource).unwrap()),
            _ => json!(QuorateBackup::deserialize(resource).unwrap()),
        };
        assert_kept(&name, &given, &kept);
    }
}

/// For each enum in `value` and each name that `schema` allows there: a copy of `value` with that name.
fn enum_variations(schema: &Value, value: &Value) -> Vec<Value> {
    let mut copies = schema["enum"].as_array().cloned().unwrap_or_default();
    for (name, field) in value.as_object().into_iter().flatten() {
        for varied in enum_variations(&schema["properties"][name], field) {
            let mut copy = value.clone();
            copy[name] = varied;
            copies.push(copy);
        }
    }
    for item in value.as_array().into_iter().flatten() {
        copies.extend(
            enum_variations(&schema["items"], item)
                .iter()
                .map(|item| json!([item])),
        );
    }
    copies
}

#[test]
fn operator_parses_every_enum_value_that_a_crd_allows() {
    for mut crd in crds_as_written() {
        let kind = crd["spec"]["names"]["kind"].clone();
        let schema = schema(&mut crd).unwrap();
        // No earlier release has this kind.
        let restore = json!({"kind": "QuorateRestore", "metadata": {}, "spec": {"of": {"kind": "KvCluster", "name": "a"}}});
        let given = documents("resources.yaml")
            .into_iter()
            .chain([restore])
            .filter(|given| given["kind"] == kind);
        let varied = Vec::from_iter(given.flat_map(|given| enum_variations(schema, &given)));
        let has_enums = schema["properties"]["spec"].to_string().contains("\"enum\"");
        assert_eq!(!varied.is_empty(), has_enums, "{kind}");
        for resource in varied {
            let error = match kind.as_str().unwrap() {
                "QuorateRestore" => QuorateRestore::deserialize(resource).err(),
                "TftpCluster" => TftpCluster::deserialize(resource).err(),
                "KvCluster" => KvCluster::deserialize(resource).err(),
                "AdcHub" => AdcHub::deserialize(resource).err(),
                "KvUser" => KvUser::deserialize(resource).err(),
                _ => QuorateBackup::deserialize(resource).err(),
            };
            assert!(error.is_none(), "{kind}: {error:?}");
        }
    }
}

#[test]
fn chart_values_of_every_release_fit_the_schema() {
    let schema = fs::read(tree("charts/quorate/values.schema.json")).unwrap();
    let schema: Value = serde_json::from_slice(&schema).unwrap();
    for values in documents("values.yaml") {
        assert_fits(&schema, &schema, "values", &values);
    }
}
