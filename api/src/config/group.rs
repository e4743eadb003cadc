//! The part of a configuration that is the same on every member, and how it combines with a member's own file. Pure.
//!
//! Options are named by their path in the configuration file, such as `service.names` or `service.http.listen`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{CERTIFICATE, Declaration, LOCAL_ROOT, MemberConfig, ServiceKind, StoreAccess};

/// Stands in for the path of a file whose content the group stores.
pub const STORED: &str = "@stored";

/// The options that name a file whose content the group stores.
pub const FILE_OPTIONS: [&str; 7] = [
    MAP_FILE,
    CLIENT_CA,
    CLIENT_CRL,
    "service.tokensFile",
    "service.usersFile",
    CERTIFICATE[1],
    CERTIFICATE[2],
];

/// A boot server's map file, which need not be UTF-8.
pub const MAP_FILE: &str = "service.mapFile";
/// The CAs of a store's clients. Revocation lists may follow them.
pub const CLIENT_CA: &str = "service.clientCaFile";
/// The revocation lists of those CAs. The group stores them in PEM.
pub const CLIENT_CRL: &str = "service.clientCrlFile";

/// Options by name.
pub type Options = BTreeMap<String, Value>;

/// A group's configuration.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GroupConfig {
    /// The options that differ from their defaults, and `service.kind`.
    pub options: Options,
    /// For each option whose value is [`STORED`], the content of its file.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Whether the operator derives this configuration from a custom resource. Options that affect the pod or need a
    /// restart then stay in the pod's own file.
    #[serde(default)]
    pub is_managed: bool,
}

/// Who decides an option, and when a change takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Each machine's file. A change needs a restart.
    Machine,
    /// The group. A change takes effect when a member restarts.
    Restart,
    /// The group. A change takes effect at once.
    Live,
}

impl Scope {
    /// The scope of an option. `is_managed` is that of [`GroupConfig`].
    #[must_use]
    pub fn of(kind: ServiceKind, option: &str, is_managed: bool) -> Self {
        match Declaration::of(kind, option) {
            Some(declared) if is_managed && (declared.is_of_pod || declared.scope == Self::Restart) => {
                Self::Machine
            }
            Some(declared) => declared.scope,
            // A mistyped option must reach the parser, which refuses it by name.
            None if option.starts_with("service.") => Self::Live,
            None => Self::Machine,
        }
    }
}

