//! The chat hub.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use operator_api::ServiceKind;
use operator_api::config::{AdcFrontends, AdcSettings, ServiceSettings};
use operator_api::resources::{AdcHub, CommonSpec, ResourceStatus, RestoreSpec};

use super::{
    ClientPort, Group, Invalid, Mount, StoredFile, client_tls_mount, restore, secret_mount, server_tls,
};
use crate::names::{PASSWORD_KEY, TOKEN_DIR};

impl Group for AdcHub {
    const SERVICE: ServiceKind = ServiceKind::Adc;
    const USES_CLIENT_ADDRESSES: bool = true;

    fn group(&self) -> &CommonSpec {
        &self.spec.group
    }

    fn reported(&self) -> Option<&ResourceStatus> {
        self.status.as_ref()
    }

    fn service_config(&self, listen: IpAddr) -> Result<ServiceSettings, Invalid> {
        let spec = &self.spec;
        let port = ClientPort::of(self)?;
        let mut config = AdcSettings::at(SocketAddr::new(listen, port.pod_port), None);
        config.frontends = spec.frontends;
        config.hub = spec.hub.clone();
        config.admission = spec.admission.clone();
        config.limits = spec.limits.clone();
        config.password_key_file = Some(Path::new(TOKEN_DIR).join(PASSWORD_KEY));
        config.users_file = spec
            .registered_users
            .as_ref()
            .map(|_| Path::new(USERS_DIR).join(USERS_KEY));
        config.tls = server_tls(spec.client_tls.as_ref().map(|tls| &tls.secret_ref));

        if let Some(hybrid) = &mut config.hub.hybrid {
            // Clients reach the hub at the port of the Service, not at that of the pod.
            hybrid.port.get_or_insert(port.service_port);
        }
        config.validate().map_err(Invalid::Service)?;
        Ok(ServiceSettings::Adc(Box::new(config)))
    }

    fn mounts(&self) -> Vec<Mount> {
        let users = self.spec.registered_users.as_ref();
        let users = users.map(|users| secret_mount("users", &users.secret_ref, USERS_DIR, USERS_KEY));
        users
            .into_iter()
            .chain(client_tls_mount(
                self.spec.client_tls.as_ref().map(|tls| &tls.secret_ref),
            ))
            .chain(self.restore_from().and_then(restore::mount))
            .collect()
    }

    fn stored_files(&self) -> Vec<StoredFile<'_>> {
        Vec::from_iter(self.spec.registered_users.as_ref().map(|users| StoredFile {
            option: "service.usersFile",
            is_secret: true,
            object: &users.secret_ref.name,
            key: users.secret_ref.key_or(USERS_KEY),
        }))
    }

    fn restore_from(&self) -> Option<&RestoreSpec> {
        self.spec.restore_from.as_ref()
    }

    fn serves_everywhere(&self) -> bool {
        self.spec.frontends == AdcFrontends::EveryMember
    }

    fn keeps_passwords(&self) -> bool {
        true
    }
}

/// Where the Secret with the registered users is mounted.
const USERS_DIR: &str = "/etc/quorate/users";

/// Key of the Secret that holds the registered users.
const USERS_KEY: &str = "users.json";
