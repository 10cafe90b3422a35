//! The backfill, a background worker that queues a bucket's existing objects for a subscription.
//!
//! A subscription needs a backfill while its `covers_since` is not zero, if it belongs to a site or
//! has a replication rule for existing objects. The worker lists the bucket and queues the versions
//! of each key oldest first. The dispatcher delivers them like any other change. At the end, the
//! worker sets `covers_since` to zero. The queued changes may then still be pending.
//!
//! # Invariants
//! 1. A scan starts only after the bucket epoch is fenced, so every write is either listed by the
//!    scan or queued by its writer.
//! 2. A checkpoint names only keys whose versions have all been queued.
//! 3. A checkpoint and the completion apply only to the `covers_since` for which the scan started,
//!    so a resync or a wider rule is never lost.
//!
//! # Failure cases
//! - *The scanning node fails.* The next live member resumes from the checkpoint, which is a
//!   registry document. Keys after the checkpoint are queued twice, which is harmless.
//! - *The target is slow or down.* The scan pauses while the target has a large backlog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, NextStep, Step, UnixMillis, Worker, log};
use quorate_base::types::Key;
use quorate_catalog::{
    Catalog, CatalogError, ListVersions, ListedVersion, VersionEntry, VersionId,
};
use quorate_delivery::ChangeDelivery;
use quorate_registry::settings::{Purpose, ReplicationRule, Subscription};
use quorate_registry::{BucketRecord, Registry, RegistryError};
use quorate_values::ENTRY_COVERAGE_PREFIX;

use super::differences::{DIFFERENCES_PREFIX, KnownDifferences};
use super::entry_coverage::EntryCoverage;
use super::incarnation::{INCARNATION_PREFIX, incarnation_document};
use super::metrics::BACKFILL_QUEUED;
use super::plain_copies::{PLAIN_COPIES_PREFIX, PlainCopies};
use super::rejections::{REJECTIONS_PREFIX, Rejections};
use super::target_damage::{DAMAGE_PREFIX, damage_document};

/// The prefix of the names of checkpoints. They are local to a cluster.
const DOCUMENT_PREFIX: &str = "local/backfill:";

/// The interval at which an idle worker looks for work.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The shortest interval between two checkpoints of one scan.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(3);

/// The number of versions that one step lists.
const PAGE_VERSIONS: usize = 256;

/// The number of keys that are queued concurrently.
const CONCURRENT_KEYS: usize = 16;

/// The number of overdue changes of a target at which its backfills pause.
const BACKLOG_MAX: u64 = 5_000;

/// The number of versions of one key that the scan holds in order to reverse them. A longer history
/// is queued in batches, starting with the newest batch.
const HISTORY_MAX: usize = 100_000;

/// The checkpoint of a backfill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackfillProgress {
    /// The subscription's `covers_since` for which the scan runs, in Unix milliseconds.
    pub requested_unix_ms: u64,
    /// The last key whose versions have all been queued.
    pub after: String,
    /// The number of versions that the scan has listed.
    pub scanned: u64,
    /// The number of versions that the scan has queued.
    pub queued: u64,
}

impl BackfillProgress {
    /// Returns the latest checkpoint of a backfill, or `None` if `subscription` needs no backfill.
    #[must_use]
    pub fn of(
        registry: &Registry,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Option<Self> {
        let requested_unix_ms = subscription.covers_since.0;
        let requested = needs_backfill(subscription).then(|| {
            match registry.document::<Self>(&document_name(bucket, subscription)) {
                Ok(Some(stored)) if stored.requested_unix_ms == requested_unix_ms => {
                    Self::clone(&stored)
                }
                _ => Self { requested_unix_ms, ..Self::default() },
            }
        });
        requested.or_else(|| PlainCopies { registry, bucket, subscription }.resend())
    }
}

fn needs_backfill(subscription: &Subscription) -> bool {
    subscription.covers_since.0 != 0
        && (subscription.purpose() == Purpose::Site
            || subscription.replication_rules().iter().any(ReplicationRule::backfills))
}

fn document_name(bucket: &BucketRecord, subscription: &Subscription) -> String {
    format!("{DOCUMENT_PREFIX}{}:{}", bucket.id, subscription.id)
}

/// The versions that a scan queues.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    /// The versions of the rules for existing objects.
    Existing,
    /// All versions that a rule may have sent before.
    Sent,
}

