//! The part of an inventory that covers MinIO's server configuration and the environment in which it ran.
//!
//! # Invariants
//! 1. Each setting is kept, harmless by `minio_rules.rs`, or listed as a loss.
//! 2. No message contains the value of a setting that could be a secret.

use std::path::PathBuf;

use http::Method;

use quorate_base::types::{SortedMap, trim_value};
use quorate_macros::boxed;
use quorate_minio::{Drives, ServerConfig, Setting};
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{RemoteError, S3Client, S3Request};
use quorate_registry::identities::Secret;
use quorate_registry::settings::DefaultKey;
use quorate_registry::{Registry, RegistryError};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::LossKind;

use super::changed_settings::CONFIG_SUBJECT;
use super::drives::import_error;
use super::inventory::Inventory;
use super::minio_rules::{loss_of, minio_remedy, parse_switch, requests_feature};

/// The maximum size of an exported configuration, in bytes.
const EXPORT_BYTES_MAX: usize = 8 << 20;
const CORS: &str = "MINIO_API_CORS_ALLOW_ORIGIN";
const ROOT_ACCESS: &str = "MINIO_API_ROOT_ACCESS";
const UPLOAD_EXPIRY: &str = "MINIO_API_STALE_UPLOADS_EXPIRY";
/// The current name and the older names of the switch for compression.
pub const COMPRESSION_SWITCHES: [&str; 3] =
    ["MINIO_COMPRESSION_ENABLE", "MINIO_COMPRESS_ENABLE", "MINIO_COMPRESS"];

/// The environment in which MinIO ran, and what the node that takes its place makes of it.
#[derive(Clone, Default)]
pub struct MinioSettings {
    /// The key of its built-in KMS.
    pub kms_key: Option<Secret>,
    /// The names of the event targets that its variables define.
    pub targets: Vec<String>,
    /// Its variables, with their values.
    pub variables: Vec<(String, Secret)>,
    /// The variables that the node applies.
    pub applied: Vec<String>,
    /// The variables that prevent the node's start, each with the reason.
    pub rejected: Vec<(String, String)>,
    /// The variables, and thus the stored keys, whose equivalent the node's own configuration sets.
    pub replaced: Vec<&'static str>,
    /// The buckets that the variables make public.
    pub public_buckets: Vec<String>,
    /// Whether no variable gives the root credential.
    pub has_default_root: bool,
    /// The directory of the certificate with which it served HTTPS.
    pub certificates: Option<PathBuf>,
    /// Whether the node serves S3 over HTTPS with a certificate of the operator, in place of plain HTTP.
    pub serves_https: bool,
}

/// The server configuration of a source, and the parts of it that are kept.
#[derive(Default)]
pub(super) struct MinioConfig {
    /// Whether the source compresses objects.
    pub(super) compresses: bool,
    /// The configuration, unless the source is not MinIO or does not reveal it.
    source: Option<ServerConfig>,
    /// The origins whose web pages may use the buckets, in the form of `s3.cors_origins`.
    pub(super) origins: Vec<String>,
    /// The names of the migrated buckets, or `None` in a takeover, whose cluster has no others.
    buckets: Option<Vec<String>>,
}

impl MinioSettings {
    /// Returns, as `NAME=VALUE`, the variables that matter to a cluster which does not run with them.
    #[must_use]
    pub fn for_other_cluster(&self) -> Vec<String> {
        let kinds = ["MINIO_API_", "MINIO_AUDIT_", "MINIO_COMPRESS", "MINIO_KMS_AUTO_"];
        let matters = |name: &String| {
            !self.applied.contains(name)
                || self.rejected.iter().any(|it| it.0 == *name)
                || kinds.iter().any(|it| name.starts_with(it))
        };
        let selected = self.variables.iter().filter(|it| matters(&it.0));
        selected.map(|(name, value)| format!("{name}={}", value.0)).collect()
    }
}

impl MinioConfig {
    /// Adds MinIO's variables, which are given as `NAME=VALUE`.
    pub(super) fn add_variables(&mut self, variables: &[String]) {
        if let Some(source) = &mut self.source {
            let pairs = variables.iter().filter_map(|it| it.split_once('='));
            source.variables.extend(pairs.map(|(name, it)| (name.to_owned(), it.to_owned())));
        }
    }

