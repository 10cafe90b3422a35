//! The rules that decide where an entry may be written, and which subscriptions receive it.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::handle::{ENTRY_COVERAGE_PREFIX, KeyInBucket, KvStore};
use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{
    ChangeSource, Purpose, ReplicationRule, Subscription, SubscriptionId, Tags,
};

/// Returns the rule that applies to an entry. Entries have no tags.
pub(crate) fn rule_for<'a>(rules: &'a [ReplicationRule], key: &Key) -> Option<&'a ReplicationRule> {
    ReplicationRule::applicable(rules, key.as_str(), &Tags::default())
}

/// Returns whether a subscription receives the entry `key`.
pub(crate) fn selects_entry(subscription: &Subscription, key: &Key) -> bool {
    subscription.purpose() == Purpose::Site
        || rule_for(subscription.replication_rules(), key).is_some()
}

/// Rejects a write that this site must not accept. Clients write entries only at the home, even in
/// the mode `active`, because conditions and leases need one order.
pub(crate) fn check_entry_write(
    bucket: &BucketRecord,
    source: &ChangeSource,
) -> Result<(), CatalogError> {
    let reason = match source {
        // A frozen bucket still serves reads, which record expiries.
        ChangeSource::Lifecycle => None,
        ChangeSource::Client if !bucket.settings.is_home() => {
            Some("this site is no longer the home of the bucket; retry the request".to_owned())
        }
        _ => bucket.settings.write_refusal(source),
    };
    reason.map_or(Ok(()), |reason| Err(CatalogError::SlowDown { reason }))
}

/// Returns the level for a write of siblings. A switch asks only a majority of the replicas for
/// pending changes, so a bucket with site copies acknowledges no write that a majority lacks.
pub(crate) fn write_level(bucket: &BucketRecord, level: Level) -> Level {
    let is_raised = bucket.settings.has_site_copies() && level.is_sloppy();
    if is_raised { without_fallbacks(level, bucket.n.into()) } else { level }
}

/// Returns the lowest level that satisfies `level` and writes to a majority of the `n` replicas.
pub(crate) fn without_fallbacks(level: Level, n: usize) -> Level {
    if level.writes(n) > Level::Strict.writes(n) { Level::All } else { Level::Strict }
}

/// The fields of a subscription's coverage document that show whether it has met an entry.
#[derive(Deserialize)]
struct SeenEntries {
    #[serde(default)]
    has_sent: bool,
    left_out: Option<IgnoredAny>,
}

impl KvStore<'_> {
    /// Raises `level` to a quorum until each target of the key has met an entry. The status of such
    /// a target tolerates a silent member, which therefore must not have the only copy of a write.
    pub(crate) fn level_for_targets(self, (bucket, key): KeyInBucket<'_>, level: Level) -> Level {
        let awaits_first_entry = |subscription: &Subscription| {
            let name = format!("{ENTRY_COVERAGE_PREFIX}{}:{}", bucket.id, subscription.id);
            // Without a document, a backfill has yet to ask every member.
            let seen = self.registry.document::<SeenEntries>(&name).ok().flatten();
            seen.is_some_and(|it| !it.has_sent && it.left_out.is_none())
        };
        let n = usize::from(bucket.n);
        let mut targets = bucket.settings.subscriptions.of(Purpose::Replication);
        let is_raised = level.writes(n) < Level::Quorum.writes(n)
            && targets.any(|it| selects_entry(it, key) && awaits_first_entry(it));
        if is_raised { Level::Quorum } else { level }
    }

    /// Returns the subscriptions that must learn about a change from `source`.
    pub(crate) fn entry_subscribers(
        self,
        (bucket, key): KeyInBucket<'_>,
        source: &ChangeSource,
    ) -> Vec<SubscriptionId> {
        let is_passed_on = |it: &&Subscription| match source {
            ChangeSource::Site(sender) => it.purpose() != Purpose::Site || it.target != *sender,
            ChangeSource::Replication => it.purpose() == Purpose::Site,
            _ => true,
        };
        let selected = bucket.settings.subscriptions.iter().filter(|it| selects_entry(it, key));
        selected.filter(is_passed_on).map(|it| it.id).collect()
    }
}