/// Returns whether a scan for `subscription` queues `version`.
fn selects(subscription: &Subscription, selection: Selection, version: &ListedVersion) -> bool {
    let (key, tags) = (version.head.key.as_str(), &version.head.settings.tags);
    let selects = |rule: &ReplicationRule| {
        let is_resent = selection == Selection::Sent && version.head.modified >= rule.since;
        (rule.backfills() || is_resent)
            && rule.matches(key, tags)
            && (rule.delete_markers || !version.is_marker)
    };
    subscription.purpose() == Purpose::Site || subscription.replication_rules().iter().any(selects)
}

/// Returns the longest prefix that all keys selected by `subscription` share.
pub(super) fn common_prefix(subscription: &Subscription) -> &str {
    let rules = subscription.replication_rules().iter().filter(|rule| rule.enabled);
    let common = rules.map(|rule| rule.prefix.as_str()).reduce(|common, prefix| {
        let shared = common.chars().zip(prefix.chars()).take_while(|(one, other)| one == other);
        &common[..shared.map(|(character, _)| character.len_utf8()).sum()]
    });
    common.unwrap_or_default()
}

#[derive(Debug, thiserror::Error)]
enum BackfillError {
    #[error("cannot list or queue objects: {0}")]
    Catalog(#[from] CatalogError),
    #[error("cannot record the progress: {0}")]
    Registry(#[from] RegistryError),
}

/// The selected versions of one key, newest first.
type History = (Key, Vec<Option<VersionId>>);

/// The state of one running scan.
struct Scan {
    selection: Selection,
    progress: BackfillProgress,
    /// The position of the next page, which can be within the versions of a key.
    next: (Bytes, Option<VersionId>),
    /// The last key of the previous page, which may have more versions.
    unfinished: Option<History>,
    saved: Monotonic,
}

struct Backfill {
    catalog: Catalog,
    /// The scans of this node, by the name of their checkpoint.
    scans: BTreeMap<String, Scan>,
}

/// Returns the worker that runs the backfills for which this node is responsible.
#[must_use]
pub fn backfill_worker(catalog: Catalog) -> Worker {
    let step: Step<Backfill> = |backfill| backfill.step().map(Some).boxed();
    let backfill = Backfill { catalog, scans: BTreeMap::new() };
    Worker::new("backfill", NextStep::after(IDLE_INTERVAL), backfill, step)
        .counting("versions", || BACKFILL_QUEUED.get())
}

impl Backfill {
    /// Advances each scan by one page.
    async fn step(&mut self) -> NextStep {
        let registry = self.catalog.registry().clone();
        let prefixes = [
            DOCUMENT_PREFIX,
            ENTRY_COVERAGE_PREFIX,
            REJECTIONS_PREFIX,
            DIFFERENCES_PREFIX,
            DAMAGE_PREFIX,
            INCARNATION_PREFIX,
            PLAIN_COPIES_PREFIX,
        ];
        let checkpoints = prefixes.map(|it| registry.document_names(it)).concat();
        if (!registry.has_subscriptions() && checkpoints.is_empty()) || !self.is_responsible() {
            self.scans.clear();
            return NextStep::after(IDLE_INTERVAL).unless_idle();
        }
        let clock = Arc::clone(&self.catalog.coordinator().context().clock);
        let (started, mut needed) = (clock.monotonic(), BTreeSet::new());
        let (mut result, mut has_advanced) = (Ok(()), false);
        for bucket in registry.subscribed_buckets() {
            let subscriptions: Vec<Subscription> = bucket
                .settings
                .subscriptions
                .iter()
                .filter(|it| matches!(it.purpose(), Purpose::Replication | Purpose::Site))
                .cloned()
                .collect();
            for subscription in &subscriptions {
                let entries =
                    EntryCoverage { catalog: &self.catalog, bucket: &bucket, subscription };
                let differences =
                    KnownDifferences { catalog: &self.catalog, bucket: &bucket, subscription };
                needed.extend([entries.document_name(), differences.document_name()]);
                needed.insert(damage_document(&bucket, subscription));
                needed.insert(incarnation_document(&bucket, subscription));
                needed.insert(Rejections::of(&registry, &bucket, subscription).name);
                let copies = PlainCopies { registry: &registry, bucket: &bucket, subscription };
                needed.insert(copies.document_name());
                needed.extend(
                    needs_backfill(subscription).then(|| document_name(&bucket, subscription)),
                );
                match Box::pin(self.advance_next_part(&bucket, subscription)).await {
                    Ok(is_advanced) => has_advanced |= is_advanced,
                    Err(error) => result = Err(format!("bucket {}: {error}", bucket.name)),
                }
            }
        }
        self.scans.retain(|name, _| needed.contains(name));
        if needed.is_empty() && checkpoints.is_empty() {
            return NextStep::after(IDLE_INTERVAL).unless_idle();
        }
        for name in checkpoints {
            if !needed.contains(&name) {
                // A failure leaves the checkpoint for the next step.
                drop(registry.remove_document(&name).await);
            }
        }
        // The scans use at most half of the time, which leaves capacity for clients.
        let busy = clock.monotonic().since(started).min(CHECKPOINT_INTERVAL);
        NextStep::after(if has_advanced { busy } else { IDLE_INTERVAL }).with_error_of(&result)
    }

    /// Advances the first unfinished part of a backfill. Returns whether any work was done.
    async fn advance_next_part(
        &mut self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<bool, BackfillError> {
        if self.is_congested(subscription) {
            return Ok(false);
        }
        let entries = EntryCoverage { catalog: &self.catalog, bucket, subscription };
        // Entries come first, because the end of the objects completes the backfill.
        if !entries.is_finished() {
            Box::pin(entries.advance()).await?;
        } else if needs_backfill(subscription) {
            Box::pin(self.advance(bucket, subscription)).await?;
        } else if let Some(progress) =
            BackfillProgress::of(self.catalog.registry(), bucket, subscription)
        {
            Box::pin(self.advance_resend(bucket, subscription, progress)).await?;
        } else {
            return Ok(entries.needs_confirmation() && Box::pin(entries.confirm()).await?);
        }
        Ok(true)
    }

    /// Returns whether this node is the first member that appears to be up.
    fn is_responsible(&self) -> bool {
        let coordinator = self.catalog.coordinator();
        let me = coordinator.context().node;
        coordinator.layout().is_ok_and(|layout| {
            coordinator.first_live(layout.members().iter().map(|member| &member.node)) == Some(me)
        })
    }

    fn is_congested(&self, subscription: &Subscription) -> bool {
        self.catalog.outboxes().target_backlogs().iter().any(|backlog| {
            backlog.target == subscription.target
                && backlog.purpose == subscription.purpose()
                && backlog.pending >= BACKLOG_MAX
        })
    }

    /// Queues one page. After an error, the scan resumes from its checkpoint.
    async fn advance(
        &mut self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<(), BackfillError> {
        let (name, registry) = (document_name(bucket, subscription), self.catalog.registry());
        let (requested, clock) =
            (subscription.covers_since, &self.catalog.coordinator().context().clock);
        let running = self.scans.remove(&name);
        let mut scan = match running.filter(|scan| scan.progress.requested_unix_ms == requested.0) {
            Some(scan) => scan,
            None => {
                // This node may know the subscription before its epoch is fenced on all replicas.
                registry.change_settings_fenced(bucket, |_| Ok(())).await?;
                let progress =
                    BackfillProgress::of(registry, bucket, subscription).unwrap_or_default();
                Scan::resume(Selection::Existing, progress, clock.monotonic())
            }
        };
        if Box::pin(scan.queue_page(&self.catalog, bucket, subscription)).await? {
            let finish = registry.change_settings_fenced(bucket, |settings| {
                let current = settings.subscriptions.get_mut(subscription.id);
                if let Some(current) = current.filter(|it| it.covers_since == requested) {
                    current.covers_since = UnixMillis(0);
                }
                Ok(())
            });
            Box::pin(finish).await?;
            let (target, queued) = (&subscription.target, scan.progress.queued);
            log::info!(bucket = %bucket.name, target, queued, "backfill finished");
            return Ok(());
        }
        if clock.monotonic().since(scan.saved) >= CHECKPOINT_INTERVAL {
            let save = |stored: &mut Option<BackfillProgress>| {
                *stored = Some(scan.progress.clone());
                Ok::<_, RegistryError>(())
            };
            registry.change_document(&name, save).await?;
            scan.saved = clock.monotonic();
        }
        self.scans.insert(name, scan);
        Ok(())
    }

    /// Queues one page of the versions that may have only a plain copy at an exact destination.
    async fn advance_resend(
        &mut self,
        bucket: &BucketRecord,
        subscription: &Subscription,
        progress: BackfillProgress,
    ) -> Result<(), BackfillError> {
        let copies = PlainCopies { registry: self.catalog.registry(), bucket, subscription };
        let (name, now) =
            (copies.document_name(), self.catalog.coordinator().context().clock.monotonic());
        let mut scan = match self.scans.remove(&name) {
            Some(scan) if scan.progress.requested_unix_ms == progress.requested_unix_ms => scan,
            _ => Scan::resume(Selection::Sent, progress, now),
        };
        if Box::pin(scan.queue_page(&self.catalog, bucket, subscription)).await? {
            return Ok(copies.finish(&scan.progress).await?);
        }
        if now.since(scan.saved) >= CHECKPOINT_INTERVAL {
            copies.save(&scan.progress).await?;
            scan.saved = now;
        }
        self.scans.insert(name, scan);
        Ok(())
    }
}

impl Scan {
    fn resume(selection: Selection, progress: BackfillProgress, now: Monotonic) -> Self {
        let next = (Bytes::from(progress.after.clone()), None);
        Self { selection, progress, next, unfinished: None, saved: now }
    }

    /// Lists and queues the next page. Returns whether it was the last page.
    async fn queue_page(
        &mut self,
        catalog: &Catalog,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<bool, CatalogError> {
        let request = ListVersions {
            prefix: Bytes::copy_from_slice(common_prefix(subscription).as_bytes()),
            delimiter: None,
            after_key: self.next.0.clone(),
            after_version: self.next.1,
            max: PAGE_VERSIONS,
        };
        let page = catalog.list_versions(bucket, &request).await?;
        let mut histories: Vec<History> = self.unfinished.take().into_iter().collect();
        for entry in page.entries {
            let VersionEntry::Version(version) = entry else { continue };
            self.progress.scanned += 1;
            let id = bucket.is_versioned().then_some(version.id);
            let selected = selects(subscription, self.selection, &version).then_some(id);
            match histories.last_mut() {
                Some((key, ids)) if *key == version.head.key => ids.extend(selected),
                _ => histories.push((version.head.key.clone(), selected.into_iter().collect())),
            }
        }
        self.unfinished = page.next.as_ref().and_then(|_| histories.pop());
        if let Some((key, _)) = histories.last() {
            key.as_str().clone_into(&mut self.progress.after);
        }
        if let Some((key, ids)) = self.unfinished.as_mut().filter(|it| it.1.len() >= HISTORY_MAX) {
            histories.push((key.clone(), std::mem::take(ids)));
        }
        histories.retain(|(_, ids)| !ids.is_empty());
        for batch in histories.chunks_mut(CONCURRENT_KEYS) {
            let (mut rounds, mut count) = (Vec::new(), 0);
            for (key, ids) in batch {
                ids.reverse();
                count += ids.len() as u64;
                rounds.push(catalog.queue_existing(bucket, key, subscription.id, ids).boxed());
            }
            try_join_all(rounds).await?;
            self.progress.queued += count;
            BACKFILL_QUEUED.inc_by(count);
        }
        let Some(next) = page.next else { return Ok(true) };
        self.next = next;
        Ok(false)
    }
}
