//! Parsers for configuration values with special formats: secrets, addresses, lists, durations and
//! log filters.

use std::fmt::{self, Display};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use quorate_base::types::StringOrNumber;

/// A secret string that must never appear in logs or errors.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps `text` as a secret.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret text. The caller must keep it out of logs and errors.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StringOrNumber::deserialize(deserializer).map(|text| Self(text.0))
    }
}

/// The address of a peer: a host name or IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct HostPort {
    /// A host name, or an IP address (IPv6 without brackets).
    pub host: String,
    /// The port, never 0.
    pub port: u16,
}

/// The error for text that is not a valid `host:port` address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{text}' is not a valid address: expected host:port, for example n2.example.org:9002 or \
     [::1]:9002"
)]
pub struct InvalidHostPort {
    /// The invalid text.
    pub text: String,
}

impl HostPort {
    /// Returns whether the host is the wildcard address `0.0.0.0` or `::`, which peers cannot
    /// connect to.
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    }
}

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, InvalidHostPort> {
        let text = text.trim();
        let fault = || InvalidHostPort { text: text.to_owned() };
        if let Ok(address) = text.parse::<SocketAddr>() {
            return match address.port() {
                0 => Err(fault()),
                port => Ok(Self { host: address.ip().to_string(), port }),
            };
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(fault)?;
        // Accept brackets around an IPv4 address, because templates use `[$(POD_IP)]:9002` without
        // knowing the IP version.
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = bracketed.filter(|inner| inner.parse::<Ipv4Addr>().is_ok()).unwrap_or(host);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
        match port.parse() {
            Ok(port) if port != 0 && !host.is_empty() && host.chars().all(is_allowed) => {
                Ok(Self { host: host.to_owned(), port })
            }
            _ => Err(fault()),
        }
    }
}

impl TryFrom<String> for HostPort {
    type Error = InvalidHostPort;

    fn try_from(text: String) -> Result<Self, InvalidHostPort> {
        text.parse()
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Deserializes a string or a number through the type's `FromStr` implementation.
pub(super) fn written<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    StringOrNumber::deserialize(deserializer)?.0.trim().parse().map_err(de::Error::custom)
}

/// Deserializes `true` or `false`, with or without quotes.
pub(crate) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    let flag = value.as_bool().or_else(|| value.as_str()?.trim().parse().ok());
    flag.ok_or_else(|| de::Error::custom("expected true or false"))
}

/// Deserializes a non-negative integer, with or without quotes.
pub(crate) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let StringOrNumber(text) = StringOrNumber::deserialize(deserializer)?;
    let fault = || format!("'{text}' is not an integer between 0 and {}", u32::MAX);
    text.trim().parse().map_err(|_| de::Error::custom(fault()))
}

/// Deserializes a list, or a string whose items are separated by commas, semicolons or white space,
/// as in an environment variable.
pub(crate) fn list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    struct Items<T>(std::marker::PhantomData<T>);

    impl<'de, T: FromStr<Err: Display>> Visitor<'de> for Items<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list such as [\"a\", \"b\"]")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<T>, E> {
            let listed = text.trim();
            let inner = listed.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
            inner
                .unwrap_or(listed)
                .split(|c: char| c.is_whitespace() || c == ',' || c == ';')
                .map(|item| item.trim_matches(['"', '\'']))
                .filter(|item| !item.is_empty())
                .map(|item| item.parse().map_err(E::custom))
                .collect()
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let mut found = Vec::new();
            while let Some(StringOrNumber(item)) = items.next_element()? {
                found.push(item.trim().parse().map_err(de::Error::custom)?);
            }
            Ok(found)
        }
    }

    deserializer.deserialize_any(Items(std::marker::PhantomData))
}

/// Returns whether `pattern` can match the `Origin` header, which has a scheme and no path.
pub(super) fn is_origin_pattern(pattern: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "*.-_:[]".contains(c);
    let is_name = |name: &str| !name.is_empty() && name.chars().all(is_allowed);
    match pattern.trim_end_matches('/').split_once("://") {
        Some((scheme, host)) => is_name(scheme) && is_name(host),
        None => pattern == "null" || (pattern.starts_with('*') && is_name(pattern)),
    }
}

/// Listen addresses: `127.0.0.1:9000`, `localhost:9000`, or `:9000` or `9000` for all addresses of
/// the machine.
pub(crate) mod listener {
    use std::net::{Ipv6Addr, UdpSocket};
    use std::sync::LazyLock;

    use super::{Deserialize, Deserializer, IpAddr, Ipv4Addr, SocketAddr, StringOrNumber, de};

    /// Returns the wildcard address for both IP versions. This address is `::`, on which the
    /// listeners also accept IPv4 connections. On a kernel without IPv6, it is `0.0.0.0`.
    pub(in crate::config) fn all_addresses() -> IpAddr {
        static HAS_IPV6: LazyLock<bool> =
            LazyLock::new(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok());
        if *HAS_IPV6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
    }

