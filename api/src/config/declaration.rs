//! Who decides an option, when a change takes effect, and who may make it. Each option states this beside its field.

use std::sync::{LazyLock, OnceLock};

use serde_json::Value;

use super::group::Scope;
use super::{MemberConfig, ServiceKind};
use crate::services::options::{Declared, camel_case};

/// What an option declares besides its type and bounds.
#[derive(Debug, Clone)]
pub struct Declaration {
    name: String,
    fields: Vec<Self>,
    /// Its default; null if it has none, or is a field of `settings!`.
    pub default: Value,
    /// Its scope outside Kubernetes.
    pub scope: Scope,
    /// Whether a witness takes the group's value.
    pub applies_to_witnesses: bool,
    /// Whether an edge cache ignores the group's value.
    pub is_members_only: bool,
    /// Whether a change needs new pods on Kubernetes, although it is live elsewhere.
    pub is_of_pod: bool,
    /// Whether a hub's owners may see and change it with `+set`. Otherwise only the administrator may.
    pub is_for_hub_owners: bool,
    /// Whether `+set` takes its value as text, even if that looks like a number.
    pub is_text: bool,
}

impl Declaration {
    /// The declaration of an option such as `service.http.listen`, or of the option that it is a part of. `None` if
    /// there is no such option.
    #[must_use]
    pub fn of(kind: ServiceKind, option: &str) -> Option<&'static Self> {
        static MEMBER: LazyLock<Vec<Declaration>> = LazyLock::new(MemberConfig::declarations);
        match option.strip_prefix("service.") {
            None | Some("kind") => Self::find(&MEMBER, option),
            Some(option) => Self::find(Self::of_service(kind), option),
        }
    }

    /// The declarations of the options in `service`.
    #[must_use]
    pub fn of_service(kind: ServiceKind) -> &'static [Self] {
        static SERVICES: LazyLock<[Vec<Declaration>; ServiceKind::ALL.len()]> =
            LazyLock::new(|| ServiceKind::ALL.map(ServiceKind::declarations));
        static OTHER: OnceLock<Vec<Declaration>> = OnceLock::new();
        match ServiceKind::ALL.iter().position(|shipped| *shipped == kind) {
            Some(position) => &SERVICES[position],
            None => OTHER.get_or_init(|| kind.declarations()),
        }
    }

    /// The option's name without those of its parents, such as `usersMax`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    fn find<'a>(among: &'a [Self], option: &str) -> Option<&'a Self> {
        let (name, rest) = option.split_once('.').unwrap_or((option, ""));
        let found = among.iter().find(|declared| declared.name == name)?;
        if rest.is_empty() || found.fields.is_empty() {
            Some(found)
        } else {
            Self::find(&found.fields, rest)
        }
    }

    fn new(field: &str, scope: Scope) -> Self {
        Self {
            name: camel_case(field),
            fields: Vec::new(),
            default: Value::Null,
            scope,
            applies_to_witnesses: false,
            is_members_only: false,
            is_of_pod: false,
            is_for_hub_owners: false,
            is_text: false,
        }
    }

    pub(crate) fn machine(field: &str) -> Self {
        Self::new(field, Scope::Machine)
    }

    pub(crate) fn restart(field: &str) -> Self {
        Self::new(field, Scope::Restart)
    }

    pub(crate) fn live(field: &str) -> Self {
        Self::new(field, Scope::Live)
    }

    pub(crate) fn witnesses(mut self) -> Self {
        self.applies_to_witnesses = true;
        self
    }

    pub(crate) fn members_only(mut self) -> Self {
        self.is_members_only = true;
        self
    }

    pub(crate) fn of_pod(mut self) -> Self {
        self.is_of_pod = true;
        self
    }

    pub(crate) fn hub_owners(mut self) -> Self {
        self.is_for_hub_owners = true;
        self
    }

    pub(crate) fn text(mut self) -> Self {
        self.is_text = true;
        self
    }

    pub(crate) fn with_fields(self, fields: Vec<Self>) -> Self {
        Self { fields, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_and_flattened_options_have_their_own_scopes() {
        for (option, scope) in [
            ("timing", Some(Scope::Restart)),
            ("service.kind", Some(Scope::Machine)),
            ("service.filesMax", Some(Scope::Live)),
            ("service.http.listen", Some(Scope::Restart)),
            ("service.http.connectionsMax", Some(Scope::Live)),
            ("service.http.tls.keyFile", Some(Scope::Machine)),
            ("service.http.typo", None),
        ] {
            assert_eq!(
                Declaration::of(ServiceKind::Tftp, option).map(|declared| declared.scope),
                scope,
                "{option}"
            );
        }
    }

    #[test]
    fn hub_owners_set_only_live_options_that_name_no_file_and_no_trusted_network() {
        let settable = Vec::from_iter(
            ServiceKind::Adc
                .declarations()
                .into_iter()
                .filter(|declared| declared.is_for_hub_owners),
        );
        assert!(settable.iter().any(|declared| declared.name == "motd"));
        for Declaration { name, scope, .. } in settable {
            assert!(
                scope == Scope::Live && !["File", "Networks", "tls"].iter().any(|end| name.ends_with(end)),
                "{name}"
            );
        }
    }
}
