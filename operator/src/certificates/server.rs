//! The certificate of a store's client ports, and its CA. That CA signs nothing else, so it opens no peer port.
//!
//! Clients cannot say which CAs they trust. So a CA is replaced just after it has issued a certificate: they then have
//! two months to load the bundle with both CAs.

use rcgen::ExtendedKeyUsagePurpose;

use super::rotation::{RENEW_AFTER, ca_validity, members_validity, trusted};
use super::{issue, named_ca};
use crate::build::{Ca, PeerCertificates};

/// The CA and the certificate that a store should have at `now`, in Unix seconds. Usually these are the ones it has.
pub(crate) fn next(
    store: &str,
    (ca, certificate): (Option<&Ca>, Option<&PeerCertificates>),
    hosts: &[String],
    now: i64,
) -> Result<(Ca, PeerCertificates), rcgen::Error> {
    let name = format!("Quorate store {store}");
    let (mut ca, is_due) = match ca.and_then(|ca| Some((ca, ca_validity(ca, &name, now).ok()?))) {
        Some((ca, validity)) => (ca.clone(), validity.is_past(RENEW_AFTER, now)),
        // If only the CA's Secret is lost, the certificate and its clients keep working.
        None => (
            named_ca(
                &name,
                certificate.map(|own| own.ca_bundle.clone()).unwrap_or_default(),
                now,
            )?,
            false,
        ),
    };
    let bundle = trusted(&ca, now);
    // A name that no client can verify, such as `a..b`, must not cause a renewal each time.
    let checked = hosts.iter().map(|host| host.replace('*', "any"));
    let checked =
        Vec::from_iter(checked.filter(|host| rustls::pki_types::ServerName::try_from(host.as_str()).is_ok()));
    let is_good = |own: &&PeerCertificates| {
        checked.iter().all(|host| {
            members_validity(own, &bundle, host, now)
                .is_ok_and(|validity| !validity.is_past(RENEW_AFTER, now))
        })
    };
    let mut certificate = match certificate.filter(is_good) {
        Some(own) => own.clone(),
        None => {
            let issued = issue(
                (&ca, &name),
                (store, hosts),
                vec![ExtendedKeyUsagePurpose::ServerAuth],
                now,
            )?;
            if is_due {
                ca = named_ca(&name, bundle, now)?;
            }
            issued
        }
    };
    certificate.ca_bundle = trusted(&ca, now);
    Ok((ca, certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_with_a_bundle_of_last_month_trusts_the_store_for_years() {
        const MONTH: i64 = 30 * 24 * 3600;
        let (hosts, start) = (["store".to_owned(), "*.members.svc".to_owned()], 1_800_000_000);
        let (mut ca, mut certificate) = next("store", (None, None), &hosts, start).unwrap();
        let first = ca.clone();
        for now in (1..=90).map(|months| start + months * MONTH) {
            let loaded = certificate.ca_bundle.clone();
            (ca, certificate) = next("store", (Some(&ca), Some(&certificate)), &hosts, now).unwrap();
            members_validity(&certificate, &loaded, "store-0.members.svc", now).unwrap();
            assert_eq!(
                next("store", (Some(&ca), Some(&certificate)), &hosts, now).unwrap(),
                (ca.clone(), certificate.clone())
            );
        }
        assert_ne!(ca.certificate, first.certificate);
    }
}
