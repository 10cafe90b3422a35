//! Targets: the webhooks, brokers and S3 endpoints that an operator allows the cluster to connect
//! to. Bucket owners refer to a target by its ARN, and never see its address.
//!
//! Each target is one encrypted document, so its secrets are never stored as plaintext. Components
//! look a target up before each request and check [`Target::allows`], so a change of its address,
//! secret or allow list applies to pending changes too. A component that caches a connection can
//! compare targets with `==` to notice such a change.

mod access;
mod connection;
mod url;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use quorate_cluster::membership::Feature;
use quorate_macros::boxed;

use crate::error::RegistryError;
use crate::identities::Secret;
use crate::records::BucketRecord;
use crate::service::Registry;
use crate::settings::Purpose;
use quorate_base::env::UnixMillis;

pub use connection::ConnectionSettings;
pub use url::{InvalidTargetUrl, Protocol, TargetUrl};

/// The prefix of the name of a target's document.
const DOCUMENT_PREFIX: &str = "target:";

/// The prefix of an entry of the allow list that names an account by its number.
pub const ALLOW_ACCOUNT_PREFIX: &str = "account:";

/// The default limit on the pending events of a target.
pub const DEFAULT_BACKLOG_LIMIT: u64 = 1_000_000;

/// The maximum number of targets.
const TARGETS_MAX: usize = 1000;

/// The maximum length of a target's name, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The treatment of writes while a target has reached its limit of pending events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverflowPolicy {
    /// Writes that would cause an event are rejected with `SlowDown`.
    #[default]
    Block,
    /// Writes succeed, and their events are discarded and counted.
    Drop,
}

/// The JSON layout of the events that a target receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PayloadFormat {
    /// MinIO's layout: `EventName`, `Key` and `Records`, with event names that start with `s3:`.
    #[default]
    Minio,
    /// The layout of Amazon S3: only `Records`, with event names such as `ObjectCreated:Put`.
    Aws,
}

/// The kind of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TargetKind {
    /// An HTTP endpoint that receives events.
    Webhook,
    /// A bucket at an S3 endpoint, for replication and imports.
    S3,
    /// A Kafka topic.
    Kafka,
    /// A NATS subject.
    Nats,
    /// An AMQP exchange or queue.
    Amqp,
}

impl TargetKind {
    /// Returns the name used in listings and in MinIO's ARNs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::S3 => "s3",
            Self::Kafka => "kafka",
            Self::Nats => "nats",
            Self::Amqp => "amqp",
        }
    }
}

/// The bucket and credentials of an S3 target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteBucket {
    /// The name of the bucket at the endpoint.
    pub bucket: String,
    /// The region for which requests are signed.
    pub region: String,
    /// The access key ID. It is empty if the credentials come from a file or a web identity.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: Secret,
}

/// A destination that the operator has defined. Its `Debug` output contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The name, which has up to 64 letters, digits, dots, hyphens and underscores.
    pub name: String,
    /// The address. The URL of an S3 target has no user, password or query.
    pub url: TargetUrl,
    /// The proxy, and the credentials that expire or change.
    #[serde(default, skip_serializing_if = "ConnectionSettings::is_default")]
    pub connection: ConnectionSettings,
    /// The remote bucket, if this is an S3 target.
    pub s3: Option<RemoteBucket>,
    /// The PEM certificates to trust instead of the system's root certificates.
    pub ca_pem: Option<String>,
    /// The bearer token of a webhook, or the token of a NATS server.
    pub auth_token: Option<Secret>,
    /// The buckets that may use the target: names, patterns with `*`, and `account:NUMBER`. The entry
    /// `*` allows every bucket of every account. The registry never stores an empty list.
    pub allow: Vec<String>,
    /// The numbers of the accounts whose buckets match the names and patterns in `allow`. If there are
    /// none in a stored target, those entries apply to every account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<String>,
    /// The layout of events.
    pub format: PayloadFormat,
    /// The number of pending events at which `overflow` applies.
    pub backlog_limit: u64,
    /// The treatment of writes at the limit.
    pub overflow: OverflowPolicy,
    /// The time at which the target was added.
    pub created: UnixMillis,
}

