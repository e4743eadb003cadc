//! A hub's certificate, which the group stores beside its documents. Any machine may renew it. Pure.

use operator_api::certificate::Validity;
use operator_api::config::CERTIFICATE;
use operator_api::config::group::GroupConfig;

/// By how many seconds a CA's clock may be ahead of the group's.
const CLOCK_SKEW_SECONDS: i64 = 300;

fn validity(config: &GroupConfig) -> Option<Validity> {
    let chain = base::pem::certificates(config.files.get(CERTIFICATE[1])?.as_bytes(), "certificate").ok()?;
    Validity::of(chain.first()?)
}

/// Whether both have a certificate, and that of `one` was issued later. The expiry only breaks a tie, because a
/// certificate of ten years may be replaced by one of 90 days.
pub(super) fn is_newer(one: &GroupConfig, other: &GroupConfig) -> bool {
    let [one, other] =
        [one, other].map(|config| validity(config).map(|validity| (validity.from, validity.until)));
    other.is_some() && one > other
}

/// Fails if the certificate is not valid yet. Clients would refuse it, and no valid one could replace it.
pub(super) fn expect_begun(config: &GroupConfig, wall_ms: u64) -> anyhow::Result<()> {
    let early = validity(config).map_or(0, |validity| {
        validity.from - i64::try_from(wall_ms / 1000).unwrap_or(0)
    });
    anyhow::ensure!(
        early <= CLOCK_SKEW_SECONDS,
        "the certificate becomes valid only in {} minutes, so the present one stays",
        early / 60
    );
    Ok(())
}
