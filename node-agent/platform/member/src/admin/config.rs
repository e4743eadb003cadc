//! `/v1/config`: reads and changes the group's configuration. Reading needs the token too, because it holds secrets.

use admin_client::endpoints::{self, VersionQuery};
use axum::http::StatusCode;
use base::blocking;
use operator_api::admin::config::ConfigRevision;
use replication::{CONFIG_BYTES_MAX, ConfigError, ProposeError};

use super::routes::{Call, Handlers};
use super::{Admin, ErrorResponse, Outcome};
use crate::config::{ChangeError, LiveConfig};

// A version that is too large must reach the group, whose refusal says more than the limit of a request.
const _: () = assert!(endpoints::CONFIG_REQUEST_BYTES_MAX == 2 * CONFIG_BYTES_MAX);

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::CONFIG, |call, query| {
        read(call, query, LiveConfig::shown)
    });
    handlers.add(endpoints::CONFIG_ORIGINS, |call, query| {
        read(call, query, LiveConfig::origins)
    });
    handlers.add(endpoints::CONFIG_HISTORY, history);
    handlers.add(
        endpoints::APPLY_CONFIG,
        |Call { admin, .. }, request| async move { admin.changed(admin.live()?.change(request).await) },
    );
    handlers.add(endpoints::EDIT_CONFIG, |Call { admin, .. }, request| async move {
        admin.changed(admin.live()?.edit(request).await)
    });
    handlers.add(endpoints::CONFIRM_CONFIG, |Call { admin, .. }, ()| async move {
        admin.changed(admin.live()?.confirm().await)
    });
    handlers.add(endpoints::FORMER_RULES, |Call { admin, .. }, ()| async move {
        Ok(admin.live()?.former_rules())
    });
    handlers.add(
        endpoints::ADD_FORMER_RULES,
        |Call { admin, .. }, sets| async move { admin.changed(admin.live()?.add_former_rules(sets).await) },
    );
    handlers.add(
        endpoints::DROP_FORMER_RULES,
        |Call { admin, .. }, ()| async move { admin.changed(admin.live()?.drop_former_rules().await) },
    );
}

async fn read<T: Send + 'static>(
    call: Call,
    VersionQuery { version }: VersionQuery,
    part: fn(&LiveConfig, Option<u64>) -> anyhow::Result<T>,
) -> Outcome<T> {
    let live = call.admin.live()?;
    let shown = blocking(move || part(&live, version))
        .await
        .map_err(anyhow::Error::from)
        .flatten();
    shown.map_err(|error| ErrorResponse::new(StatusCode::CONFLICT, format!("{error:#}")))
}

async fn history(call: Call, (): ()) -> Outcome<Vec<ConfigRevision>> {
    let live = call.admin.live()?;
    let history = blocking(move || live.history()).await;
    history.map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

impl Admin {
    /// The group's configuration. Fails with status 404 on a member without one.
    pub fn live(&self) -> Outcome<LiveConfig> {
        self.config
            .clone()
            .ok_or_else(|| ErrorResponse::new(StatusCode::NOT_FOUND, "this member has no configuration"))
    }

    /// Gives a failed change of the configuration its HTTP status.
    pub fn changed<T>(&self, changed: Result<T, ChangeError>) -> Outcome<T> {
        changed.map_err(|error| {
            let status = match &error {
                ChangeError::NotLeader
                | ChangeError::Log(ConfigError::Propose(ProposeError::NotLeader { .. })) => {
                    return ErrorResponse::NotLeader(self.control.status().leader);
                }
                ChangeError::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
                ChangeError::Managed | ChangeError::Log(ConfigError::Outdated(_)) => StatusCode::CONFLICT,
                ChangeError::Log(ConfigError::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
                ChangeError::Log(ConfigError::Propose(ProposeError::StorageFull)) => {
                    StatusCode::INSUFFICIENT_STORAGE
                }
                ChangeError::Log(ConfigError::Propose(_)) => StatusCode::SERVICE_UNAVAILABLE,
            };
            ErrorResponse::new(status, error.to_string())
        })
    }
}
