//! The parts of a spec that restrict access or retain backups. Pure.

use operator_api::MemberConfig;
use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, MAP_FILE};
use operator_api::config::read_rules::ReadRules;
use serde_json::Value;

/// The fields that are no option of the members, each with the effect of its absence and whether that opens access.
pub(crate) const OF_RESOURCE: [(&str, &str, bool); 8] = [
    (
        "clientTls",
        "lets clients send their passwords in plain text",
        true,
    ),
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

/// The fields that say how much of the archive is kept. Absence gives them a default, which may be less.
pub(crate) const RETENTIONS: [&str; 2] = ["backup.keep.last", "backup.continuous.keepDays"];

/// The parts of a `spec`, and of its members' options, whose absence would open access or delete backups, as JSON; `None`
/// if it has none.
pub(super) fn of(spec: &Value, agent: &MemberConfig) -> Option<String> {
    let (mut fields, mut options) = (Value::Null, GroupConfig::of_whole_file(agent));
    let opening = OF_RESOURCE
        .into_iter()
        .filter_map(|(field, _, opens)| opens.then_some(field));
    for field in opening.chain(RETENTIONS) {
        if let Some(value) = at(spec, field) {
            *field
                .split('.')
                .fold(&mut fields, |section, name| &mut section[name]) = value.clone();
        }
    }
    let mut lapses = Lapse::between(&options, &GroupConfig::default());
    lapses.retain(|lapse| lapse.opens);
    // The prefixes of sources decide which rules cover their files.
    let is_kept =
        |option: &str| option == "service.sources" || lapses.iter().any(|lapse| lapse.field == option);
    options.options.retain(|option, _| is_kept(option));
    (!fields.is_null() || !lapses.is_empty()).then(|| serde_json::json!([fields, options]).to_string())
}

/// How much the stored map file restricts: 0 if it is blank, and otherwise one more than its refusing lines. `None` if
/// `config` lacks its content. A [`Lapse`] of the content is a fall of this number.
pub(crate) fn map_rank(config: &GroupConfig) -> Option<usize> {
    let has_text = !config.files.get(MAP_FILE)?.trim().is_empty();
    Some(usize::from(has_text) + ReadRules::refusing_lines(config).count())
}

/// The value of a `field` such as `tokens.allowedGrants`.
pub(crate) fn at<'a>(spec: &'a Value, field: &str) -> Option<&'a Value> {
    spec.pointer(&format!("/{}", field.replace('.', "/")))
}
