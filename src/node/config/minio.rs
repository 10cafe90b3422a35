//! Compatibility with MinIO's environment variables, for deployments that replace the MinIO image
//! in an existing compose file.
//!
//! # Invariants
//! 1. A variable that determines where or how data is stored, or that restricts or audits access, is
//!    either applied or rejected. A warning would not prevent the loss or the leak.
//! 2. Values are interpreted as MinIO interprets them: surrounding white space is removed, an empty
//!    value counts as unset, and the file in `MINIO_CONFIG_ENV_FILE` overrides the environment.
//!
//! The root credential and the initial buckets are read in `root.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_base::types::{decode_text, trim_value};
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_migration::{
    COMPRESSION_SWITCHES, MIGRATION_GUIDE, MinioSettings, is_minio_variable, minio_remedy,
    parse_switch, requests_feature,
};

use super::Config;
use super::minio_audit;
use super::minio_notify;
use super::minio_settings;
use super::root::{CREDENTIAL_VARIABLES, InitialResources, secret_path};
use super::values::Secret;

const ENV_FILE: &str = "MINIO_CONFIG_ENV_FILE";
const AUTO_ENCRYPTION: &str = "MINIO_KMS_AUTO_ENCRYPTION";
const KEY_FILE: &str = "MINIO_KMS_SECRET_KEY_FILE";
const DOMAIN: &str = "MINIO_DOMAIN";
/// The variables that name the drives, in order of precedence.
const VOLUMES: [&str; 3] = ["MINIO_ARGS", "MINIO_VOLUMES", "MINIO_ENDPOINTS"];
/// Variables that Quorate applies, in addition to [`VOLUMES`] and the credential variables.
const SUPPORTED: [&str; 5] = [ENV_FILE, AUTO_ENCRYPTION, KEY, KEY_FILE, DOMAIN];

const KEY: &str = "MINIO_KMS_SECRET_KEY";
/// The starts of the keys in MinIO's documentation and scripts, which many installations have copied.
const SAMPLE_KEYS: [&str; 2] = ["OSMM+vkKUTCv", "IyqsU3kMFloC"];
/// The number of different characters below which a key is a placeholder. A random one has about 32.
const KEY_VARIETY_MIN: usize = 10;
/// The length of 32 bytes in Base64.
const KEY_CHARACTERS: usize = 44;
const SET_SIZE: &str = "MINIO_ERASURE_SET_DRIVE_COUNT";

/// The variables of invariant 1 that have no equivalent in Quorate, apart from the switches for
/// compression. A name that ends in `_` is a prefix.
const UNSUPPORTED: [&str; 17] = [
    "MINIO_API_ROOT_ACCESS",
    "MINIO_POLICY_PLUGIN_URL",
    "MINIO_POLICY_OPA_URL",
    "MINIO_IAM_OPA_URL",
    "MINIO_STS_DURATION",
    "MINIO_AUDIT_KAFKA_ENABLE",
    "MINIO_AUDIT_KAFKA_ENABLE_",
    "MINIO_KMS_",
    "MINIO_SSE_",
    "MINIO_STORAGE_CLASS_",
    SET_SIZE,
    "MINIO_WORM",
    "MINIO_ETCD_",
    "MINIO_DNS_WEBHOOK_ENDPOINT",
    "MINIO_CONFIG",
    "MINIO_ROOTDRIVE_THRESHOLD_SIZE",
    "MINIO_ROOTDISK_THRESHOLD_SIZE",
];

/// The error for a MinIO variable that Quorate cannot apply.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply {variable}: {reason} (see {MIGRATION_GUIDE})")]
pub struct MinioError {
    variable: String,
    reason: String,
}

pub(super) fn rejected(variable: &str, reason: impl Into<String>) -> MinioError {
    MinioError { variable: variable.to_owned(), reason: reason.into() }
}

/// The source of the data directory setting, before MinIO's variables are considered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryChoice {
    /// One of Quorate's own settings, which MinIO's variables must not contradict.
    Explicit,
    /// The default or the positional argument, which MinIO's variables override.
    Overridable,
}

/// The `MINIO_*` variables that have a value.
pub struct MinioVariables(BTreeMap<String, String>);

impl MinioVariables {
    /// Selects MinIO's variables from `environment`.
    pub fn new(environment: impl Iterator<Item = (String, String)>) -> Self {
        let trimmed = environment.map(|(name, value)| (name, value.trim().to_owned()));
        Self(trimmed.filter(|(name, it)| is_minio_variable(name) && !it.is_empty()).collect())
    }

