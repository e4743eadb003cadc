//! Families of IP addresses. Each has an EndpointSlice of its own. Pure.

use std::net::IpAddr;

/// A family of IP addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IpFamily {
    #[default]
    V4,
    V6,
}

impl IpFamily {
    /// The family of an IP address without brackets. Anything else counts as IPv4, which nearly all clusters
    /// prefer.
    pub(crate) fn of(address: Option<&str>) -> Self {
        match address.map(str::parse) {
            Some(Ok(IpAddr::V6(_))) => Self::V6,
            _ => Self::V4,
        }
    }

    /// The Kubernetes name of the IP family, which is also an EndpointSlice's `addressType`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }

    /// Whether an address is of this family.
    pub(crate) fn has(self, address: &str) -> bool {
        address
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_ipv4() == (self == Self::V4))
    }
}