impl GroupConfig {
    /// Extracts the group's options from a member's configuration. Files keep their paths; see [`GroupConfig::store`].
    #[must_use]
    pub fn of_member(config: &MemberConfig, is_managed: bool) -> Self {
        let kind = config.service.kind();
        let (mut options, defaults) = (flatten(config), defaults(kind));
        set_local_root(&mut options, None);
        options.retain(|name, value| {
            let is_of_group = Scope::of(kind, name, is_managed) != Scope::Machine;
            name == KIND
                || is_of_group && (defaults.get(name) != Some(value) || name == HTTP || name == HTTP_LISTEN)
        });
        // The group decides only the port of `http.listen`.
        if let Some(listen) = address(&options, HTTP_LISTEN) {
            options.insert(
                HTTP_LISTEN.to_owned(),
                json!(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), listen.port())),
            );
        }
        Self {
            options,
            files: BTreeMap::new(),
            is_managed,
        }
    }

    /// Like [`GroupConfig::of_member`], with the machine's own options too.
    #[must_use]
    pub fn of_whole_file(config: &MemberConfig) -> Self {
        let (mut options, defaults) = (flatten(config), defaults(config.service.kind()));
        options.retain(|name, value| name == HTTP || defaults.get(name) != Some(value));
        Self {
            options,
            ..Self::default()
        }
    }

    /// A configuration with only this one of the options.
    #[must_use]
    pub fn only(&self, option: &str) -> Self {
        let mut only = Self::default();
        only.copy(option, self);
        only
    }

    /// The service that this configures; `None` if it names no known one.
    #[must_use]
    pub fn kind(&self) -> Option<ServiceKind> {
        ServiceKind::deserialize(self.options.get(KIND)?).ok()
    }

    /// The access that a store's configuration states, if any.
    #[must_use]
    pub fn access(&self) -> Option<StoreAccess> {
        StoreAccess::deserialize(self.options.get(StoreAccess::OPTION)?).ok()
    }

    /// Whether `option` is set. Revocation lists in the file of [`CLIENT_CA`] count for [`CLIENT_CRL`].
    #[must_use]
    pub fn has(&self, option: &str) -> bool {
        let has_list = |cas: &String| cas.contains("-----BEGIN X509 CRL-----");
        self.options.contains_key(option)
            || option == CLIENT_CRL && self.files.get(CLIENT_CA).is_some_and(has_list)
    }

    /// The options of [`FILE_OPTIONS`] that are set, each with its path or [`STORED`].
    pub fn file_options(&self) -> impl Iterator<Item = (&'static str, &str)> {
        FILE_OPTIONS
            .into_iter()
            .filter_map(|name| Some((name, self.options.get(name)?.as_str()?)))
    }

    /// Replaces the path in a file option by the file's content.
    pub fn store(&mut self, option: &str, content: String) {
        self.options.insert(option.to_owned(), STORED.into());
        self.files.insert(option.to_owned(), content);
    }

    /// Gives `option` the value that it has in `other`, with its file, or its default if it has none there.
    pub fn copy(&mut self, option: &str, other: &Self) {
        self.options.remove(option);
        self.files.remove(option);
        self.options.extend(
            other
                .options
                .get(option)
                .map(|value| (option.to_owned(), value.clone())),
        );
        self.files.extend(
            other
                .files
                .get(option)
                .map(|text| (option.to_owned(), text.clone())),
        );
    }

    /// Returns `own` with the options of this configuration. `takes` selects them by name and scope; it is not asked
    /// about [`Scope::Machine`]. An option that is selected but not set here gets its default.
    ///
    /// # Errors
    /// When this configures another service, or has an option that this version does not know.
    pub fn overlay_on(
        &self,
        own: &MemberConfig,
        takes: impl Fn(&str, Scope) -> bool,
    ) -> Result<MemberConfig, String> {
        let kind = own.service.kind();
        if self.kind() != Some(kind) {
            return Err(format!("it is not a configuration of a {kind} group"));
        }
        let is_taken = |name: &str| match Scope::of(kind, name, self.is_managed) {
            Scope::Machine => false,
            scope => takes(name, scope),
        };
        let before = flatten(own);
        let mut options = before.clone();
        options.retain(|name, _| !is_taken(name));
        options.extend(
            self.options
                .clone()
                .into_iter()
                .filter(|(name, _)| is_taken(name)),
        );
        set_local_root(&mut options, local_root(&before));
        let host = address(&before, HTTP_LISTEN).or_else(|| address(&before, "service.listen"));
        if let Some((listen, host)) = address(&options, HTTP_LISTEN).zip(host) {
            options.insert(
                HTTP_LISTEN.to_owned(),
                json!(SocketAddr::new(host.ip(), listen.port())),
            );
        }
        if options
            .get("service.frontends")
            .is_some_and(|frontends| frontends == "Leader")
        {
            options.remove("service.memberListen");
        }
        let mut config = MemberConfig::deserialize(unflatten(&options)).map_err(|error| error.to_string())?;
        if own.client_address == own.virtual_client_address() {
            config.client_address = config.virtual_client_address();
        }
        Ok(config)
    }

    /// The options whose values or files differ from those of `other`.
    #[must_use]
    pub fn changes(&self, other: &Self) -> Vec<String> {
        let names: BTreeSet<_> = self.options.keys().chain(other.options.keys()).collect();
        let differs = |name: &&String| {
            self.options.get(*name) != other.options.get(*name)
                || self.files.get(*name) != other.files.get(*name)
        };
        names.into_iter().filter(differs).cloned().collect()
    }

    /// The options in the shape of a configuration file.
    #[must_use]
    pub fn document(&self) -> Value {
        unflatten(&self.options)
    }

    /// The items of an option that is a list; none if it is unset.
    pub fn items<'a>(&'a self, option: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        self.options
            .get(option)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    }
}

