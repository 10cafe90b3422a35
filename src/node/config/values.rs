//! Values of configuration keys that have a form of their own.

use std::fmt::{self, Display};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::types::Written;

/// Text that must not be seen: not in logs, not in errors.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Takes `text` as a secret.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text. Keep it out of logs and errors.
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
        Written::deserialize(deserializer).map(|written| Self(written.0))
    }
}

/// Where a peer is reached: a host name or IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct HostPort {
    /// A name to be resolved, or an IP address (IPv6 without brackets).
    pub host: String,
    /// The port, never 0.
    pub port: u16,
}

/// Text that is no host and port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is no address: write host:port, for instance n2.example.org:9002 or [::1]:9002")]
pub struct InvalidHostPort {
    /// What was given.
    pub text: String,
}

impl HostPort {
    /// Whether the host is `0.0.0.0` or `::`, where nobody can be reached.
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
        // Templates write `[$(POD_IP)]:9002` without knowing the IP version.
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = bracketed.filter(|inner| inner.parse::<Ipv4Addr>().is_ok()).unwrap_or(host);
        let legal = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
        match port.parse() {
            Ok(port) if port != 0 && !host.is_empty() && host.chars().all(legal) => {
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

/// A value that its own type reads from text, from text or a number.
pub(super) fn written<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    Written::deserialize(deserializer)?.0.trim().parse().map_err(de::Error::custom)
}

/// `true` or `false`, with or without quotes.
pub(super) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let written = toml::Value::deserialize(deserializer)?;
    let flag = written.as_bool().or_else(|| written.as_str()?.trim().parse().ok());
    flag.ok_or_else(|| de::Error::custom("it is neither true nor false"))
}

/// A whole number, with or without quotes.
pub(super) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let Written(text) = Written::deserialize(deserializer)?;
    let fault = || format!("'{text}' is no whole number up to {}", u32::MAX);
    text.trim().parse().map_err(|_| de::Error::custom(fault()))
}

/// A list; or text that holds one, with commas or blanks between its items, as variables do.
pub(super) fn list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    struct Items<T>(std::marker::PhantomData<T>);

    impl<'de, T: FromStr<Err: Display>> Visitor<'de> for Items<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list, for instance [\"a\", \"b\"]")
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
            while let Some(Written(item)) = items.next_element()? {
                found.push(item.trim().parse().map_err(de::Error::custom)?);
            }
            Ok(found)
        }
    }

    deserializer.deserialize_any(Items(std::marker::PhantomData))
}

/// Addresses that this node listens on: `127.0.0.1:9000`, `localhost:9000`, and `:9000` or `9000` for all
/// addresses of the machine.
pub(super) mod listener {
    use std::net::{Ipv6Addr, UdpSocket};
    use std::sync::LazyLock;

    use super::{Deserialize, Deserializer, IpAddr, Ipv4Addr, SocketAddr, Written, de};

    /// The wildcard address for both IP versions: `::`, which the listeners also open for IPv4, or `0.0.0.0` on a
    /// kernel without IPv6.
    pub(in crate::node::config) fn all_addresses() -> IpAddr {
        static HAS_IPV6: LazyLock<bool> =
            LazyLock::new(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok());
        if *HAS_IPV6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
    }

    /// The address that `text` names.
    ///
    /// # Errors
    /// A sentence that says what to write.
    pub(in crate::node::config) fn parse(text: &str) -> Result<SocketAddr, String> {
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
                "'{text}' is nothing to listen on: write an IP address of this machine and a port, \
                 for instance 127.0.0.1:9000, or :9000 for all its addresses"
            )
        })
    }

    pub(in crate::node::config) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<SocketAddr, D::Error> {
        parse(&Written::deserialize(deserializer)?.0).map_err(de::Error::custom)
    }

    pub(in crate::node::config) fn optional<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<SocketAddr>, D::Error> {
        deserialize(deserializer).map(Some)
    }
}

/// Durations as people write them: `250ms`, `5s`, `1h30m`, `7 days`; a number alone is seconds.
pub(super) mod duration {
    use std::time::Duration;

    use crate::types::times;

    use super::{Deserialize, Deserializer, Written, de};

