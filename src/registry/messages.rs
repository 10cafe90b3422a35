//! The requests that members send each other about the registry, and their responses.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::ring::LayoutVersion;
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::tables::{Level, StoredValues, TableId};

use super::buckets::CreateBucket;
use super::error::RegistryError;
use super::exchange::{KnownRows, TableRows};
use super::lock_rule::LockRule;
use super::named_keys::{KeyName, id_of};
use super::records::{BucketName, Versioning};
use super::secret_rotation::SecretState;
use super::settings::{Quota, RateLimitsChange, SettingsChange};

/// Registry request from one node to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum RegistryRequest {
    CreateBucket(CreateBucket),
    // Each change carries the bucket ID, so that it is never applied to a new bucket with the same
    // name.
    SetBucket {
        name: BucketName,
        id: BucketId,
        level: Level,
    },
    SetVersioning {
        name: BucketName,
        id: BucketId,
        versioning: Versioning,
    },
    SetLock {
        name: BucketName,
        id: BucketId,
        rule: LockRule,
    },
    ChangeSettings {
        name: BucketName,
        id: BucketId,
        change: SettingsChange,
    },
    DeleteBucket {
        name: BucketName,
        id: BucketId,
    },
    CreateCredential {
        name: String,
        given: Option<(String, String)>,
    },
    DeleteCredential {
        access_key_id: String,
    },
    SetQuota {
        access_key_id: String,
        quota: Quota,
    },
    ChangeRateLimits {
        access_key_id: String,
        change: RateLimitsChange,
    },
    /// Replaces the secret of an existing credential.
    SetSecret {
        access_key_id: String,
        secret: String,
    },
    /// Ensures that a root credential with this ID and secret exists.
    KeepRoot {
        access_key_id: String,
        secret: String,
    },
    /// Reports the fingerprints of the node's cluster secrets, and the rows that depend on them.
    SecretState,
    /// Erases the earlier versions of credentials and keys from the node's files.
    EraseOldSecrets,
    Digest {
        table: TableId,
    },
    /// Returns the rows after this sort key, up to the size limit of one message.
    Rows {
        table: TableId,
        after: Bytes,
        /// The rows that the caller has, which are omitted.
        #[serde(default)]
        known: KnownRows,
    },
    /// Returns the row with this sort key.
    Row {
        table: TableId,
        sort: String,
    },
    /// Returns the version of the node's layout.
    LayoutVersion,
    /// Returns the node's values in a bucket, if it knows the bucket at `epoch` or later.
    StoredValues {
        id: BucketId,
        epoch: u64,
    },
    /// Returns the time since the last request of each of these members.
    Silence {
        members: Vec<NodeId>,
    },
}

impl RegistryRequest {
    /// Returns whether a client's write waits for this change, and a second attempt is harmless.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::CreateCredential { given: Some((id, _)), .. } => {
                *id == id_of(&KeyName::default_key(), 1)
            }
            _ => false,
        }
    }

    /// Returns whether the request concerns only the receiver's own state.
    pub(super) const fn is_query(&self) -> bool {
        matches!(
            self,
            Self::SecretState
                | Self::EraseOldSecrets
                | Self::Digest { .. }
                | Self::Rows { .. }
                | Self::Row { .. }
                | Self::LayoutVersion
                | Self::StoredValues { .. }
                | Self::Silence { .. }
        )
    }

    /// Returns whether a duplicate of this request fails instead of taking effect again.
    pub(super) fn applies_at_most_once(&self) -> bool {
        matches!(self, Self::CreateBucket(_) | Self::DeleteBucket { .. })
    }

    /// Returns the bucket of a request that cannot succeed without a compare-and-swap of its row.
    pub(super) const fn swapped_bucket(&self) -> Option<&BucketName> {
        match self {
            Self::ChangeSettings { name, .. } | Self::DeleteBucket { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns the table and sort key of the only row that this request changes, if it names one.
    pub(super) fn named_row(&self) -> Option<(TableId, String)> {
        match self {
            Self::CreateBucket(CreateBucket { name, .. })
            | Self::SetBucket { name, .. }
            | Self::SetVersioning { name, .. }
            | Self::SetLock { name, .. }
            | Self::ChangeSettings { name, .. }
            | Self::DeleteBucket { name, .. } => Some((TableId::Buckets, name.to_string())),
            Self::CreateCredential { given: Some((access_key_id, _)), .. }
            | Self::DeleteCredential { access_key_id }
            | Self::SetQuota { access_key_id, .. }
            | Self::ChangeRateLimits { access_key_id, .. }
            | Self::SetSecret { access_key_id, .. } => {
                Some((TableId::Credentials, access_key_id.clone()))
            }
            _ => None,
        }
    }

    /// Returns the row that this request has changed, or `None` if it may have changed several.
    pub(super) fn changed_row(&self, reply: &RegistryReply) -> Option<(TableId, String)> {
        match reply {
            RegistryReply::Credential { access_key_id } => {
                Some((TableId::Credentials, access_key_id.clone()))
            }
            _ => self.named_row(),
        }
    }
}

/// Response to a [`RegistryRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RegistryReply {
    Done,
    /// Access key ID of a new credential. The caller reads the secret from its own replica.
    Credential {
        access_key_id: String,
    },
    Digest {
        #[serde(with = "serde_bytes")]
        digest: Vec<u8>,
    },
    Rows {
        rows: TableRows,
    },
    SecretState {
        state: SecretState,
    },
    LayoutVersion {
        version: LayoutVersion,
    },
    StoredValues {
        values: Option<StoredValues>,
    },
    Silence {
        times: Vec<Duration>,
    },
    Failed {
        error: RegistryError,
    },
}

impl RegistryReply {
    pub(super) fn into_result(self) -> Result<Self, RegistryError> {
        match self {
            Self::Failed { error } => Err(error),
            reply => Ok(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::Serialize;

    use super::{BucketName, CreateBucket, Level, RegistryRequest};
    use crate::settings::BucketSettings;
    use crate::{ObjectLocking, OwnerId};
    use quorate_base::codec::encode_message;

    /// The request format of the previous release.
    #[derive(Serialize)]
    enum LegacyRequest {
        CreateBucket {
            name: BucketName,
            owner: OwnerId,
            level: Option<Level>,
            n: Option<u8>,
            locking: ObjectLocking,
            settings: Arc<BucketSettings>,
        },
    }

    #[test]
    fn create_bucket_request_keeps_its_wire_format() {
        let (name, owner): (BucketName, _) = ("photos".parse().unwrap(), OwnerId("ada".into()));
        let (level, locking) = (Level::Strong, ObjectLocking::On);
        let settings = Arc::<BucketSettings>::default();

        let params = CreateBucket::new(name.clone(), owner.clone(), level);
        let request = RegistryRequest::CreateBucket(CreateBucket { locking, ..params });

        let (level, n) = (Some(level), None);
        let legacy = LegacyRequest::CreateBucket { name, owner, level, n, locking, settings };
        assert_eq!(encode_message(&request).unwrap(), encode_message(&legacy).unwrap());
    }
}
