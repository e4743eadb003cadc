//! Reads fields of an X.509 certificate or revocation list in DER (RFC 5280 §4.1, §5.1). It verifies nothing.

use std::collections::BTreeSet;
use std::ops::Range;

use x509_parser::asn1_rs::Tag;
use x509_parser::nom::Parser as _;
use x509_parser::prelude::{X509Certificate, X509CertificateParser, X509Name, parse_x509_crl};

/// The validity period, in Unix seconds; `None` if the certificate is malformed.
#[must_use]
pub fn validity(certificate: &[u8]) -> Option<Range<i64>> {
    let certificate = parse(certificate)?;
    let period = certificate.validity();
    Some(period.not_before.timestamp()..period.not_after.timestamp())
}

/// The subject's last common name; `None` if it has none, or the certificate is malformed.
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let certificate = parse(certificate)?;
    let name = certificate.subject().iter_common_name().last()?;
    // All string types that CAs use today are UTF-8 or a subset of it.
    String::from_utf8(name.as_slice().to_vec()).ok()
}

/// A distinguished name. Two are equal whatever their string types, letter case and spacing (RFC 5280 §7.1), and
/// whatever the order of their attributes, which Go changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name(BTreeSet<(Vec<u64>, String)>);

impl Name {
    fn of(name: &X509Name<'_>) -> Option<Self> {
        let attributes = name.iter_attributes().map(|attribute| {
            let bytes = attribute.as_slice();
            let text = match attribute.attr_value().tag() {
                Tag::BmpString => {
                    let units = bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes);
                    String::from_utf16_lossy(&Vec::from_iter(units))
                }
                _ => String::from_utf8_lossy(bytes).into_owned(),
            };
            let folded = Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();
            Some((attribute.attr_type().iter()?.collect(), folded))
        });
        attributes.collect::<Option<_>>().map(Self)
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(|(_, value)| value.as_str())).join(", "))
    }
}

/// A certificate's subject; `None` if it is malformed.
#[must_use]
pub fn subject(certificate: &[u8]) -> Option<Name> {
    Name::of(parse(certificate)?.subject())
}

/// A certificate's issuer, and its serial number without leading zeros; `None` if it is malformed.
#[must_use]
pub fn issuer_and_serial(certificate: &[u8]) -> Option<(Name, Vec<u8>)> {
    let certificate = parse(certificate)?;
    Some((Name::of(certificate.issuer())?, serial(certificate.raw_serial())))
}

/// The issuer of a revocation list of any version, and the serial numbers in it; `None` if it is malformed.
#[must_use]
pub fn revocations(list: &[u8]) -> Option<(Name, BTreeSet<Vec<u8>>)> {
    let (rest, list) = parse_x509_crl(list).ok()?;
    let serials = list
        .iter_revoked_certificates()
        .map(|entry| serial(entry.raw_serial()));
    // An editor may append a line ending, which etcd accepts. Anything else could be a second list.
    let issuer = Name::of(list.issuer()).filter(|_| rest.trim_ascii().is_empty())?;
    Some((issuer, serials.collect()))
}

fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (rest, certificate) = parser.parse(certificate).ok()?;
    rest.is_empty().then_some(certificate)
}

fn serial(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().copied().skip_while(|byte| *byte == 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, u8::try_from(content.len()).unwrap()], &content[..]].concat()
    }

    /// A list with one entry, whose issuer has the common name `text`.
    fn list(version: &[u8], text: &[u8], revoked_at: &[u8]) -> Vec<u8> {
        let algorithm = der(0x30, &[&[6, 3, 0x2b, 0x65, 0x70]]);
        let name = der(0x30, &[&der(0x31, &[&der(0x30, &[&[6, 3, 0x55, 4, 3], text])])]);
        let entries = der(
            0x30,
            &[&der(0x30, &[&[2, 2, 0, 0x80], &der(0x17, &[revoked_at])])],
        );
        let signed = der(0x30, &[version, &algorithm, &name, &der(0x17, &[TIME]), &entries]);
        der(0x30, &[&signed, &algorithm, &[3, 1, 0]])
    }

    const TIME: &[u8] = b"260101000000Z";

    #[test]
    fn lists_without_extensions_have_the_same_content_in_any_version_and_string_type() {
        for version in [&[][..], &[2, 1, 1]] {
            for text in [der(0x0c, &[b"ca"]), der(0x13, &[b"CA "]), der(0x1e, &[b"\0c\0a"])] {
                let (issuer, serials) = revocations(&list(version, &text, TIME)).unwrap();
                assert_eq!(
                    (issuer.to_string(), serials),
                    ("ca".to_owned(), [vec![0x80]].into())
                );
            }
        }
    }

    #[test]
    fn no_part_of_a_list_is_skipped_but_a_line_ending() {
        let text = der(0x0c, &[b"ca"]);
        let whole = list(&[], &text, TIME);
        assert!(revocations(&[&whole[..], b"\r\n"].concat()).is_some());
        for invalid in [
            &whole[..whole.len() - 1],
            &whole.repeat(2),
            &list(&[], &text, b"never"),
        ] {
            assert_eq!(revocations(invalid), None);
        }
    }
}