    /// Parses a listen address.
    ///
    /// # Errors
    /// Returns a message that describes the accepted formats.
    pub(in crate::config) fn parse(text: &str) -> Result<SocketAddr, String> {
        let text = text.trim();
        if let Ok(address) = text.parse() {
            return Ok(address);
        }
        let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
        let host = match host {
            "" | "*" => Some(all_addresses()),
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            _ => None,
        };
        host.zip(port.parse().ok()).map(SocketAddr::from).ok_or_else(|| {
            format!(
                "'{text}' is not a valid listen address: expected a local IP address and a port, \
                 for example 127.0.0.1:9000, or :9000 for all addresses"
            )
        })
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<SocketAddr, D::Error> {
        parse(&StringOrNumber::deserialize(deserializer)?.0).map_err(de::Error::custom)
    }

    pub(crate) fn optional<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<SocketAddr>, D::Error> {
        deserialize(deserializer).map(Some)
    }
}

/// Durations, which the configuration rounds down to milliseconds.
pub(crate) mod duration {
    use std::time::Duration;

    use quorate_base::types::parse_duration;

    use super::{Deserialize, Deserializer, StringOrNumber, de};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Duration, D::Error> {
        let StringOrNumber(text) = StringOrNumber::deserialize(deserializer)?;
        let exact = parse_duration(&text).map_err(de::Error::custom)?;
        // Zero disables many settings, so no other value may be rounded to it.
        if exact.as_millis() == 0 && !exact.is_zero() {
            return Err(de::Error::custom(format!("'{text}' is too short: use 0 or at least 1ms")));
        }
        Ok(Duration::new(exact.as_secs(), exact.subsec_millis() * 1_000_000))
    }
}

/// Log filters: `tracing` directives, which may also use the level names of other logging systems.
pub(super) mod log_filter {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::filter::LevelFilter;

    use super::{Deserialize, Deserializer, StringOrNumber};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<String, D::Error> {
        let text = StringOrNumber::deserialize(deserializer)?.0;
        let directives = text.split(',').map(|directive| {
            let (target, level) = match directive.rsplit_once('=') {
                Some((target, level)) => (format!("{}=", target.trim()), level),
                None => (String::new(), directive),
            };
            let level = level.trim();
            let known = match level.to_ascii_lowercase().as_str() {
                "warning" => "warn",
                "err" | "fatal" | "critical" => "error",
                "notice" | "information" => "info",
                "verbose" => "debug",
                "none" | "silent" => "off",
                _ => level,
            };
            target + known
        });
        Ok(directives.collect::<Vec<_>>().join(","))
    }

    /// Returns the reason why `filter` is invalid, or `None` if it is valid.
    pub(in crate::config) fn fault(filter: &str) -> Option<String> {
        if let Err(error) = EnvFilter::try_new(filter) {
            return Some(error.to_string());
        }
        // `tracing` treats an unknown level as a target name, so a misspelled level would match
        // nothing.
        let applies_to_quorate = |directive: &str| {
            let directive = directive.trim();
            directive.parse::<LevelFilter>().is_ok()
                || directive.starts_with('[')
                || directive.starts_with("quorate")
        };
        let reason = "would disable all logging: start with error, warn, info, debug or trace, optionally \
             followed by per-module levels, for example info,quorate::net=debug";
        (!filter.split(',').any(applies_to_quorate)).then(|| format!("'{filter}' {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{HostPort, Secret, listener};

    #[test]
    fn bare_port_listens_on_all_addresses() {
        let all = std::net::SocketAddr::new(listener::all_addresses(), 9000).to_string();
        for (text, address) in [
            ("9000", all.as_str()),
            (":9000", all.as_str()),
            ("*:9000", all.as_str()),
            ("0.0.0.0:9000", "0.0.0.0:9000"),
            ("localhost:9000", "127.0.0.1:9000"),
            ("[::1]:9000 ", "[::1]:9000"),
        ] {
            assert_eq!(listener::parse(text).unwrap().to_string(), address, "{text}");
        }
        for text in ["", "127.0.0.1", "n1.example.org:9000", "http://127.0.0.1:9000", ":99999"] {
            assert!(listener::parse(text).unwrap_err().contains("IP address"), "{text}");
        }
    }

    #[test]
    fn a_peer_has_a_host_and_a_port() {
        let named: HostPort = "n2.example.org:9002".parse().unwrap();
        let ipv6: HostPort = "[::1]:9002".parse().unwrap();

        assert_eq!((named.host.as_str(), named.port), ("n2.example.org", 9002));
        assert_eq!(ipv6.to_string(), "[::1]:9002");
        assert!("n2".parse::<HostPort>().is_err());
        assert!("n2:0".parse::<HostPort>().is_err());
        assert!("http://n2:9002".parse::<HostPort>().is_err());
        assert!("0.0.0.0:9002".parse::<HostPort>().unwrap().is_unspecified());
    }

    #[test]
    fn secret_is_redacted_in_debug_output() {
        assert_eq!(format!("{:?}", Secret::new("hush")), "Secret(..)");
    }
}
