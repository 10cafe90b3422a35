//! The URL of a target, which may contain a password.
//!
//! # Invariants
//! 1. Only [`TargetUrl::expose`], [`TargetUrl::password`] and serialization reveal a secret. Neither
//!    `Display`, `Debug` nor a parse error does.
//! 2. A parsed URL has at least one host, and only the query parameters that its scheme defines.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use quorate_network::signature::percent;

/// The maximum length of a URL, in bytes.
const URL_BYTES_MAX: usize = 4096;

/// The text that replaces a secret.
const HIDDEN: &str = "***";

/// The protocol that a URL's scheme selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP, for webhooks and S3 endpoints.
    Http,
    /// The Kafka protocol.
    Kafka,
    /// The NATS client protocol.
    Nats,
    /// AMQP 0-9-1.
    Amqp,
}

/// Each scheme, with its protocol, its use of TLS and its default port.
const SCHEMES: [(&str, Protocol, bool, u16); 9] = [
    ("http", Protocol::Http, false, 80),
    ("https", Protocol::Http, true, 443),
    ("kafka", Protocol::Kafka, false, 9092),
    ("kafka+tls", Protocol::Kafka, true, 9093),
    ("nats", Protocol::Nats, false, 4222),
    ("nats+tls", Protocol::Nats, true, 4222),
    ("amqp", Protocol::Amqp, false, 5672),
    ("amqps", Protocol::Amqp, true, 5671),
    ("amqp+tls", Protocol::Amqp, true, 5671),
];

impl Protocol {
    const fn example(self) -> &'static str {
        match self {
            Self::Http => "https://HOST[:PORT]/PATH",
            Self::Kafka => "kafka://[USER:PASSWORD@]HOST:9092[,HOST:9092]/TOPIC",
            Self::Nats => "nats://[USER:PASSWORD@]HOST:4222[,HOST:4222]/SUBJECT",
            Self::Amqp => {
                "amqp://USER:PASSWORD@HOST:5672/VHOST?queue=QUEUE, or end it with \
                 ?exchange=EXCHANGE&routing_key=KEY"
            }
        }
    }

    /// Returns the query parameters of a broker, each with its values if they are restricted.
    const fn parameters(self) -> &'static [(&'static str, &'static [&'static str])] {
        match self {
            Self::Http => &[],
            Self::Kafka => {
                &[("topic", &[]), ("sasl", &["plain", "scram-sha-256", "scram-sha-512"])]
            }
            Self::Nats => &[("subject", &[]), ("jetstream", &["auto", "on", "off"])],
            Self::Amqp => &[("exchange", &[]), ("routing_key", &[]), ("queue", &[])],
        }
    }
}

/// The error for a string that is not a valid target URL. It never quotes the URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the target URL is invalid: {0}")]
pub struct InvalidTargetUrl(String);

/// The address of a webhook, an S3 endpoint or a broker.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TargetUrl {
    text: String,
    scheme: String,
    protocol: Protocol,
    is_encrypted: bool,
    user: Option<String>,
    password: Option<String>,
    /// The hosts and ports as they were written.
    authority: String,
    servers: Vec<(String, u16)>,
    /// The encoded path, which is empty or starts with a slash.
    path: String,
    /// The encoded query, without the question mark.
    query: String,
}

impl TargetUrl {
    /// Returns the URL as the operator wrote it, including any password.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.text
    }

    /// Returns the URL without its user and password. The path and the query of a webhook may
    /// still be secret.
    #[must_use]
    pub fn without_credentials(&self) -> String {
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}://{}{}{separator}{}", self.scheme, self.authority, self.path, self.query)
    }

    /// Returns the protocol.
    #[must_use]
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Returns whether connections use TLS.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Returns the decoded user name. Without a password, it may be a secret token.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the decoded password.
    #[must_use]
    pub fn password(&self) -> Option<&str> {
        self.password.as_deref()
    }

    /// Returns the hosts and ports. An IPv6 address keeps its brackets.
    #[must_use]
    pub fn servers(&self) -> &[(String, u16)] {
        &self.servers
    }

    /// Returns whether the URL has a query.
    #[must_use]
    pub const fn has_query(&self) -> bool {
        !self.query.is_empty()
    }

    /// Returns the decoded value of a query parameter.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<String> {
        self.pairs().find(|pair| pair.0 == name).and_then(|pair| percent::decode(pair.1).ok())
    }

    /// Returns the Kafka topic, the NATS subject or the AMQP virtual host, which may be empty.
    #[must_use]
    pub fn resource(&self) -> String {
        let path = || percent::decode(self.path.get(1..).unwrap_or_default()).unwrap_or_default();
        self.parameter("topic").or_else(|| self.parameter("subject")).unwrap_or_else(path)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    /// Checks the query parameters of a broker.
    fn check_parameters(&self) -> Result<(), String> {
        let known = self.protocol.parameters();
        for (name, value) in self.pairs() {
            let Some((name, values)) = known.iter().find(|it| it.0 == name) else {
                let names: Vec<&str> = known.iter().map(|it| it.0).collect();
                return Err(format!("its query may contain only {}", names.join(", ")));
            };
            if !values.is_empty() && !values.contains(&value) {
                return Err(format!("'{name}' must be one of {}", values.join(", ")));
            }
            if self.pairs().filter(|pair| pair.0 == *name).count() > 1 {
                return Err(format!("it repeats '{name}'"));
            }
            percent::decode(value).map_err(|_| format!("'{name}' has an invalid % escape"))?;
        }
        Ok(())
    }

    /// Checks the rules of the URL's protocol.
    fn check(&self) -> Result<(), String> {
        let require = |holds: bool, problem: &str| holds.then_some(()).ok_or(problem.to_owned());
        let is_single = matches!(self.protocol, Protocol::Http | Protocol::Amqp);
        require(!is_single || self.servers.len() == 1, "it must have exactly one host")?;
        if self.protocol == Protocol::Http {
            let is_valid = self.without_credentials().parse::<http::Uri>().is_ok();
            return require(is_valid, "its path or query contains an invalid character");
        }
        self.check_parameters()?;
        require(percent::decode(&self.path).is_ok(), "its path has an invalid % escape")?;
        let (resource, has) = (self.resource(), |name: &str| self.parameter(name).is_some());
        let is_repeated = self.path.len() > 1 && (has("topic") || has("subject"));
        require(!is_repeated, "it names the destination in both its path and its query")?;
        match self.protocol {
            Protocol::Kafka => {
                let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
                require(!resource.is_empty(), "it names no topic")?;
                let is_valid = resource.len() <= 249 && resource.bytes().all(is_legal);
                require(is_valid, "a topic has up to 249 letters, digits, '.', '_' and '-'")?;
                let needs_password = self.user.is_some() || has("sasl");
                require(!needs_password || self.password.is_some(), "SASL needs USER:PASSWORD")
            }
            Protocol::Nats => {
                let is_token = |token: &str| {
                    !matches!(token, "" | "*" | ">")
                        && !token.contains(|c: char| c.is_whitespace() || c.is_control())
                };
                require(!resource.is_empty(), "it names no subject")?;
                let is_valid = resource.split('.').all(is_token);
                require(is_valid, "a subject must have no wildcard, space or empty token")
            }
            Protocol::Amqp | Protocol::Http => {
                let is_routed = has("exchange") || has("routing_key");
                require(is_routed || has("queue"), "it names neither a queue nor an exchange")?;
                require(!(is_routed && has("queue")), "'queue' excludes the other parameters")?;
                let values = self.pairs().filter_map(|pair| percent::decode(pair.1).ok());
                let is_short = values.chain([resource]).all(|value| value.len() <= 255);
                require(is_short, "AMQP names have at most 255 bytes")
            }
        }
    }
}

