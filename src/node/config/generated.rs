//! Generated settings. If the node name or the cluster secret is not configured, the node chooses a
//! value at its first start and saves it in `node.toml` in the data directory.
//!
//! # Failure handling
//! - *A data directory is opened with a different secret.* The generated secret serves as the previous
//!   secret, and stays in use until `quorate secret rewrap`. No secret is generated for a directory
//!   that already belongs to a node, because its stored credentials would be unreadable.
//! - *The host name changes*, as it does whenever a container is recreated. The node keeps its
//!   first name.
//! - *A disk is not mounted.* Completing a configuration writes nothing. The caller invokes
//!   [`GeneratedSettings::keep`] only after it has established that the directory belongs to this
//!   node.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use quorate_base::codec::TextSyntax;
use quorate_base::env::{Entropy, leave_runtime};
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_network::net::ClusterSecret;
use quorate_registry::settings::SecretOnDisks;

use super::root::RootCredential;
use super::sections::Config;
use super::values::Secret;

const FILE: &str = "node.toml";
const TEMPORARY_FILE: &str = "node.toml.new";
/// The file that earlier releases wrote for `quorate server --dev`.
const LEGACY_FILE: &str = "dev.toml";
const NAME_MAX: usize = 64;
/// The start of every generated secret. A node that is configured with a copy of such a secret thereby
/// knows that the data disks of another node store it.
const GENERATED_PREFIX: &str = "da7ad15c";

/// An error in reading, writing or applying the generated settings.
#[derive(Debug, thiserror::Error)]
pub enum GeneratedSettingsError {
    /// The file cannot be read or written.
    #[error("cannot {action} '{}': {source}", path.display())]
    File {
        /// The operation that failed: `read` or `write`.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file cannot be parsed, probably because it was edited by hand.
    #[error("'{}' is corrupt: {reason}; restore the original file", path.display())]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// The parser's error message.
        reason: String,
    },
    /// The data directory was used with a configured secret, but no secret is configured now.
    #[error(
        "the data directory '{}' belongs to a node with a configured secret: set cluster.secret \
         to the same value as before, pass --config FILE, or choose a different directory with \
         --data DIR; if the node generated its secret, restore its node.toml",
        .0.display()
    )]
    Foreign(PathBuf),
    /// Neither configured secret is the generated secret in the data directory.
    #[error(
        "the data directory '{}' has a generated secret that encrypts its credentials, so it must \
         be the previous secret: remove cluster.previous_secret, or finish the running rotation \
         before you set cluster.secret",
        .0.display()
    )]
    OtherSecret(PathBuf),
    /// A new secret was requested, but the node is not running with the generated secret in its
    /// data directory.
    #[error(
        "cannot generate a secret: the node is not using the cluster_secret in '{}'. If a new \
         secret was just generated, restart the node. If cluster.secret is configured, change it \
         in the configuration and set the old secret as cluster.previous_secret",
        .0.display()
    )]
    NotGenerated(PathBuf),
}

/// The settings that a node generated for itself. The type does not implement `Debug`, because it
/// holds secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GeneratedSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_secret: Option<String>,
    /// The previous secret, which is stored from `quorate secret generate` until
    /// `quorate secret drop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous_cluster_secret: Option<String>,
    // Earlier releases generated these values. They are now derived from the cluster secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    admin_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    access_key_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_access_key: Option<String>,
}

/// A configuration with all generated and derived values filled in.
pub struct CompletedConfig {
    /// The completed configuration.
    pub config: Config,
    /// The generated settings, if they have changed and must be saved.
    pub generated: Option<GeneratedSettings>,
    /// The root credential to use if none is configured. It is the same on all nodes of a cluster.
    pub root: Option<RootCredential>,
}

impl Config {
    /// Fills in the unset values that a node can generate or derive. `host_name` is the host name.
    ///
    /// # Errors
    /// Returns a [`GeneratedSettingsError`] if the data directory conflicts with the configuration
    /// or cannot be read.
    pub fn complete(
        self,
        host_name: &str,
        entropy: &dyn Entropy,
    ) -> Result<CompletedConfig, GeneratedSettingsError> {
        let stored = GeneratedSettings::read(&self.node.data_dir)?;
        self.complete_from(stored, host_name, entropy)
    }

