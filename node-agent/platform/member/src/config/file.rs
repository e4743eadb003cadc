//! Reads and validates the configuration of one member.
//!
//! Every error names the file, the field and what is expected there, because it is shown to an administrator.

use std::fs;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use net::address::Addresses;
use operator_api::MemberConfig;
use operator_api::config::{CacheConfig, ServiceKind, VARIABLES};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tracing_subscriber::filter::Targets;

use crate::config::syntax::Parsed;

/// Reads and checks the configuration file.
pub fn read(path: &Path) -> anyhow::Result<MemberConfig> {
    let parsed = open(path)?;
    let config = match parsed.is_yaml {
        true => checked(fields(path)?.into()),
        false => parse(parsed.text.as_bytes(), environment),
    };
    config.with_context(|| format!("in the configuration file {}", path.display()))
}

/// Reads the fields of the configuration file without checking them.
pub fn fields(path: &Path) -> anyhow::Result<Map<String, Value>> {
    let bytes = serde_json::to_vec(&open(path)?.fields)?;
    let fields = text(&bytes, environment).and_then(|text| Ok(serde_json::from_str(&text)?));
    fields.with_context(|| format!("in the configuration file {}", path.display()))
}

/// Validates a configuration that was assembled from several inputs, such as a file and command-line options.
pub fn checked(fields: Value) -> anyhow::Result<MemberConfig> {
    let config = typed(fields)?;
    validate(&config)?;
    Ok(config)
}

/// Deserializes the fields into a type. An error names the field.
pub(crate) fn typed<T: DeserializeOwned>(fields: Value) -> anyhow::Result<T> {
    serde_path_to_error::deserialize(fields).map_err(located)
}

/// Reads a file of options in JSON or YAML.
///
/// # Errors
/// When the file is unreadable or larger than 1 MiB, or has a syntax error, whose line the message names.
pub fn open(path: &Path) -> anyhow::Result<Parsed> {
    let mut bytes = Vec::new();
    // A device or a pipe states no length.
    let read = fs::File::open(path).and_then(|file| file.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes));
    let length = read.with_context(|| format!("reading the configuration file {}", path.display()))?;
    ensure!(
        length as u64 <= CONFIG_BYTES_MAX,
        "the configuration file {} has more than {CONFIG_BYTES_MAX} bytes: is it the right file?",
        path.display()
    );
    let bytes = base::strip_bom(bytes);
    Parsed::new(
        path,
        String::from_utf8(bytes).map_err(|_| anyhow!("{} is not text in UTF-8", path.display()))?,
    )
}

/// The value of an environment variable of this process.
#[expect(
    clippy::disallowed_methods,
    reason = "what differs between the pods of a StatefulSet, proxies and cloud credentials come from the environment"
)]
pub fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Parses and checks a configuration.
fn parse(bytes: &[u8], environment: impl Fn(&str) -> Option<String>) -> anyhow::Result<MemberConfig> {
    let text = text(bytes, environment)?;
    let mut json = serde_json::Deserializer::from_str(&text);
    let config: MemberConfig = serde_path_to_error::deserialize(&mut json).map_err(located)?;
    json.end().context("after the configuration's closing brace")?;
    validate(&config)?;
    Ok(config)
}

fn text(bytes: &[u8], environment: impl Fn(&str) -> Option<String>) -> anyhow::Result<String> {
    let text = std::str::from_utf8(bytes).context("it is not text in UTF-8")?;
    expand(text, environment)
}

/// Converts a parse error into one that names the offending field.
fn located(error: serde_path_to_error::Error<serde_json::Error>) -> anyhow::Error {
    let field = error.path().to_string();
    match field.as_str() {
        "." => anyhow!("{}", error.inner()),
        // `machine.rs` removes its own fields first, so serde's list of the valid ones lacks them.
        field if error.inner().to_string().contains("`dataDir`, `peer`") => {
            anyhow!(
                "field {field}: {}, or `seeds` and the other fields of a machine's file",
                error.inner()
            )
        }
        field => anyhow!("field {field}: {}", error.inner()),
    }
}

