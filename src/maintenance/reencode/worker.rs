//! The re-encoding worker. Each step counts one page of one shard, or rewrites bodies for a bounded
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use crate::handles::{Maintenance, Reencoding};
use quorate_base::env::{Monotonic, NextStep, PerNode, Step, Worker, log, metrics};
use quorate_base::ring::DEFAULT_REPLICATION_FACTOR;
use quorate_base::ring::{LIST_LENGTH_MAX, Layout, ScanRange};
use quorate_base::types::{NodeId, SortSmall, SortedMap, SortedSet};
use quorate_catalog::index::{
    EncodingPolicy, Follower, FormWatch, Mismatch, RowForm, ShardWork, WatchChanges,
};
use quorate_catalog::stored::BodyLocation;
use quorate_catalog::{Assignment, Catalog, CatalogError, Pace};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::{Level, Repair, ReplicaSet};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageAmount;
use quorate_store::NEVER;

use super::progress::{may_be_too_wide, shrinking_plan};
use super::protection::{UNDERPROTECTED, WEAK_FORMS, sum_counts, weak_form};
use super::rewrite::RewritePermit;
use super::scan::{BodyRecord, Cursor, ScannedBody, Shard};
use super::schedule::{Pass, PassKind, Schedule};
use super::suspects::is_suspect;

static OBJECTS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_reencoded_objects_total", "Objects and parts that were re-encoded.")
});

static BYTES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_reencoded_bytes_total", "Bytes that were re-encoded.")
});

static FAILURES: PerNode<IntCounter> = PerNode::new(|| {
    let help = "Attempts to check or re-encode an object that failed and will be retried.";
    metrics::counter("quorate_reencoding_failures_total", help)
});

static PENDING: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Objects and parts that this node has yet to re-encode. The label 'reason' is outdated, \
         underprotected, zone_unsafe or too_wide.";
    metrics::gauges("quorate_reencoding_pending_objects", help, &["reason"])
});

static PENDING_BYTES: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_reencoding_pending_bytes", "Bytes that this node has yet to re-encode.")
});

static ZONE_UNSAFE: PerNode<IntGauge> = PerNode::new(|| {
    let help =
        "Objects checked by this node whose erasure code does not survive the loss of a zone.";
    metrics::gauge("quorate_zone_unsafe_objects", help)
});

/// The interval at which the worker reviews its shards. Reviews take at most `1 / REVIEW_FACTOR` of
/// the time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_FACTOR: u32 = 200;
/// The interval at which unreadable manifests are read again.
const MANIFEST_RETRY_DELAY: Duration = Duration::from_secs(600);

/// The time after which a step does not start on another body.
const STEP_MAX: Duration = Duration::from_secs(2);

/// The disk usage, in percent, at which rewrites stop. It is above the usage at which the collector
/// shortens the read grace period, so replaced extents are freed quickly and the job can continue.
const USED_PERCENT_MAX: u64 = 92;

/// A code is used only if at least `1 / PARTITIONS_PER_USABLE` of the partitions have a live node
/// for every fragment. The writer tries 16 partitions.
const PARTITIONS_PER_USABLE: usize = 3;

/// The number of consecutive failures after which a shard counts as stuck.
const FAILURES_STUCK: u32 = 3;

/// A shard for which this node is responsible.
struct ShardTask {
    bucket: Arc<BucketRecord>,
    policy: Arc<EncodingPolicy>,
    forms: Vec<RowForm>,
    /// Whether the last pass has met a body that may differ from its class.
    has_suspects: bool,
    schedule: Schedule,
}

/// The cluster conditions that limit rewrites.
#[derive(Default)]
struct Conditions {
    /// The reason why all rewrites are halted, if they are.
    halt: Option<&'static str>,
    has_plan: bool,
    /// The maximum number of fragments for which enough nodes are up.
    width: usize,
    up: BTreeSet<NodeId>,
}

impl Conditions {
    /// Returns the least urgent mismatch that may be rewritten in a shard, and the reason why the
    /// others must wait.
    fn min_urgency(&self, task: &ShardTask) -> (Option<Mismatch>, Option<&'static str>) {
        let needed = task.policy.widest().unwrap_or(0).max(usize::from(task.bucket.n));
        if self.halt.is_some() {
            (None, self.halt)
        } else if self.width < needed {
            (Some(Mismatch::TooWide), Some("nodes are down: start or replace them"))
        } else if self.has_plan {
            (Some(Mismatch::ZoneUnsafe), Some("less urgent objects wait for the plan"))
        } else {
            (Some(Mismatch::Outdated), None)
        }
    }
}

