//! Stored formats of buckets and credentials.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, FormatError, decode_message};
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Level, Record, TableId, Version};

use super::lock_rule::LockRule;
use super::records::{BucketName, BucketRecord, OwnerId, Versioning};
use super::replicated_tables::FullyReplicated;
use super::settings::{BucketSettings, Quota, RateLimits};

/// Lifecycle state of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BucketState {
    #[serde(rename = "a")]
    Active,
    /// The bucket is fenced for the emptiness check that precedes deletion, and accepts no new
    /// writes.
    #[serde(rename = "g")]
    Deleting,
    #[serde(rename = "d")]
    Deleted,
}

/// Value of [`BucketRow::sloppy_until`] while the sloppy period has not ended. Some member may not
/// know yet that the bucket left its sloppy level, or may still hold hints from that level.
pub(super) const SLOPPY_PERIOD_OPEN: HybridTime = HybridTime(u64::MAX);

/// Maximum number of earlier buckets with the same name that a bucket row lists.
const MAX_PREDECESSORS: usize = 256;

/// A bucket, as stored on every member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRow {
    #[serde(rename = "v")]
    pub(super) version: Version,
    pub(super) id: BucketId,
    pub(super) name: BucketName,
    pub(super) owner: OwnerId,
    pub(super) created: UnixMillis,
    pub(super) epoch: u64,
    pub(super) n: u8,
    pub(super) index_shards: u16,
    pub(super) level: Level,
    pub(super) state: BucketState,
    #[serde(default, skip_serializing_if = "Versioning::is_never")]
    pub(super) versioning: Versioning,
    /// Object lock configuration, if object lock is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lock: Option<LockRule>,
    #[serde(default, skip_serializing_if = "BucketSettings::is_default")]
    pub(super) settings: Arc<BucketSettings>,
    /// End of the bucket's sloppy period, which is the time at which all members knew the new level
    /// and held no hints. The value is [`SLOPPY_PERIOD_OPEN`] until the period ends. The field is
    /// cleared once a later repair has verified that the replicas are in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sloppy_until: Option<HybridTime>,
    /// Whether key-value entries may have been written with a sloppy quorum while the bucket's own
    /// level was not sloppy. This is unknown if an earlier release has served the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) has_sloppy_values: Option<bool>,
    /// Epoch at which the bucket last stopped being `strong`, if it ever did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) plain_since: Option<u64>,
    /// Epoch at which versioning was last enabled, if that was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) versioned_since: Option<u64>,
    /// IDs of deleted buckets that had the same name, oldest first. No other record shows that they
    /// were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<BucketId>,
    /// Time of the last change that all sites share, if a later write changed only local parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) entry_changed: Option<UnixMillis>,
    /// The checksum of the access that the last deleted bucket with this name gave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_checksum: Option<u32>,
    /// Whether the access that this bucket gives has changed since its creation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_changed_access: bool,
    /// The creation time and the last checksum of the latest earlier bucket with this name for which that is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changed_predecessor: Option<(UnixMillis, u32)>,
}

impl Format for BucketRow {
    const NAME: &'static str = "bucket";
    const NUMBER: u16 = 2;
    const NEWEST: u16 = 4;

    /// Returns a format number that older releases reject if they would drop a setting that every
    /// write must obey: 3 for default encryption, and 4 for subscriptions and placements.
    fn number(&self) -> u16 {
        if !self.settings.subscriptions.is_empty() || self.settings.placement.is_some() {
            4
        } else if self.settings.encryption.is_some() {
            3
        } else {
            Self::NUMBER
        }
    }

    /// Decodes format 1, in which `quorum` used no fallback nodes and therefore corresponds to
    /// today's `strict`.
    fn decode_older(number: u16, payload: &[u8]) -> Result<Self, FormatError> {
        if number != 1 {
            return Err(FormatError::Unknown { name: Self::NAME, number, newest: Self::NUMBER });
        }
        let row: Self = decode_message(payload)
            .map_err(|source| FormatError::Damaged { name: Self::NAME, source })?;
        let level = if row.level == Level::Quorum { Level::Strict } else { row.level };
        Ok(Self { level, ..row })
    }
}

