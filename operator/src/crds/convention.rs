//! Adjusts a derived CRD to the Kubernetes API conventions.

use operator_api::config::Declaration;
use operator_api::resources::KINDS;
use operator_api::{Bytes, ServiceKind};
use serde_json::{Map, Value, json};

/// Fixes up a derived CRD in place.
pub(super) fn apply(crd: &mut Value) {
    if let Some(object) = crd.as_object_mut() {
        // Only the API server writes a CRD's status.
        object.remove("status");
    }
    let kind = KINDS
        .iter()
        .find(|known| crd["spec"]["names"]["kind"] == known.kind);
    let Some(schema) = super::schema(crd) else {
        return;
    };
    if let Some(status) = schema.pointer_mut("/properties/status") {
        // The fields of the status need no defaults: only the operator writes it, and the operator sets every field.
        without_defaults(status);
    }
    walk(schema, "", kind.map(|kind| kind.service));
    if let Some(status) = schema.pointer_mut("/properties/status") {
        // Helm and Flux consider a resource without a status ready. With this default, they wait for the operator.
        status["default"] = json!({"observedGeneration": -1});
    }
    // Only an explicit value opens a closed hub or shortens a retention, so the API server must not write one.
    for field in [
        "admission.registeredOnly",
        "backup.keep",
        "backup.continuous.keepDays",
    ] {
        let path = format!(
            "/properties/spec/properties/{}",
            field.replace('.', "/properties/")
        );
        if let Some(stated) = schema.pointer_mut(&path) {
            without_defaults(stated);
        }
    }
    if let Some(conditions) = schema.pointer_mut("/properties/status/properties/conditions/items") {
        *conditions = condition();
    }
}

/// Adjusts a schema and, recursively, all nested schemas. `path` is the field's path, such as `spec.limits`.
fn walk(schema: &mut Value, path: &str, service: Option<ServiceKind>) {
    let Some(object) = schema.as_object_mut() else {
        return;
    };
    // An `Option` field may be omitted, but may not be null. Server-side apply then never has to own a null field.
    object.remove("nullable");
    object.retain(|_, value| !value.is_null());
    // The API server knows `int32` and `int64` only.
    if let Some(format) = object.get_mut("format")
        && let Some("uint8" | "uint16" | "uint32" | "int8" | "int16") = format.as_str()
    {
        *format = json!("int32");
    }
    for bound in ["minimum", "maximum"] {
        whole(object, bound);
    }
    if let Some(Value::String(description)) = object.get_mut("description") {
        // Remove the doc comment's line breaks, because `kubectl explain` wraps text at its own width.
        *description = description.replace('\n', " ");
    }
    if let Some(properties) = object.get_mut("properties").and_then(Value::as_object_mut) {
        for (name, below) in properties {
            walk(below, format!("{path}.{name}").trim_start_matches('.'), service);
        }
    }
    for below in ["items", "additionalProperties"] {
        if let Some(below) = object.get_mut(below) {
            walk(below, path, service);
        }
    }
    if let Some(names) = object.get_mut("enum").and_then(Value::as_array_mut) {
        names.iter_mut().for_each(capitalize);
    }
    let range = if is_amount(object) {
        bound_amount(object, path.trim_start_matches("spec."))
    } else {
        let bound = |bound| object.get(bound).and_then(Value::as_i64);
        let bounds = bound("minimum").zip(bound("maximum"));
        bounds.map(|(least, most)| format!("from {least} to {most}"))
    };
    if let Some(mut default) = object.remove("default") {
        spell(object, &mut default);
        describe(object, range, &default);
        object.insert("default".to_owned(), default);
    } else if let Some(mut default) = service.and_then(|service| declared_default(service, path)) {
        spell(object, &mut default);
        describe(object, range, &default);
    }
}

/// The default of an option that is omitted at its default, and so has none in the derived schema.
fn declared_default(service: ServiceKind, path: &str) -> Option<Value> {
    let name = match path.rsplit_once('.')? {
        ("spec.limits" | "spec.hub" | "spec.admission", name) => format!("service.{name}"),
        ("spec.http", name) => format!("service.http.{name}"),
        _ => return None,
    };
    Some(Declaration::of(service, &name)?.default.clone())
}

/// Whether a schema describes a byte size, which may be a string such as `64Mi`.
fn is_amount(schema: &Map<String, Value>) -> bool {
    schema.get("x-kubernetes-int-or-string") == Some(&Value::Bool(true))
}