struct Reencoder {
    catalog: Catalog,
    repair: Arc<Repair>,
    watch: FormWatch<EncodingPolicy>,
    tasks: BTreeMap<ScanRange, ShardTask>,
    /// The scan ranges in which the watch has reported bodies that are now gone, with the policy.
    finished: BTreeMap<ScanRange, Arc<EncodingPolicy>>,
    conditions: Conditions,
    review_at: Monotonic,
    retry_manifests_at: Monotonic,
    /// The gossip facts that were published last.
    published: SortedMap<&'static str, String>,
}

impl Reencoding<'_> {
    /// Returns the worker that re-encodes stored objects. Pausing `repair` also pauses its
    /// rewrites.
    #[must_use]
    pub fn reencoder(self, repair: &Arc<Repair>) -> Worker {
        let state = Reencoder {
            catalog: self.catalog.clone(),
            repair: Arc::clone(repair),
            watch: FormWatch::new(Follower::Reencoder, is_suspect),
            tasks: BTreeMap::new(),
            finished: BTreeMap::new(),
            conditions: Conditions::default(),
            retry_manifests_at: self.catalog.monotonic(),
            review_at: self.catalog.coordinator().context().clock.monotonic(),
            published: SortedMap::new(),
        };
        PerNode::force(&OBJECTS);
        PerNode::force(&FAILURES);
        let step: Step<Reencoder> = |reencoder| reencoder.step().map(Some).boxed();
        Worker::new("reencoding", NextStep::after(REVIEW_INTERVAL), state, step)
            .counting("bytes", || BYTES.get())
    }
}

impl Reencoder {
    fn now(&self) -> Monotonic {
        self.catalog.coordinator().context().clock.monotonic()
    }

    async fn step(&mut self) -> NextStep {
        let Ok(assignment) = self.catalog.assignment() else {
            return NextStep::after(REVIEW_INTERVAL);
        };
        let is_reviewed = self.now() >= self.review_at;
        if is_reviewed && let failed @ Err(_) = Box::pin(self.review(&assignment)).await {
            return NextStep::after(REVIEW_INTERVAL).with_error_of(&failed);
        }
        let started = self.now();
        let Some((scan_range, kind)) = self.most_urgent(started) else {
            let due = if is_reviewed && self.is_idle() { NEVER } else { 0 };
            let next = NextStep::after(self.review_at.since(started));
            return next.unless_idle_for(self.catalog.time_until(due));
        };
        let Some(mut task) = self.tasks.remove(&scan_range) else { return NextStep::now() };
        let mut pass = task.schedule.take_pass(kind, started);
        let next =
            Box::pin(self.work(assignment.layout(), (&scan_range, &mut task), &mut pass)).await;
        let now = self.now();
        match &next {
            Ok(None) => task.schedule.end(pass, now),
            Ok(Some(cursor)) => task.schedule.pass = Some(Pass { cursor: cursor.clone(), ..pass }),
            Err(error) => {
                let failure = format!("bucket {} cannot be listed: {error}", task.bucket.name);
                task.schedule.pass = Some(pass);
                task.schedule.fail(Some(failure), now);
            }
        }
        let is_routine = kind == PassKind::Count && task.schedule.plan.is_none();
        let pause =
            self.catalog.pause_after(if is_routine { Pace::HALF } else { Pace::FULL }, started);
        self.publish_status(&scan_range, &task);
        if task.schedule.is_idle() && !task.has_suspects {
            self.finished.insert(scan_range, task.policy);
        } else {
            self.tasks.insert(scan_range, task);
        }
        NextStep::after(pause + Duration::from_millis(1)).with_error_of(&next)
    }

    /// Returns whether time alone can bring no work other than the daily recount.
    fn is_idle(&self) -> bool {
        let (backlog, jobs) = (self.catalog.reencode_backlog(), self.catalog.job_index());
        self.tasks.values().all(|task| task.schedule.is_idle() && task.schedule.failures == 0)
            && backlog.census(None).pending().objects == 0
            && backlog.has_no_unreadable.load(Ordering::Acquire)
            && !jobs.has_manifests.load(Ordering::Acquire)
    }