    /// Works like [`complete`](Self::complete) with settings that the caller has already read.
    pub fn complete_from(
        mut self,
        stored: GeneratedSettings,
        host_name: &str,
        entropy: &dyn Entropy,
    ) -> Result<CompletedConfig, GeneratedSettingsError> {
        let directory = self.node.data_dir.clone();
        let mut settings = stored.clone();
        if self.node.name.is_empty() {
            self.node.name =
                settings.name.get_or_insert_with(|| sanitize_node_name(host_name)).clone();
        }
        let stored_previous = settings.previous_cluster_secret.clone().map(Secret::new);
        self.cluster.previous_secret = self.cluster.previous_secret.take().or(stored_previous);
        if let (Some(configured), Some(stored)) = (&self.cluster.secret, &settings.cluster_secret)
            && configured.reveal().trim() != stored
        {
            self.cluster.previous_secret.get_or_insert_with(|| Secret::new(stored.clone()));
        }
        let is_previous = |stored_secret: &str| {
            self.cluster
                .previous_secret
                .as_ref()
                .is_some_and(|it| it.reveal().trim() == stored_secret)
        };
        let secret = match (&self.cluster.secret, &settings.cluster_secret) {
            (Some(configured), Some(stored_secret))
                if configured.reveal().trim() != stored_secret && !is_previous(stored_secret) =>
            {
                return Err(GeneratedSettingsError::OtherSecret(directory));
            }
            (Some(configured), _) => Some(configured.clone()),
            (None, Some(stored_secret)) if self.cluster.expect <= 1 => {
                Some(Secret::new(stored_secret.clone()))
            }
            (None, None) if self.cluster.expect == 1 => {
                if directory.join(IDENTITY_FILE).exists() {
                    return Err(GeneratedSettingsError::Foreign(directory));
                }
                let generated = generate_secret(entropy);
                settings.cluster_secret = Some(generated.clone());
                Some(Secret::new(generated))
            }
            (None, _) => None,
        };
        let keys = secret.as_ref().and_then(|secret| ClusterSecret::parse(secret.reveal()).ok());
        self.cluster.secret = secret;
        if self.admin.token.is_none() {
            let generated = keys.as_ref().map(derived_admin_token);
            self.admin.token = settings.admin_token.clone().or(generated).map(Secret::new);
        }
        let root = match (&settings.access_key_id, &settings.secret_access_key) {
            (Some(id), Some(secret)) => Some(RootCredential::generated(id, secret)),
            _ => keys.map(|keys| RootCredential::derive(&keys)),
        };
        Ok(CompletedConfig {
            config: self,
            generated: (settings != stored).then_some(settings),
            root,
        })
    }
}

impl GeneratedSettings {
    /// Returns the name and the text of the file that stores the settings.
    pub fn to_file(&self) -> io::Result<(&'static str, String)> {
        let text = toml::to_string(self);
        let text = text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok((FILE, TextSyntax::Toml.add_checksum(&text)))
    }

    /// Reads the settings in `directory`. They are empty if the directory stores none.
    pub fn read(directory: &Path) -> Result<Self, GeneratedSettingsError> {
        Self::read_with(directory, Self::parse)
    }

    /// Works like [`read`](Self::read), but fails without the file, whose disk may just have vanished.
    pub(crate) fn read_existing(directory: &Path) -> Result<Self, GeneratedSettingsError> {
        let path = directory.join(FILE);
        match fs::read(&path) {
            Ok(file) => Self::parse(&file)
                .map_err(|reason| GeneratedSettingsError::Damaged { path, reason }),
            Err(source) => Err(GeneratedSettingsError::File { action: "read", path, source }),
        }
    }

    /// Parses the contents of the file, or returns the reason why they are damaged.
    pub fn parse(file: &[u8]) -> Result<Self, String> {
        TextSyntax::Toml.verify(file).map_err(|error| error.to_string())?;
        Self::parse_unchecked(file)
    }

    fn parse_unchecked(file: &[u8]) -> Result<Self, String> {
        toml::from_str(&String::from_utf8_lossy(file)).map_err(|it| it.message().to_owned())
    }

