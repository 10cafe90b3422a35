//! The entry point for the changes of another cluster, and the Paxos rounds that apply them.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::handles::ExactReplication;
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::operations::{QuotaReservation, RecordUpdate};
use quorate_catalog::recording::{is_replicated, term_of};
use quorate_catalog::stored::ObjectRow;
use quorate_catalog::{Catalog, CatalogError, WriteContext};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{EventKind, Purpose, StorageAmount};

use super::admission::{ReplicaSender, admit};
use super::change::{ReplicaChange, ReplicaError, ReplicaOutcome, SourceState};
use super::data::ReplicaData;
use super::merge::Incoming;

/// The result of an update function that may decline to write.
pub(super) enum Step<T> {
    /// The row is replaced.
    Write(T),
    /// The row stays as it is.
    Skip(ReplicaOutcome),
}

/// The reason that the latest call of an update function declined to write.
#[derive(Clone)]
pub(super) struct SkipReason(Arc<Mutex<ReplicaOutcome>>);

impl SkipReason {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(ReplicaOutcome::Ignored)))
    }

    /// Converts a step into the result of an update function.
    pub(super) fn unless_skipped<T>(&self, step: Step<T>) -> Result<T, CatalogError> {
        match step {
            Step::Write(update) => Ok(update),
            Step::Skip(outcome) => {
                *self.0.lock() = outcome;
                Err(CatalogError::Superseded)
            }
        }
    }

    /// Converts the result of the round into an outcome.
    pub(super) fn outcome_of<T>(
        &self,
        result: Result<T, CatalogError>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        match result {
            Ok(_) => Ok(ReplicaOutcome::Applied),
            Err(CatalogError::Superseded) => Ok(*self.0.lock()),
            Err(error) => Err(error),
        }
    }
}

/// The handler of one sender's requests to one bucket.
pub struct ReplicaReceiver<'a> {
    /// The catalog, with the sender as the source of its writes.
    pub(super) catalog: Catalog,
    pub(super) bucket: &'a BucketRecord,
    pub(super) sender: &'a ReplicaSender,
    /// Whether the sender must not remove any version. Its deletions then become withdrawals.
    pub retains_versions: bool,
}

impl ExactReplication<'_> {
    /// Returns the handler for a request of another cluster.
    ///
    /// # Errors
    /// Returns an error if the bucket is not strong.
    pub fn replica_receiver<'b>(
        self,
        bucket: &'b BucketRecord,
        sender: &'b ReplicaSender,
    ) -> Result<ReplicaReceiver<'b>, ReplicaError> {
        if bucket.level != Level::Strong {
            return Err(ReplicaError::Unready(
                "exact replicas need the consistency level 'strong'; set it on the destination \
                 with 'quorate bucket set NAME --level strong'",
            ));
        }
        let requester =
            self.catalog.write_context().as_ref().and_then(|context| context.requester.clone());
        let context = WriteContext { requester, ..WriteContext::of(sender.source()) };
        let catalog = self.catalog.with_context(context);
        Ok(ReplicaReceiver { catalog, bucket, sender, retains_versions: false })
    }
}

/// A function that decides how a received change updates an object record.
type RecordStepFn =
    dyn Fn(Option<&ObjectRow>, &Bytes) -> Result<Step<RecordUpdate>, CatalogError> + Send + Sync;