    /// Returns the next shard to process. Shards that block a plan come first. Initial counts
    /// precede rewrites, so that the total is known early.
    fn most_urgent(&self, now: Monotonic) -> Option<(ScanRange, PassKind)> {
        let due = self.tasks.iter().filter_map(|(scan_range, task)| {
            let schedule = &task.schedule;
            let kind = schedule.due(now, self.conditions.min_urgency(task).0)?;
            let is_counted = schedule.status.census.is_some();
            Some(((schedule.plan.is_none(), is_counted, kind == PassKind::Count), scan_range, kind))
        });
        due.min_by_key(|(rank, ..)| *rank).map(|(_, scan_range, kind)| (scan_range.clone(), kind))
    }

    /// Refreshes the set of shards, their policies and the conditions, and reports the totals.
    async fn review(&mut self, assignment: &Arc<Assignment>) -> Result<(), CatalogError> {
        let (catalog, layout) = (&self.catalog, &**assignment.layout());
        if self.now() >= self.retry_manifests_at
            && catalog.reencoding().retry_manifests().await.is_ok()
        {
            self.retry_manifests_at = self.now() + MANIFEST_RETRY_DELAY;
        }
        // The manifests remain queued after a failure, which must not stop the other work.
        let has_manifests = catalog.reencoding().check_manifests().await.unwrap_or(false);
        let placements = catalog.classes().placements(layout);
        let promised_disks = catalog.disks_survived(DEFAULT_REPLICATION_FACTOR);
        self.watch.configure(catalog, assignment, |it| {
            catalog.encoding_policy(layout, &placements.target, it.n)
        });
        let changes = self.watch.refresh(catalog).await?;
        let now = self.now();
        self.assign(assignment, changes, now);
        let conditions = self.observe(layout).await;
        if !conditions.up.is_subset(&self.conditions.up) {
            self.tasks.values_mut().for_each(|task| task.schedule.retry(now));
        }
        self.conditions = conditions;
        let spent = self.now().since(now).min(REVIEW_INTERVAL / 20);
        if !has_manifests {
            self.review_at = self.now() + spent.saturating_mul(REVIEW_FACTOR).max(REVIEW_INTERVAL);
        }
        let written = std::mem::take(&mut *self.catalog.reencode_backlog().written.lock());
        for (scan_range, task) in &mut self.tasks {
            let Some(written) = written.get(&scan_range.routing) else { continue };
            if written.iter().any(|code| !task.policy.fits(*code)) {
                task.schedule.record_write(Mismatch::TooWide, self.catalog.monotonic());
            }
        }
        self.catalog
            .reencode_backlog()
            .shards
            .lock()
            .retain(|scan_range, _| self.tasks.contains_key(scan_range));
        self.tasks.iter().for_each(|(scan_range, task)| self.publish_status(scan_range, task));
        self.report();
        self.report_protection(promised_disks, assignment.down().len()).await;
        Ok(())
    }

    /// Creates a task for each scan range that has suspects or that a plan waits for.
    fn assign(&mut self, assignment: &Assignment, mut changes: WatchChanges, now: Monotonic) {
        let layout = &**assignment.layout();
        let plan = shrinking_plan(layout);
        changes.is_reassigned |= plan.is_some();
        let (mut before, mut finished) = match changes.is_reassigned {
            true => (std::mem::take(&mut self.tasks), std::mem::take(&mut self.finished)),
            false => (BTreeMap::new(), BTreeMap::new()),
        };
        // Allow one timeout for assembling a body and one for writing its record.
        let settle = self.catalog.coordinator().timeouts().answer * 2;
        for (scan_range, ShardWork { bucket, policy, forms }) in
            self.affected_scan_ranges(assignment, &changes)
        {
            let plan = plan.filter(|_| may_be_too_wide(layout, &bucket));
            let is_changed = changes.shards.contains(&scan_range.routing);
            if finished.remove(&scan_range).as_ref() == Some(&policy)
                && plan.is_none()
                && !is_changed
            {
                self.finished.insert(scan_range, policy);
                continue;
            }
            self.finished.remove(&scan_range);
            let known = before.remove(&scan_range).or_else(|| self.tasks.remove(&scan_range));
            let known = known.filter(|task| task.policy == policy && task.schedule.plan == plan);
            let has_suspects = known.as_ref().is_some_and(|task| task.has_suspects);
            let mut schedule =
                known.map_or_else(|| Schedule::new(plan, now, settle), |task| task.schedule);
            if is_changed {
                schedule.record_write(Mismatch::Outdated, now);
            }
            self.tasks
                .insert(scan_range, ShardTask { bucket, policy, forms, has_suspects, schedule });
        }
    }

