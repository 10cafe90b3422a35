//! API types for targets. No response contains a secret.

use serde::{Deserialize, Serialize};

use quorate_base::types::Cut;
use quorate_registry::settings::Purpose;
use quorate_registry::{OverflowPolicy, PayloadFormat, Registry, Target, TargetKind};
use quorate_sync::bucket_replication::describe_rejections;

/// The settings of a new target, or the changes to an existing one. An omitted field keeps its
/// default or current value, and an empty string removes an optional setting. A new secret access key,
/// credentials file or token file replaces the previous source of credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetRequest {
    /// The name, which a new target requires. It cannot be changed.
    pub name: Option<String>,
    /// The address, which a new target requires. Its scheme selects the kind of target.
    pub url: Option<String>,
    /// The bucket at an S3 endpoint. A new HTTP target without a bucket is a webhook.
    pub bucket: Option<String>,
    /// The region of an S3 endpoint; the default is `us-east-1`.
    pub region: Option<String>,
    /// The access key ID for an S3 endpoint.
    pub access_key_id: Option<String>,
    /// The secret access key for an S3 endpoint.
    pub secret_access_key: Option<String>,
    /// The bearer token of a webhook, or the token of a NATS server. An empty string removes it.
    pub auth_token: Option<String>,
    /// The PEM certificates that TLS connections trust. An empty string restores the system's roots.
    pub ca_pem: Option<String>,
    /// The buckets that may use the target: names, patterns with `*`, and `account:ACCOUNT`. Names and
    /// patterns apply to the operator's account and to the owners of the buckets that they match now.
    /// The entry `*` allows every account. The default, and an empty list, is the operator's account.
    pub allow: Option<Vec<String>>,
    /// The layout of events; the default is `minio`.
    pub format: Option<PayloadFormat>,
    /// The number of pending events at which `overflow` applies; the default is 1,000,000.
    pub backlog_limit: Option<u64>,
    /// The treatment of writes at the backlog limit; the default is `block`.
    pub overflow: Option<OverflowPolicy>,
    /// The HTTP proxy of a webhook or an S3 target, as `http://[USER:PASSWORD@]HOST:PORT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The session token of a temporary access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// The absolute path, on every node, of a file with credentials for an S3 endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<String>,
    /// The profile in the credentials file; the default is `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// The absolute path, on every node, of a token for AssumeRoleWithWebIdentity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub web_identity_token_file: Option<String>,
    /// The role that the web identity assumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_arn: Option<String>,
    /// The STS endpoint that receives the web identity token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sts_url: Option<String>,
    /// Whether nodes never write to the S3 target; the default is `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Whether writes cause no events for the target; the default is `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
    /// The past state of a backup that the target receives. `quorate backup restore` sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<Cut>,
    /// The second, in Unix time, as of which the target is imported as an archive. `quorate backup
    /// restore` sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived_at: Option<u64>,
}

/// A target with its backlog and its connection settings, and without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetInfo {
    /// The name.
    pub name: String,
    /// The ARN by which bucket configurations refer to the target.
    pub arn: String,
    /// The kind of target.
    pub kind: TargetKind,
    /// The address, with `***` in place of a password, a token, or the path and query of a webhook.
    pub url: String,
    /// The bucket at the S3 endpoint; `null` for an event target.
    pub bucket: Option<String>,
    /// The region of the S3 endpoint; `null` for an event target.
    pub region: Option<String>,
    /// The access key ID for the S3 endpoint; `null` if the target stores none.
    pub access_key_id: Option<String>,
    /// Whether the target has a token.
    pub has_auth_token: bool,
    /// Whether the target has its own CA certificates.
    pub has_ca: bool,
    /// The buckets that may use the target: names, patterns, `account:NUMBER`, or `*` for every account.
    pub allow: Vec<String>,
    /// The numbers of the accounts to which the names and patterns apply; empty if they apply to all.
    #[serde(default)]
    pub owners: Vec<String>,
    /// The layout of events.
    pub format: PayloadFormat,
    /// The number of pending events at which `overflow` applies.
    pub backlog_limit: u64,
    /// The treatment of writes at the backlog limit.
    pub overflow: OverflowPolicy,
    /// The time at which the target was added, in Unix milliseconds.
    pub created_unix_ms: u64,
    /// The buckets that use the target.
    pub used_by: Vec<TargetUse>,
    /// The number of pending changes of all buckets. It is about one second old.
    pub pending: u64,
    /// The age of the oldest pending change, in seconds.
    pub lag_seconds: u64,
    /// The error of a recent delivery; `null` if deliveries succeed or nothing is pending.
    pub last_error: Option<String>,
    /// The members whose share of the backlog is missing, because they did not respond.
    pub unresponsive_nodes: Vec<String>,
    /// The HTTP proxy, with `***` in place of a password.
    pub proxy: Option<String>,
    /// Whether the stored access key has a session token.
    pub has_session_token: bool,
    /// The absolute path, on every node, of a file with credentials for an S3 endpoint.
    pub credentials_file: Option<String>,
    /// The profile in the credentials file; the default is `default`.
    pub profile: Option<String>,
    /// The absolute path, on every node, of a token for AssumeRoleWithWebIdentity.
    pub web_identity_token_file: Option<String>,
    /// The role that the web identity assumes.
    pub role_arn: Option<String>,
    /// The STS endpoint that receives the web identity token.
    pub sts_url: Option<String>,
    /// Whether nodes never write to the S3 target.
    pub read_only: bool,
    /// Whether writes cause no events for the target.
    #[serde(default)]
    pub disabled: bool,
    /// The buckets of which the target has rejected changes that are not retried.
    pub incomplete_buckets: Vec<String>,
}