/// The error of an operation on targets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// No target has this name.
    #[error("the target '{0}' does not exist")]
    NoSuchTarget(String),
    /// A target with this name and different settings exists.
    #[error("the target '{0}' already exists with different settings")]
    Exists(String),
    /// The definition of the target is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The registry could not read or store the target.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl Target {
    /// Returns a target with default settings. The registry lets only the operator use it.
    #[must_use]
    pub fn new(name: &str, url: TargetUrl) -> Self {
        Self {
            name: name.to_owned(),
            url,
            connection: ConnectionSettings::default(),
            s3: None,
            ca_pem: None,
            auth_token: None,
            allow: Vec::new(),
            owners: Vec::new(),
            format: PayloadFormat::default(),
            backlog_limit: DEFAULT_BACKLOG_LIMIT,
            overflow: OverflowPolicy::default(),
            created: UnixMillis(0),
        }
    }

    /// Returns the kind of the target.
    #[must_use]
    pub const fn kind(&self) -> TargetKind {
        match self.url.protocol() {
            Protocol::Http if self.s3.is_some() => TargetKind::S3,
            Protocol::Http => TargetKind::Webhook,
            Protocol::Kafka => TargetKind::Kafka,
            Protocol::Nats => TargetKind::Nats,
            Protocol::Amqp => TargetKind::Amqp,
        }
    }

    /// Returns the ARN by which bucket configurations refer to the target. It uses AWS's partition
    /// and services, because tools such as Terraform and `mc` reject others.
    #[must_use]
    pub fn arn(&self) -> String {
        let service = if self.kind() == TargetKind::S3 { "s3" } else { "sqs" };
        format!("arn:aws:{service}:::{}", self.name)
    }

    /// Returns the certificates of [`Target::ca_pem`], or `None` if the system's roots apply.
    ///
    /// # Errors
    /// Returns [`TargetError::Invalid`] if the text is not a list of PEM certificates.
    pub fn trusted_roots(&self) -> Result<Option<RootCertStore>, TargetError> {
        let Some(pem) = &self.ca_pem else { return Ok(None) };
        let invalid =
            || TargetError::Invalid("the CA file has no valid PEM certificate".to_owned());
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.add(certificate.map_err(|_| invalid())?).map_err(|_| invalid())?;
        }
        if roots.is_empty() { Err(invalid()) } else { Ok(Some(roots)) }
    }

    /// Checks that the settings are valid and fit together.
    ///
    /// # Errors
    /// Returns [`TargetError::Invalid`] with the rule that was violated.
    pub fn validate(&self) -> Result<(), TargetError> {
        let require = |holds: bool, problem: &str| {
            holds.then_some(()).ok_or_else(|| TargetError::Invalid(problem.to_owned()))
        };
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_name = |name: &str| name.bytes().all(is_legal) && name.bytes().any(|it| it != b'.');
        require(
            self.name.len() <= NAME_BYTES_MAX && is_name(&self.name),
            "a target name must have 1 to 64 letters, digits, dots, hyphens and underscores",
        )?;
        if let Some(remote) = &self.s3 {
            let url = &self.url;
            require(url.protocol() == Protocol::Http, "an S3 target needs an http(s) URL")?;
            let is_plain = url.user().is_none() && !url.has_query();
            require(is_plain, "the URL of an S3 target must have no user, password or query")?;
            require(is_name(&remote.bucket), "the name of the remote bucket is invalid")?;
            require(is_name(&remote.region), "the name of the region is invalid")?;
        }
        self.validate_connection()?;
        if let Some(token) = &self.auth_token {
            let takes_token = matches!(self.kind(), TargetKind::Webhook | TargetKind::Nats);
            require(takes_token, "only webhooks and NATS servers take a token")?;
            require(self.url.user().is_none(), "use either a token or a user in the URL")?;
            require(
                is_printable(&token.0),
                "the token must consist of printable ASCII characters",
            )?;
        }
        require(
            self.ca_pem.is_none() || self.url.is_encrypted(),
            "a CA file needs a TLS scheme: https, kafka+tls, nats+tls or amqps",
        )?;
        self.trusted_roots()?;
        require(self.backlog_limit > 0, "the backlog limit must be at least 1")?;
        match self.allow.iter().find(|entry| !access::is_allow_entry(entry)) {
            None => Ok(()),
            Some(entry) => Err(TargetError::Invalid(format!(
                "cannot allow '{entry}': use a bucket name, a pattern such as 'logs-*', or \
                 'account:' followed by an account"
            ))),
        }
    }
}

