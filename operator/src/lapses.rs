//! What a changed spec loses by absence, in the resource's own terms. A change that would open access in this way is held
//! until the resource states it. Pure.

use operator_api::config::Lapse;
use operator_api::config::group::GroupConfig;
use serde_json::Value;

use crate::validate::Validated;

/// Annotation of a resource: the fields whose absence is meant, separated by commas.
const ANNOTATION: &str = "quorate.dev/open";
/// Annotation in which `kubectl apply` keeps the manifest.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The fields that are no option of the members, each with the effect of its absence and whether that opens access.
const OF_RESOURCE: [(&str, &str, bool); 7] = [
    ("tokens.allowedGrants", "lets every KvUser have any grant", true),
    (
        "networkPolicy.clientsFrom",
        "opens the client ports to all sources",
        true,
    ),
    (
        "networkPolicy.adminFrom",
        "opens the admin port to all sources",
        true,
    ),
    (
        "service.loadBalancerSourceRanges",
        "admits all networks at the load balancer",
        true,
    ),
    ("backup", "turns backups off", false),
    (
        "backup.archive.encryptionSecretRef",
        "leaves new backups unencrypted",
        false,
    ),
    ("caches", "deletes the edge caches", false),
];

/// A field of the spec that is dropped, emptied or null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lost {
    field: String,
    effect: &'static str,
    opens: bool,
}

impl From<Lapse> for Lost {
    fn from(lapse: Lapse) -> Self {
        let field = match lapse.field.trim_start_matches("service.") {
            "tokensFile" => "tokens".to_owned(),
            "tls" => "clientTls".to_owned(),
            "clientCaFile" => "clientTls.clientCaSecretRef".to_owned(),
            "continuousBackup" => "backup.continuous".to_owned(),
            limit @ ("allowedClientHostnames" | "userTokenSeconds") => format!("limits.{limit}"),
            rule if rule == "registeredOnly" || rule.ends_with("ClassMin") => format!("admission.{rule}"),
            same => same.to_owned(),
        };
        Self {
            field,
            effect: lapse.effect,
            opens: lapse.opens,
        }
    }
}

impl Lost {
    /// What is lost from one spec to the next. Each comes with its validated form.
    pub(crate) fn between(before: (&Value, &Validated), after: (&Value, &Validated)) -> Vec<Self> {
        let [current, next] = [before.1, after.1].map(|group| GroupConfig::of_whole_file(&group.agent));
        // A typed spec omits an empty list, unless that means something else than none.
        let own = OF_RESOURCE
            .into_iter()
            .filter(|(field, ..)| at(before.0, field).is_some() && at(after.0, field).is_none());
        let own = own.map(|(field, effect, opens)| Self {
            field: field.to_owned(),
            effect,
            opens,
        });
        Lapse::between(&current, &next)
            .into_iter()
            .map(Self::from)
            .chain(own)
            .collect()
    }

    /// Says what happens.
    pub(crate) fn sentence(&self) -> String {
        format!("`{}` is missing or empty, which {}", self.field, self.effect)
    }

    /// Why the change is held; `None` if it opens nothing, or the resource as it is `stored` states it.
    pub(crate) fn why_held(&self, stored: &Value) -> Option<String> {
        let mut meant = stored["metadata"]["annotations"][ANNOTATION]
            .as_str()
            .unwrap_or_default()
            .split(',');
        // The reference to an emptied map file states nothing.
        let is_stated = meant.any(|field| field.trim() == self.field)
            || self.field != "mapFile" && Lapse::has_value(&stored["spec"], &self.field);
        (self.opens && !is_stated).then(|| {
            format!(
                "{}. If you mean that, add `{}` to the annotation {ANNOTATION}",
                self.sentence(),
                self.field
            )
        })
    }
}

/// Names the switches that the manifest of a `stored` resource has without braces. The API server drops these silently.
pub(crate) fn without_braces(stored: &Value) -> Vec<String> {
    let manifest = stored["metadata"]["annotations"][LAST_APPLIED]
        .as_str()
        .unwrap_or_default();
    let manifest: Value = serde_json::from_str(manifest).unwrap_or_default();
    let switches = ["tokens", "clientTls", "http", "proxyDhcp", "backup.continuous"].into_iter();
    let empty = switches.filter(|field| at(&manifest["spec"], field) == Some(&Value::Null));
    empty
        .map(|field| format!("`{field}` has no value, so it is off: write `{{}}` to turn it on"))
        .collect()
}

fn at<'a>(spec: &'a Value, field: &str) -> Option<&'a Value> {
    spec.pointer(&format!("/{}", field.replace('.', "/")))
}

#[cfg(test)]
mod tests;
