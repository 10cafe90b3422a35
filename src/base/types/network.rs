//! IP networks in CIDR notation.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Deserializer};

/// An IP network, written as `10.1.0.0/16`, `2001:db8::/32` or a single address such as `10.1.2.3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

/// Error from parsing an IP network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{text}' is not a valid IP address or CIDR range: use a value such as 10.1.2.3, 10.1.0.0/16 \
     or 2001:db8::/32"
)]
pub struct ParseNetworkError {
    /// The rejected input.
    pub text: String,
}

impl Network {
    /// Returns whether the network contains `other`. An IPv6 network never contains an IPv4
    /// address.
    #[must_use]
    pub fn has(&self, other: IpAddr) -> bool {
        match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                let different = u64::from(own.to_bits() ^ other.to_bits());
                different >> (32 - self.bits) == 0
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                let different = own.to_bits() ^ other.to_bits();
                different.checked_shr(128 - self.bits).unwrap_or_default() == 0
            }
            _ => false,
        }
    }

    /// Returns whether AWS considers the range non-public: its prefix is at least /8 for IPv4 or
    /// /32 for IPv6.
    #[must_use]
    pub fn is_narrow(&self) -> bool {
        match self.address {
            IpAddr::V4(_) => self.bits >= 8,
            IpAddr::V6(_) => self.bits >= 32,
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        let read = || {
            let (address, bits) = match text.split_once('/') {
                Some((address, bits)) => (address, Some(bits.parse().ok()?)),
                None => (text, None),
            };
            let address: IpAddr = address.parse().ok()?;
            let bits_max = if address.is_ipv4() { 32 } else { 128 };
            let bits = bits.unwrap_or(bits_max);
            (bits <= bits_max).then_some(Self { address, bits })
        };
        read().ok_or_else(|| ParseNetworkError { text: text.to_owned() })
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