fn is_printable(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
}

/// Returns the target name in an ARN, and the kind of target if the ARN specifies it.
///
/// MinIO's ARNs have the name in the account field, as in `arn:minio:sqs::NAME:webhook`. All others
/// have it in the resource field, and their region and account are ignored.
#[must_use]
pub fn parse_target_arn(arn: &str) -> Option<(&str, Option<&str>)> {
    let fields: Vec<&str> = arn.splitn(8, ':').collect();
    let found = match fields[..] {
        ["arn", "minio", "sqs", _, name, kind] => (name, Some(kind)),
        ["arn", "minio", "replication", _, name, _] | ["arn", _, "s3", _, _, name] => {
            (name, Some(TargetKind::S3.name()))
        }
        ["arn", _, "sqs" | "sns" | "lambda", _, _, name]
        | ["arn", _, "lambda", _, _, "function", name] => (name, None),
        _ => return None,
    };
    Some(found).filter(|(name, _)| !name.is_empty())
}

fn document_name(name: &str) -> String {
    format!("{DOCUMENT_PREFIX}{name}")
}

impl Registry {
    /// Returns the target with this name, unless it does not exist or this node cannot decrypt it.
    #[must_use]
    pub fn target(&self, name: &str) -> Option<Arc<Target>> {
        self.document(&document_name(name)).ok().flatten()
    }

    /// Returns the readable targets, sorted by name.
    #[must_use]
    pub fn targets(&self) -> Vec<Arc<Target>> {
        let names = self.document_names(DOCUMENT_PREFIX);
        names.iter().filter_map(|name| self.document(name).ok().flatten()).collect()
    }

    /// Returns the names of the targets that this node cannot decrypt or decode.
    #[must_use]
    pub fn unreadable_targets(&self) -> Vec<String> {
        let names = self.document_names(DOCUMENT_PREFIX).into_iter();
        let unreadable = names.filter(|name| self.document::<Target>(name).is_err());
        unreadable.filter_map(|name| Some(name.strip_prefix(DOCUMENT_PREFIX)?.to_owned())).collect()
    }

    /// Rejects a disabled target while some member would keep sending to it.
    fn check_disabling(&self, target: &Target) -> Result<(), RegistryError> {
        match target.connection.disabled {
            true => self.require(Feature::SafeDefaults, "disabled targets"),
            false => Ok(()),
        }
    }

    /// Returns the target that an ARN names. The caller must check its kind and its allow list.
    #[must_use]
    pub fn target_by_arn(&self, arn: &str) -> Option<Arc<Target>> {
        let (name, kind) = parse_target_arn(arn)?;
        self.target(name).filter(|target| kind.is_none_or(|kind| kind == target.kind().name()))
    }

    /// Returns the buckets that have a subscription to a target, sorted by name.
    #[must_use]
    pub fn buckets_using_target(&self, name: &str) -> Vec<Arc<BucketRecord>> {
        let mut buckets = self.buckets();
        buckets.retain(|bucket| {
            let mut subscriptions = bucket.settings.subscriptions.iter();
            subscriptions.any(|it| it.target == name && it.purpose() != Purpose::Site)
        });
        buckets
    }