    /// Checks that no variable requests a storage feature that Quorate does not provide.
    ///
    /// # Errors
    /// Returns a [`MinioError`] that names all variables of the first unsupported feature, or the
    /// variable of a webhook that cannot be used.
    pub fn check(&self) -> Result<(), MinioError> {
        if let Some(remedy) = self.unsupported().next().map(minio_remedy) {
            let names: Vec<_> =
                self.unsupported().filter(|it| minio_remedy(it) == remedy).collect();
            return Err(rejected(&names.join(", "), format!("{remedy}. Remove the setting")));
        }
        self.webhooks()?;
        minio_audit::translate(&self.0).map(drop)
    }

    /// Returns the variables that request a feature that Quorate does not provide.
    fn unsupported(&self) -> impl Iterator<Item = &str> {
        let is_listed = |name: &str| {
            let mut patterns = UNSUPPORTED.iter().chain(&COMPRESSION_SWITCHES);
            patterns.any(|it| name == *it || (it.ends_with('_') && name.starts_with(it)))
                && !SUPPORTED.contains(&name)
                && name != "MINIO_STORAGE_CLASS_COMMENT"
        };
        let set =
            self.0.iter().filter(move |(name, it)| is_listed(name) && requests_feature(name, it));
        set.map(|(name, _)| name.as_str())
    }

    /// Removes the variables that describe MinIO's drives, which a takeover reads.
    #[must_use]
    pub fn after_take_over(mut self) -> Self {
        self.0.retain(|name, _| name != SET_SIZE && !COMPRESSION_SWITCHES.contains(&name.as_str()));
        self
    }

    /// Returns the environment in which MinIO ran, for a node that the variables of this process
    /// configure.
    ///
    /// # Errors
    /// Returns an error if the key of the KMS or a webhook is invalid.
    pub fn for_take_over(&self) -> anyhow::Result<MinioSettings> {
        use quorate_registry::identities::Secret;

        let texts = std::env::vars_os()
            .filter_map(|(name, it)| name.into_string().ok().zip(it.into_string().ok()));
        let own: Vec<_> = texts.filter(|it| it.0.starts_with("QUORATE_")).collect();
        let file = own.iter().find(|it| it.0 == "QUORATE_CONFIG").map(|it| Path::new(&it.1));
        // The server reports an invalid configuration, and passes the one that it resolves.
        let config = Config::load(file, self.defaults().into_iter().chain(own.clone())).ok();
        let root = InitialResources::read(own.iter().cloned().chain(self.0.clone()));
        let public = super::public_buckets(own.iter().cloned().chain(self.0.clone()));
        let read = Self(self.0.clone()).after_take_over();
        let ignored: Vec<String> = read.ignored_by_remedy().into_values().flatten().collect();
        let failures = [minio_audit::translate(&self.0).err(), self.encrypts_all().err()];
        let unsupported = read.unsupported().map(|it| rejected(it, minio_remedy(it)));
        let rejected = unsupported.chain(failures.into_iter().flatten());
        let mut settings = MinioSettings {
            kms_key: self.kms_key()?.map(Secret),
            targets: self.webhooks()?.into_iter().map(|target| target.name).collect(),
            variables: self.0.iter().map(|(name, it)| (name.clone(), Secret(it.clone()))).collect(),
            applied: self.0.keys().filter(|it| !ignored.contains(it)).cloned().collect(),
            rejected: rejected.map(|it| (it.variable, it.reason)).collect(),
            public_buckets: public.iter().map(|it| it.0.to_string()).collect(),
            has_default_root: root.is_ok_and(|it| it.root.is_none()),
            certificates: minio_certificates(None),
            ..MinioSettings::default()
        };
        config.iter().for_each(|it| it.describe_for_take_over(&mut settings));
        Ok(settings)
    }

    /// Returns the file with the static key of MinIO's KMS.
    #[must_use]
    pub fn kms_key_file(&self) -> Option<PathBuf> {
        // MinIO's image always names the file, and MinIO ignores it unless it exists.
        self.0.get(KEY_FILE).map(|it| secret_path(it)).filter(|it| it.exists())
    }

