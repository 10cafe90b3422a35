//! Bucket and credential types that the frontends use.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_cluster::tables::Level;
use quorate_network::signature::SigningCredential;

use super::lock_rule::LockRule;
use super::settings::{BucketSettings, Right};

/// Bucket name, which has 3 to 63 lowercase letters, digits, dots and hyphens (S3 user guide,
/// "Bucket naming rules").
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BucketName(String);

/// Error for a string that is not a valid bucket name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{name}' is not a valid bucket name: {reason}")]
pub struct InvalidBucketName {
    /// The rejected name.
    pub name: String,
    /// The rule that the name violates.
    pub reason: &'static str,
}

impl BucketName {
    /// Returns the name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for BucketName {
    type Err = InvalidBucketName;

    fn from_str(name: &str) -> Result<Self, InvalidBucketName> {
        let invalid = |reason| Err(InvalidBucketName { name: name.to_owned(), reason });
        let is_valid_char =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.' || c == '-';
        let is_valid_edge =
            |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        if !(3..=63).contains(&name.len()) {
            return invalid("it must have 3 to 63 characters");
        }
        if !name.chars().all(is_valid_char) {
            return invalid("only lower-case letters, digits, dots and hyphens are allowed");
        }
        if !is_valid_edge(name.chars().next()) || !is_valid_edge(name.chars().last()) {
            return invalid("it must begin and end with a letter or digit");
        }
        if name.contains("..") || name.contains(".-") || name.contains("-.") {
            return invalid("a dot must not be next to another dot or a hyphen");
        }
        let reserved_start = ["xn--", "sthree-", "amzn-s3-demo-"];
        let reserved_end = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];
        if reserved_start.iter().any(|start| name.starts_with(start))
            || reserved_end.iter().any(|end| name.ends_with(end))
        {
            return invalid("its prefix or suffix is reserved by S3");
        }
        if name.parse::<std::net::Ipv4Addr>().is_ok() {
            return invalid("it must not look like an IP address");
        }
        Ok(Self(name.to_owned()))
    }
}

impl TryFrom<String> for BucketName {
    type Error = InvalidBucketName;

    fn try_from(name: String) -> Result<Self, InvalidBucketName> {
        name.parse()
    }
}

impl From<BucketName> for String {
    fn from(name: BucketName) -> Self {
        name.0
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// ID of an account that can own buckets. Each credential has its own account. Like an S3 canonical
/// user ID, the ID has 64 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OwnerId(pub String);

/// Properties and settings of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BucketRecord {
    /// Unique ID. A bucket that is deleted and re-created gets a new ID.
    pub id: BucketId,
    /// Bucket name.
    pub name: BucketName,
    /// Account that owns the bucket.
    pub owner: OwnerId,
    /// Creation time.
    pub created: UnixMillis,
    /// Bucket epoch, which is incremented by every change that must fence earlier writes.
    pub epoch: u64,
    /// Replication factor, which is fixed at creation.
    pub n: u8,
    /// Number of index shards across which the keys are spread. The number is fixed at creation.
    pub index_shards: u16,
    /// Effective consistency level, which is the bucket's level unless the current request
    /// overrides it.
    pub level: Level,
    /// Versioning state.
    pub versioning: Versioning,
    /// Object lock configuration, if object lock is enabled.
    pub lock: Option<LockRule>,
    /// Consistency level that the current request specified, if any.
    #[serde(skip)]
    pub asked: Option<Level>,
    /// Epoch at which the bucket last stopped being `strong`, if it ever did.
    #[serde(skip)]
    pub plain_since: Option<u64>,
    /// Settings made by the bucket owner or the operator.
    #[serde(skip)]
    pub settings: Arc<BucketSettings>,
}

/// Versioning state of a bucket (S3 user guide, "Versioning states").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    /// Versioning has never been enabled.
    #[default]
    #[serde(rename = "n")]
    Never,
    /// Each write creates a new version.
    #[serde(rename = "e")]
    Enabled,
    /// Existing versions are kept, and new writes replace the null version.
    #[serde(rename = "s")]
    Suspended,
}

impl Versioning {
    /// Returns whether versioning has never been enabled.
    #[must_use]
    pub fn is_never(&self) -> bool {
        *self == Self::Never
    }
}

/// Maximum replication factor of a bucket.
pub const MAX_REPLICATION_FACTOR: u8 = 16;