    fn read_with(
        directory: &Path,
        parse: fn(&[u8]) -> Result<Self, String>,
    ) -> Result<Self, GeneratedSettingsError> {
        for name in [FILE, LEGACY_FILE] {
            let path = directory.join(name);
            let file = match fs::read(&path) {
                Ok(file) => file,
                // If the data directory is a regular file, the preflight check reports that later.
                Err(error) if is_absent(&error) => continue,
                Err(source) => {
                    return Err(GeneratedSettingsError::File { action: "read", path, source });
                }
            };
            return parse(&file).map_err(|reason| GeneratedSettingsError::Damaged { path, reason });
        }
        Ok(Self::default())
    }

    /// Returns whether the settings include a cluster secret.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.cluster_secret.is_some()
    }

    /// Returns whether these settings still hold the current secret of `earlier`, if it has one.
    #[must_use]
    pub fn retains_secret_of(&self, earlier: &Self) -> bool {
        [&None, &self.cluster_secret, &self.previous_cluster_secret]
            .contains(&&earlier.cluster_secret)
    }

    /// Returns the current and the previous secret, as far as `directory` stores them. They may be
    /// intact although the file does not match its checksum.
    pub fn stored_secrets(directory: &Path) -> Result<Vec<String>, GeneratedSettingsError> {
        let settings = Self::read_with(directory, Self::parse_unchecked)?;
        Ok(settings.cluster_secret.into_iter().chain(settings.previous_cluster_secret).collect())
    }

    /// Returns whether `directory` stores `secret` as its current or previous secret.
    pub(crate) fn stores(
        directory: &Path,
        secret: &ClusterSecret,
    ) -> Result<bool, GeneratedSettingsError> {
        let settings = Self::read(directory)?;
        Ok([settings.cluster_secret, settings.previous_cluster_secret]
            .iter()
            .flatten()
            .any(|text| matches_secret(text, secret)))
    }

    /// Generates a new secret in `directory`, and stores `current` as the previous one.
    pub(crate) fn replace_secret(
        directory: &Path,
        current: &ClusterSecret,
        entropy: &dyn Entropy,
    ) -> Result<(), GeneratedSettingsError> {
        let mut settings = Self::read(directory)?;
        if !settings.cluster_secret.as_ref().is_some_and(|text| matches_secret(text, current)) {
            return Err(GeneratedSettingsError::NotGenerated(directory.join(FILE)));
        }
        settings.previous_cluster_secret =
            settings.cluster_secret.replace(generate_secret(entropy));
        settings.keep(directory)
    }

    /// Removes `secret` from `directory`, and returns whether it was stored there.
    pub(crate) fn remove_secret(
        directory: &Path,
        secret: &ClusterSecret,
    ) -> Result<bool, GeneratedSettingsError> {
        let before = Self::read(directory)?;
        let mut settings = before.clone();
        for stored in [&mut settings.cluster_secret, &mut settings.previous_cluster_secret] {
            stored.take_if(|text| matches_secret(text, secret));
        }
        if settings == before {
            return Ok(false);
        }
        settings.keep(directory)?;
        settings.erase_stale_copies(&before, directory).map(|()| true).map_err(|source| {
            GeneratedSettingsError::File { action: "write", path: directory.to_owned(), source }
        })
    }

    /// Deletes the leftover and set-aside files in `directory` that hold a secret which only `earlier`
    /// has. Half of a secret counts, because such a file may be corrupt.
    pub fn erase_stale_copies(&self, earlier: &Self, directory: &Path) -> io::Result<()> {
        let kept = [&self.cluster_secret, &self.previous_cluster_secret];
        let dropped = [&earlier.cluster_secret, &earlier.previous_cluster_secret];
        let dropped = dropped.into_iter().filter(|it| !kept.contains(it)).flatten();
        let halves: Vec<&[u8]> =
            dropped.flat_map(|it| it.as_bytes().chunks(it.len().div_ceil(2).max(1))).collect();
        if halves.is_empty() {
            return Ok(());
        }
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == LEGACY_FILE || name.contains(".differing-") {
                let file = fs::read(entry.path())?;
                if halves.iter().any(|half| file.windows(half.len()).any(|it| it == *half)) {
                    fs::remove_file(entry.path())?;
                }
            }
        }
        Ok(())
    }

    /// Saves the settings atomically in `directory`. The caller must hold the lock on that
    /// directory.
    ///
    /// # Errors
    /// Returns [`GeneratedSettingsError::File`] if the file cannot be written.
    pub fn keep(&self, directory: &Path) -> Result<(), GeneratedSettingsError> {
        let path = directory.join(FILE);
        let failed =
            |source| GeneratedSettingsError::File { action: "write", path: path.clone(), source };
        let (_, text) = self.to_file().map_err(failed)?;
        let temporary = directory.join(TEMPORARY_FILE);
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let written = leave_runtime(|| {
            let mut file = options.open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            fs::File::open(directory)?.sync_all()
        });
        written.map_err(failed)
    }
}

