//! `/v1/devices`: which device requested which file.

use std::sync::Arc;

use axum::http::StatusCode;
use operator_api::admin::devices::{Devices, DevicesQuery};
use member::admin::routes::Call;
use member::admin::{Admin, ErrorResponse, Outcome};

/// Returns the history of the devices that a query selects.
pub type DeviceHistory = Arc<dyn Fn(&DevicesQuery) -> Devices + Send + Sync>;

pub(super) async fn list(call: Call, query: DevicesQuery) -> Outcome<Devices> {
    call.admin.device_history(query).await
}

impl Admin {
    /// The history names files that only some clients may know of, so check the reader first.
    pub(super) async fn device_history(&self, query: DevicesQuery) -> Outcome<Devices> {
        let devices = self.devices.clone().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service has no devices", self.service),
            )
        })?;
        let listed = base::blocking(move || devices(&query)).await;
        listed.map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }
}
