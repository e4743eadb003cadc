//! Caches: processes outside a group that hold its files near their clients.

use serde::{Deserialize, Serialize};

use crate::Bytes;

/// Makes a process a cache. It follows the members of a group, and is none itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CacheConfig {
    /// The members' ports for peers, `host:port`, 1 to 7 of them. The cache asks one at a time.
    pub members: Vec<String>,
    /// The ports for peers of all caches at the same place, `host:port`, at most 32. This cache may be among them. Each
    /// file comes from the members once, and the caches get it from each other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub near: Vec<String>,
    /// What the cache holds, and what it may cost. These fields stand directly beside the others.
    #[serde(flatten)]
    pub limits: CacheLimits,
}

/// What a cache holds, and what it may cost. Custom resources have the same fields; only there is a default for `budget`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct CacheLimits {
    /// How the names of the files begin that a cache holds, the most important first, at most 64. Default: all files.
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
    /// How much disk the files of a cache may take together. Those of the first prefixes have room first, and what does
    /// not fit is left out. Default: three quarters of `storage.size`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(with = "Bytes", extend("minimum" = 1))
    )]
    pub budget: Option<Bytes>,
    /// How much a cache fetches in a second at most, such as `256Ki`. Default: as much as the line carries.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(with = "Bytes", extend("minimum" = 1))
    )]
    pub rate: Option<Bytes>,
}

impl CacheConfig {
    /// Checks what the types cannot say; the error begins with the name of the field.
    pub fn validate(&self) -> Result<(), String> {
        let limits = &self.limits;
        for (name, given, most) in [
            ("prefixes", limits.prefixes.len(), PREFIXES_MAX),
            ("near", self.near.len(), NEAR_MAX),
        ] {
            if given > most {
                return Err(format!("{name}: {given} are too many, {most} are allowed"));
            }
        }
        for (name, amount) in [("budget", limits.budget), ("rate", limits.rate)] {
            if amount == Some(Bytes(0)) {
                return Err(format!("{name} is 0: nothing would be held"));
            }
        }
        Ok(())
    }
}

/// As many as there are rules for uploads.
const PREFIXES_MAX: usize = 64;

/// All of them may be asked for each content.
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
            (many("prefixes", 65), "prefixes: 65 are too many, 64 are allowed"),
            (many("near", 33), "near: 33 are too many, 32 are allowed"),
            (r#","budget":0"#.to_owned(), "budget is 0: nothing would be held"),
            (r#","rate":"0""#.to_owned(), "rate is 0: nothing would be held"),
        ] {
            assert_eq!(read(&fields), Err(why.to_owned()));
        }
        let unknown = read(r#","budgets":1"#).unwrap_err();
        assert!(unknown.contains("`budgets`"), "{unknown}");
    }
}
