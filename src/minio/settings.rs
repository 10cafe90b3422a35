//! The settings of the buckets and of the server, which MinIO stores as objects of its own.

use std::sync::Arc;

use rmpv::ValueRef;
use serde_json::Value;

use crate::admin_cipher::{self, Header, Suite};
use crate::drives::{Drives, METADATA_DIRECTORY};
use crate::error::{DriveError, damaged, unsupported};
use crate::kms::{Context, StaticKey, binary_field};
use crate::message_pack::{bytes, decode, field};

/// The maximum size of one of MinIO's own objects, in bytes.
const DOCUMENT_BYTES_MAX: u64 = 32 << 20;
/// The fields of a bucket's metadata, with the names of the S3 resources that they hold.
const RESOURCES: [(&str, &str); 9] = [
    ("VersioningConfigXML", "versioning"),
    ("ObjectLockConfigXML", "object-lock"),
    ("PolicyConfigJSON", "policy"),
    ("LifecycleConfigXML", "lifecycle"),
    ("EncryptionConfigXML", "encryption"),
    ("TaggingConfigXML", "tagging"),
    ("QuotaConfigJSON", "quota"),
    ("NotificationConfigXML", "notification"),
    ("ReplicationConfigXML", "replication"),
];

/// The configurations of a bucket, each with the name of its S3 resource.
pub type BucketDocuments = Vec<(&'static str, Vec<u8>)>;

pub(crate) fn parse_bucket_metadata(file: &[u8]) -> Option<BucketDocuments> {
    let root = decode(&mut file.strip_prefix(&[1, 0, 1, 0])?)?;
    bytes(field(&root, "Name"))?;
    let is_locked = *field(&root, "LockEnabled") == ValueRef::Boolean(true);
    let document = |(name, resource): (&str, &'static str)| {
        // Old releases recorded only this flag.
        let implied: &[u8] = match resource {
            "versioning" if is_locked => b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
            "object-lock" if is_locked => b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>",
            _ => b"",
        };
        let stored = bytes(field(&root, name)).filter(|it| !it.is_empty()).unwrap_or(implied);
        (!stored.is_empty()).then(|| (resource, stored.to_vec()))
    };
    Some(RESOURCES.into_iter().filter_map(document).collect())
}

/// Splits a document that the KMS has encrypted into its JSON header and its fragments.
fn split_envelope(stored: &[u8]) -> Option<(Value, &[u8])> {
    let (length, rest) = stored.strip_prefix(&[1])?.split_first_chunk::<4>()?;
    let (header, fragments) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((serde_json::from_slice(header).ok()?, fragments))
}

/// Returns whether a subsystem of the server's configuration is turned on.
fn is_enabled(settings: &Value) -> bool {
    let value = |key: &str| {
        let pair = settings.as_array()?.iter().find(|it| it["key"] == key)?;
        pair["value"].as_str().filter(|it| !it.is_empty())
    };
    let is_configured = ["server_addr", "config_url", "url", "endpoint", "region"].map(value);
    value("enable").map_or(is_configured.iter().any(Option::is_some), |it| it != "off")
}

impl Drives {
    /// Returns the contents of one of MinIO's own objects, or `None` if it does not exist.
    pub(crate) fn read_own(&self, key: &str) -> Result<Option<Vec<u8>>, DriveError> {
        let read = || {
            let newest = self.versions(METADATA_DIRECTORY, key)?.into_iter().next();
            let Some(version) = newest.filter(|it| !it.is_delete_marker()) else { return Ok(None) };
            let size = version.attributes()?.size;
            if size > DOCUMENT_BYTES_MAX {
                return Err(unsupported("it exceeds 32 MiB"));
            }
            let pieces = Arc::new(version).read(0..size)?.collect::<Result<Vec<_>, _>>()?;
            Ok(Some(pieces.concat()))
        };
        read().map_err(|error| {
            DriveError::Damaged(format!("cannot read {METADATA_DIRECTORY}/{key}: {error}"))
        })
    }

    /// Works like [`Drives::read_own`] for a JSON document, which may be encrypted.
    pub(crate) fn read_json(&self, key: &str) -> Result<Option<Value>, DriveError> {
        let Some(stored) = self.read_own(key)? else { return Ok(None) };
        let parse =
            |bytes: &[u8]| serde_json::from_slice(bytes).map_err(|_| damaged("it is not JSON"));
        let parsed = match std::str::from_utf8(&stored) {
            Ok(_) => parse(&stored),
            Err(_) => self.decrypt(key, &stored).and_then(|plaintext| parse(&plaintext)),
        };
        parsed.map(Some).map_err(|error| {
            DriveError::Unsupported(format!("cannot read {METADATA_DIRECTORY}/{key}: {error}"))
        })
    }

    pub(crate) fn decrypt(&self, key: &str, stored: &[u8]) -> Result<Vec<u8>, DriveError> {
        let Some((header, fragments)) = split_envelope(stored) else {
            let opened = self.root.as_ref().and_then(|root| admin_cipher::decrypt(root, stored));
            return opened.ok_or_else(|| {
                unsupported("it is encrypted with the root credential; set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD as they were for MinIO")
            });
        };
        let unwrap = |path: String| {
            let context: Context = [(METADATA_DIRECTORY.to_owned(), path)].into_iter().collect();
            let (name, wrapped) = (header["keyid"].as_str(), binary_field(&header, "kmskey"));
            StaticKey::unwrap_with(
                self.kms.as_deref(),
                name.unwrap_or_default(),
                &wrapped.unwrap_or_default(),
                &context,
            )
        };
        let data_key =
            unwrap(format!("{METADATA_DIRECTORY}/{key}")).or_else(|_| unwrap(key.to_owned()))?;
        let suite = if header["algorithm"] == "AES-256-GCM" {
            Suite::Argon2Aes
        } else {
            Suite::Argon2ChaCha
        };
        let nonce = binary_field(&header, "nonce").and_then(|it| it.try_into().ok());
        let opened =
            nonce.and_then(|it| Header::without_salt(suite, it).open(&data_key, fragments).ok());
        opened.ok_or_else(|| damaged("its ciphertext is not authentic"))
    }

    /// Returns the configurations of a bucket.
    ///
    /// # Errors
    /// Returns an error if they exist but cannot be read.
    pub fn bucket_documents(&self, bucket: &str) -> Result<BucketDocuments, DriveError> {
        let Some(file) = self.read_own(&format!("buckets/{bucket}/.metadata.bin"))? else {
            return Ok(Vec::new());
        };
        parse_bucket_metadata(&file).ok_or_else(|| damaged("the bucket's settings are malformed"))
    }

    /// Returns the names of the optional subsystems that the server's stored configuration enables,
    /// such as `compression` or `identity_ldap`.
    ///
    /// # Errors
    /// Returns an error if the configuration cannot be read.
    pub fn enabled_subsystems(&self) -> Result<Vec<String>, DriveError> {
        let config = self.read_json("config/config.json")?.unwrap_or_default();
        let kinds = [
            "identity_",
            "notify_",
            "audit_",
            "logger_",
            "lambda_",
            "policy_",
            "compression",
            "site",
        ];
        let subsystems = config.as_object().into_iter().flatten().filter(|(name, targets)| {
            kinds.iter().any(|kind| name.starts_with(kind))
                && targets.as_object().is_some_and(|it| it.values().any(is_enabled))
        });
        let mut names: Vec<String> = subsystems.map(|(name, _)| name.clone()).collect();
        for (key, name) in
            [("tier-config.bin", "tiers"), ("site-replication/state.json", "site replication")]
        {
            names.extend(self.read_own(&format!("config/{key}"))?.map(|_| name.to_owned()));
        }
        Ok(names)
    }
}
