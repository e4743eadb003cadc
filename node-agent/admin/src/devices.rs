//! `/v1/devices`: which device requested which file.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use operator_api::admin::devices::{Devices, DevicesQuery};

use super::access::needs_token;
use super::{Admin, ErrorResponse, Reader, Shared};

/// Returns the history of the devices that a query selects.
pub type DeviceHistory = Arc<dyn Fn(&DevicesQuery) -> Devices + Send + Sync>;

pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new().route("/v1/devices", get(list))
}

async fn list(
    State(admin): Shared,
    reader: Reader,
    query: Result<Query<DevicesQuery>, QueryRejection>,
) -> Result<Json<Devices>, ErrorResponse> {
    let Query(query) =
        query.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    admin.devices_for(reader, query).await.map(Json)
}

impl Admin {
    /// With access rules, the history needs the token: it names files that only some clients may know of.
    pub(super) async fn devices_for(
        &self,
        reader: Reader,
        query: DevicesQuery,
    ) -> Result<Devices, ErrorResponse> {
        let devices = self.devices.clone().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service has no devices", self.service),
            )
        })?;
        if self.view(reader).await?.is_restricted() {
            return Err(needs_token(
                "the group has access rules, so the history of its devices",
            ));
        }
        let listed = base::blocking(move || devices(&query)).await;
        listed.map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }
}