impl Record for BucketRow {
    const TABLE: TableId = TableId::Buckets;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn is_tombstone(&self) -> bool {
        self.state == BucketState::Deleted
    }

    fn emptied(&self) -> Option<Self> {
        Some(self.to_tombstone())
    }
}

impl FullyReplicated for BucketRow {
    fn key(&self) -> &str {
        self.name.as_str()
    }

    fn to_tombstone(&self) -> Self {
        // The erasure codes are kept because they determine which nodes hold fragments, and some
        // fragments may remain.
        let settings = BucketSettings { codes: self.settings.codes.clone(), ..<_>::default() };
        Self {
            state: BucketState::Deleted,
            settings: Arc::new(settings),
            last_checksum: self.entry_checksum(),
            ..self.clone()
        }
    }

    fn may_withdraw_access(&self, previous: Option<&Self>) -> bool {
        // A new bucket withdraws nothing, even if it replaces a tombstone.
        previous.filter(|previous| previous.id == self.id).is_some_and(|previous| {
            // Writes change these settings on their own, and must not wait.
            let (kv, codes) = (self.settings.kv, self.settings.codes.clone());
            previous.owner != self.owner
                || (self.state == BucketState::Active
                    && *self.settings
                        != BucketSettings { kv, codes, ..(*previous.settings).clone() })
        })
    }
}

impl BucketRow {
    /// Returns whether any member may still acknowledge writes at a sloppy level.
    pub(super) fn may_take_sloppy_writes(&self) -> bool {
        self.level.is_sloppy() || self.sloppy_until == Some(SLOPPY_PERIOD_OPEN)
    }

    /// Returns whether an acknowledged write may exist on only one replica, or only on fallback
    /// nodes.
    pub(super) fn may_be_under_replicated(&self) -> bool {
        self.level.is_sloppy() || self.sloppy_until.is_some()
    }

    /// Returns the IDs of the deleted buckets with this name, including this bucket. A re-created
    /// bucket stores these IDs in its row.
    pub(super) fn predecessors_including_self(&self) -> Vec<BucketId> {
        let surplus = (self.former.len() + 1).saturating_sub(MAX_PREDECESSORS);
        self.former.iter().copied().chain([self.id]).skip(surplus).collect()
    }

    /// Makes this new bucket the successor of the `deleted` one.
    pub(super) fn follow(&mut self, deleted: &Self) {
        self.epoch = deleted.epoch.saturating_add(1);
        self.former = deleted.predecessors_including_self();
        self.last_checksum = deleted.entry_checksum();
        self.changed_predecessor = deleted.deleted_change();
    }

    /// Returns the creation time and the last checksum of the latest deleted bucket with this name whose access changed.
    pub(super) fn deleted_change(&self) -> Option<(UnixMillis, u32)> {
        let own = self.last_checksum.filter(|_| self.is_tombstone() && self.has_changed_access);
        own.map(|it| (self.created, it)).or(self.changed_predecessor)
    }

    /// Converts the row to the record that the frontends use.
    pub fn record(&self) -> BucketRecord {
        BucketRecord {
            id: self.id,
            name: self.name.clone(),
            owner: self.owner.clone(),
            created: self.created,
            epoch: self.epoch,
            n: self.n,
            index_shards: self.index_shards,
            level: self.level,
            versioning: self.versioning,
            lock: self.lock,
            asked: None,
            plain_since: self.plain_since,
            settings: Arc::clone(&self.settings),
        }
    }
}

/// A credential, as stored on every member. Its secret is encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRow {
    #[serde(rename = "v")]
    pub(super) version: Version,
    pub(super) access_key_id: String,
    #[serde(with = "serde_bytes")]
    pub(super) sealed_secret: Vec<u8>,
    pub(super) owner: OwnerId,
    pub(super) name: String,
    pub(super) created: UnixMillis,
    pub(super) deleted: bool,
    /// Combined quota for all buckets of the credential's owner.
    #[serde(default, skip_serializing_if = "Quota::is_none")]
    pub(super) quota: Quota,
    /// Rate limits of the credential's owner.
    #[serde(default, skip_serializing_if = "RateLimits::is_none")]
    pub(super) rate_limits: RateLimits,
    /// Time of the last change that all sites share, if a later write changed only local parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) entry_changed: Option<UnixMillis>,
    /// Whether this is a root credential of a cluster whose administrators have been operators
    /// from the start. Sites and exports do not carry the mark.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) administers: bool,
}