    /// The duration that `text` names.
    ///
    /// # Errors
    /// A sentence that says what to write.
    pub fn parse(text: &str) -> Result<Duration, String> {
        let fault = || {
            format!("'{text}' is no duration: write for instance 250ms, 5s, 5min, 1h30m or 7 days")
        };
        let mut rest = text.trim();
        if let Some(millis) = times(rest, 1_000) {
            return Ok(Duration::from_millis(millis));
        }
        let mut millis = 0_u64;
        while !rest.is_empty() {
            let unit_at = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(fault)?;
            let (number, after) = rest.split_at(unit_at);
            let after = after.trim_start();
            let end = after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len());
            let (unit, next) = after.split_at(end);
            let part = unit_of(unit).and_then(|unit| times(number, unit)).ok_or_else(fault)?;
            millis = millis.checked_add(part).ok_or_else(fault)?;
            rest = next.trim_start();
        }
        match text.trim().is_empty() {
            true => Err(fault()),
            false => Ok(Duration::from_millis(millis)),
        }
    }

    /// How many milliseconds a unit has. `M` is none: systemd means a month by it.
    fn unit_of(unit: &str) -> Option<u64> {
        if unit == "M" {
            return None;
        }
        Some(match unit.to_ascii_lowercase().as_str() {
            "ms" | "msec" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            "w" | "week" | "weeks" => 7 * 86_400_000,
            _ => return None,
        })
    }

    /// `duration` in the same form, exactly.
    pub(in crate::node::config) fn shown(duration: Duration) -> String {
        let mut rest = duration.as_millis();
        let mut text = String::new();
        for (unit, millis) in
            [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)]
        {
            if rest >= millis {
                text += &format!("{}{unit}", rest / millis);
                rest %= millis;
            }
        }
        match text.is_empty() {
            true => "0s".to_owned(),
            false => text,
        }
    }

    pub(in crate::node::config) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Duration, D::Error> {
        parse(&Written::deserialize(deserializer)?.0).map_err(de::Error::custom)
    }
}

/// Which log lines are written: directives of `tracing`, and the levels as other programs call them.
pub(super) mod log_filter {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::filter::LevelFilter;

    use super::{Deserialize, Deserializer, Written};

    pub(in crate::node::config) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<String, D::Error> {
        let written = Written::deserialize(deserializer)?.0;
        let directives = written.split(',').map(|directive| {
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

    /// Why `filter` cannot be meant; `None` if it can.
    pub(in crate::node::config) fn fault(filter: &str) -> Option<String> {
        if let Err(error) = EnvFilter::try_new(filter) {
            return Some(error.to_string());
        }
        // A word that is no level is taken for a part of a program, of which there may be none.
        let concerns_us = |directive: &str| {
            let directive = directive.trim();
            directive.parse::<LevelFilter>().is_ok()
                || directive.starts_with('[')
                || directive.starts_with("quorate")
        };
        let reason = "would silence everything: write error, warn, info, debug or trace, and parts \
            after it, for instance info,quorate::net=debug";
        (!filter.split(',').any(concerns_us)).then(|| format!("'{filter}' {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{HostPort, Secret, duration, listener};

    #[test]
    fn durations_are_read_as_people_write_them() {
        for (text, seconds) in [
            ("5s", 5),
            ("60", 60),
            ("0", 0),
            ("1h30m", 5_400),
            ("1 day", 86_400),
            ("2 hours 5 min", 7_500),
            ("1.5h", 5_400),
            ("24H", 86_400),
        ] {
            assert_eq!(duration::parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(duration::parse("250ms"), Ok(Duration::from_millis(250)));
        for text in ["", " ", "-1s", "soon", "5M", "1h30", "h", "1,5h", "99999999999999999999d"] {
            assert!(duration::parse(text).unwrap_err().contains("write for instance"), "{text}");
        }
    }

    #[test]
    fn durations_are_shown_as_they_are_read() {
        for text in ["0s", "250ms", "1h30m", "14d", "1m1s1ms"] {
            assert_eq!(duration::shown(duration::parse(text).unwrap()), text);
        }
    }

    #[test]
    fn a_port_alone_is_served_on_all_addresses() {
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
        let six: HostPort = "[::1]:9002".parse().unwrap();

        assert_eq!((named.host.as_str(), named.port), ("n2.example.org", 9002));
        assert_eq!(six.to_string(), "[::1]:9002");
        assert!("n2".parse::<HostPort>().is_err());
        assert!("n2:0".parse::<HostPort>().is_err());
        assert!("http://n2:9002".parse::<HostPort>().is_err());
        assert!("0.0.0.0:9002".parse::<HostPort>().unwrap().is_unspecified());
    }

    #[test]
    fn a_secret_does_not_show() {
        assert_eq!(format!("{:?}", Secret::new("hush")), "Secret(..)");
    }
}
