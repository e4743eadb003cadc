//! Parses the validity period of an X.509 certificate. Does no I/O.

use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReaderSeq};

/// A certificate's validity period, in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Start of the validity period (`notBefore`).
    pub from: i64,
    /// End of the validity period (`notAfter`), exclusive.
    pub until: i64,
}

#[doc(hidden)]
pub use Validity as Life;

impl Validity {
    /// Parses the validity of a DER-encoded X.509 certificate (RFC 5280 §4.1); `None` if it is malformed.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let life = yasna::parse_der(certificate, |certificate| {
            certificate.read_sequence(|parts| {
                let life = parts.next().read_sequence(read_validity);
                skip_rest(parts)?;
                life
            })
        });
        life.ok()
    }

    /// Whether the certificate is valid at the Unix time `now`.
    #[must_use]
    pub const fn holds(self, now: i64) -> bool {
        self.from <= now && now < self.until
    }

    /// Whether the fraction `of / parts` of the validity period has elapsed at `now`.
    #[must_use]
    pub const fn is_past(self, (of, parts): (i64, i64), now: i64) -> bool {
        now.saturating_sub(self.from).saturating_mul(parts)
            >= self.until.saturating_sub(self.from).saturating_mul(of)
    }
}

/// Reads the validity from a `TBSCertificate`, skipping the version, serial number, algorithm and issuer before it.
fn read_validity(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Validity> {
    for _ in 0..4 {
        parts.next().read_der()?;
    }
    let life = parts.next().read_sequence(|times| {
        let from = read_time(times)?;
        let until = read_time(times)?;
        Ok(Validity { from, until })
    });
    skip_rest(parts)?;
    life
}

/// Reads a certificate time (RFC 5280 §4.1.2.5). Years up to 2049 have two digits, and later years have four.
fn read_time(times: &mut BERReaderSeq<'_, '_>) -> ASN1Result<i64> {
    let time = times.next();
    if time.lookahead_tag()? == TAG_UTCTIME {
        Ok(time.read_utctime()?.datetime().unix_timestamp())
    } else {
        Ok(time.read_generalized_time()?.datetime().unix_timestamp())
    }
}

fn skip_rest(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while parts.read_optional(|part| part.read_der())?.is_some() {}
    Ok(())
}