    fn affected_scan_ranges(
        &self,
        assignment: &Assignment,
        changes: &WatchChanges,
    ) -> Vec<(ScanRange, ShardWork<EncodingPolicy>)> {
        let (catalog, layout, mut all) = (&self.catalog, &**assignment.layout(), Vec::new());
        let has_plan = shrinking_plan(layout).is_some();
        let is_awaited = |bucket: &BucketRecord| has_plan && may_be_too_wide(layout, bucket);
        let buckets = if has_plan { catalog.registry().buckets() } else { Vec::new() };
        for bucket in buckets.iter().filter(|bucket| is_awaited(bucket)) {
            for scan_range in catalog.reencoding().shards_to_reencode(layout, bucket) {
                let work = self.watch.work_of(catalog, &scan_range.routing);
                all.extend(work.map(|work| (scan_range, work)));
            }
        }
        for shard in self.watch.affected(changes) {
            let work = self.watch.work_of(catalog, &shard);
            let Some(work) = work.filter(|it| !it.forms.is_empty() && !is_awaited(&it.bucket))
            else {
                continue;
            };
            let own = assignment.own_scan_ranges(&shard, work.bucket.n);
            all.extend(own.into_iter().map(|scan_range| (scan_range, work.clone())));
        }
        all
    }

    async fn observe(&self, layout: &Layout) -> Conditions {
        let members = layout.members().iter().map(|member| member.node);
        // A copy that a hung or failed disk spoils takes space until it is collected.
        let coordinator = self.catalog.coordinator();
        let can_store =
            |it: &NodeId| coordinator.is_live(*it) && coordinator.peers().takes_writes(*it);
        let up: BTreeSet<NodeId> = members.filter(can_store).collect();
        let has_work = self.catalog.reencode_backlog().census(None).pending().objects > 0;
        let halt = if self.tasks.is_empty() {
            None
        } else if self.repair.progress().paused {
            Some("repair is paused: quorate repair resume")
        } else if has_work
            && self.catalog.blobs().used_percent().await.is_ok_and(|used| used >= USED_PERCENT_MAX)
        {
            Some("the disks of this node are nearly full: delete objects or add capacity")
        } else {
            None
        };
        let is_all_up = self.tasks.is_empty() || up.len() == layout.members().len();
        let width = if is_all_up { LIST_LENGTH_MAX } else { usable_width(layout, &up) };
        Conditions { halt, has_plan: layout.rebalance().goal.is_some(), width, up }
    }

    /// Publishes the status of a shard to the rest of the node.
    fn publish_status(&self, scan_range: &ScanRange, task: &ShardTask) {
        let mut status = task.schedule.status.clone();
        let (min_urgency, reason) = self.conditions.min_urgency(task);
        let is_postponed = |(mismatch, amount): (&Mismatch, &StorageAmount)| {
            *mismatch >= Mismatch::Outdated
                && amount.objects > 0
                && min_urgency.is_none_or(|min_urgency| *mismatch < min_urgency)
        };
        if status.census.iter().flat_map(|census| &census.0).any(is_postponed) {
            status.wait_reason = status.wait_reason.or(reason.map(str::to_owned));
        }
        self.catalog.reencode_backlog().shards.lock().insert(scan_range.clone(), status);
    }

    /// Updates the metrics and the gossip facts behind the health warnings.
    fn report(&mut self) {
        let census = self.catalog.reencode_backlog().census(None);
        let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        for (reason, mismatch) in [
            ("outdated", Mismatch::Outdated),
            ("underprotected", Mismatch::Underprotected),
            ("zone_unsafe", Mismatch::ZoneUnsafe),
            ("too_wide", Mismatch::TooWide),
        ] {
            PENDING.with_label_values(&[reason]).set(gauge(census.of(mismatch).objects));
        }
        PENDING_BYTES.set(gauge(census.pending().bytes));
        let zone_unsafe = census.zone_unsafe();
        ZONE_UNSAFE.set(gauge(zone_unsafe));
        self.publish(facts::ZONE_UNSAFE, zone_unsafe.to_string());
        self.publish(facts::REENCODING, self.state_for_plan().to_owned());
    }

