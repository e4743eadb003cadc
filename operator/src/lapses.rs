//! What a changed spec loses by absence, in the resource's own terms. A change that would open access or delete backups in
//! this way is held until the resource states it. Pure.

use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, MAP_FILE};
use serde_json::Value;

use crate::validate::Validated;
use crate::validate::restrictions::{OF_RESOURCE, RETENTIONS, at, map_rank};

/// Annotation of a resource: the fields whose absence is meant, separated by commas.
const ANNOTATION: &str = "quorate.dev/open";
/// Annotation in which `kubectl apply` keeps the manifest.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A field of the spec that is dropped, emptied or null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lost(Lapse);

impl From<Lapse> for Lost {
    fn from(mut lapse: Lapse) -> Self {
        lapse.field = match lapse.field.trim_start_matches("service.") {
            "tokensFile" => "tokens".to_owned(),
            "addresses" => "service.addresses".to_owned(),
            "clientCaFile" => "clientTls.clientCaSecretRef".to_owned(),
            "continuousBackup" => "backup.continuous".to_owned(),
            limit @ ("allowedClientHostnames" | "userTokenSeconds") => format!("limits.{limit}"),
            rule if rule == "registeredOnly" || rule.ends_with("ClassMin") => format!("admission.{rule}"),
            same => same.to_owned(),
        };
        Self(lapse)
    }
}

impl Lost {
    /// What is lost from one spec to the next. Each comes with its validated form.
    pub(crate) fn between(before: (&Value, &Validated), after: (&Value, &Validated)) -> Vec<Self> {
        let [current, next] = [before.1, after.1].map(|group| GroupConfig::of_whole_file(&group.agent));
        let mut lost = Self::of((before.0, &current), (after.0, &next));
        // A closed store has these fields by default. If `access` takes a default away, that states it.
        lost.retain(|Self(lapse)| match lapse.field.as_str() {
            "tokens" => at(before.0, "tokens").is_some() || after.0["access"] == "Closed",
            "clientTls" => after.0["access"] != "Closed",
            _ => true,
        });
        lost
    }

    fn of(before: (&Value, &GroupConfig), after: (&Value, &GroupConfig)) -> Vec<Self> {
        let own = OF_RESOURCE.into_iter().filter_map(|(field, effect, opens)| {
            let (former, mut lapse) = (at(before.0, field)?, Lapse::new(field, effect, opens));
            // A typed spec omits an empty list, unless that means something else than none.
            if let Some(now) = at(after.0, field) {
                lapse.is_partial = has_widened_item(former, now).then_some(true)?;
            }
            Some(Self(lapse))
        });
        let shortened = RETENTIONS.into_iter().filter(|field| {
            let kept = |spec| at(spec, field)?.as_u64();
            kept(after.0).is_some_and(|now| Some(now) < kept(before.0))
        });
        // The resource's own fields cover `clientTls` and the retention.
        let lapses = Lapse::between(before.1, after.1).into_iter();
        lapses
            .filter(|lapse| !["service.tls", Lapse::KEEP_DAYS].contains(&lapse.field.as_str()))
            .map(Self::from)
            .chain(own)
            .chain(shortened.map(|field| Self(Lapse::new(field, "deletes older backups", false))))
            .collect()
    }

    /// What `group` has lost since a deleted resource, which has left these [restrictions](Validated::restrictions) and this
    /// [rank](map_rank) on a volume. `map` is the content of its map file.
    pub(crate) fn since(
        (former, rank): (&str, Option<usize>),
        group: &Validated,
        map: Option<&str>,
    ) -> Vec<Self> {
        let read = |text| serde_json::from_str::<(Value, GroupConfig)>(text);
        let options = GroupConfig::of_whole_file(&group.agent);
        let Ok(before) = read(former) else {
            // An earlier operator recorded only the fields' names. Any other text holds the resource too.
            let own = Lapse::between(&options, &GroupConfig::default()).into_iter();
            let own = Vec::from_iter(own.map(|lapse| Self::from(lapse).0.field));
            let effect = "opens the data that a deleted resource has left on its volumes";
            let lost = former
                .split(',')
                .filter(|field| !field.is_empty() && !own.iter().any(|own| own == field));
            return lost.map(|field| Self(Lapse::new(field, effect, true))).collect();
        };
        let (spec, _) = read(group.restrictions.as_deref().unwrap_or_default()).unwrap_or_default();
        let mut lost = Self::of((&before.0, &before.1), (&spec, &options));
        let mut with_map = GroupConfig::default();
        with_map.store(MAP_FILE, map.unwrap_or_default().to_owned());
        // Without a record, the former file counts as not blank.
        let has_fallen = map_rank(&with_map) < rank.or(Some(1));
        if has_fallen && before.1.options.contains_key(MAP_FILE) {
            let mut lapse = Lapse::new("mapFile", "removes access rules of the deleted resource", true);
            lapse.is_partial = true;
            lost.push(Self(lapse));
        }
        lost
    }

    /// Says what happens; `None` if the resource as it is `stored` gives the field a value, so that nothing is missing.
    pub(crate) fn warning(&self, stored: &Value) -> Option<String> {
        (!self.0.is_stated_in(&stored["spec"])).then(|| self.0.to_string())
    }

    /// Why the change is held; `None` if it opens nothing and deletes no backup, or the `stored` resource states it: by the
    /// annotation, by the field's value, or by `enabled: false` in the field's section.
    pub(crate) fn why_held(&self, stored: &Value) -> Option<String> {
        let mut meant = stored["metadata"]["annotations"][ANNOTATION]
            .as_str()
            .unwrap_or_default()
            .split(',')
            .map(str::trim);
        let Self(lapse) = self;
        let (section, _) = lapse.field.split_once('.').unwrap_or_default();
        // An open store has no grants to limit.
        let is_stated = meant.any(|field| field == lapse.field || field == "tokens" && section == field)
            || lapse.is_stated_in(&stored["spec"])
            || stored["spec"][section]["enabled"] == false;
        let is_irreversible = lapse.opens || RETENTIONS.contains(&lapse.field.as_str());
        (is_irreversible && !is_stated).then(|| {
            format!(
                "{lapse}. If you mean that, add `{}` to the annotation {ANNOTATION}",
                lapse.field
            )
        })
    }
}

/// Whether a list has an item that is a former one with a part left out, as a selector without its labels is.
fn has_widened_item(before: &Value, after: &Value) -> bool {
    fn is_part_of(part: &Value, whole: &Value) -> bool {
        match part {
            Value::Object(fields) => fields.iter().all(|(name, value)| is_part_of(value, &whole[name])),
            _ => part == whole || part == "" || part.as_array().is_some_and(Vec::is_empty),
        }
    }
    let (Value::Array(before), Value::Array(after)) = (before, after) else {
        return false;
    };
    let is_widened = |item: &Value| {
        before
            .iter()
            .any(|former| !after.contains(former) && is_part_of(item, former))
    };
    after
        .iter()
        .any(|item| !before.contains(item) && is_widened(item))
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

#[cfg(test)]
mod tests;