    /// Returns whether only some origins may use the buckets.
    pub(super) fn restricts_origins(&self) -> bool {
        self.origins != ["**"]
    }

    /// Stores the settings that belong to no bucket. It can be repeated.
    #[boxed]
    pub(super) async fn apply(&self, registry: &Registry) -> Result<(), RegistryError> {
        if self.origins.is_empty() {
            return Ok(());
        }
        let has_others = |own: &Vec<String>| {
            registry.buckets().iter().any(|bucket| !own.iter().any(|it| it == bucket.name.as_str()))
        };
        registry.add_default_cors(&self.origins, self.buckets.clone().filter(has_others)).await
    }
}

/// Returns the text that tells how to serve HTTPS on MinIO's port with the certificate in `directory`.
#[must_use]
pub fn https_remedy(directory: &std::path::Path) -> String {
    format!(
        "to serve HTTPS on MinIO's port, usually 9000, set QUORATE_S3__TLS_LISTEN=:9000, \
         QUORATE_S3__TLS_CERT={0}/public.crt and QUORATE_S3__TLS_KEY={0}/private.key, and move plain \
         HTTP away with QUORATE_S3__LISTEN=127.0.0.1:9080 in place of --address",
        directory.display()
    )
}

/// Returns whether `variable` describes a kind of target of which none is switched on.
fn is_switched_off(variable: &str, all: &SortedMap<String, Setting>) -> bool {
    let kinds = ["MINIO_NOTIFY_", "MINIO_AUDIT_KAFKA_"];
    if !kinds.iter().any(|it| variable.starts_with(it)) && !variable.contains("_WEBHOOK_") {
        return false;
    }
    let switch = variable.split_inclusive('_').take(3).collect::<String>() + "ENABLE";
    let is_on = |it: &Setting| requests_feature(&it.variable, &it.value);
    !all.values().any(|it| it.variable.starts_with(&switch) && is_on(it))
}

impl Inventory {
    /// Reads the configuration that is stored on MinIO's drives.
    pub(super) fn read_drive_config(&mut self, drives: &Drives) -> Result<(), ImportError> {
        self.add_config(drives.server_config().map_err(import_error)?);
        Ok(())
    }

    /// Reads the configuration of a running MinIO. `admin` is the client of the bucket `minio`.
    #[boxed]
    pub(super) async fn read_server_config(&mut self, admin: &S3Client, secret_key: &str) {
        let fetch = async |request: S3Request| {
            let body = read_body(admin.send(request).await?.into_body(), EXPORT_BYTES_MAX).await?;
            Ok::<_, RemoteError>(ServerConfig::from_export(secret_key, &body))
        };
        let cause = match fetch(S3Request::new(Method::GET, "admin/v3/config")).await {
            Ok(Some(mut config)) => {
                // The export omits this subsystem, which MinIO has deprecated but still enforces.
                let request = S3Request::new(Method::GET, "admin/v3/get-config-kv");
                if let Ok(Some(opa)) = fetch(request.query("key", "policy_opa")).await {
                    config.stored.extend(opa.stored);
                    config.variables.extend(opa.variables);
                }
                return self.add_config(config);
            }
            Ok(None) => "its export cannot be decrypted".to_owned(),
            Err(error) => error.to_string(),
        };
        let text = format!(
            "MinIO's configuration, which may restrict access: {cause}; use its root credential"
        );
        self.lose(LossKind::Access, text);
    }

    fn add_config(&mut self, config: ServerConfig) {
        // A start of another release adds and removes keys that have their defaults.
        let matters = |it: &&Setting| match it.variable.as_str() {
            CORS => it.value != "*",
            name => COMPRESSION_SWITCHES.contains(&name) || loss_of(name, &it.value).is_some(),
        };
        let pairs = config.stored.iter().filter(matters).map(|it| (&it.variable, &it.value));
        let sorted: SortedMap<_, _> = pairs.collect();
        let text: String = sorted.iter().flat_map(|(name, it)| [name, "=", it, "\n"]).collect();
        self.fingerprint(CONFIG_SUBJECT, text.as_bytes());
        self.config.source = Some(config);
    }