impl fmt::Debug for GroupConfig {
    /// Leaves out all values, because files and URLs may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GroupConfig").field(&self.options.keys()).finish()
    }
}

/// The options in which two members' configurations differ, in any scope.
#[must_use]
pub fn differing_options(one: &MemberConfig, other: &MemberConfig) -> Vec<String> {
    GroupConfig::of_whole_file(one).changes(&GroupConfig::of_whole_file(other))
}

/// The fields of a configuration file for `kind` that has only made-up machine settings. With them, a group's
/// configuration can be parsed and validated without a machine.
#[must_use]
pub fn placeholder(kind: ServiceKind) -> Value {
    let endpoint = json!({"listen": ANYWHERE, "advertise": "member:1"});
    let mut service = json!({"kind": kind, "listen": ANYWHERE});
    match kind {
        ServiceKind::Tftp | ServiceKind::Other(_) => {}
        ServiceKind::Kv => service["memberListen"] = ANYWHERE.into(),
        ServiceKind::Adc => service["passwordKeyFile"] = "/password-key".into(),
    }
    json!({"name": "member", "dataDir": "/data", "peer": endpoint, "admin": endpoint, "service": service})
}

fn defaults(kind: ServiceKind) -> Options {
    let mut fields = placeholder(kind);
    if kind.has_web() {
        fields["service"]["http"] = json!({"listen": ANYWHERE});
    }
    flatten(&MemberConfig::deserialize(fields).expect("the placeholder is a configuration"))
}

/// Lists all options. The objects in [`NESTED`] appear as `{}`, followed by their fields.
fn flatten(config: &MemberConfig) -> Options {
    fn add(options: &mut Options, prefix: &str, fields: Map<String, Value>) {
        for (name, mut value) in fields {
            let name = format!("{prefix}{name}");
            if let Some(fields) = value.as_object_mut().filter(|_| NESTED.contains(&name.as_str())) {
                add(options, &format!("{name}."), std::mem::take(fields));
            }
            options.insert(name, value);
        }
    }
    let mut options = Options::new();
    if let Ok(Value::Object(fields)) = serde_json::to_value(config) {
        add(&mut options, "", fields);
    }
    options.remove("service");
    options
}

/// The inverse of [`flatten`]. It drops the fields of an object that is not listed itself.
fn unflatten(options: &Options) -> Value {
    let mut fields = json!({"service": {}});
    // An object sorts before its fields.
    for (name, value) in options {
        let (parent, field) = name.rsplit_once('.').unwrap_or(("", name));
        let object = parent
            .split_terminator('.')
            .try_fold(&mut fields, |object, name| object.get_mut(name));
        if let Some(object) = object.and_then(Value::as_object_mut) {
            object.insert(field.to_owned(), value.clone());
        }
    }
    fields
}

fn address(options: &Options, name: &str) -> Option<SocketAddr> {
    options.get(name)?.as_str()?.parse().ok()
}

/// The source that `quorate-agent local --tftp-root` adds. It belongs to one start, not to the group.
fn local_root(options: &Options) -> Option<Value> {
    let sources = options.get(SOURCES)?.as_array()?;
    sources
        .iter()
        .find(|source| source["name"] == LOCAL_ROOT)
        .cloned()
}

fn set_local_root(options: &mut Options, root: Option<Value>) {
    let mut sources = match options.remove(SOURCES) {
        Some(Value::Array(sources)) => sources,
        // Leave an invalid value to the parser.
        Some(other) => return drop(options.insert(SOURCES.to_owned(), other)),
        None => Vec::new(),
    };
    sources.retain(|source| source["name"] != LOCAL_ROOT);
    sources.extend(root);
    if !sources.is_empty() {
        options.insert(SOURCES.to_owned(), sources.into());
    }
}

