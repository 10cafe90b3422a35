//! The settings of the buckets and of the server, which MinIO stores as objects of its own.

use std::sync::Arc;

use rmpv::ValueRef;
use serde_json::Value;

use crate::admin_cipher::{self, Header, Suite};
use crate::drives::{Drives, METADATA_DIRECTORY};
use crate::error::{DriveError, damaged, unsupported};
use crate::kms::{Context, StaticKey, binary_field};
use crate::message_pack::{bytes, decode, entries, field};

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

/// The fields that hold no setting of their own, apart from the times of the updates.
const OTHER_FIELDS: [&str; 4] = ["Name", "Created", "LockEnabled", "BucketTargetsConfigMetaJSON"];
const TARGETS_FIELD: &str = "BucketTargetsConfigJSON";

/// The metadata of a bucket.
#[derive(Default)]
pub struct BucketSettings {
    /// The configurations, each with the name of its S3 resource.
    pub documents: Vec<(&'static str, Vec<u8>)>,
    /// Whether the bucket has remote targets for replication.
    pub has_targets: bool,
    /// The names of the fields that are set, but whose meaning is not known.
    pub unknown: Vec<String>,
}

fn is_set(value: &ValueRef<'_>) -> bool {
    match value {
        ValueRef::Nil | ValueRef::Boolean(false) => false,
        ValueRef::Array(elements) => !elements.is_empty(),
        ValueRef::Map(entries) => !entries.is_empty(),
        _ => value.as_u64() != Some(0) && bytes(value).is_none_or(|it| !it.is_empty()),
    }
}

pub(crate) fn parse_bucket_metadata(file: &[u8]) -> Option<BucketSettings> {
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
    let is_known = |name: &str| {
        let mut known = RESOURCES.iter().map(|it| it.0).chain(OTHER_FIELDS);
        name == TARGETS_FIELD || name.ends_with("UpdatedAt") || known.any(|it| it == name)
    };
    let names = entries(&root).iter().filter(|it| is_set(&it.1)).filter_map(|it| bytes(&it.0));
    let names = names.map(|it| String::from_utf8_lossy(it).into_owned());
    // The list stays after its last target was removed. With a KMS, it is encrypted.
    let targets = bytes(field(&root, TARGETS_FIELD)).unwrap_or_default();
    let listed = serde_json::from_slice::<Value>(targets).map(|it| !it["targets"][0].is_null());
    Some(BucketSettings {
        documents: RESOURCES.into_iter().filter_map(document).collect(),
        has_targets: listed.unwrap_or(!targets.is_empty()),
        unknown: names.filter(|it| !is_known(it)).collect(),
    })
}

/// Splits a document that the KMS has encrypted into its JSON header and its fragments.
fn split_envelope(stored: &[u8]) -> Option<(Value, &[u8])> {
    let (length, rest) = stored.strip_prefix(&[1])?.split_first_chunk::<4>()?;
    let (header, fragments) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((serde_json::from_slice(header).ok()?, fragments))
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
    pub fn bucket_settings(&self, bucket: &str) -> Result<BucketSettings, DriveError> {
        let Some(file) = self.read_own(&format!("buckets/{bucket}/.metadata.bin"))? else {
            return Ok(BucketSettings::default());
        };
        parse_bucket_metadata(&file).ok_or_else(|| damaged("the bucket's settings are malformed"))
    }
}
