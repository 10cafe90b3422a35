//! The reader of MinIO's IAM export, which is a zip file with one JSON file for each kind of entity.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Seek};
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use zip::ZipArchive;
use zip::result::ZipError;

/// The directory of the zip file that contains the JSON files.
const DIRECTORY: &str = "iam-assets";
/// Maximum size of one JSON file after decompression, in bytes.
pub(super) const FILE_BYTES_MAX: u64 = 32 << 20;

/// The contents of an export. The maps are keyed by name or by access key ID.
pub(super) struct Export {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) service_accounts: BTreeMap<String, ServiceAccount>,
    pub(super) user_policies: BTreeMap<String, Mapping>,
    pub(super) group_policies: BTreeMap<String, Mapping>,
    /// The policies of the users of an external identity provider.
    pub(super) external_user_policies: BTreeMap<String, Mapping>,
}

/// The status of an entity.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    #[serde(alias = "on")]
    Enabled,
    #[serde(alias = "off")]
    Disabled,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    pub(super) secret_key: String,
    pub(super) status: Status,
}

#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) status: Status,
    pub(super) members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceAccount {
    pub(super) parent: String,
    pub(super) secret_key: String,
    pub(super) status: Status,
    pub(super) session_policy: Option<Value>,
    #[serde(default)]
    pub(super) claims: Value,
    #[serde(default)]
    pub(super) name: String,
    #[serde(default)]
    pub(super) description: String,
    pub(super) expiration: Option<String>,
}

/// The policies that are attached to one user or group.
#[derive(Deserialize)]
pub(super) struct Mapping {
    /// The policy names, separated by commas.
    pub(super) policy: String,
}

impl Export {
    /// Reads a zip file, the directory into which it was unpacked, or that directory's `iam-assets`.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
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

    pub(super) fn from_zip(reader: impl Read + Seek) -> anyhow::Result<Self> {
        let mut archive = ZipArchive::new(reader)?;
        Self::from_files(|name| match archive.by_name(&format!("{DIRECTORY}/{name}")) {
            Err(ZipError::FileNotFound) => Ok(None),
            opened => read_bounded(opened?).map(Some),
        })
    }

    /// Parses the files that `read` returns by name. Only the file about external users may be
    /// missing, because any other file may contain or attach a Deny.
    pub(super) fn from_files(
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
