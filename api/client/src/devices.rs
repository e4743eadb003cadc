//! The request for the history of a TFTP group's devices.

use hyper::Method;
use operator_api::admin::devices::{DEVICES_MAX, Devices, DevicesQuery};

use crate::{AdminClient, Body, ClientError, LIST_BYTES_MAX, encoded};

impl AdminClient {
    /// `GET /v1/devices`, to any member: the recent requests of devices.
    pub async fn devices(&self, query: &DevicesQuery) -> Result<Devices, ClientError> {
        let limit = query.limit.unwrap_or(DEVICES_MAX);
        let query = format!("?matching={}&limit={limit}", encoded(&query.matching));
        let request = self.request_with(Method::GET, &["v1", "devices"], &query)?;
        self.json(self.send(request, Body::new("")).await?, LIST_BYTES_MAX)
            .await
    }
}
