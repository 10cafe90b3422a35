//! The rules of a bucket's replication configuration.

use serde::{Deserialize, Serialize};

use super::subscriptions::ObjectChange;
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
}

impl ReplicationRule {
    /// Returns the rule that applies to an object, if any.
    #[must_use]
    pub fn applicable<'a>(rules: &'a [Self], key: &str, tags: &Tags) -> Option<&'a Self> {
        let matches = |rule: &&Self| {
            rule.enabled
                && key.starts_with(&rule.prefix)
                && rule.tags.iter().all(|(name, value)| tags.get(name) == Some(value))
        };
        rules.iter().filter(matches).max_by_key(|rule| rule.priority)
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
