//! The worker that completes changes of placements: it declares new copies complete, lets a failed
//! home rejoin, deletes removed copies, ends expired freezes, and compares copies once a day.
//!
//! The first live member of each site does this work. Every step may be repeated, and another
//! member starts again from the stored placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use quorate_base::env::{Monotonic, NextStep, Step, TaskHandle, UnixMillis, Worker, log};
use quorate_base::types::{BucketId, ExponentialBackoff};
use quorate_catalog::PurgeCursor;
use quorate_delivery::{ChangeDelivery, CheckDepth};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Placement, PlacementChange, PlacementMode, Purpose};

use super::verify::Repair;
use super::{PlacementError, Placements};

const INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two pages of a purge, which leaves capacity for clients.
const PURGE_PAUSE: Duration = Duration::from_millis(50);
/// The interval between comparisons of a copy that agreed.
const VERIFY_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The interval between comparisons of a copy that differed or could not be compared.
const VERIFY_RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// The delays between the attempts of a leaving copy to prove that the home can replace it.
const PROOF_RETRIES: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The time for which a successful proof allows a copy to leave.
const PROOF_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of concurrent proofs, each of which makes a home read a whole bucket.
const PROOFS_MAX: usize = 4;

/// The latest run of [`Placements::prove_redundant`] for one bucket.
struct Proof {
    /// The term of the home that is examined.
    term: u64,
    retries: u32,
    started: Monotonic,
    state: ProofState,
}

enum ProofState {
    Running { _task: TaskHandle, result: oneshot::Receiver<Result<(), PlacementError>> },
    Ended { result: Result<(), PlacementError>, valid_until: Monotonic },
}

impl Proof {
    /// Collects the result if the run has ended.
    fn refresh(&mut self, now: Monotonic) {
        let ProofState::Running { result, .. } = &mut self.state else { return };
        let result = match result.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Closed) => Err(PlacementError::unavailable("the check was aborted")),
        };
        let pause = PROOF_RETRIES
            .delay(self.retries)
            .max(now.since(self.started).min(VERIFY_RETRY_INTERVAL));
        let valid_until = now + if result.is_ok() { PROOF_LIFETIME } else { pause };
        self.state = ProofState::Ended { result, valid_until };
    }

    const fn is_running(&self) -> bool {
        matches!(self.state, ProofState::Running { .. })
    }
}

struct Maintenance {
    placements: Arc<Placements>,
    /// The time at which the backfill of each filling copy was first seen to be finished.
    scanned: BTreeMap<(BucketId, String), UnixMillis>,
    /// The proofs of the copies that this site is removing.
    proofs: BTreeMap<BucketId, Proof>,
    /// The positions of the running purges.
    purges: BTreeMap<BucketId, PurgeCursor>,
    /// The buckets that were purged, and whose placement does not record that yet.
    purged: BTreeSet<BucketId>,
    /// The start of the latest background comparison of each copy.
    attempts: BTreeMap<(BucketId, String), Monotonic>,
    /// The running comparison, and the channel that closes when it ends.
    comparison: Option<(TaskHandle, oneshot::Sender<()>)>,
}

impl Placements {
    pub(super) fn maintenance_worker(self: &Arc<Self>) -> Worker {
        let step: Step<Maintenance> = |maintenance| maintenance.step().map(Some).boxed();
        let (scanned, proofs, purges, purged, attempts, comparison) = <_>::default();
        let placements = Arc::clone(self);
        let state =
            Maintenance { placements, scanned, proofs, purges, purged, attempts, comparison };
        Worker::new("bucket placements", NextStep::after(INTERVAL), state, step)
    }

    /// Returns whether this node is the first member that appears to be up.
    pub(super) fn is_first_member(&self) -> bool {
        let coordinator = self.catalog.coordinator();
        let me = coordinator.context().node;
        coordinator.layout().is_ok_and(|layout| {
            coordinator.first_live(layout.members().iter().map(|member| &member.node)) == Some(me)
        })
    }

    /// Returns whether this site has delivered all changes of a bucket to the subscribers that
    /// `is_awaited` selects. No client may be able to add a change.
    async fn has_delivered(
        &self,
        bucket: &BucketRecord,
        is_awaited: impl Fn(Purpose, &str) -> bool + Send,
    ) -> Result<bool, PlacementError> {
        for is_fenced in [false, true] {
            for subscription in bucket.settings.subscriptions.iter() {
                let is_backfilling =
                    subscription.purpose() == Purpose::Site && subscription.covers_since.0 != 0;
                if is_awaited(subscription.purpose(), &subscription.target)
                    && (is_backfilling
                        || !self.catalog.outboxes().is_drained(bucket, subscription.id).await?)
                {
                    return Ok(false);
                }
            }
            // This node may know the placement before its epoch is fenced on all replicas.
            if !is_fenced {
                let registry = self.catalog.registry();
                registry.change_settings_fenced(bucket, |_| Ok(())).await?;
            }
        }
        Ok(true)
    }
}

