//! Who may write which files, over TFTP and HTTP.

use serde::{Deserialize, Serialize};

use super::networks;
use crate::services::Unknown;

/// Allows clients to upload files. If several rules match the file's name and the client's address, the one with the
/// longest prefix applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct UploadRule {
    /// File name prefix, without a leading slash, such as `backup/`. Default: all names.
    #[cfg_attr(
        feature = "resources",
        schemars(length(max = 200), regex(pattern = r"^([^/\s]\S*)?$"))
    )]
    pub prefix: String,
    /// Whether files may be replaced.
    pub overwrite: bool,
    /// Client CIDRs that may upload, such as `192.0.2.0/24`, at most 16. An empty list admits no client. Default: all
    /// clients.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "stated_networks")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(max = 16), inner(length(min = 1, max = 64)), extend(
            "x-kubernetes-list-type" = "set",
            "x-kubernetes-validations" = [{
                "rule": "self.all(range, isCIDR(range.startsWith('!') ? range.substring(1) : range))",
                "message": "each of `from` must be an address range like '192.0.2.0/24'",
            }],
        ))
    )]
    pub from: Vec<String>,
    /// Replicate an upload only once it is complete. This is faster, but a partial upload does not survive a failover.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader_only: bool,
    /// Make files with this prefix write-only: clients cannot read or list them, and edge caches do not fetch them.
    /// Reading them requires the group's token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub write_only: bool,
    /// Let all clients read these uploads, and edge caches fetch them. By default only the address that sent a file may read it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
    /// Unknown fields, collected so that validation can reject them.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

/// Reads `from`. The field's empty vector stands for all clients, so a list that is written empty becomes an address that
/// no client can have.
fn stated_networks<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let stated = Vec::<String>::deserialize(deserializer)?;
    Ok(match stated.is_empty() {
        true => vec!["255.255.255.255/32".to_owned()],
        false => stated,
    })
}

/// Checks the rules; the error names the rule and the field.
pub(super) fn validate(rules: &[UploadRule]) -> Result<(), String> {
    if rules.len() > RULES_MAX {
        return Err(format!(
            "{} upload rules are given: at most {RULES_MAX} are allowed",
            rules.len()
        ));
    }
    for rule in rules {
        rule.unknown.refuse("uploads")?;
        let prefix = &rule.prefix;
        if prefix.len() > PREFIX_BYTES_MAX || prefix.starts_with('/') {
            return Err(format!(
                "uploads: the prefix `{}` must not begin with a slash, and have at most {PREFIX_BYTES_MAX} bytes",
                prefix.escape_debug()
            ));
        }
        if rule.public && rule.write_only {
            return Err(format!("uploads: `{prefix}` cannot be both public and writeOnly"));
        }
        networks::validate(&rule.from).map_err(|wrong| format!("uploads: `{prefix}`: from: {wrong}"))?;
    }
    Ok(())
}

/// Maximum number of rules, because each upload is compared with all of them.
const RULES_MAX: usize = 64;
/// Maximum length of a file name in a TFTP request.
const PREFIX_BYTES_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<(), String> {
        let rules: Vec<UploadRule> = serde_json::from_str(json).map_err(|error| error.to_string())?;
        validate(&rules)
    }

    #[test]
    fn rules_are_checked() {
        assert_eq!(
            read(r#"[{},{"prefix":"backup/","overwrite":true,"from":["192.0.2.0/24","2001:db8::/32"]}]"#),
            Ok(())
        );
        let refused = |json: &str| read(json).unwrap_err();
        assert!(refused(r#"[{"prefix":"/backup"}]"#).contains("`/backup` must not begin with a slash"));
        for network in [
            "192.0.2.0",
            "192.0.2.0/33",
            "2001:db8::/129",
            "lab/8",
            "10.0.0.0/-1",
        ] {
            let error = refused(&format!(r#"[{{"from":["{network}"]}}]"#));
            assert!(
                error.contains(&format!("`{network}` is not a network")),
                "{error}"
            );
        }
        assert!(refused(r#"[{"prefixes":""}]"#).contains("prefixes"));
    }
}
