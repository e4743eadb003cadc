//! A hub's certificate, which the group stores beside its documents. Any machine may renew it. Pure.

use operator_api::certificate::Validity;
use operator_api::config::CERTIFICATE;
use operator_api::config::group::GroupConfig;

/// Whether both have a certificate, and that of `one` was issued later. The expiry only breaks a tie, because a
/// certificate of ten years may be replaced by one of 90 days.
pub(super) fn is_newer(one: &GroupConfig, other: &GroupConfig) -> bool {
    let [one, other] = [one, other].map(|config| {
        let chain =
            base::pem::certificates(config.files.get(CERTIFICATE[1])?.as_bytes(), "certificate").ok()?;
        Validity::of(chain.first()?).map(|validity| (validity.from, validity.until))
    });
    other.is_some() && one > other
}