impl Maintenance {
    async fn step(&mut self) -> NextStep {
        let placements = Arc::clone(&self.placements);
        let registry = placements.catalog.registry();
        let is_responsible = || placements.is_first_member() && registry.unready().is_none();
        let Some(local) = placements.sites.local().filter(|_| is_responsible()) else {
            self.proofs.clear();
            let next = NextStep::after(INTERVAL);
            return if placements.sites.is_active() { next } else { next.unless_idle() };
        };
        let (mut result, now) = (Ok(()), placements.clock().monotonic());
        self.proofs.values_mut().for_each(|proof| proof.refresh(now));
        for bucket in &*placements.watched.get(registry) {
            let Some(placement) = bucket.settings.placement.as_deref() else { continue };
            // The freeze of an interrupted move can outlast the former home's copy.
            let must_thaw = placement.frozen.is_some();
            if placement.copies.is_empty() && placement.dropping.is_empty() && !must_thaw {
                continue;
            }
            if let Err(error) = Box::pin(self.maintain(bucket, placement, &local)).await {
                result = Err(format!("bucket {}: {error}", bucket.name));
            }
        }
        let placement = |id: &BucketId| registry.bucket_by_id(*id)?.settings.placement.clone();
        self.scanned
            .retain(|(id, site), _| placement(id).is_some_and(|it| it.filling.contains(site)));
        self.attempts
            .retain(|(id, site), _| placement(id).is_some_and(|it| it.copies.contains(site)));
        self.proofs.retain(|id, _| placement(id).is_some_and(|it| it.leaving.contains(&local)));
        let is_dropping =
            |id: &BucketId| placement(id).is_some_and(|it| it.dropping.contains(&local));
        self.purges.retain(|id, _| is_dropping(id));
        self.purged.retain(is_dropping);
        let is_purging = !self.purges.is_empty() && result.is_ok();
        NextStep::after(if is_purging { PURGE_PAUSE } else { INTERVAL }).with_error_of(&result)
    }

    async fn maintain(
        &mut self,
        bucket: &BucketRecord,
        placement: &Placement,
        local: &str,
    ) -> Result<(), PlacementError> {
        if let Some(change) = self.next_change(bucket, placement, local).await? {
            self.placements.change(bucket.name.as_str(), &change, &[]).await?;
            log::info!(bucket = %bucket.name, ?change, "placement was changed");
        } else if placement.home == local && placement.frozen.is_none() {
            self.compare_if_due(bucket, placement);
        }
        Ok(())
    }

    /// Advances this site's work on a bucket, and returns the transition that records its end.
    async fn next_change(
        &mut self,
        bucket: &BucketRecord,
        placement: &Placement,
        local: &str,
    ) -> Result<Option<PlacementChange>, PlacementError> {
        let (placements, site) = (Arc::clone(&self.placements), local.to_owned());
        if let Some(freeze) = &placement.frozen
            && placements.freeze_remaining(bucket.name.as_str(), freeze).is_zero()
        {
            return Ok(Some(PlacementChange::Thaw(freeze.clone())));
        }
        if placement.failed.contains_key(local) {
            let is_home = |purpose, to: &str| purpose == Purpose::Site && to == placement.home;
            let has_delivered = placements.has_delivered(bucket, is_home).await?;
            return Ok(has_delivered.then_some(PlacementChange::Rejoined(site)));
        }
        if placement.leaving.contains(local) {
            let may_leave = Box::pin(self.may_leave(bucket, placement)).await?;
            return Ok(may_leave.then_some(PlacementChange::Left(site)));
        }
        if placement.dropping.contains(local) {
            return Ok(Box::pin(self.purge(bucket))
                .await?
                .then_some(PlacementChange::Dropped(site)));
        }
        if placement.home == local {
            for site in &placement.filling {
                if self.is_filled(bucket, site).await? {
                    return Ok(Some(PlacementChange::Filled(site.clone(), placement.term)));
                }
            }
        }
        Ok(None)
    }

