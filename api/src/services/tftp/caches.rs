//! Edge caches: processes outside a group that keep a copy of its data near the clients.

use serde::{Deserialize, Serialize};

use crate::Bytes;

/// Configuration of an edge cache, which replicates from a group without being a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CacheConfig {
    /// Peer addresses of 1 to 7 members, `host:port`. The cache polls one member at a time.
    pub members: Vec<String>,
    /// Peer addresses of all edge caches at the same site, `host:port`, at most 32; may include this cache. They share
    /// downloads, so each file crosses the WAN link once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub near: Vec<String>,
    /// What to cache, and limits on disk and bandwidth. Flattened into this struct.
    #[serde(flatten)]
    pub limits: CacheLimits,
}

/// What an edge cache holds, and its limits on disk and bandwidth. Custom resources have the same fields, and add a
/// default for `budget`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct CacheLimits {
    /// File name prefixes to cache, in order of priority, at most 64. Default: all files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(
        feature = "resources",
        schemars(
            length(max = 64),
            inner(length(min = 1, max = 500)),
            extend("x-kubernetes-list-type" = "atomic")
        )
    )]
    pub prefixes: Vec<String>,
    /// Maximum disk space for cached files. Files of earlier prefixes have priority; files that do not fit are not
    /// cached. Default: three quarters of `storage.size`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(with = "Bytes", extend("minimum" = 1))
    )]
    pub budget: Option<Bytes>,
    /// Rate limit for fetching from the members, in bytes per second, such as `256Ki`. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(with = "Bytes", extend("minimum" = 1))
    )]
    pub rate: Option<Bytes>,
}

impl CacheConfig {
    /// Validates the fields. The error starts with the field's name.
    pub fn validate(&self) -> Result<(), String> {
        let limits = &self.limits;
        for (name, given, most) in [
            ("prefixes", limits.prefixes.len(), PREFIXES_MAX),
            ("near", self.near.len(), NEAR_MAX),
        ] {
            if given > most {
                return Err(format!(
                    "{name}: {given} are too many; at most {most} are allowed"
                ));
            }
        }
        for (name, amount) in [("budget", limits.budget), ("rate", limits.rate)] {
            if amount == Some(Bytes(0)) {
                return Err(format!("{name} is 0: nothing would be cached"));
            }
        }
        Ok(())
    }
}

/// Maximum number of prefixes; the same limit as for upload rules.
const PREFIXES_MAX: usize = 64;

/// Maximum number of caches at one site, because a cache may query all of them for each file.
const NEAR_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Result<(), String> {
        let cache: CacheConfig = serde_json::from_str(&format!(r#"{{"members":["boot-0:7400"]{fields}}}"#))
            .map_err(|error| error.to_string())?;
        cache.validate()
    }

    #[test]
    fn limits_are_checked_by_name() {
        assert_eq!(read(""), Ok(()));
        assert_eq!(read(r#","prefixes":["boot/"],"budget":"20Gi","rate":1"#), Ok(()));
        let many = |field: &str, count: usize| format!(r#","{field}":{:?}"#, vec!["a:1"; count]);
        for (fields, why) in [
            (
                many("prefixes", 65),
                "prefixes: 65 are too many; at most 64 are allowed",
            ),
            (many("near", 33), "near: 33 are too many; at most 32 are allowed"),
            (
                r#","budget":0"#.to_owned(),
                "budget is 0: nothing would be cached",
            ),
            (r#","rate":"0""#.to_owned(), "rate is 0: nothing would be cached"),
        ] {
            assert_eq!(read(&fields), Err(why.to_owned()));
        }
        let unknown = read(r#","budgets":1"#).unwrap_err();
        assert!(unknown.contains("`budgets`"), "{unknown}");
    }
}
