//! The values of condition keys for calls that are not S3 requests.

use std::collections::BTreeMap;

use super::session_values::{ALL_ABSENT_KEYS, UNKNOWN_KEYS};
use crate::settings::policy::{AccountNumber, ConditionContext, ConditionKey, TLS_VERSION_KEY};
use quorate_base::env::UnixMillis;
use quorate_network::http::{Caller as Peer, tls_version_number};
use quorate_network::signature::{RequestParts, dates};

use super::account::TagMap;
use super::principal::Principal;

const RESOURCE_ACCOUNT: &str = "aws:resourceaccount";
/// The length above which a header counts as unknown, because comparing it would be expensive.
const HEADER_BYTES_MAX: usize = 4 << 10;

/// The properties of a call that policy conditions can test.
#[derive(Clone, Debug)]
pub struct CallContext {
    now: UnixMillis,
    peer: Option<Peer>,
    /// The values of [`ConditionKey::Named`] keys, of query parameters under `s3:NAME`, and of
    /// headers.
    named: BTreeMap<String, Vec<String>>,
    /// The action that MinIO checks for the call, if the IAM action does not determine it.
    pub(super) minio_action: Option<&'static str>,
}

impl CallContext {
    /// Creates the context of a call that arrived at `now` from `peer`.
    #[must_use]
    pub fn new(now: UnixMillis, peer: Option<Peer>) -> Self {
        Self { now, peer, named: BTreeMap::new(), minio_action: None }
    }

    /// Returns the time at which the call arrived.
    #[must_use]
    pub const fn now(&self) -> UnixMillis {
        self.now
    }

    /// Sets the `admin:` action by which policies in MinIO's dialect decide the call.
    #[must_use]
    pub fn with_minio_action(self, action: &'static str) -> Self {
        Self { minio_action: Some(action), ..self }
    }

    /// Adds a value to a key such as `sts:ExternalId`, `iam:PolicyARN` or `issuer.example:sub`. A key
    /// can have several values.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.named.entry(key.to_ascii_lowercase()).or_default().push(value.into());
        self
    }

    /// Adds `aws:Referer`, `aws:UserAgent` and `s3:TlsVersion`.
    #[must_use]
    pub fn with_request(self, request: &RequestParts) -> Self {
        let headers = ["referer", "user-agent"].map(|name| (name, request.header(name)));
        let version = (TLS_VERSION_KEY, request.tls_version.and_then(tls_version_number));
        let present = headers.into_iter().chain([version]).filter_map(|(key, it)| Some((key, it?)));
        present.fold(self, |context, (key, value)| context.with(key, value))
    }

    /// Sets `aws:ResourceAccount`, which is otherwise the account of the caller.
    #[must_use]
    pub fn with_resource_account(self, owner: &str) -> Self {
        self.with(RESOURCE_ACCOUNT, owner)
            .with(RESOURCE_ACCOUNT, AccountNumber::of(owner).to_string())
    }

    /// Returns whether the identity provider has a value for `key` that its token omits.
    fn is_unknown(&self, key: &str) -> bool {
        let mut unknown = self.named.get(UNKNOWN_KEYS).into_iter().flatten();
        !self.named.contains_key(key)
            && unknown.any(|it| it == ALL_ABSENT_KEYS || it.eq_ignore_ascii_case(key))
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
        let is_secure = self.peer.unwrap_or_default().secure_transport();
        Some(match key {
            ConditionKey::CurrentTime => vec![dates::iso(self.now)],
            ConditionKey::EpochTime => vec![dates::seconds(self.now).to_string()],
            ConditionKey::SourceIp => match self.peer {
                Some(peer) => vec![peer.source_ip()?.to_string()],
                None => Vec::new(),
            },
            ConditionKey::SecureTransport => vec![is_secure?.to_string()],
            ConditionKey::IsAwsService => vec![false.to_string()],
            // A proxy terminated TLS and did not report the version.
            ConditionKey::Named(name) if name == TLS_VERSION_KEY && is_secure != Some(false) => {
                self.named.get(name)?.clone()
            }
            ConditionKey::Named(name) if self.is_unknown(name) => return None,
            ConditionKey::Named(name) => named(name),
            ConditionKey::Header(name) => {
                Some(named(name)).filter(|it| it.iter().all(|it| it.len() <= HEADER_BYTES_MAX))?
            }
            ConditionKey::ResourceAccount => named(RESOURCE_ACCOUNT),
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
        if self.principal.has_unknown_value(key) {
            return None;
        }
        if *key == ConditionKey::ResourceAccount && !self.call.named.contains_key(RESOURCE_ACCOUNT)
        {
            return Some(self.principal.condition_values(&ConditionKey::PrincipalAccount));
        }
        let own = self.principal.condition_values(key);
        if own.is_empty() { self.call.values(key) } else { Some(own) }
    }
}