/// Error for a consistency level that is not allowed for a bucket or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LevelNotAllowed {
    /// The level requires more replicas than the replication factor.
    #[error("level {level} requires more replicas than the bucket's replication factor (n={n})")]
    TooMany {
        /// Requested level.
        level: Level,
        /// Replication factor of the bucket.
        n: u8,
    },
    /// A request specified a sloppy level, but reads and writes of this bucket must not use
    /// fallback nodes.
    #[error(
        "a request cannot use the sloppy level {asked} on a bucket with level {own}; use strict \
         or all, or change the bucket's level with 'quorate bucket set --level'"
    )]
    Sloppy {
        /// Level of the bucket.
        own: Level,
        /// Requested level.
        asked: Level,
    },
    /// A request tried to switch to or from Paxos. All writes to a `strong` bucket use Paxos, and
    /// writes to other buckets never do.
    #[error(
        "a request cannot use level {asked} on a bucket with level {own}; change the bucket's \
         level with 'quorate bucket set --level'"
    )]
    Rounds {
        /// Level of the bucket.
        own: Level,
        /// Requested level.
        asked: Level,
    },
}

/// Checks that `level` is valid for replication factor `n`.
///
/// # Errors
/// Returns [`LevelNotAllowed::TooMany`] if the level needs more than `n` replicas.
pub(super) fn check_level(level: Level, n: u8) -> Result<(), LevelNotAllowed> {
    match level {
        Level::Numbers { r, w } if r.max(w) > n => Err(LevelNotAllowed::TooMany { level, n }),
        _ => Ok(()),
    }
}

// The tests of other crates use this code. A test-only feature would compile every crate twice.
#[expect(clippy::unwrap_used, reason = "the input is constant")]
impl BucketRecord {
    /// Returns an example bucket for tests.
    pub fn example(level: Level) -> Self {
        Self {
            asked: None,
            plain_since: None,
            settings: Arc::default(),
            id: BucketId::from_bytes([1; 16]),
            name: "bucket".parse().unwrap(),
            owner: OwnerId("o".into()),
            created: UnixMillis(0),
            epoch: 1,
            n: 3,
            index_shards: 16,
            level,
            versioning: Versioning::Never,
            lock: None,
        }
    }
}

impl BucketRecord {
    /// Returns whether versioning is enabled or suspended.
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        !self.versioning.is_never()
    }

    /// Returns whether `owner` has `right` on this bucket, either as the bucket owner or through a
    /// grant.
    #[must_use]
    pub fn allows(&self, owner: &OwnerId, right: Right) -> bool {
        self.owner == *owner || self.settings.rights_of(owner).has(right)
    }

    /// Returns this bucket with the consistency level that a request specified, if it specified
    /// one.
    ///
    /// # Errors
    /// Returns [`LevelNotAllowed`] if the bucket does not allow that level.
    pub fn at_level(&self, asked: Option<Level>) -> Result<Self, LevelNotAllowed> {
        let Some(level) = asked else { return Ok(self.clone()) };
        check_level(level, self.n)?;
        if level.is_sloppy() && !self.level.is_sloppy() {
            return Err(LevelNotAllowed::Sloppy { own: self.level, asked: level });
        }
        match (self.level, level) {
            // Linearizable operations also satisfy `strict`.
            (Level::Strong, Level::Strong | Level::Strict) => Ok(Self { asked, ..self.clone() }),
            (bucket_level @ Level::Strong, _) | (bucket_level, Level::Strong) => {
                Err(LevelNotAllowed::Rounds { own: bucket_level, asked: level })
            }
            _ => Ok(Self { level, asked, ..self.clone() }),
        }
    }
}

/// Access key with its decrypted secret. The `Debug` output omits the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// Public ID of the access key.
    pub access_key_id: String,
    /// Secret that signs requests.
    pub secret_access_key: String,
    /// Account that the credential represents.
    pub owner: OwnerId,
    /// Descriptive name chosen by the operator.
    pub name: String,
    /// Creation time.
    pub created: UnixMillis,
}

impl SigningCredential for Credential {
    fn access_key_id(&self) -> &str {
        &self.access_key_id
    }

    fn secret_access_key(&self) -> &str {
        &self.secret_access_key
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({}, {})", self.access_key_id, self.name)
    }
}