impl ReplicaReceiver<'_> {
    /// Applies a change. `ticket` is a time of this cluster from before the sender read its state.
    ///
    /// # Errors
    /// Returns an error if the change is rejected or too few replicas respond. The change may then
    /// have been applied in part, and the sender must repeat it.
    #[boxed]
    pub async fn apply_change(
        &self,
        change: ReplicaChange,
        ticket: HybridTime,
        data: ReplicaData<'_>,
    ) -> Result<ReplicaOutcome, ReplicaError> {
        let now = self.catalog.coordinator().context().now();
        let begun = ticket.min(now);
        let mut incoming = self.admitted(change)?;
        let (key, staged) = (incoming.change.key.clone(), data.staging_upload());
        // An import copies only vacant keys. A bucket's home has done this for the other sites.
        if self.bucket.is_versioned() && matches!(self.sender, ReplicaSender::Bucket(_)) {
            self.catalog.fetch_from_origin(self.bucket, &key).await?;
        }
        let mut reservation = None;
        if let Some(object) = incoming.change.object() {
            let bytes = match data {
                ReplicaData::Withheld => None,
                ReplicaData::Attached(_) => Some(object.size),
                // The chunks already count as the parts of an open upload.
                ReplicaData::Staged(_) => Some(0),
            };
            if let Some(amount) = bytes.map(StorageAmount::one) {
                reservation = Some(self.catalog.reserve_quota(self.bucket, amount).await?);
            }
            incoming.body = Box::pin(self.receive_body(&incoming.change, data, now)).await?;
        }
        Box::pin(self.void_expiry(&mut incoming)).await?;
        let outcome = self.merge_with_retries(&Arc::new(incoming), begun).await?;
        if outcome == ReplicaOutcome::Applied {
            reservation.into_iter().for_each(QuotaReservation::done);
        }
        if let Some(upload) = staged {
            self.discard_staged(&key, upload).await?;
        }
        Ok(outcome)
    }

    pub(super) fn admitted(&self, mut change: ReplicaChange) -> Result<Incoming, ReplicaError> {
        let (bucket, context) = (self.bucket, self.catalog.coordinator().context());
        let now = match (self.sender, bucket.lock.and_then(|rule| rule.default)) {
            // The default retention period starts now, and cannot be corrected later.
            (ReplicaSender::Bucket(_), Some(_)) => {
                context.agreed_time().map_err(CatalogError::from)?
            }
            _ => context.clock.wall(),
        };
        admit(&mut change, self.sender, bucket, now)?;
        if self.retains_versions && change.is_versioned && change.state == SourceState::Deleted {
            change.state = SourceState::Withdrawn { hides_current: true };
        }
        if let Some(mark) = change.withdrawal.as_mut().filter(|_| self.retains_versions) {
            mark.received = Some(context.now());
        }
        Ok(self.incoming(change, now)?)
    }

    /// Adds the local circumstances to a valid change.
    pub(super) fn incoming(
        &self,
        change: ReplicaChange,
        now: UnixMillis,
    ) -> Result<Incoming, CatalogError> {
        let bucket = self.bucket;
        let is_resync =
            change.kind == EventKind::Existing && matches!(self.sender, ReplicaSender::Bucket(_));
        let overrides = is_resync && !is_replicated(bucket);
        let is_restore =
            is_resync && self.is_being_restored() && !bucket.settings.has_site_copies();
        let to_sender = match self.sender {
            ReplicaSender::Site(name) => bucket.settings.subscriptions.find(Purpose::Site, name),
            ReplicaSender::Bucket(_) => None,
        };
        Ok(Incoming {
            change,
            to_sender: to_sender.map(|subscription| subscription.id),
            sender: self.sender.clone(),
            term: term_of(bucket),
            lock_rule: bucket.lock,
            lock_time: self.catalog.time_for_locks()?,
            now,
            overrides,
            restores_versions: overrides || is_restore,
            retains_versions: self.retains_versions,
            body: None,
        })
    }

    async fn merge_with_retries(
        &self,
        incoming: &Arc<Incoming>,
        begun: HybridTime,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (catalog, change) = (&self.catalog, &incoming.change);
        let deadline = catalog.retry_deadline();
        let _key_guard = catalog.lock_key(self.bucket, &change.key, deadline).await?;
        loop {
            let merged = match change.state {
                _ if !change.is_versioned => {
                    Box::pin(self.merge_unversioned(incoming, begun)).await
                }
                SourceState::Deleted => Box::pin(self.merge_deletion(incoming)).await,
                SourceState::Withdrawn { .. } => Box::pin(self.withdraw(incoming, begun)).await,
                _ => Box::pin(self.merge_version(incoming, begun)).await,
            };
            match merged {
                Err(CatalogError::Overtaken)
                    if catalog.coordinator().context().clock.monotonic() < deadline =>
                {
                    catalog.back_off().await;
                }
                merged => return merged,
            }
        }
    }

    /// Runs a Paxos round on the object record.
    pub(super) async fn update_record(
        &self,
        key: &Key,
        begun: HybridTime,
        step: Box<RecordStepFn>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let reason = SkipReason::new();
        let shared = reason.clone();
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            shared.unless_skipped(step(current, inline)?)
        };
        let written = self.catalog.update_subscribed_row(self.bucket, key, Arc::new(update), begun);
        reason.outcome_of(Box::pin(written).await)
    }
}