/// Splits `HOST[:PORT]`.
fn parse_server(server: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (server, default_port),
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            !host.is_empty() && host.bytes().all(is_legal)
        }
    };
    is_valid.then(|| (host.to_owned(), port))
}

impl FromStr for TargetUrl {
    type Err = InvalidTargetUrl;

    fn from_str(text: &str) -> Result<Self, InvalidTargetUrl> {
        let (name, rest) = text.split_once("://").unwrap_or_default();
        let found = SCHEMES.into_iter().find(|scheme| scheme.0.eq_ignore_ascii_case(name));
        let (scheme, protocol, is_encrypted, port) = found.ok_or_else(|| {
            let names = SCHEMES.map(|scheme| format!("{}://", scheme.0));
            InvalidTargetUrl(format!("it must start with one of {}", names.join(", ")))
        })?;
        let invalid =
            |problem: &str| InvalidTargetUrl(format!("{problem}; use {}", protocol.example()));
        let is_legal = |byte: u8| byte.is_ascii_graphic() && byte != b'#';
        if text.len() > URL_BYTES_MAX || !text.bytes().all(is_legal) {
            return Err(invalid("it is too long, or has a character that must be percent-encoded"));
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = match login.split_once(':') {
            Some((user, password)) => (Some(user), Some(password)),
            None => (Some(login).filter(|user| !user.is_empty()), None),
        };
        let decode = |part: Option<&str>| {
            let decoded = part.map(percent::decode).transpose();
            decoded.map_err(|_| invalid("its user or password has an invalid % escape"))
        };
        let servers: Option<_> = authority.split(',').map(|it| parse_server(it, port)).collect();
        let url = Self {
            text: text.to_owned(),
            scheme: scheme.to_owned(),
            protocol,
            is_encrypted,
            user: decode(user)?,
            password: decode(password)?,
            authority: authority.to_owned(),
            servers: servers.ok_or_else(|| {
                invalid("its host or port is invalid, or its password is not percent-encoded")
            })?,
            path: path.to_owned(),
            query: query.to_owned(),
        };
        url.check().map_err(|problem| invalid(&problem))?;
        Ok(url)
    }
}

impl TryFrom<String> for TargetUrl {
    type Error = InvalidTargetUrl;

    fn try_from(text: String) -> Result<Self, InvalidTargetUrl> {
        text.parse()
    }
}

impl From<TargetUrl> for String {
    fn from(url: TargetUrl) -> Self {
        url.text
    }
}

/// Shows the URL without its password and its token. It also hides the path and the query of an HTTP
/// URL, because many webhooks have their token there.
impl fmt::Display for TargetUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.scheme)?;
        match (&self.user, &self.password) {
            (Some(user), Some(password)) if !password.is_empty() => {
                write!(f, "{}:{HIDDEN}@", percent::encode_path(user))?;
            }
            (Some(_), _) => write!(f, "{HIDDEN}@")?,
            (None, _) => {}
        }
        match self.protocol {
            Protocol::Http if self.path.len() > 1 => write!(f, "{}/{HIDDEN}", self.authority)?,
            _ => write!(f, "{}{}", self.authority, self.path)?,
        }
        match self.protocol {
            _ if self.query.is_empty() => Ok(()),
            Protocol::Http => write!(f, "?{HIDDEN}"),
            _ => write!(f, "?{}", self.query),
        }
    }
}

impl fmt::Debug for TargetUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