impl Format for CredentialRow {
    const NAME: &'static str = "credential";
    const NUMBER: u16 = 1;
}

impl Record for CredentialRow {
    const TABLE: TableId = TableId::Credentials;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn is_tombstone(&self) -> bool {
        self.deleted
    }

    fn emptied(&self) -> Option<Self> {
        Some(self.to_tombstone())
    }
}

impl FullyReplicated for CredentialRow {
    fn key(&self) -> &str {
        &self.access_key_id
    }

    fn to_tombstone(&self) -> Self {
        // The secret is erased, so that neither it nor any key wrapped with it can be decrypted
        // again.
        let (quota, rate_limits) = (Quota::default(), RateLimits::default());
        Self { deleted: true, sealed_secret: Vec::new(), quota, rate_limits, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{BucketRow, BucketState, CredentialRow, Quota, RateLimits};
    use crate::{OwnerId, RowVersion, Versioning};
    use quorate_base::causality::{Actor, HybridTime, Stamp};
    use quorate_base::codec::encode_format;
    use quorate_base::consensus::Lineage;
    use quorate_base::env::UnixMillis;
    use quorate_base::types::{BucketId, NodeId, OperationId};
    use quorate_cluster::tables::{Level, Version};

    fn version(node: u8, time: u64) -> Version {
        let node = NodeId::from_bytes([node; 16]);
        let actor = Actor { node, boot: 1, stint: time };
        Version::succeed(None, actor, Stamp { time: HybridTime(time), node }, 0)
    }

    #[test]
    fn tombstone_without_a_writer_is_not_a_deletion() {
        let ballot = version(1, 5).ballot();
        let deletion = Lineage::of_blind(OperationId::from_bytes([1; 16]), ballot);
        let rows = [Lineage::EMPTY, deletion].map(|lineage| CredentialRow {
            version: Version::decided(ballot, lineage, None),
            access_key_id: "QKEXAMPLE".into(),
            sealed_secret: Vec::new(),
            owner: OwnerId(String::new()),
            name: String::new(),
            created: UnixMillis(5),
            deleted: true,
            quota: Quota::default(),
            rate_limits: RateLimits::default(),
            entry_changed: None,
            administers: false,
        });

        assert_eq!(rows.map(|row| RowVersion::of(Some(&row)).was_written()), [false, true]);
    }

    /// A failure of this test means that a stored format has changed. Such a change needs a new
    /// format number, and the existing fixtures must stay unchanged.
    #[test]
    fn rows_match_their_fixtures() {
        let bucket = BucketRow {
            version: version(1, 5),
            id: BucketId::from_bytes([9; 16]),
            name: "photos".parse().unwrap(),
            owner: OwnerId("ab".repeat(32)),
            created: UnixMillis(4),
            epoch: 2,
            n: 3,
            index_shards: 16,
            level: Level::Strict,
            state: BucketState::Active,
            versioning: Versioning::Never,
            lock: None,
            settings: Arc::default(),
            sloppy_until: None,
            has_sloppy_values: None,
            entry_changed: None,
            last_checksum: None,
            has_changed_access: false,
            changed_predecessor: None,
            plain_since: None,
            versioned_since: None,
            former: Vec::new(),
        };
        let credential = CredentialRow {
            version: version(1, 6),
            access_key_id: "QKEXAMPLE".into(),
            sealed_secret: vec![1, 2, 3],
            owner: OwnerId("ab".repeat(32)),
            name: "backup".into(),
            created: UnixMillis(5),
            deleted: false,
            quota: Quota::default(),
            rate_limits: RateLimits::default(),
            entry_changed: None,
            administers: false,
        };

        let [bucket, credential] =
            [encode_format(&bucket).unwrap(), encode_format(&credential).unwrap()].map(hex::encode);

        assert_eq!(bucket, include_str!("../../tests/fixtures/format-2/bucket.hex").trim());
        assert_eq!(credential, include_str!("../../tests/fixtures/format-1/credential.hex").trim());
    }
}