    /// Decides which settings are kept, and lists the others. `settings` is given if a node takes
    /// MinIO's place.
    pub(super) fn judge_config(&mut self, settings: Option<&MinioSettings>) {
        let Some(ServerConfig { stored, variables }) = self.config.source.take() else {
            return self.list_public_kms(None);
        };
        let none = MinioSettings::default();
        let node = settings.unwrap_or(&none);
        let given = node.variables.iter().map(|(name, it)| (name.clone(), it.0.clone()));
        let overrides = variables.into_iter().chain(given).filter(|it| !it.1.is_empty());
        let overrides =
            overrides.map(|(variable, value)| Setting { label: variable.clone(), variable, value });
        let mut all = SortedMap::new();
        for setting in stored.into_iter().chain(overrides) {
            all.insert(setting.variable.clone(), setting);
        }
        let value = |name: &str| all.get(name).map(|it: &Setting| trim_value(&it.value));
        self.config.compresses =
            COMPRESSION_SWITCHES.iter().find_map(|it| value(it)).and_then(parse_switch)
                == Some(true);
        self.config.buckets =
            settings.is_none().then(|| self.buckets.iter().map(|it| it.name.to_string()).collect());
        self.keep_origins(value(CORS).unwrap_or("*"));
        self.list_lost_settings(&all, node);
        self.judge_environment(node);
        if node.kms_key.is_some() || settings.is_none() {
            self.list_public_kms(value("MINIO_KMS_AUTO_ENCRYPTION").and_then(parse_switch));
        }
        if value(ROOT_ACCESS).is_some_and(|it| requests_feature(ROOT_ACCESS, it)) {
            self.disable_root_keys();
        }
        let note = "Anonymous uploads with tags need 's3:PutObjectTagging', and policies are stricter in \
                    a few other cases; see docs/reference/iam-and-sts.md.";
        self.notes.push(note.to_owned());
        if !node.replaced.contains(&UPLOAD_EXPIRY) {
            let note = "MinIO aborts stale multipart uploads. Quorate does so only with \
                        s3.abort_uploads_after or a lifecycle rule.";
            self.notes.push(note.to_owned());
        }
    }

    fn list_lost_settings(&mut self, all: &SortedMap<String, Setting>, node: &MinioSettings) {
        let mut groups: Vec<(LossKind, &str, Vec<&str>)> = Vec::new();
        for Setting { variable, label, value } in all.values() {
            let is_handled = variable == CORS
                || node.applied.contains(variable)
                || node.replaced.contains(&variable.as_str())
                || is_switched_off(variable, all);
            let kind = loss_of(variable, value);
            if let Some((_, reason)) = node.rejected.iter().find(|it| it.0 == *variable) {
                let text =
                    format!("{variable}, which prevents the start until it is changed: {reason}");
                self.lose(kind.unwrap_or(LossKind::Settings), text);
            } else if let Some(kind) = kind.filter(|_| !is_handled) {
                let remedy = minio_remedy(variable);
                match groups.iter_mut().find(|it| it.1 == remedy) {
                    Some((.., labels)) if labels.contains(&label.as_str()) => {}
                    Some((.., labels)) => labels.push(label),
                    None => groups.push((kind, remedy, vec![label])),
                }
            }
        }
        for (kind, remedy, labels) in groups {
            self.lose(kind, format!("MinIO's configuration of {}: {remedy}", labels.join(", ")));
        }
    }

    /// Names the public buckets whose copies get SSE-KMS, and those in which MinIO also serves SSE-KMS
    /// objects to anonymous requests.
    fn list_public_kms(&mut self, encrypts_all: Option<bool>) {
        let reason =
            "SSE-KMS objects need a signature here, as in Amazon S3; copy them with SSE-S3";
        for plan in &mut self.buckets {
            let is_public = plan.policy().is_some_and(|it| it.is_public());
            let default = plan.encryption().map(|it| it.under != DefaultKey::Cluster);
            let uses_kms = default.or(encrypts_all) == Some(true);
            if is_public && uses_kms {
                plan.drop_setting(LossKind::Access, "anonymous reads", reason);
            } else if is_public {
                self.notes.push(format!("The bucket '{}' is public, but {reason}.", plan.name));
            }
        }
    }