/// Replaces `$(NAME)` by the value of the environment variable NAME, if NAME is in [`VARIABLES`]. The value is escaped
/// as JSON string content, because valid JSON can contain `$` only inside a string.
fn expand(text: &str, environment: impl Fn(&str) -> Option<String>) -> anyhow::Result<String> {
    let mut expanded = text.to_owned();
    for (name, _) in VARIABLES {
        let place = format!("$({name})");
        if !expanded.contains(&place) {
            continue;
        }
        let value = environment(name).filter(|value| !value.is_empty()).with_context(|| {
            format!("{place} is used, but the environment variable {name} is not set: a pod gets it by the downward API")
        })?;
        ensure!(
            !value.contains("$("),
            "the environment variable {name} is `{}`: a pod's downward API never gives such a value",
            value.escape_debug()
        );
        let string = serde_json::to_string(&value).context("writing a string as JSON")?;
        expanded = expanded.replace(&place, string.trim_start_matches('"').trim_end_matches('"'));
    }
    Ok(expanded)
}

/// Checks the constraints that the types cannot express. Accepts the flaws with which a member still starts.
pub fn validate(config: &MemberConfig) -> anyhow::Result<()> {
    validate_name(&config.name)?;
    ensure!(
        !config.data_dir.as_os_str().is_empty(),
        "field dataDir is empty: set it to a directory"
    );
    validate_address("peer.advertise", &config.peer.advertise)?;
    validate_address("admin.advertise", &config.admin.advertise)?;
    if let Some(address) = &config.client_address {
        validate_address("clientAddress", address)?;
    }
    if let Some(kubernetes) = &config.kubernetes {
        kubernetes
            .validate()
            .map_err(|reason| anyhow!("field kubernetes: {reason}"))?;
    }
    Addresses::parse(&config.addresses, config.interface.clone()).context("field addresses")?;
    if let Some(cache) = &config.cache {
        cache.validate().map_err(|why| anyhow!("field cache.{why}"))?;
        check_cache(
            cache,
            config.service.kind(),
            &config.addresses,
            &config.peer.advertise,
        )
        .context("field cache")?;
        ensure!(
            config.kubernetes.is_none(),
            "field kubernetes: only members publish a leader in Kubernetes, and this is an edge cache; remove it"
        );
    }
    config.log_level.parse::<Targets>().with_context(|| {
        format!(
            "field logLevel: `{}` is not a filter such as `info` or `info,tftp=debug`",
            config.log_level
        )
    })?;
    ensure!(
        config.drain_seconds <= DRAIN_SECONDS_MAX,
        "field drainSeconds is {}: it must be at most {DRAIN_SECONDS_MAX}",
        config.drain_seconds
    );
    ensure!(
        config.restore_from.is_some() || !config.accepts_backup,
        "field acceptsBackup: set restoreFrom to the path where the uploaded backup is to be saved"
    );
    ensure!(
        config.restore_from.is_some() || config.restore_archived.is_none(),
        "field restoreArchived: set restoreFrom to the path where the downloaded backup is to be saved"
    );
    ensure!(
        config.restore_archived.is_some() || config.restore_to.is_none(),
        "field restoreTo: only an archive has a log to replay, so set restoreArchived"
    );
    ensure!(
        config.restore_archived.is_some()
            || !config.restore_credentials_of_moment && config.restore_skip_files.is_empty(),
        "the fields restoreCredentialsOfMoment and restoreSkipFiles are for an archive, so set restoreArchived"
    );
    if let Some(continuous) = &config.continuous_backup {
        continuous
            .validate()
            .map_err(|why| anyhow!("field continuousBackup.{why}"))?;
    }
    config
        .service
        .validate_runnable()
        .map_err(|reason| anyhow!("field service: {reason}"))
}

/// Validates an edge cache's settings against its service, its virtual IPs and `own`, its peer address.
pub(crate) fn check_cache(
    cache: &CacheConfig,
    service: ServiceKind,
    addresses: &[String],
    own: &str,
) -> anyhow::Result<()> {
    ensure!(service.has_caches(), "the service {service} has no edge caches");
    ensure!(
        service.has_files() || cache.near.is_empty(),
        "`near` is only for edge caches of files, since keys always come from the members: remove it"
    );
    ensure!(
        addresses.is_empty(),
        "an edge cache cannot have a virtual IP, because it never leads: remove `addresses`"
    );
    ensure!(
        cache.members.iter().all(|member| member != own),
        "the seed {own} is this machine, but an edge cache's seeds must be members of the group"
    );
    Ok(())
}

/// Checks that a member's name is usable as a metric label, a file name and a DNS label.
pub(crate) fn validate_name(name: &str) -> anyhow::Result<()> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(allowed) || name.starts_with('.') {
        bail!(
            "field name is `{}`: use 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` or `.`",
            name.escape_debug()
        );
    }
    Ok(())
}

