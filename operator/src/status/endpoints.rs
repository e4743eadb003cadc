//! The URLs at which clients reach a group. Pure.

use operator_api::config::ServiceSettings;
use operator_api::resources::ClientEndpoint;

use crate::addresses::Addresses;
use crate::plan::Observed;
use crate::validate::Validated;

/// Maximum number of endpoints in the status schema.
const ENDPOINTS_MAX: usize = 32;

/// All endpoints. `None` while no member of a hub says its keyprint.
pub(crate) fn all(
    group: &Validated,
    observed: &Observed,
    addresses: &Addresses,
) -> Option<Vec<ClientEndpoint>> {
    let suffix = match group.agent.service {
        ServiceSettings::Adc(_) => {
            let statuses = observed
                .leader()
                .into_iter()
                .chain(observed.answers.values().flatten());
            let mut details = statuses.filter_map(|status| status.detail.as_ref());
            format!(
                "/?kp={}",
                details.find_map(|detail| detail.service_detail["keyprint"].as_str())?
            )
        }
        _ => String::new(),
    };
    let endpoints = addresses.endpoints(group).map(|mut endpoint| {
        endpoint.url.push_str(&suffix);
        endpoint
    });
    Some(endpoints.take(ENDPOINTS_MAX).collect())
}