    fn judge_environment(&mut self, node: &MinioSettings) {
        for plan in self.buckets.iter_mut().filter(|it| it.policy().is_none()) {
            if node.public_buckets.iter().any(|it| it == plan.name.as_str()) {
                let reason = "MINIO_DEFAULT_BUCKETS or QUORATE_BUCKETS would make it public; remove its suffix there";
                plan.drop_setting(LossKind::Access, "privacy", reason);
            }
        }
        if node.has_default_root {
            let text = "MinIO's root credential: no variable names it, so MinIO ran with \
                        minioadmin:minioadmin, but Quorate would generate another; set \
                        MINIO_ROOT_USER and MINIO_ROOT_PASSWORD";
            self.lose(LossKind::Access, text.to_owned());
        }
        if let Some(directory) = node.certificates.as_ref().filter(|_| !node.serves_https) {
            let text =
                format!("HTTPS: the port would serve plain HTTP; {}", https_remedy(directory));
            self.lose(LossKind::Access, text);
        }
    }

    fn keep_origins(&mut self, list: &str) {
        let patterns = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        let (lost, kept): (Vec<_>, Vec<_>) = patterns.partition(|it| it.contains('?'));
        for pattern in lost {
            let remedy = minio_remedy(CORS);
            self.lose(LossKind::Access, format!("the CORS origin '{pattern}': {remedy}"));
        }
        if !kept.is_empty() {
            self.notes.push(format!(
                "As with MinIO, web pages from {} may use the migrated buckets, and later ones unless \
                 the cluster has other buckets (CORS). To change this, set s3.cors_origins.",
                if kept.contains(&"*") { "every origin".to_owned() } else { kept.join(", ") }
            ));
        }
        // MinIO allows credentials for every pattern, which a sole asterisk does not do here.
        self.config.origins =
            kept.into_iter().map(|it| if it == "*" { "**" } else { it }.to_owned()).collect();
    }

    /// Disables the service accounts of the root user, which MinIO rejects together with that user.
    fn disable_root_keys(&mut self) {
        let keys = self.identities.iter_mut().flat_map(|it| &mut it.request.access_keys);
        for key in keys.filter(|it| it.user.is_none() && it.enabled) {
            key.enabled = false;
            self.notes.push(format!(
                "The root user's service account '{}' stays disabled, because root_access is off.",
                key.access_key_id
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LossKind, loss_of};

    #[test]
    fn only_defaults_and_tuning_are_harmless() {
        for (name, value, expected) in [
            ("API_ROOT_ACCESS", "on", None),
            ("API_ROOT_ACCESS", "off", Some(LossKind::Access)),
            ("API_TRANSITION_WORKERS", "100", None),
            ("AUDIT_WEBHOOK_QUEUE_SIZE", "10", None),
            ("AUDIT_WEBHOOK_ENABLE_MY_QUEUE_1", "on", Some(LossKind::Access)),
            ("IDENTITY_OPENID_CLAIM_NAME", "policy", None),
            ("API_PORT", "tcp://10.0.0.7:9000", None),
            ("API_PORT_9000_TCP_ADDR", "10.0.0.7", None),
            ("SERVICE_HOST", "10.0.0.7", None),
            ("PROMETHEUS_AUTH_TYPE", "public", None),
            ("OPTS", "--console-address :9001", None),
            ("OPTS", "--certs-dir /certs", Some(LossKind::Access)),
            ("STORAGE_CLASS_STANDARD", "EC:2", Some(LossKind::Settings)),
            ("OF_A_LATER_RELEASE", "7", Some(LossKind::Settings)),
        ] {
            assert_eq!(loss_of(&format!("MINIO_{name}"), value), expected, "{name}");
        }
    }
}