    /// Returns whether this site has delivered its changes, and has just proven its copy redundant.
    async fn may_leave(
        &mut self,
        bucket: &BucketRecord,
        placement: &Placement,
    ) -> Result<bool, PlacementError> {
        let (placements, term) = (Arc::clone(&self.placements), placement.term);
        let now = placements.clock().monotonic();
        self.proofs.retain(|id, proof| *id != bucket.id || proof.term == term);
        let proof = self.proofs.get(&bucket.id);
        let retries = proof.map_or(0, |it| it.retries.saturating_add(1));
        let is_proven = match proof.map(|it| &it.state) {
            Some(ProofState::Running { .. }) => return Ok(false),
            Some(ProofState::Ended { result, valid_until }) if now < *valid_until => {
                let kept =
                    |error| PlacementError::unavailable(format!("the copy is kept: {error}"));
                result.clone().map(|()| true).map_err(kept)?
            }
            _ if self.proofs.values().filter(|it| it.is_running()).count() >= PROOFS_MAX => {
                return Ok(false);
            }
            _ => false,
        };
        if !placements.has_delivered(bucket, |it, _| it != Purpose::Import).await? {
            return Ok(false);
        }
        if is_proven {
            return Ok(placements.placed(bucket.name.as_str())?.1.term == term);
        }
        let (name, (done, result)) = (bucket.name.to_string(), oneshot::channel());
        let work = async move { drop(done.send(placements.prove_redundant(&name).await)) };
        let tasks = &self.placements.catalog.coordinator().context().tasks;
        let state = ProofState::Running { _task: tasks.spawn("copy proof", work.boxed()), result };
        self.proofs.insert(bucket.id, Proof { term, retries, started: now, state });
        Ok(false)
    }

    /// Returns whether `site` has received everything that the backfill queued.
    async fn is_filled(
        &mut self,
        bucket: &BucketRecord,
        site: &str,
    ) -> Result<bool, PlacementError> {
        let subscription = bucket.settings.subscriptions.find(Purpose::Site, site);
        let Some(subscription) = subscription.filter(|it| it.covers_since.0 == 0) else {
            return Ok(false);
        };
        let (catalog, now) = (&self.placements.catalog, self.placements.now());
        let scanned = *self.scanned.entry((bucket.id, site.to_owned())).or_insert(now);
        // A busy bucket is never drained, but its oldest pending change advances.
        let oldest = catalog.outboxes().pending_keys(bucket, subscription.id, 1).await?;
        Ok(match oldest.first() {
            Some(key) => key.oldest > scanned,
            None => catalog.outboxes().is_drained(bucket, subscription.id).await?,
        })
    }

    /// Deletes one page of a former copy. Returns whether nothing remains.
    async fn purge(&mut self, bucket: &BucketRecord) -> Result<bool, PlacementError> {
        if self.purged.contains(&bucket.id) {
            return Ok(true);
        }
        let catalog = &self.placements.catalog;
        let cursor = self.purges.entry(bucket.id).or_default();
        if !catalog.purge_page(bucket, cursor).await?
            || self.placements.abort_local_uploads(bucket).await? > 0
        {
            return Ok(false);
        }
        // The tombstones of the purge would hide the objects of a later copy at this site.
        self.purged.insert(catalog.registry().renew_bucket_id(bucket).await?);
        Ok(true)
    }

    /// Starts the comparison of a copy that is due, unless another comparison is running.
    fn compare_if_due(&mut self, bucket: &BucketRecord, placement: &Placement) {
        if self.comparison.as_ref().is_some_and(|(_, running)| !running.is_closed()) {
            return;
        }
        let (placements, now) = (Arc::clone(&self.placements), self.placements.clock().monotonic());
        let is_due = |site: &&String| {
            let is_old = placement.verified.get(*site).is_none_or(|it| {
                let interval =
                    if it.differences == 0 { VERIFY_INTERVAL } else { VERIFY_RETRY_INTERVAL };
                placements.age_of(it.checked) >= interval
            });
            let attempt = self.attempts.get(&(bucket.id, (*site).clone()));
            is_old
                && placement.has_usable_copy(site)
                && !placements.monitor.is_down(site, now)
                && attempt.is_none_or(|started| now >= *started + VERIFY_RETRY_INTERVAL)
        };
        let Some(site) = placement.copies.iter().find(is_due).cloned() else { return };
        self.attempts.insert((bucket.id, site.clone()), now);
        // An object that only a follower has is reported, because it may be one that was deleted.
        let is_active = placement.mode == PlacementMode::Active;
        let repair = if is_active { Repair::BothWays } else { Repair::FromHome };
        let (name, (running, ended)) = (bucket.name.to_string(), oneshot::channel());
        let task = async move {
            if let Err(error) =
                placements.verify_copy(&name, &site, repair, CheckDepth::Index).await
            {
                log::warn!(bucket = name, site, %error, "comparison of a copy failed");
            }
            drop(ended);
        };
        let tasks = &self.placements.catalog.coordinator().context().tasks;
        self.comparison = Some((tasks.spawn("site comparison", task.boxed()), running));
    }
}