    /// Returns the static key of MinIO's KMS, from its variable or its file.
    ///
    /// # Errors
    /// Returns a [`MinioError`] if the file exists but cannot be read.
    pub fn kms_key(&self) -> Result<Option<String>, MinioError> {
        let Some(path) = self.kms_key_file() else {
            return Ok(self.0.get(KEY).map(|it| trim_value(it).to_owned()));
        };
        let text = std::fs::read(&path)
            .and_then(|bytes| decode_text(bytes).map_err(std::io::Error::other));
        let text = text.map_err(|error| {
            rejected(KEY_FILE, format!("cannot read '{}': {error}", path.display()))
        })?;
        Ok(Some(text.trim().to_owned()))
    }

    /// Returns the static key of MinIO's KMS as the cluster secret of a node that has no other, unless
    /// the key is a sample. The admin token is derived from that secret.
    ///
    /// # Errors
    /// Returns a [`MinioError`] if the key is unreadable or malformed.
    pub fn cluster_secret(&self) -> Result<Option<Secret>, MinioError> {
        let Some(key) = self.kms_key()? else { return Ok(None) };
        let Some((_, base64)) = key.split_once(':').filter(|it| it.1.len() == KEY_CHARACTERS)
        else {
            return Err(rejected(KEY, "expected a name, a colon and 32 bytes in Base64"));
        };
        let is_sample = SAMPLE_KEYS.iter().any(|start| base64.starts_with(start))
            || base64.bytes().collect::<BTreeSet<_>>().len() < KEY_VARIETY_MIN;
        Ok((!is_sample).then(|| Secret::new(key)))
    }

    /// Returns the targets that the `MINIO_NOTIFY_WEBHOOK_*` variables define.
    pub fn webhooks(&self) -> Result<Vec<quorate_registry::Target>, MinioError> {
        minio_notify::targets(&self.0)
    }

    /// Returns whether every new object must be encrypted.
    ///
    /// # Errors
    /// Returns a [`MinioError`] if the value is not a Boolean.
    pub fn encrypts_all(&self) -> Result<bool, MinioError> {
        let Some(value) = self.0.get(AUTO_ENCRYPTION) else { return Ok(false) };
        parse_switch(value).ok_or_else(|| {
            rejected(AUTO_ENCRYPTION, format!("expected on or off, but found '{value}'"))
        })
    }

    /// Translates MinIO's variables into the equivalent Quorate variables. A Quorate variable that
    /// the user set explicitly takes precedence over a translated variable.
    #[must_use]
    pub fn defaults(&self) -> Vec<(String, String)> {
        let domains = self.0.get(DOMAIN).cloned();
        let domains = domains.map(|it| ("QUORATE_S3__ROOT_DOMAINS".to_owned(), it));
        // `check` reports the error before a node starts.
        let audit = minio_audit::translate(&self.0).unwrap_or_default();
        let more = self.0.iter().filter_map(|(name, value)| minio_settings::translate(name, value));
        domains.into_iter().chain(audit).chain(more).collect()
    }

    /// Returns the names of the variables that have no effect, grouped by their remedy.
    #[must_use]
    pub fn ignored_by_remedy(&self) -> BTreeMap<&'static str, Vec<String>> {
        let unusable = self.0.iter().filter(|(name, value)| {
            minio_settings::is_supported(name) && minio_settings::translate(name, value).is_none()
        });
        let unknown = ignored_minio_variables(self.0.keys().cloned());
        let mut groups: BTreeMap<&'static str, Vec<String>> = BTreeMap::new();
        for name in unusable.map(|(name, _)| name.clone()).chain(unknown) {
            groups.entry(minio_remedy(&name)).or_default().push(name);
        }
        groups
    }

    /// Returns the drives that the variables name, with their ranges unexpanded.
    #[must_use]
    pub fn volumes(&self) -> Vec<String> {
        let value = VOLUMES.iter().find_map(|name| self.0.get(*name));
        value.map_or("", |it| trim_value(it)).split_whitespace().map(str::to_owned).collect()
    }

    /// Returns the data directory to use. `chosen` is the directory that the node would use without
    /// MinIO's variables.
    ///
    /// # Errors
    /// Returns a [`MinioError`] if the variables name several drives, contradict an explicit
    /// setting, or would make an existing node abandon its data.
    pub fn data_dir(&self, chosen: &Path, choice: DirectoryChoice) -> Result<PathBuf, MinioError> {
        let Some((name, value)) = VOLUMES.iter().find_map(|name| self.0.get_key_value(*name))
        else {
            return Ok(chosen.to_owned());
        };
        let value = trim_value(value);
        if value.contains(char::is_whitespace) || value.contains("...") || value.contains("://") {
            let reason = format!(
                "'{value}' names several drives or servers, but a node has one data directory. Run \
                 'quorate server', which starts one node for each drive"
            );
            return Err(rejected(name, reason));
        }
        let (volume, other) = (PathBuf::from(value), chosen.display());
        let conflict = if volume == chosen {
            return Ok(volume);
        } else if chosen.join(IDENTITY_FILE).exists() && !volume.join(IDENTITY_FILE).exists() {
            format!("this node's data is in '{other}'. Remove the variable, or move the data")
        } else if choice == DirectoryChoice::Explicit {
            format!("node.data_dir is '{other}'. Remove one of the two settings")
        } else {
            return Ok(volume);
        };
        Err(rejected(name, format!("it names '{value}', but {conflict}")))
    }
}

