//! `/v1/devices`: which device requested which file.

use std::sync::Arc;

use axum::http::StatusCode;
use member::admin::{ErrorResponse, Outcome};
use operator_api::admin::devices::{Devices, DevicesQuery};

/// Returns the history of the devices that a query selects.
pub(crate) type DeviceHistory = Arc<dyn Fn(&DevicesQuery) -> Devices + Send + Sync>;

pub(crate) async fn read(history: DeviceHistory, query: DevicesQuery) -> Outcome<Devices> {
    let listed = base::blocking(move || history(&query)).await;
    listed.map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}
