//! The values of condition keys for calls that are not S3 requests.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::settings::policy::{ConditionContext, ConditionKey};
use quorate_base::env::UnixMillis;
use quorate_network::http::Caller as Peer;
use quorate_network::signature::dates;

use super::account::TagMap;
use super::principal::Principal;

/// The properties of a call that policy conditions can test.
#[derive(Clone, Debug)]
pub struct CallContext {
    now: UnixMillis,
    source_ip: Option<IpAddr>,
    is_encrypted: bool,
    /// The values of [`ConditionKey::Named`] keys, and of query parameters under `s3:NAME`.
    named: BTreeMap<String, Vec<String>>,
}

impl CallContext {
    /// Creates the context of a call that arrived at `now` from `peer`.
    #[must_use]
    pub fn new(now: UnixMillis, peer: Option<Peer>) -> Self {
        let address = peer.and_then(|peer| peer.address);
        Self {
            now,
            source_ip: address.map(|address| address.ip().to_canonical()),
            is_encrypted: peer.is_some_and(|peer| peer.encrypted),
            named: BTreeMap::new(),
        }
    }

    /// Adds a value to a key such as `sts:ExternalId`, `iam:PolicyARN` or `issuer.example:sub`. A key
    /// can have several values.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.named.entry(key.to_ascii_lowercase()).or_default().push(value.into());
        self
    }

    /// Adds the tags that the call sets, as `aws:RequestTag/KEY` and `aws:TagKeys`.
    #[must_use]
    pub fn with_request_tags(self, tags: &TagMap) -> Self {
        tags.iter().fold(self, |context, (key, value)| {
            context.with(&format!("aws:RequestTag/{key}"), value).with("aws:TagKeys", key)
        })
    }

    /// Adds the tags of the entity that the call acts on, as `aws:ResourceTag/KEY` and
    /// `iam:ResourceTag/KEY`.
    #[must_use]
    pub fn with_resource_tags(self, tags: &TagMap) -> Self {
        tags.iter().fold(self, |context, (key, value)| {
            let context = context.with(&format!("aws:ResourceTag/{key}"), value);
            context.with(&format!("iam:ResourceTag/{key}"), value)
        })
    }
}

/// The values for a call without a principal, such as one with a web identity token.
impl ConditionContext for CallContext {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        let named = |name: &str| self.named.get(name).cloned().unwrap_or_default();
        Some(match key {
            ConditionKey::CurrentTime => vec![dates::iso(self.now)],
            ConditionKey::EpochTime => vec![dates::seconds(self.now).to_string()],
            ConditionKey::SourceIp => self.source_ip.iter().map(ToString::to_string).collect(),
            ConditionKey::SecureTransport => vec![self.is_encrypted.to_string()],
            ConditionKey::IsAwsService => vec![false.to_string()],
            ConditionKey::Named(name) => named(name),
            ConditionKey::Parameter(name) => named(&format!("s3:{name}")),
            _ => Vec::new(),
        })
    }
}

/// The values for a call by a principal.
pub(super) struct PrincipalCall<'a> {
    pub(super) principal: &'a Principal,
    pub(super) call: &'a CallContext,
}

impl ConditionContext for PrincipalCall<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        let own = self.principal.condition_values(key);
        if own.is_empty() { self.call.values(key) } else { Some(own) }
    }
}
