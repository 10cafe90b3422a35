//! The `[website]` section of the configuration.

use std::net::SocketAddr;

use serde::Deserialize;

use super::check::Fault;
use super::values::{list, listener};

/// The `[website]` section: the listeners that serve buckets as static websites.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Website {
    /// The HTTP listen address. The listener is disabled if it is not set.
    #[serde(deserialize_with = "listener::optional")]
    pub listen: Option<SocketAddr>,
    /// The HTTPS listen address, which uses the certificate of `[s3]`. The listener is disabled if it
    /// is not set.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// Domains under which `bucket.domain` addresses the website of a bucket.
    #[serde(deserialize_with = "list")]
    pub root_domains: Vec<String>,
}

impl Website {
    /// Returns the invalid values of this section.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let is_malformed = |domain: &&String| {
            domain.is_empty() || domain.starts_with('.') || domain.contains([':', '/', '*', ' '])
        };
        let malformed = self.root_domains.iter().filter(is_malformed);
        let mut reasons: Vec<String> = malformed
            .map(|domain| format!("'{domain}' must be a domain without scheme, port or '*'"))
            .collect();
        if !self.root_domains.is_empty() && self.listen.or(self.tls_listen).is_none() {
            let reason = "is unused, because no website listener is configured: set website.listen";
            reasons.push(reason.to_owned());
        }
        reasons.into_iter().map(|reason| Fault { key: "website.root_domains", reason }).collect()
    }
}