    /// Publishes the number and the forms of the objects that survive fewer than `disks`.
    async fn report_protection(&mut self, disks: usize, down: usize) {
        if disks == 0 && !self.published.contains_key(&UNDERPROTECTED) {
            return;
        }
        let is_complete = self.catalog.job_index().is_complete();
        let (mut counts, mut weak) = (vec![is_complete.then_some(0)], SortedSet::new());
        for (range, ShardTask { bucket, policy, forms, schedule, .. }) in &self.tasks {
            let is_gone = |mismatch| schedule.has_none(mismatch);
            weak.extend(forms.iter().filter_map(|it| weak_form((policy, bucket.n), *it, &is_gone)));
            counts.push(match schedule.underprotected {
                None => {
                    self.catalog.reencoding().estimate_underprotected(range, policy, forms).await
                }
                counted => counted,
            });
        }
        let value = sum_counts(&counts).map(|objects| format!("{disks}:{objects}"));
        self.publish(UNDERPROTECTED, value.unwrap_or_default());
        let forms =
            is_complete.then(|| format!("{disks}:{down}:{}", Vec::from_iter(weak).join(" ")));
        self.publish(WEAK_FORMS, forms.unwrap_or_default());
    }

    fn publish(&mut self, fact: &'static str, value: String) {
        if self.published.insert(fact, value.clone()).as_ref() != Some(&value) {
            self.catalog.classes().publish(fact, value);
        }
    }

    /// Returns the value of [`facts::REENCODING`], which lets other nodes distinguish a waiting
    /// plan from a stalled one.
    fn state_for_plan(&self) -> &'static str {
        let schedules = self.tasks.values().map(|task| &task.schedule);
        let awaited: Vec<&Schedule> =
            schedules.filter(|it| it.status.cleared_for != it.plan).collect();
        if awaited.is_empty() {
            ""
        } else if self.conditions.halt.is_some()
            || awaited.iter().all(|it| it.failures >= FAILURES_STUCK)
        {
            facts::REENCODING_STUCK
        } else {
            facts::REENCODING_ACTIVE
        }
    }

    /// Processes one page of `pass` and returns the position at which it continues.
    async fn work(
        &self,
        layout: &Layout,
        (scan_range, task): (&ScanRange, &mut ShardTask),
        pass: &mut Pass,
    ) -> Result<Option<Cursor>, CatalogError> {
        let (bucket, policy) = (Arc::clone(&task.bucket), Arc::clone(&task.policy));
        let level = level_of(layout, scan_range, task, pass.kind);
        if task.schedule.plan.is_none() && pass.forms.is_none() {
            let (rules, mut forms) =
                ((&*policy, self.conditions.min_urgency(task).0), task.forms.clone());
            pass.found =
                self.catalog.reencoding().count_waiting(scan_range, rules, &mut forms).await?;
            (pass.forms, task.has_suspects) = (Some(forms), !pass.found.0.is_empty());
        }
        let forms = pass.forms.clone();
        let shard = Shard {
            bucket: &bucket,
            routing: &scan_range.routing,
            scan_range,
            policy: &policy,
            level,
            forms: forms.as_deref(),
        };
        let (bodies, next) = self.catalog.reencoding().bodies_at(shard, &pass.cursor).await?;
        task.has_suspects |= !bodies.is_empty();
        let deadline = self.now() + STEP_MAX;
        for body in bodies {
            if self.now() >= deadline {
                return Ok(Some(body.cursor));
            }
            let has_more = match pass.kind {
                PassKind::Count => self.count(shard, &body, task, pass).await.map(|()| false),
                PassKind::Rewrite => self.rewrite(shard, &body, task, pass).await,
            };
            match has_more {
                Ok(true) => return Ok(Some(body.cursor)),
                Ok(false) => {}
                Err(error) => self.record_failure(&bucket, &body, &error, pass),
            }
        }
        Ok(next)
    }

    fn record_failure(
        &self,
        bucket: &BucketRecord,
        body: &ScannedBody,
        error: &CatalogError,
        pass: &mut Pass,
    ) {
        FAILURES.inc();
        let (bucket, key) = (&bucket.name, body.key.as_str());
        if pass.failure.is_none() {
            log::warn!(%bucket, key, %error, "re-encoding failed and will be retried");
        }
        pass.failure = Some(format!(
            "{bucket}/{key} cannot be re-encoded ({error}): start all nodes, or restore or delete the object"
        ));
    }

    async fn count(
        &self,
        shard: Shard<'_>,
        body: &ScannedBody,
        task: &ShardTask,
        pass: &mut Pass,
    ) -> Result<(), CatalogError> {
        let (mut worst, mut bytes) = (None, 0);
        for (mismatch, extent) in self.catalog.reencoding().mismatches(shard, body).await? {
            // Querying the nodes for their fragments is worthwhile only after a rewrite has failed.
            if task.schedule.failures > 0
                && self.catalog.reencoding().is_unrecoverable(shard.bucket, extent).await?
            {
                continue;
            }
            worst = worst.max(Some(mismatch));
            bytes += match body.location {
                BodyLocation::Packed(packed) => packed.length,
                _ => extent.length,
            };
        }
        // An upload that is being completed is counted after it has become an object. Until then,
        // the upload matters only to a shrinking plan.
        let is_completion = matches!(body.holder, BodyRecord::Completion);
        if let Some(mismatch) = worst.filter(|it| !is_completion || *it == Mismatch::TooWide) {
            pass.found.add(mismatch, StorageAmount::one(bytes));
        }
        Ok(())
    }

    /// Rewrites one batch of `body`, and returns whether the body has more.
    async fn rewrite(
        &self,
        shard: Shard<'_>,
        body: &ScannedBody,
        task: &mut ShardTask,
        pass: &mut Pass,
    ) -> Result<bool, CatalogError> {
        let mismatches = self.catalog.reencoding().mismatches(shard, body).await?;
        let worst = mismatches.into_iter().map(|(mismatch, _)| mismatch).max();
        let permitted = worst.zip(self.conditions.min_urgency(task).0);
        let Some((worst, min_urgency)) =
            permitted.filter(|(worst, min_urgency)| worst >= min_urgency)
        else {
            return Ok(false);
        };
        let permit = RewritePermit { min_urgency, width: self.conditions.width };
        let rewritten =
            Box::pin(self.catalog.reencoding().rewrite_body(shard, body, permit)).await?;
        let amount = rewritten.amount;
        pass.has_rewritten |= amount.bytes > 0;
        if let Some(census) = &mut task.schedule.status.census {
            census.subtract(worst, amount);
        }
        *self.catalog.reencode_backlog().done.lock() += amount;
        OBJECTS.inc_by(amount.objects);
        BYTES.inc_by(amount.bytes);
        Ok(rewritten.has_more)
    }
}