/// One bucket's use of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetUse {
    /// The name of the bucket.
    pub bucket: String,
    /// The reason for which the bucket uses the target.
    pub purpose: Purpose,
    /// The number of changes that the target has not acknowledged.
    pub pending: u64,
    /// The age of the oldest pending change, in seconds.
    pub lag_seconds: u64,
    /// The error of the latest delivery, or the reason that changes were left out; `null` if there
    /// is neither.
    pub last_error: Option<String>,
}

/// The result of testing a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetTest {
    /// The name of the target.
    pub name: String,
    /// The name of the node that ran the test.
    pub node: String,
    /// Whether the target acknowledged the test event, or listed its bucket and accepted an upload.
    pub ok: bool,
    /// The duration of the test, in milliseconds.
    pub duration_ms: u64,
    /// The cause of the failure; `null` if the test passed.
    pub error: Option<String>,
}

impl TargetInfo {
    /// Creates the report on a target.
    #[must_use]
    pub fn new(
        target: &Target,
        registry: &Registry,
        used_by: Vec<TargetUse>,
        unresponsive_nodes: Vec<String>,
    ) -> Self {
        let mut buckets = registry.buckets_using_target(&target.name);
        buckets.retain(|bucket| {
            let subscription =
                bucket.settings.subscriptions.find(Purpose::Replication, &target.name);
            subscription.is_some_and(|it| describe_rejections(registry, bucket, it).is_some())
        });
        let (remote, settings) = (target.s3.as_ref(), target.connection.clone());
        Self {
            name: target.name.clone(),
            arn: target.arn(),
            kind: target.kind(),
            url: remote
                .map_or_else(|| target.url.to_string(), |_| target.url.without_credentials()),
            bucket: remote.map(|remote| remote.bucket.clone()),
            region: remote.map(|remote| remote.region.clone()),
            access_key_id: remote
                .map(|remote| remote.access_key_id.clone())
                .filter(|id| !id.is_empty()),
            has_auth_token: target.auth_token.is_some(),
            has_ca: target.ca_pem.is_some(),
            allow: target.allow.clone(),
            owners: target.owners.clone(),
            format: target.format,
            backlog_limit: target.backlog_limit,
            overflow: target.overflow,
            created_unix_ms: target.created.0,
            pending: used_by.iter().map(|it| it.pending).sum(),
            lag_seconds: used_by.iter().map(|it| it.lag_seconds).max().unwrap_or(0),
            last_error: used_by.iter().find_map(|it| it.last_error.clone()),
            used_by,
            unresponsive_nodes,
            proxy: settings.proxy.map(|url| url.to_string()),
            has_session_token: settings.session_token.is_some(),
            credentials_file: settings.credentials_file,
            profile: settings.profile,
            web_identity_token_file: settings.web_identity_token_file,
            role_arn: settings.role_arn,
            sts_url: settings.sts_url.map(|url| url.without_credentials()),
            read_only: settings.read_only,
            disabled: settings.disabled,
            incomplete_buckets: buckets.iter().map(|it| it.name.to_string()).collect(),
        }
    }
}
