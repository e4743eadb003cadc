//! Reads fields of an X.509 certificate or revocation list in DER (RFC 5280 §4.1, §5.1). It verifies nothing.

use std::collections::BTreeSet;
use std::ops::Range;

use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::tags::{TAG_BMPSTRING, TAG_INTEGER, TAG_SEQUENCE, TAG_UTCTIME};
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
    let mut attributes = field(certificate, SUBJECT, read_attributes)?.into_iter();
    let (_, value) = attributes.rfind(|(kind, _)| kind.components() == COMMON_NAME)?;
    // All string types that CAs use today are UTF-8 or a subset of it.
    String::from_utf8(value.value().to_vec()).ok()
}

/// A distinguished name. Two are equal whatever their string types, letter case and spacing (RFC 5280 §7.1), and
/// whatever the order of their attributes, which Go changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name(BTreeSet<(ObjectIdentifier, String)>);

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(|(_, value)| value.as_str())).join(", "))
    }
}

/// A certificate's subject; `None` if it is malformed.
#[must_use]
pub fn subject(certificate: &[u8]) -> Option<Name> {
    field(certificate, SUBJECT, read_name)
}

/// A certificate's issuer, and its serial number without leading zeros; `None` if it is malformed.
#[must_use]
pub fn issuer_and_serial(certificate: &[u8]) -> Option<(Name, Vec<u8>)> {
    field(certificate, ISSUER, read_name).zip(field(certificate, 0, read_serial))
}

/// The issuer of a revocation list of any version, and the serial numbers in it; `None` if it is malformed.
#[must_use]
pub fn revocations(list: &[u8]) -> Option<(Name, BTreeSet<Vec<u8>>)> {
    signed_part(list, |parts| {
        // The version is optional, and the algorithm follows it.
        if parts.next().read_tagged_der()?.tag() == TAG_INTEGER {
            parts.next().read_der()?;
        }
        let (issuer, mut serials) = (read_name(parts.next())?, BTreeSet::new());
        let mut read_part = |part: BERReader<'_, '_>| match part.lookahead_tag()? {
            TAG_SEQUENCE => part.read_sequence_of(|entry| {
                entry.read_sequence(|fields| {
                    serials.insert(read_serial(fields.next())?);
                    skip_rest(fields)
                })
            }),
            _ => part.read_der().map(drop),
        };
        while parts.read_optional(&mut read_part)?.is_some() {}
        Ok((issuer, serials))
    })
}

/// Reads the field of the `TBSCertificate` at `position`, counted from the serial number.
fn field<T>(certificate: &[u8], position: usize, read: fn(BERReader<'_, '_>) -> ASN1Result<T>) -> Option<T> {
    signed_part(certificate, |parts| {
        // Certificates of version 1 state no version.
        parts.read_optional(|part| part.read_tagged(Tag::context(0), |version| version.read_der()))?;
        for _ in 0..position {
            parts.next().read_der()?;
        }
        let found = read(parts.next())?;
        skip_rest(parts).map(|()| found)
    })
}

fn signed_part<T>(
    document: &[u8],
    read_signed: impl FnOnce(&mut BERReaderSeq<'_, '_>) -> ASN1Result<T>,
) -> Option<T> {
    let found = yasna::parse_der(document, |document| {
        document.read_sequence(|parts| {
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

fn read_serial(serial: BERReader<'_, '_>) -> ASN1Result<Vec<u8>> {
    Ok(serial
        .read_tagged_der()?
        .value()
        .iter()
        .copied()
        .skip_while(|byte| *byte == 0)
        .collect())
}

fn read_name(name: BERReader<'_, '_>) -> ASN1Result<Name> {
    let attributes = read_attributes(name)?.into_iter().map(|(kind, value)| {
        let text = match value.tag() {
            TAG_BMPSTRING => String::from_utf16_lossy(&Vec::from_iter(
                value
                    .value()
                    .as_chunks()
                    .0
                    .iter()
                    .copied()
                    .map(u16::from_be_bytes),
            )),
            _ => String::from_utf8_lossy(value.value()).into_owned(),
        };
        (
            kind,
            Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase(),
        )
    });
    Ok(Name(attributes.collect()))
}

fn read_attributes(name: BERReader<'_, '_>) -> ASN1Result<Vec<(ObjectIdentifier, TaggedDerValue)>> {
    let sets = name.collect_sequence_of(|set| {
        set.collect_set_of(|attribute| {
            attribute.read_sequence(|parts| Ok((parts.next().read_oid()?, parts.next().read_tagged_der()?)))
        })
    })?;
    Ok(sets.concat())
}

fn skip_rest(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while parts.read_optional(|part| part.read_der())?.is_some() {}
    Ok(())
}

/// The serial number and the algorithm come first.
const ISSUER: usize = 2;
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;

/// The OID of the common name (X.520, `id-at-commonName`).
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];

#[cfg(test)]
mod tests {
    use super::*;

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, u8::try_from(content.len()).unwrap()], &content[..]].concat()
    }

    #[test]
    fn lists_without_extensions_have_the_same_content_in_any_version_and_string_type() {
        let time = der(0x17, &[b"260101000000Z"]);
        let entries = der(0x30, &[&der(0x30, &[&[2, 2, 0, 0x80], &time])]);
        for version in [&[][..], &[2, 1, 1]] {
            for text in [der(0x0c, &[b"ca"]), der(0x13, &[b"CA "]), der(0x1e, &[b"\0c\0a"])] {
                let name = der(0x30, &[&der(0x31, &[&der(0x30, &[&[6, 3, 0x55, 4, 3], &text])])]);
                let list = der(
                    0x30,
                    &[&der(0x30, &[version, &[0x30, 0], &name, &time, &entries])],
                );
                let (issuer, serials) = revocations(&list).unwrap();
                assert_eq!(
                    (issuer.to_string(), serials),
                    ("ca".to_owned(), [vec![0x80]].into())
                );
                assert_eq!(revocations(&list[..list.len() - 1]), None);
            }
        }
    }
}
