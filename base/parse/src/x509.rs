//! Reads fields of an X.509 certificate in DER (RFC 5280 §4.1). It verifies nothing.

use std::ops::Range;

use yasna::models::ObjectIdentifier;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

/// The validity period, in Unix seconds; `None` if the certificate is malformed.
#[must_use]
pub fn validity(certificate: &[u8]) -> Option<Range<i64>> {
    field(certificate, VALIDITY, |period| {
        period.read_sequence(|times| Ok(read_time(times)?..read_time(times)?))
    })
}

/// The subject's last common name; `None` if it has none, or the certificate is malformed.
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    field(certificate, SUBJECT, read_common_name)?
}

/// Reads the field of the `TBSCertificate` at `position`, counted from the serial number.
fn field<T>(certificate: &[u8], position: usize, read: fn(BERReader<'_, '_>) -> ASN1Result<T>) -> Option<T> {
    let read_signed = |parts: &mut BERReaderSeq<'_, '_>| {
        // Certificates of version 1 state no version.
        parts.read_optional(|part| part.read_tagged(Tag::context(0), |version| version.read_der()))?;
        for _ in 0..position {
            parts.next().read_der()?;
        }
        let found = read(parts.next())?;
        skip_rest(parts).map(|()| found)
    };
    let found = yasna::parse_der(certificate, |certificate| {
        certificate.read_sequence(|parts| {
            let found = parts.next().read_sequence(read_signed)?;
            skip_rest(parts).map(|()| found)
        })
    });
    found.ok()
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

fn read_common_name(subject: BERReader<'_, '_>) -> ASN1Result<Option<String>> {
    let mut found = None;
    subject.read_sequence_of(|names| {
        names.read_set_of(|name| {
            name.read_sequence(|parts| {
                let kind = parts.next().read_oid()?;
                let value = parts.next().read_tagged_der()?;
                if kind == ObjectIdentifier::from_slice(COMMON_NAME) {
                    // All string types that CAs use today are UTF-8 or a subset of it.
                    found = String::from_utf8(value.value().to_vec()).ok();
                }
                Ok(())
            })
        })
    })?;
    Ok(found)
}

fn skip_rest(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while parts.read_optional(|part| part.read_der())?.is_some() {}
    Ok(())
}

/// The serial number, the algorithm and the issuer come first.
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;

/// The OID of the common name (X.520, `id-at-commonName`).
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
