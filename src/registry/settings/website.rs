//! The static website configuration of a bucket (S3 user guide, "Hosting a static website").

use std::fmt;

use serde::{Deserialize, Serialize};

/// The way in which the website listener serves a bucket (`WebsiteConfiguration`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Website {
    /// Every request is redirected to the same path on another host.
    RedirectAll {
        /// The target host, with an optional port.
        host: String,
        /// The target protocol, or `None` for the protocol of the request.
        protocol: Option<WebsiteProtocol>,
    },
    /// The bucket's objects are served.
    Objects(WebsiteDocuments),
}

/// The documents and routing rules of a website that serves objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebsiteDocuments {
    /// The name that is appended to a path that ends with a slash, such as `index.html`.
    pub index_suffix: String,
    /// The key of the page for 403 and 404 responses.
    pub error_key: Option<String>,
    /// The redirect rules. The first matching rule applies.
    pub rules: Vec<RoutingRule>,
}

/// The protocol of a redirect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebsiteProtocol {
    /// Plain HTTP.
    Http,
    /// HTTP over TLS.
    Https,
}

impl WebsiteProtocol {
    /// Returns the URL scheme.
    #[must_use]
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// A conditional redirect (`RoutingRule`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutingRule {
    /// The prefix that the requested key must have, or `None` for any key.
    pub key_prefix: Option<String>,
    /// The status with which the request must have failed. A rule without a status applies before
    /// the object is read.
    pub error_status: Option<u16>,
    /// The target host, or `None` for the host of the request.
    pub host: Option<String>,
    /// The target protocol, or `None` for the protocol of the request.
    pub protocol: Option<WebsiteProtocol>,
    /// The change to the key, or `None` to retain the key.
    pub replacement: Option<KeyReplacement>,
    /// The status of the redirect. The default is 301.
    pub redirect_status: Option<u16>,
}

/// The change that a routing rule makes to the requested key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyReplacement {
    /// The text that replaces the rule's prefix (`ReplaceKeyPrefixWith`).
    Prefix(String),
    /// The text that replaces the whole key (`ReplaceKeyWith`).
    Key(String),
}

impl WebsiteDocuments {
    /// Returns the first rule for `key`. `error_status` is `None` before the object is read.
    #[must_use]
    pub fn rule_for(&self, key: &str, error_status: Option<u16>) -> Option<&RoutingRule> {
        self.rules.iter().find(|rule| {
            rule.error_status == error_status
                && key.starts_with(rule.key_prefix.as_deref().unwrap_or_default())
        })
    }
}

impl fmt::Display for Website {
    /// Writes a one-line summary. Keys are quoted, because they may contain control characters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let documents = match self {
            Self::RedirectAll { host, protocol: None } => return write!(f, "redirects to {host}"),
            Self::RedirectAll { host, protocol: Some(protocol) } => {
                return write!(f, "redirects to {}://{host}", protocol.scheme());
            }
            Self::Objects(documents) => documents,
        };
        write!(f, "index document {:?}", documents.index_suffix)?;
        if let Some(key) = &documents.error_key {
            write!(f, ", error document {key:?}")?;
        }
        match documents.rules.len() {
            0 => Ok(()),
            1 => f.write_str(", 1 routing rule"),
            count => write!(f, ", {count} routing rules"),
        }
    }
}
