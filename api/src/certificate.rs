//! Parses the validity period of an X.509 certificate. Does no I/O.

/// A certificate's validity period, in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Start of the validity period (`notBefore`).
    pub from: i64,
    /// End of the validity period (`notAfter`), exclusive.
    pub until: i64,
}

impl Validity {
    /// Parses the validity of a DER-encoded X.509 certificate (RFC 5280 §4.1); `None` if it is malformed.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        base::parse::x509::validity(certificate).map(|period| Self {
            from: period.start,
            until: period.end,
        })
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