fn generate_secret(entropy: &dyn Entropy) -> String {
    let random = hex::encode([entropy.next_id(), entropy.next_id()].concat());
    format!("{GENERATED_PREFIX}{}", &random[GENERATED_PREFIX.len()..])
}

impl Config {
    /// Returns which secret of a complete configuration is stored on data disks. It blocks.
    pub(crate) fn secret_on_disks(&self) -> SecretOnDisks {
        let Self { node, cluster, .. } = self;
        let stored = GeneratedSettings::stored_secrets(&node.data_dir).unwrap_or_default();
        let is_here = |it: &Secret| stored.iter().any(|own| own == it.reveal().trim());
        let is_stored =
            |it: &Secret| it.reveal().trim().starts_with(GENERATED_PREFIX) || is_here(it);
        let disks = node.disks.iter().chain(&node.fast_disks).chain([&node.data_dir]);
        let mut disks = disks
            .filter_map(|it| fs::canonicalize(crate::startup::minio_volume::drive_of(it)).ok());
        let file = cluster.secret_file.as_ref().and_then(|it| fs::canonicalize(it).ok());
        if cluster.secret.as_ref().is_some_and(is_stored)
            || file.is_some_and(|file| disks.any(|it| file.starts_with(it)))
        {
            SecretOnDisks::Current
        } else if cluster.previous_secret.as_ref().is_some_and(is_here) {
            SecretOnDisks::PreviousHere
        } else if cluster.previous_secret.as_ref().is_some_and(is_stored) {
            SecretOnDisks::Previous
        } else {
            SecretOnDisks::Neither
        }
    }
}

/// Derives the admin token for a node that has no `admin.token`.
pub(crate) fn derived_admin_token(secret: &ClusterSecret) -> String {
    hex::encode(secret.derive("admin token"))
}