fn validate_address(field: &str, address: &str) -> anyhow::Result<()> {
    let parts = address.rsplit_once(':');
    let is_valid = parts.is_some_and(|(host, port)| {
        !host.is_empty()
            && host
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.[]:%".contains(&byte))
            && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    ensure!(
        is_valid,
        "field {field} is `{}`: it must be host:port, as others reach it",
        address.escape_debug()
    );
    Ok(())
}

/// A configuration has about a kilobyte. This limit only keeps a wrong file from being read into memory.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// The length limit of a DNS label (RFC 1035 §2.3.4): names of pods and members become such labels.
const NAME_BYTES_MAX: usize = 63;

/// Maximum of `drainSeconds`: an hour is longer than any sensible pod shutdown.
const DRAIN_SECONDS_MAX: u32 = 3600;

#[cfg(test)]
mod tests {

    use expect_test::{Expect, expect};

    use super::*;

    const GOOD: &str = r#"{"name":"tftp-0","dataDir":"d","peer":{"listen":"127.0.0.1:1","advertise":"127.0.0.1:1"},
"admin":{"listen":"127.0.0.1:2","advertise":"tftp-0.example:2"},"service":{"kind":"tftp","listen":"127.0.0.1:6969"}}"#;

    fn check(text: &str, expect: Expect) {
        let error = parse(text.as_bytes(), |_| None).unwrap_err();
        expect.assert_eq(&format!("{error:#}"));
    }

    fn with(from: &str, to: &str) -> String {
        assert!(GOOD.contains(from), "{from}");
        GOOD.replace(from, to)
    }

    #[test]
    fn good_config_is_read() {
        assert_eq!(parse(GOOD.as_bytes(), |_| None).unwrap().name, "tftp-0");
    }

    #[test]
    fn errors_name_the_field() {
        check(
            &with(r#""listen":"127.0.0.1:2""#, r#""listen":"nowhere""#),
            expect!["field admin.listen: invalid socket address syntax at line 2 column 27"],
        );
        check(
            &with(
                r#""advertise":"tftp-0.example:2""#,
                r#""advertise":"tftp-0.example""#,
            ),
            expect!["field admin.advertise is `tftp-0.example`: it must be host:port, as others reach it"],
        );
        check(
            &with(r#""name":"tftp-0""#, r#""name":"../x""#),
            expect!["field name is `../x`: use 1 to 63 letters, digits, `-`, `_` or `.`"],
        );
        check(
            &with(r#""dataDir":"d","#, ""),
            expect!["missing field `dataDir` at line 2 column 116"],
        );
        check(
            &with(r#""kind":"tftp","#, r#""kind":"tftp","blockSizeMax":7,"#),
            expect!["field service: tftp option blockSizeMax is 7: it must be from 8 to 65464 (RFC 2348)"],
        );
        check(
            &with(r#""dataDir":"d""#, r#""dataDir":"d","logLevel":"info,=,x=loud""#),
            expect![
                "field logLevel: `info,=,x=loud` is not a filter such as `info` or `info,tftp=debug`: error parsing level filter: expected one of \"off\", \"error\", \"warn\", \"info\", \"debug\", \"trace\", or a number 0-5: error parsing level filter: expected one of \"off\", \"error\", \"warn\", \"info\", \"debug\", \"trace\", or a number 0-5"
            ],
        );
        check(
            &with(r#""dataDir":"d""#, r#""dataDir":"d","addresses":["10.0.0.100"]"#),
            expect![
                "field addresses: `10.0.0.100` is not an IP address with a prefix length, such as 10.0.0.100/24"
            ],
        );
        check(
            &with(r#""dataDir":"d""#, r#""dataDir":"d","drainSeconds":999999"#),
            expect!["field drainSeconds is 999999: it must be at most 3600"],
        );
    }

    /// The configuration of all pods of a StatefulSet, as the operator writes it.
    const POD: &str = r#"{"name":"$(POD_NAME)","dataDir":"/data",
"peer":{"listen":"[::]:7400","advertise":"$(POD_NAME).boot-members.$(POD_NAMESPACE).svc:7400"},
"admin":{"listen":"[::]:9400","advertise":"$(POD_NAME).boot-members.$(POD_NAMESPACE).svc:9400"},
"clientAddress":"boot.$(POD_NAMESPACE).svc:69",
"kubernetes":{"namespace":"$(POD_NAMESPACE)","leaderSlices":["boot-leader-ipv4"],"podName":"$(POD_NAME)",
"podUid":"$(POD_UID)","podIps":"$(POD_IPS)","nodeName":"$(NODE_NAME)"},
"service":{"kind":"tftp","listen":"[::]:6969"}}"#;

    fn pod(name: &str) -> Option<String> {
        let value = match name {
            "POD_NAME" => "boot-1",
            "POD_NAMESPACE" => "lab",
            "POD_UID" => "0b9f",
            "POD_IPS" => "10.88.1.7,fd00::7",
            "NODE_NAME" => "n2",
            _ => return None,
        };
        Some(value.to_owned())
    }

    #[test]
    fn one_config_serves_all_pods() {
        let config = parse(POD.as_bytes(), pod).unwrap();
        assert_eq!(config.name, "boot-1");
        assert_eq!(config.peer.advertise, "boot-1.boot-members.lab.svc:7400");
        assert_eq!(config.client_address.as_deref(), Some("boot.lab.svc:69"));
        let kubernetes = config.kubernetes.unwrap();
        assert_eq!(
            (kubernetes.pod_name.as_str(), kubernetes.pod_uid.as_str()),
            ("boot-1", "0b9f")
        );
        assert_eq!(kubernetes.addresses().unwrap().len(), 2);
    }

    #[test]
    fn cache_cannot_be_what_only_members_are() {
        let cache = |more: &str| {
            let cache = format!(r#""dataDir":"d","cache":{{"members":["tftp-1.example:1"]{more}}}"#);
            with(r#""dataDir":"d""#, &cache)
        };
        assert!(parse(cache("").as_bytes(), |_| None).unwrap().cache.is_some());
        check(
            &cache(r#","rate":0"#),
            expect!["field cache.rate is 0: nothing would be cached"],
        );
        check(
            &cache("").replace("tftp-1.example:1", "127.0.0.1:1"),
            expect![
                "field cache: the seed 127.0.0.1:1 is this machine, but an edge cache's seeds must be \
                 members of the group"
            ],
        );
        let of_keys = |more: &str| {
            cache(more).replace(
                r#""kind":"tftp","listen":"#,
                r#""kind":"kv","memberListen":"127.0.0.1:3","listen":"#,
            )
        };
        assert!(parse(of_keys("").as_bytes(), |_| None).unwrap().cache.is_some());
        check(
            &of_keys(r#","near":["127.0.0.1:4"]"#),
            expect![
                "field cache: `near` is only for edge caches of files, since keys always come from the members: remove it"
            ],
        );
    }

    #[test]
    fn unset_variable_is_named() {
        let error = parse(POD.as_bytes(), |name| pod(name).filter(|_| name != "POD_IPS")).unwrap_err();
        assert!(error.to_string().contains("$(POD_IPS) is used, but"), "{error}");
        let error = parse(POD.as_bytes(), |name| pod(name).map(|_| String::new())).unwrap_err();
        assert!(error.to_string().contains("$(POD_NAME) is used, but"), "{error}");
    }

    #[test]
    fn other_variables_are_left_alone() {
        let dir = |text: &str| {
            let text = with(r#""dataDir":"d""#, &format!(r#""dataDir":"{text}""#));
            parse(text.as_bytes(), |name| Some(format!("<{name}>"))).map(|config| config.data_dir)
        };
        assert_eq!(
            dir("$(HOME)/$POD_NAME/$(PATH)").unwrap(),
            Path::new("$(HOME)/$POD_NAME/$(PATH)")
        );
        assert_eq!(dir("/data/$(POD_UID)").unwrap(), Path::new("/data/<POD_UID>"));
    }

    #[test]
    fn value_cannot_leave_its_string() {
        let text = with(r#""dataDir":"d""#, r#""dataDir":"$(POD_NAME)""#);
        let config = parse(text.as_bytes(), |_| Some("a\",\"x\\".to_owned())).unwrap();
        assert_eq!(config.data_dir, Path::new("a\",\"x\\"));
        assert!(parse(text.as_bytes(), |_| Some("$(POD_UID)".to_owned())).is_err());
    }

    #[test]
    fn missing_file_is_named() {
        let error = read(Path::new("/nonexistent/agent.json")).unwrap_err();
        assert!(error.to_string().contains("/nonexistent/agent.json"), "{error}");
    }

    #[test]
    fn file_with_an_error_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.json");
        fs::write(&path, "{").unwrap();
        let error = read(&path).unwrap_err();
        assert!(format!("{error:#}").contains("agent.json, line 1: "), "{error:#}");
    }

    #[test]
    fn endless_file_is_refused() {
        assert!(
            open(Path::new("/dev/zero"))
                .unwrap_err()
                .to_string()
                .contains("more than")
        );
    }
}
