//! IP networks in CIDR notation.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// An IP network, written as `10.1.0.0/16`, `2001:db8::/32` or a single address such as `10.1.2.3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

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
        self.0.contains(&other)
    }

    /// Returns whether AWS considers the range non-public: its prefix is at least /8 for IPv4 or
    /// /32 for IPv6.
    #[must_use]
    pub fn is_narrow(&self) -> bool {
        self.0.prefix_len() >= self.0.max_prefix_len() / 4
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        let network = match text.split_once('/') {
            // Stored policies can have prefix lengths such as `008`, which `IpNet` does not parse.
            Some((address, bits)) => (address.parse().ok().zip(bits.parse().ok()))
                .and_then(|(address, bits)| IpNet::new(address, bits).ok()),
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        network.map(Self).ok_or_else(|| ParseNetworkError { text: text.to_owned() })
    }
}