    /// Adds a target and sets its creation time. Adding an identical target again has no effect.
    ///
    /// # Errors
    /// Returns [`TargetError::Invalid`], [`TargetError::Exists`], or [`TargetError::Registry`] if
    /// the metadata voters have no quorum.
    #[boxed]
    pub async fn add_target(&self, target: Target) -> Result<Target, TargetError> {
        target.validate()?;
        self.check_disabling(&target)?;
        let now = self.coordinator.context().clock.wall();
        let add = |stored: &mut Option<Target>| {
            let created = stored.as_ref().map_or(now, |stored| stored.created);
            let mut target = Target { created, ..target.clone() };
            let is_default =
                |it: &&Target| it.allow.iter().all(|it| it.starts_with(ALLOW_ACCOUNT_PREFIX));
            if let Some(stored) =
                stored.as_ref().filter(is_default).filter(|_| target.allow.is_empty())
            {
                target.allow.clone_from(&stored.allow);
            } else {
                self.resolve_for_operator(&mut target);
            }
            // A repeated request must succeed although accounts or buckets were created meanwhile.
            stored.iter().for_each(|stored| target.owners.clone_from(&stored.owners));
            match stored.as_ref() {
                Some(stored) if *stored != target => Err(TargetError::Exists(target.name)),
                None if self.document_names(DOCUMENT_PREFIX).len() >= TARGETS_MAX => Err(
                    TargetError::Invalid(format!("a cluster has at most {TARGETS_MAX} targets")),
                ),
                _ => Ok(stored.insert(target).clone()),
            }
        };
        self.change_document(&document_name(&target.name), add).await
    }

    /// Changes the settings of a target. Its subscriptions and pending changes are kept.
    ///
    /// # Errors
    /// Returns the error of `edit`, [`TargetError::NoSuchTarget`], [`TargetError::Invalid`], or
    /// [`TargetError::Registry`] if the metadata voters have no quorum.
    pub async fn update_target(
        &self,
        name: &str,
        edit: impl Fn(&mut Target) -> Result<(), TargetError> + Send + Sync,
    ) -> Result<Target, TargetError> {
        self.edit_target(name, &edit).await
    }

    #[boxed]
    async fn edit_target(
        &self,
        name: &str,
        edit: &(dyn Fn(&mut Target) -> Result<(), TargetError> + Sync),
    ) -> Result<Target, TargetError> {
        let update = |stored: &mut Option<Target>| {
            let target =
                stored.as_mut().ok_or_else(|| TargetError::NoSuchTarget(name.to_owned()))?;
            self.pin_users(target);
            let (was_s3, allow, owners) =
                (target.s3.is_some(), target.allow.clone(), target.owners.clone());
            edit(target)?;
            self.check_disabling(target)?;
            if target.allow != allow || target.owners != owners {
                self.resolve_for_operator(target);
                self.drop_unchosen_owners(target, &allow, &owners);
            }
            if target.name != name || target.s3.is_some() != was_s3 {
                let reason = "an S3 target and an event target cannot replace each other; add a \
                              target with another name";
                return Err(TargetError::Invalid(reason.to_owned()));
            }
            target.validate().map(|()| target.clone())
        };
        self.change_document(&document_name(name), update).await
    }

    /// Deletes a target, without checking whether buckets use it.
    ///
    /// # Errors
    /// Returns [`TargetError::NoSuchTarget`], or [`TargetError::Registry`] if the metadata voters
    /// have no quorum.
    #[boxed]
    pub async fn remove_target(&self, name: &str) -> Result<(), TargetError> {
        match self.remove_document(&document_name(name)).await? {
            true => Ok(()),
            false => Err(TargetError::NoSuchTarget(name.to_owned())),
        }
    }
}
