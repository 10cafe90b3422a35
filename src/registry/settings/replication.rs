//! The rules of a bucket's replication configuration.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;

use super::class::StorageClass;
use super::subscriptions::{ObjectChange, Subscription, SubscriptionRules};
use super::tags::Tags;

/// One rule of a replication configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationRule {
    /// The rule's ID.
    pub id: String,
    /// The ARN of the destination, as the bucket owner wrote it.
    pub arn: String,
    /// Whether the rule is in effect.
    pub enabled: bool,
    /// The priority. If several rules for one target match, the highest priority applies.
    pub priority: i32,
    /// The prefix that keys must have.
    pub prefix: String,
    /// The tags that objects must have.
    pub tags: Tags,
    /// Whether delete markers, and deletions in an unversioned bucket, are replicated.
    pub delete_markers: bool,
    /// Whether permanent deletions of versions are replicated.
    pub version_deletions: bool,
    /// Whether objects that were written before the rule are replicated.
    pub existing_objects: bool,
    /// The storage class of replicas, or `None` for the destination's default.
    pub storage_class: Option<StorageClass>,
    /// The destination's KMS key for encrypted objects, or `None` for SSE-S3.
    pub kms_key: Option<String>,
    /// The time from which the writes that this rule selects have been queued.
    pub since: UnixMillis,
    /// Whether an operator has requested a resync, which also covers objects older than the rule.
    pub resynced: bool,
    /// The form in which the bucket owner wrote the rule.
    pub form: ReplicationRuleForm,
}

/// The optional elements of a rule's XML, which GetBucketReplication returns as they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationRuleForm {
    /// The index of the rule in the configuration.
    pub position: usize,
    /// The configuration's `Role`, which only the first rule stores. It has no effect, because the
    /// target holds the credentials.
    pub role: String,
    /// Whether the rule has a `Filter`, as in the current schema.
    pub has_filter: bool,
    /// Whether the rule has a `Prefix`.
    pub has_prefix: bool,
    /// Whether the rule has a `Priority`.
    pub has_priority: bool,
    /// The status of `DeleteMarkerReplication`.
    pub delete_markers: Option<bool>,
    /// The status of `DeleteReplication`.
    pub version_deletions: Option<bool>,
    /// The status of `ExistingObjectReplication`.
    pub existing_objects: Option<bool>,
    /// The status of `SseKmsEncryptedObjects`.
    pub kms_objects: Option<bool>,
    /// The status of `ReplicaModifications`.
    pub replica_modifications: Option<bool>,
}

impl Subscription {
    /// Returns the replication rules, or an empty list if the subscription has another purpose.
    #[must_use]
    pub fn replication_rules(&self) -> &[ReplicationRule] {
        match &self.rules {
            SubscriptionRules::Replication(rules) => rules,
            _ => &[],
        }
    }
}

impl ReplicationRule {
    /// The start of a rule whose bucket epoch is not fenced yet. No object counts as replicated by it.
    pub const NOT_YET: UnixMillis = UnixMillis(u64::MAX);

    /// Returns the rule that applies to an object, if any.
    #[must_use]
    pub fn applicable<'a>(rules: &'a [Self], key: &str, tags: &Tags) -> Option<&'a Self> {
        rules.iter().filter(|rule| rule.matches(key, tags)).max_by_key(|rule| rule.priority)
    }

    /// Returns whether the rule is enabled and selects an object.
    #[must_use]
    pub fn matches(&self, key: &str, tags: &Tags) -> bool {
        self.enabled
            && key.starts_with(&self.prefix)
            && self.tags.iter().all(|(name, value)| tags.get(name) == Some(value))
    }

    /// Returns whether this rule selects every object that `other` selects.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.matches(&other.prefix, &other.tags)
    }

    /// Returns whether a backfill queues the existing objects that this rule selects.
    #[must_use]
    pub const fn backfills(&self) -> bool {
        self.enabled && (self.existing_objects || self.resynced)
    }

    /// Returns whether this rule replicates a change of an object to which it applies.
    pub(super) const fn replicates(&self, change: &ObjectChange<'_>) -> bool {
        match change.kind {
            _ if change.is_version_deletion => self.version_deletions,
            kind if kind.is_deletion() => self.delete_markers,
            kind => kind.is_creation() || kind.is_metadata_change(),
        }
    }
}