fn matches_secret(text: &str, secret: &ClusterSecret) -> bool {
    ClusterSecret::parse(text)
        .is_ok_and(|parsed| parsed.derive("comparison") == secret.derive("comparison"))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Converts a host name into a valid node name.
fn sanitize_node_name(host_name: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    let name: String = host_name.chars().map(sanitize).take(NAME_MAX).collect();
    match name.trim_matches(['-', '.']) {
        "" => "node".to_owned(),
        name => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{CompletedConfig, FILE, GeneratedSettingsError, LEGACY_FILE, sanitize_node_name};
    use crate::config::{Config, Secret};
    use quorate_base::env::OsEntropy;

    fn complete(
        directory: &Path,
        change: fn(&mut Config),
    ) -> Result<CompletedConfig, GeneratedSettingsError> {
        let mut config = Config::default();
        config.node.data_dir = directory.to_owned();
        config.cluster.expect = 1;
        change(&mut config);
        config.complete("q1", &OsEntropy::new())
    }

    #[test]
    fn generated_settings_are_complete_and_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();

        let first = complete(directory.path(), |_| {}).unwrap();
        first.config.check().unwrap();
        first.generated.unwrap().keep(directory.path()).unwrap();
        let mut again = Config { node: first.config.node.clone(), ..Config::default() };
        again.node.name = String::new();
        again.cluster.expect = 1;
        let again = again.complete("another-container", &OsEntropy::new()).unwrap();

        assert_eq!(first.config.node.name, "q1");
        assert!(again.generated.is_none());
        assert!(again.config == first.config && again.root == first.root);
    }

    #[test]
    fn all_nodes_of_a_cluster_have_one_root_credential_and_one_admin_token() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let configured = |config: &mut Config| {
            config.cluster.expect = 3;
            config.cluster.secret = Some(Secret::new("0123456789abcdef"));
        };

        let one = complete(one.path(), configured).unwrap();
        let other = complete(other.path(), configured).unwrap();

        assert!(one.root.is_some() && one.root == other.root);
        assert_eq!(one.config.admin.token, other.config.admin.token);
    }

    #[test]
    fn no_secret_is_generated_for_a_multi_node_cluster() {
        let directory = tempfile::tempdir().unwrap();

        let completed = complete(directory.path(), |config| config.cluster.expect = 3).unwrap();

        let error = completed.config.check().unwrap_err().to_string();
        assert!(error.contains("all 3 nodes") && error.contains("QUORATE_CLUSTER__SECRET"));
    }

    #[test]
    fn directory_is_opened_only_with_its_generated_secret() {
        let directory = tempfile::tempdir().unwrap();
        let first = complete(directory.path(), |_| {}).unwrap();
        let configured = |config: &mut Config| {
            config.cluster.secret = Some(Secret::new("0123456789abcdef"));
        };
        let unrelated = |config: &mut Config| {
            config.cluster.secret = Some(Secret::new("0123456789abcdef"));
            config.cluster.previous_secret = Some(Secret::new("fedcba9876543210"));
        };
        first.generated.unwrap().keep(directory.path()).unwrap();

        let moving = complete(directory.path(), configured).unwrap();
        assert!(moving.config.cluster.previous_secret == first.config.cluster.secret);
        let other = complete(directory.path(), unrelated).err().unwrap();
        std::fs::remove_file(directory.path().join(FILE)).unwrap();
        std::fs::write(directory.path().join("identity.json"), "{}").unwrap();
        let unknown = complete(directory.path(), |_| {}).err().unwrap();

        assert!(matches!(other, GeneratedSettingsError::OtherSecret(_)));
        assert!(matches!(unknown, GeneratedSettingsError::Foreign(_)));
    }

    #[test]
    fn damaged_file_never_yields_another_secret() {
        let directory = tempfile::tempdir().unwrap();
        let first = complete(directory.path(), |_| {}).unwrap();
        let (_, text) = first.generated.unwrap().to_file().unwrap();
        std::fs::write(directory.path().join("identity.json"), "{}").unwrap();

        for damaged in quorate_fuzz::damaged_copies(text.as_bytes()) {
            std::fs::write(directory.path().join(FILE), &damaged).unwrap();
            match complete(directory.path(), |_| {}) {
                Ok(again) => assert!(again.config == first.config && again.generated.is_none()),
                Err(error) => assert!(error.to_string().contains(FILE), "{error}"),
            }
        }
    }

    #[test]
    fn legacy_dev_settings_are_still_used() {
        let directory = tempfile::tempdir().unwrap();
        let text = "cluster_secret = \"0123456789abcdef\"\nadmin_token = \"fedcba9876543210\"\n\
            access_key_id = \"QK1\"\nsecret_access_key = \"abcdefgh\"\n";
        std::fs::write(directory.path().join(LEGACY_FILE), text).unwrap();

        let dev = complete(directory.path(), |config| config.node.name = "dev".to_owned()).unwrap();

        assert!(dev.generated.is_none());
        assert_eq!(dev.config.cluster.secret.unwrap().reveal(), "0123456789abcdef");
        assert_eq!(dev.config.admin.token.unwrap().reveal(), "fedcba9876543210");
        let root = dev.root.unwrap();
        assert_eq!((&*root.access_key_id, root.secret_access_key.reveal()), ("QK1", "abcdefgh"));
    }

    #[test]
    fn host_name_is_converted_to_a_valid_node_name() {
        for (host_name, name) in [
            ("4f1d2c3b4a59", "4f1d2c3b4a59"),
            ("ada's laptop", "ada-s-laptop"),
            ("(none)", "none"),
            ("", "node"),
        ] {
            assert_eq!(sanitize_node_name(host_name), name);
        }
        assert_eq!(sanitize_node_name(&"x".repeat(200)).len(), 64);
    }
}