/// Returns the consistency level at which a pass reads.
///
/// A plan must not miss a write that only one replica holds, and a revision must not leave a
/// replica with the old body. Both therefore read all replicas, unless the operator has declared
/// one of them lost.
fn level_of(layout: &Layout, scan_range: &ScanRange, task: &ShardTask, kind: PassKind) -> Level {
    let replica_set = ReplicaSet::of(layout, scan_range.partition);
    let replicas = replica_set.owners(usize::from(task.bucket.n));
    let has_lost = replicas.iter().any(|node| layout.rebalance().lost.contains(node));
    let is_strong = task.bucket.level == Level::Strong;
    let needs_all = match kind {
        PassKind::Count => task.schedule.plan.is_some(),
        PassKind::Rewrite => !is_strong,
    };
    match (needs_all && !has_lost, is_strong) {
        (true, _) => Level::All,
        (false, true) => Level::Strong,
        (false, false) => Level::Strict,
    }
}

/// Returns the maximum number of fragments that can be written to the nodes in `up`.
fn usable_width(layout: &Layout, up: &BTreeSet<NodeId>) -> usize {
    let width = |partition| {
        let replica_set = ReplicaSet::of(layout, partition);
        let nodes = replica_set.owners(LIST_LENGTH_MAX);
        nodes.iter().position(|node| !up.contains(node)).unwrap_or(LIST_LENGTH_MAX)
    };
    let mut widths: Vec<usize> = layout.ring_partitions().map(width).collect();
    widths.sort_small_by(|one, other| other.cmp(one));
    widths.get(widths.len() / PARTITIONS_PER_USABLE).copied().unwrap_or(0)
}