impl Config {
    /// Records which of MinIO's settings this configuration replaces.
    pub fn describe_for_take_over(&self, settings: &mut MinioSettings) {
        let s3 = &self.s3;
        let equivalents: [(bool, &[&str]); 3] = [
            (s3.listen != super::S3::default().listen, &["MINIO_ADDRESS", "MINIO_INTERFACE"]),
            (s3.region.is_some(), &["MINIO_REGION", "MINIO_REGION_NAME", "MINIO_SITE_REGION"]),
            (!s3.abort_uploads_after.is_zero(), &["MINIO_API_STALE_UPLOADS_EXPIRY"]),
        ];
        settings.replaced =
            equivalents.iter().filter(|it| it.0).flat_map(|it| it.1).copied().collect();
        let has_moved = s3.listen.ip().is_loopback()
            || s3.tls_listen.is_some_and(|it| it.port() == super::S3::default().listen.port());
        settings.serves_https = self.has_own_https() && has_moved;
    }

    /// Returns whether the node serves S3 over HTTPS with a certificate of the operator.
    #[must_use]
    pub const fn has_own_https(&self) -> bool {
        self.s3.tls_listen.is_some() && self.s3.tls_cert.is_some()
    }
}

/// Returns `directory`, or else MinIO's default directory, if MinIO would find a certificate there.
#[must_use]
pub fn minio_certificates(directory: Option<PathBuf>) -> Option<PathBuf> {
    let default = || Some(std::env::home_dir()?.join(".minio/certs"));
    directory.or_else(default).filter(|it| it.join("public.crt").exists())
}

/// Adds the `MINIO_*` variables from MinIO's environment file, if that file exists.
/// `MINIO_CONFIG_ENV_FILE` holds the path of the file.
///
/// # Errors
/// Returns a [`MinioError`] if the file cannot be read or has a line that is not an assignment.
pub fn with_minio_env_file(
    mut environment: Vec<(String, String)>,
) -> Result<Vec<(String, String)>, MinioError> {
    let named = environment.iter().find(|(name, _)| name == ENV_FILE);
    let Some(path) = named.map(|(_, path)| trim_value(path).to_owned()) else {
        return Ok(environment);
    };
    let unusable = |cause: String| rejected(ENV_FILE, format!("cannot read '{path}': {cause}"));
    let text = match std::fs::read(&path) {
        Ok(bytes) => decode_text(bytes).map_err(|error| unusable(error.to_string()))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(environment),
        Err(error) => return Err(unusable(error.to_string())),
    };
    for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let assignment = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        let (name, value) = assignment
            .ok_or_else(|| unusable(format!("line {number} does not have the form NAME=value")))?;
        let name = name.trim();
        if is_minio_variable(name) {
            // A line that sets `NAME` also overrides `NAME_FILE` in the environment.
            environment.retain(|(it, _)| it != name && it.strip_suffix("_FILE") != Some(name));
            environment.push((name.to_owned(), trim_value(value).to_owned()));
        }
    }
    Ok(environment)
}

/// Returns the MinIO variables among `names` that Quorate ignores.
pub fn ignored_minio_variables(names: impl Iterator<Item = String>) -> Vec<String> {
    let is_read = |name: &str| {
        CREDENTIAL_VARIABLES.contains(&name.strip_suffix("_FILE").unwrap_or(name))
            || VOLUMES.contains(&name)
            || SUPPORTED.contains(&name)
            || minio_audit::is_supported(name)
            || minio_notify::is_supported(name)
            || minio_settings::is_supported(name)
    };
    names.filter(|name| is_minio_variable(name) && !is_read(name)).collect()
}
