//! The reader of MinIO's IAM export, which is a zip file with one JSON file for each kind of entity.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Seek};
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zip::ZipArchive;
use zip::result::ZipError;

/// The directory of the zip file that contains the JSON files.
const DIRECTORY: &str = "iam-assets";
/// Maximum size of one JSON file after decompression, in bytes.
pub const FILE_BYTES_MAX: u64 = 32 << 20;

/// The actions of MinIO's default policies that are also built into every account.
pub const BUILT_IN: [(&str, &[&str]); 4] = [
    ("consoleAdmin", &["admin:*", "kms:*", "s3:*"]),
    ("readonly", &["s3:GetBucketLocation", "s3:GetObject"]),
    ("readwrite", &["s3:*"]),
    ("writeonly", &["s3:PutObject"]),
];

/// The contents of an export. The maps are keyed by name or by access key ID.
pub struct Export {
    /// The policy documents.
    pub policies: BTreeMap<String, Value>,
    /// The users.
    pub users: BTreeMap<String, User>,
    /// The groups.
    pub groups: BTreeMap<String, Group>,
    /// The service accounts.
    pub service_accounts: BTreeMap<String, ServiceAccount>,
    /// The policies of the users.
    pub user_policies: BTreeMap<String, Mapping>,
    /// The policies of the groups.
    pub group_policies: BTreeMap<String, Mapping>,
    /// The policies of the users of an external identity provider.
    pub external_user_policies: BTreeMap<String, Mapping>,
}

/// The status of an entity.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The entity can be used.
    #[serde(alias = "on")]
    Enabled,
    /// The entity cannot be used.
    #[serde(alias = "off")]
    Disabled,
}

/// A user.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The secret access key.
    pub secret_key: String,
    /// Whether the entity is enabled.
    pub status: Status,
}

/// A group.
#[derive(Serialize, Deserialize)]
pub struct Group {
    /// Whether the entity is enabled.
    pub status: Status,
    /// The names of its users.
    pub members: Option<Vec<String>>,
}

/// An access key that belongs to a user.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccount {
    /// The name of its user.
    pub parent: String,
    /// The secret access key.
    pub secret_key: String,
    /// Whether the entity is enabled.
    pub status: Status,
    /// The policy that restricts it.
    pub session_policy: Option<Value>,
    /// The claims of its session token.
    #[serde(default)]
    pub claims: Value,
    /// The display name.
    #[serde(default)]
    pub name: String,
    /// The description.
    #[serde(default)]
    pub description: String,
    /// The time at which it expires.
    pub expiration: Option<String>,
}

impl ServiceAccount {
    /// Returns whether its user belongs to an external identity provider.
    #[must_use]
    pub fn is_external(&self) -> bool {
        ["ldapUser", "roleArn", "sub"].iter().any(|claim| self.claims.get(*claim).is_some())
    }
}

/// The policies that are attached to one user or group.
#[derive(Serialize, Deserialize)]
pub struct Mapping {
    /// The policy names, separated by commas.
    pub policy: String,
}

impl Export {
    /// Reads a zip file, the directory into which it was unpacked, or that directory's `iam-assets`.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        if !path.is_dir() {
            return Self::from_zip(File::open(path)?);
        }
        let nested = path.join(DIRECTORY);
        let directory = if nested.is_dir() { nested.as_path() } else { path };
        Self::from_files(|name| match File::open(directory.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => read_bounded(opened?).map(Some),
        })
    }

    /// Reads a zip file.
    pub fn from_zip(reader: impl Read + Seek) -> anyhow::Result<Self> {
        let mut archive = ZipArchive::new(reader)?;
        Self::from_files(|name| match archive.by_name(&format!("{DIRECTORY}/{name}")) {
            Err(ZipError::FileNotFound) => Ok(None),
            opened => read_bounded(opened?).map(Some),
        })
    }

    /// Parses the files that `read` returns by name. Only the file about external users may be
    /// missing, because any other file may contain or attach a Deny.
    pub fn from_files(
        mut read: impl FnMut(&str) -> anyhow::Result<Option<Vec<u8>>>,
    ) -> anyhow::Result<Self> {
        let external = "stsuser_mappings.json";
        let mut file = |name: &'static str| -> anyhow::Result<(&'static str, Vec<u8>)> {
            let bytes = read(name).with_context(|| format!("cannot read {name}"))?;
            let bytes = bytes.or_else(|| (name == external).then(|| b"{}".to_vec()));
            Ok((name, bytes.with_context(|| format!("{DIRECTORY}/{name} is missing"))?))
        };
        Ok(Self {
            policies: parse(file("policies.json")?)?,
            users: parse(file("users.json")?)?,
            groups: parse(file("groups.json")?)?,
            service_accounts: parse(file("svcaccts.json")?)?,
            user_policies: parse(file("user_mappings.json")?)?,
            group_policies: parse(file("group_mappings.json")?)?,
            external_user_policies: parse(file(external)?)?,
        })
    }
}

fn read_bounded(reader: impl Read) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it exceeds {} MiB", FILE_BYTES_MAX >> 20);
    Ok(bytes)
}

/// Parses a file. An error gives only a position, because the file may contain secrets.
fn parse<T: DeserializeOwned>((name, bytes): (&str, Vec<u8>)) -> anyhow::Result<T> {
    serde_json::from_slice(&bytes).map_err(|error| {
        anyhow::anyhow!("{name} is invalid at line {}, column {}", error.line(), error.column())
    })
}

/// Returns whether a document is MinIO's way to say that a key has no policy of its own: it has
/// neither a version nor statements.
#[must_use]
pub fn is_blank_policy(policy: &Value) -> bool {
    let is_empty = |value: &Value| {
        value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
    };
    policy.as_object().is_some_and(|fields| fields.values().all(is_empty))
}