/// Names the service. Every configuration has it.
pub const KIND: &str = "service.kind";
/// A boot server's file sources.
pub const SOURCES: &str = "service.sources";
const HTTP: &str = "service.http";
/// Where a boot server serves HTTP. The group stores only the port.
pub const HTTP_LISTEN: &str = "service.http.listen";
/// The objects whose fields are options of their own.
pub const NESTED: [&str; 3] = ["service", HTTP, CERTIFICATE[0]];
const ANYWHERE: &str = "0.0.0.0:1";

#[cfg(test)]
mod tests {
    use super::*;

    fn member(kind: ServiceKind, top: &Value, service: &Value) -> MemberConfig {
        let mut fields = placeholder(kind);
        fields
            .as_object_mut()
            .unwrap()
            .extend(top.as_object().unwrap().clone());
        fields["service"]
            .as_object_mut()
            .unwrap()
            .extend(service.as_object().unwrap().clone());
        MemberConfig::deserialize(fields).unwrap()
    }

    fn tftp(top: &Value, service: &Value) -> MemberConfig {
        member(ServiceKind::Tftp, top, service)
    }

    #[test]
    fn a_document_has_only_group_options_that_are_not_defaults() {
        let service = json!({"listen": "10.0.0.1:69", "ignoreCase": true, "filesMax": 100_000, "http": {"listen": "10.0.0.1:80"}});
        let group = GroupConfig::of_member(&tftp(&json!({"name": "a", "timing": "edge"}), &service), false);
        let service = json!({"kind": "tftp", "ignoreCase": true, "http": {"listen": "0.0.0.0:80"}});
        assert_eq!(group.document(), json!({"timing": "edge", "service": service}));
    }

    #[test]
    fn an_overlay_resets_unset_options_and_keeps_the_machines() {
        let own = json!({"listen": "10.0.0.2:69", "ignoreCase": true});
        let own = tftp(&json!({"name": "b", "interface": "eth1"}), &own);
        let top = json!({"addresses": ["10.0.0.9/24"]});
        let group = GroupConfig::of_member(&tftp(&top, &json!({"http": {"listen": "10.0.0.1:80"}})), false);
        let top = json!({"name": "b", "interface": "eth1", "addresses": ["10.0.0.9/24"], "clientAddress": "10.0.0.9:69"});
        let live = json!({"listen": "10.0.0.2:69"});
        assert_eq!(
            group.overlay_on(&own, |_, scope| scope == Scope::Live),
            Ok(tftp(&top, &live))
        );
        let all = json!({"listen": "10.0.0.2:69", "http": {"listen": "10.0.0.2:80"}});
        assert_eq!(group.overlay_on(&own, |_, _| true), Ok(tftp(&top, &all)));
    }

    #[test]
    fn a_managed_configuration_leaves_the_pods_options_alone() {
        let top = json!({"addresses": ["10.0.0.9/24"], "timing": "edge", "clientAddress": "service:69"});
        let own = tftp(&top, &json!({"cacheBytesMax": 1}));
        let group = GroupConfig::of_member(&tftp(&json!({}), &json!({"filesMax": 5})), true);
        let expected = tftp(&top, &json!({"cacheBytesMax": 1, "filesMax": 5}));
        assert_eq!(group.overlay_on(&own, |_, _| true), Ok(expected));
    }

    #[test]
    fn only_a_hubs_certificate_belongs_to_the_group() {
        let tls = json!({"tls": {"certFile": "/c", "keyFile": "/k"}});
        let files = |kind| {
            GroupConfig::of_member(&member(kind, &json!({}), &tls), false)
                .file_options()
                .count()
        };
        assert_eq!((files(ServiceKind::Adc), files(ServiceKind::Kv)), (2, 0));
    }

    #[test]
    fn a_changed_file_is_a_change_of_its_option() {
        let (mut one, mut other) = (GroupConfig::default(), GroupConfig::default());
        one.store("service.mapFile", "a".to_owned());
        other.store("service.mapFile", "b".to_owned());
        assert_eq!(one.changes(&other), ["service.mapFile"]);
    }
}