/// Turns the bounds of a byte size into a CEL rule, because `minimum` and `maximum` do not apply to strings. Returns
/// the range as text.
fn bound_amount(object: &mut Map<String, Value>, path: &str) -> Option<String> {
    let bytes = |bound: Value| bound.as_u64().map(Bytes);
    let least = object.insert("minimum".to_owned(), json!(0)).and_then(bytes)?;
    let most = object.remove("maximum").and_then(bytes);
    let compared = |bytes, how| format!("quantity(string(self)).compareTo(quantity('{bytes}')) {how} 0");
    let (rule, range) = match most {
        Some(most) => (
            format!("{} && {}", compared(least, ">="), compared(most, "<=")),
            format!("from {least} to {most}"),
        ),
        None if least > Bytes(0) => (compared(least, ">="), format!("at least {least}")),
        None => return None,
    };
    let rules = json!([{"message": format!("`{path}` must be {range}"), "rule": rule}]);
    object.insert("x-kubernetes-validations".to_owned(), rules);
    Some(range)
}

/// Rewrites a default in the CRD's notation: byte sizes with a suffix, enum values capitalized.
fn spell(schema: &Map<String, Value>, default: &mut Value) {
    if is_amount(schema) {
        if let Some(bytes) = default.as_u64() {
            *default = Bytes(bytes).to_string().into();
        }
    } else if schema.contains_key("enum") {
        capitalize(default);
    } else if let Some(fields) = default.as_object_mut() {
        for (name, value) in fields {
            let field = schema
                .get("properties")
                .and_then(|properties| properties.get(name));
            if let Some(Value::Object(field)) = field {
                spell(field, value);
            }
        }
    }
}

/// Converts an enum value to the Kubernetes style: the agent's `keep-quorum` becomes `KeepQuorum`.
fn capitalize(name: &mut Value) {
    if let Value::String(text) = name {
        let words = text.split('-').filter_map(|word| word.split_at_checked(1));
        *text = words
            .map(|(initial, rest)| initial.to_ascii_uppercase() + rest)
            .collect();
    }
}

/// Appends a field's range and default to its description, unless the description already states a default.
fn describe(object: &mut Map<String, Value>, range: Option<String>, default: &Value) {
    let default = match default {
        Value::String(text) if text.is_empty() => return,
        Value::String(text) if is_amount(object) => text.clone(),
        Value::String(text) => format!("`{text}`"),
        // The nested fields have no defaults of their own, so list the values here.
        Value::Object(fields) if object.contains_key("required") => {
            let fields = fields.iter().map(|(name, value)| format!("{name} {value}"));
            fields.collect::<Vec<_>>().join(", ")
        }
        Value::Bool(_) | Value::Number(_) => default.to_string(),
        Value::Object(_) | Value::Array(_) | Value::Null => return,
    };
    if let Some(Value::String(description)) = object.get_mut("description")
        && !description.contains("Default:")
    {
        if let Some(range) = range {
            let (initial, rest) = range.split_at(1);
            description.push_str(&format!(" {}{rest}.", initial.to_ascii_uppercase()));
        }
        description.push_str(&format!(" Default: {default}."));
    }
}

fn without_defaults(schema: &mut Value) {
    let Some(object) = schema.as_object_mut() else {
        return;
    };
    object.remove("default");
    if let Some(properties) = object.get_mut("properties").and_then(Value::as_object_mut) {
        properties.values_mut().for_each(without_defaults);
    }
    if let Some(items) = object.get_mut("items") {
        without_defaults(items);
    }
}

/// Writes the `minimum` or `maximum` of an integer field as an integer: `7.0` becomes `7`.
fn whole(object: &mut Map<String, Value>, bound: &str) {
    let Some(number) = object.get(bound).and_then(Value::as_f64) else {
        return;
    };
    if let Ok(whole) = format!("{number}").parse::<i64>() {
        object.insert(bound.to_owned(), json!(whole));
    }
}

/// The schema of `metav1.Condition`, with the same limits as in Kubernetes' built-in types.
fn condition() -> Value {
    json!({
        "description": "One aspect of the resource's state, as of an observed generation.",
        "type": "object",
        "required": ["lastTransitionTime", "message", "reason", "status", "type"],
        "properties": {
            "lastTransitionTime": {
                "description": "When `status` last changed.",
                "type": "string",
                "format": "date-time",
            },
            "message": {
                "description": "Human-readable details, and what to do.",
                "type": "string",
                "maxLength": 32768,
            },
            "observedGeneration": {
                "description": "The generation of the spec that the condition refers to.",
                "type": "integer",
                "format": "int64",
                "minimum": 0,
            },
            "reason": {
                "description": "Machine-readable cause of the last transition.",
                "type": "string",
                "minLength": 1,
                "maxLength": 1024,
                "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$",
            },
            "status": {
                "description": "Whether the condition holds.",
                "type": "string",
                "enum": ["True", "False", "Unknown"],
            },
            "type": {
                "description": "Name of the condition, such as `Ready`.",
                "type": "string",
                "maxLength": 316,
                "pattern": "^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$",
            },
        },
    })
}
