//! Delivery of the pending changes of one key to one subscription.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::delivery::{Delivery, DeliveryError};
use crate::handles::{ChangeDelivery, Outboxes};
use quorate_base::codec::decode_format;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{log, probe};
use quorate_base::types::Key;
use quorate_blob::ObjectName;
use quorate_catalog::operations::ReplicationParams;
use quorate_catalog::recording::{
    IndexEntry, LaneId, entries_of, outbox_in, overflow_prefix, overflow_row, overflow_sequencer,
};
use quorate_catalog::stored::{
    Entry, Failure, ObjectRow, Outbox, OutboxRow, VersionRow, object_row_of, parse_version_key,
};
use quorate_catalog::{Catalog, CatalogError, DeliveryRequest, PendingChange, VersionName};
use quorate_cluster::tables::{
    ReadDetail, ReplicationError, RowKey, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_registry::BucketRecord;
use quorate_registry::settings::Purpose;
use quorate_store::{Batch, Family};
use quorate_values::{EntryDelivery, Values};

use super::metrics::{DELIVERIES, DELIVERY_LAG};

/// The number of overflow rows that are read at once.
const OVERFLOW_PAGE_ROWS: usize = 8;
/// The number of delivered entries at which an object record is acknowledged without delay.
const UNACKNOWLEDGED_MAX: usize = 6;

/// The reason that a key still has pending changes.
#[derive(Debug, thiserror::Error)]
pub(super) enum DrainError {
    /// The target did not acknowledge a change.
    #[error("{0}")]
    Target(String),
    /// The outbox could not be read or changed.
    #[error("cannot access the outbox: {0}")]
    Catalog(#[from] CatalogError),
}

/// Returns the name of the object to which an object record, version row or overflow row belongs.
pub(super) fn object_of(row: &RowKey) -> Option<ObjectName> {
    let sort = match row.table {
        TableId::Versions => parse_version_key(&row.sort)?.0,
        _ => row.sort.clone(),
    };
    Some(ObjectName { routing: row.routing.clone(), sort })
}

/// The delivery of one key's pending changes.
pub(super) struct KeyDrain {
    pub(super) catalog: Catalog,
    pub(super) delivery: Arc<dyn Delivery>,
    pub(super) lane: LaneId,
    pub(super) bucket: Arc<BucketRecord>,
    pub(super) object: ObjectName,
    pub(super) key: Key,
    /// The sequencer up to which the object record and its overflow rows have been delivered.
    pub(super) delivered: u64,
    /// Whether the object record still lists delivered changes.
    pub(super) needs_acknowledgement: bool,
    /// The latest sequencer of the row that triggered this drain.
    pub(super) observed: u64,
    /// Whether the target acknowledged any change.
    pub(super) made_progress: bool,
}

impl KeyDrain {
    /// Delivers the changes in the object record, and then those in `row` if it is another row.
    pub(super) async fn run(&mut self, row: &RowKey) -> Result<(), DrainError> {
        if matches!(row.table, TableId::Kv | TableId::Registers) {
            return Box::pin(self.drain_key_value()).await;
        }
        let record = object_row_of(&self.object);
        let outbox = self.read_outbox::<ObjectRow>(&record).await?;
        self.observed = outbox.sequencer;
        if let Err(error) = self.drain_record(&record, &outbox).await {
            // A link does not depend on the lane's target, which may have failed permanently.
            // The entries of an overflow row look like links, but are undelivered changes.
            if row.table == TableId::Versions
                && overflow_sequencer(&row.sort).is_none()
                && let Some((_, name)) = parse_version_key(&row.sort)
            {
                Box::pin(self.catalog.exact_replication().finish_link(
                    &self.bucket,
                    &self.key,
                    name,
                ))
                .await?;
            }
            return Err(error);
        }
        if row.table != TableId::Versions {
            return Ok(());
        }
        match overflow_sequencer(&row.sort) {
            // The object record listed these changes until they were acknowledged, so a row that it
            // no longer refers to has been delivered.
            Some(sequencer) if sequencer <= outbox.sequencer || outbox.sequencer == 0 => {
                self.observed = u64::MAX;
                Ok(self.acknowledge::<VersionRow>(row, sequencer, None).await?)
            }
            Some(_) => Ok(()),
            None => Box::pin(self.drain_version(row)).await,
        }
    }

    /// Delivers and acknowledges the current state of a key-value entry.
    async fn drain_key_value(&mut self) -> Result<(), DrainError> {
        let bucket = self
            .catalog
            .registry()
            .bucket_by_id(self.lane.bucket)
            .ok_or(CatalogError::NoSuchBucket)?;
        let (store, bucket, key, id) =
            (self.catalog.kv(), &*bucket, &self.key, self.lane.subscription);
        let snapshot = Box::pin(store.read_snapshot((bucket, key))).await?;
        let (outbox, snapshot) = (snapshot.pending_changes(), parking_lot::Mutex::new(snapshot));
        self.observed = outbox.sequencer;
        let Some(oldest) = outbox.pending(id).next().map(|entry| entry.time) else { return Ok(()) };
        if let Some(subscription) = bucket.settings.subscriptions.get(id) {
            let request = EntryDelivery {
                bucket,
                subscription,
                key,
                stale_until: None,
                store,
                snapshot: &snapshot,
            };
            let result = self.delivery.deliver_entry(&request).await;
            let (target, purpose) = (subscription.target.as_str(), subscription.purpose().name());
            let label = if result.is_ok() { "delivered" } else { "retry" };
            DELIVERIES.with_label_values(&[target, purpose, label]).inc();
            result.map_err(|error| {
                DrainError::Target(format!("{error} (key-value entry '{key}')"))
            })?;
            self.made_progress = true;
            let lag = std::time::Duration::from_millis(store.now().0.saturating_sub(oldest.0));
            DELIVERY_LAG.with_label_values(&[target, purpose]).observe(lag.as_secs_f64());
        }
        Ok(Box::pin(store.acknowledge_entry((bucket, key), id, snapshot.into_inner())).await?)
    }

    pub(super) async fn read_outbox<R: OutboxRow>(
        &self,
        row: &RowKey,
    ) -> Result<Outbox, CatalogError> {
        let replication = ReplicationParams::of(&self.bucket);
        let read = self.catalog.read::<R>(row, replication, ReadDetail::Record).await?;
        Ok(read.row.as_ref().and_then(R::outbox).cloned().unwrap_or_default())
    }

    async fn drain_record(&mut self, record: &RowKey, outbox: &Outbox) -> Result<(), DrainError> {
        let pending: Vec<&Entry> = outbox.pending(self.lane.subscription).collect();
        let result = self.deliver_entries(&pending).await;
        let done = pending.iter().filter(|entry| entry.sequencer <= self.delivered).count();
        // The lane acknowledges fewer entries later, when the key has been quiet for a moment.
        self.needs_acknowledgement = done > 0;
        if done >= UNACKNOWLEDGED_MAX {
            self.acknowledge::<ObjectRow>(record, self.delivered, None).await?;
            self.needs_acknowledgement = false;
        }
        result
    }

    /// Delivers the entries of the object record in order, and stops at the first error.
    async fn deliver_entries(&mut self, entries: &[&Entry]) -> Result<(), DrainError> {
        let is_unversioned =
            |entry: &&Entry| entry.summary.as_ref().is_some_and(|it| it.version.is_none());
        let sends_state = self.bucket.settings.subscriptions.get(self.lane.subscription);
        let sends_state = sends_state.is_some_and(|it| it.purpose() != Purpose::Notification);
        for (index, entry) in entries.iter().enumerate() {
            let is_superseded = sends_state
                && is_unversioned(entry)
                && entries.get(index + 1).is_some_and(is_unversioned);
            if entry.sequencer <= self.delivered || is_superseded {
                continue;
            }
            match entry.change() {
                Some(change) => self.deliver(&change, None).await?,
                None => Box::pin(self.drain_overflow(entry.sequencer)).await?,
            }
            self.delivered = entry.sequencer;
        }
        Ok(())
    }

    /// Delivers and acknowledges the overflow rows up to the sequencer `through`. They were all
    /// durable before the marker was decided, so the scan cannot miss one.
    async fn drain_overflow(&mut self, through: u64) -> Result<(), DrainError> {
        probe::sometimes("the dispatcher reads overflow rows");
        let ReplicationParams { n, level } = ReplicationParams::of(&self.bucket);
        let prefix = overflow_prefix(&self.object.sort);
        let mut from = Some(prefix.clone());
        while let Some(start) = from {
            let query = ScanQuery {
                table: TableId::Versions,
                slices: vec![self.object.routing.clone()],
                prefix: prefix.clone(),
                delimiter: None,
                from: start,
                max: OVERFLOW_PAGE_ROWS,
                n,
                level,
                shown: ScanVisibility::All,
            };
            let page = self.catalog.coordinator().scan(&query).await.map_err(CatalogError::from)?;
            for entry in page.entries {
                let ScanEntry::Row { sort, record } = entry else { continue };
                let Some(last) = overflow_sequencer(&sort).filter(|last| *last <= through) else {
                    return Ok(());
                };
                let row = decode_format::<VersionRow>(&record).map_err(CatalogError::from)?;
                self.drain_overflow_row(last, &row.outbox.unwrap_or_default()).await?;
            }
            from = page.next;
        }
        Ok(())
    }

    async fn drain_overflow_row(&mut self, last: u64, outbox: &Outbox) -> Result<(), DrainError> {
        let changes: Vec<_> =
            outbox.pending(self.lane.subscription).filter_map(Entry::change).collect();
        for change in &changes {
            if change.sequencer > self.delivered {
                self.deliver(change, None).await?;
                self.delivered = change.sequencer;
            }
        }
        if !changes.is_empty() {
            self.acknowledge::<VersionRow>(&overflow_row(&self.object, last), last, None).await?;
        }
        Ok(())
    }

    /// Delivers one change, and records a permanent rejection.
    pub(super) async fn deliver(
        &mut self,
        change: &PendingChange,
        version_row: Option<VersionName>,
    ) -> Result<(), DrainError> {
        if !self.try_deliver(change, version_row).await? {
            self.record_failure(change, version_row).await?;
        }
        Ok(())
    }

    /// Sends one change, unless its subscription has been removed. Returns `false` if the target
    /// rejected it permanently.
    pub(super) async fn try_deliver(
        &mut self,
        change: &PendingChange,
        version_row: Option<VersionName>,
    ) -> Result<bool, DrainError> {
        let current = self.catalog.registry().bucket_by_id(self.lane.bucket);
        self.bucket = current.ok_or(CatalogError::NoSuchBucket)?;
        let Some(subscription) = self.bucket.settings.subscriptions.get(self.lane.subscription)
        else {
            return Ok(true);
        };
        let (bucket, key) = (&*self.bucket, &self.key);
        let request = DeliveryRequest { bucket, subscription, key, change, version_row };
        let result = self.delivery.deliver(request).await;
        let (target, purpose) = (subscription.target.as_str(), subscription.purpose().name());
        let count = |result| DELIVERIES.with_label_values(&[target, purpose, result]).inc();
        self.made_progress |= !matches!(result, Err(DeliveryError::Retry(_)));
        match result {
            Ok(()) => {
                count("delivered");
                let now = self.catalog.coordinator().context().clock.wall();
                let lag = std::time::Duration::from_millis(now.0.saturating_sub(change.time.0));
                DELIVERY_LAG.with_label_values(&[target, purpose]).observe(lag.as_secs_f64());
                probe::crash_point("change delivered, not acknowledged");
                Ok(true)
            }
            Err(DeliveryError::Retry(_)) if has_bug("acknowledge-undelivered") => Ok(true),
            Err(DeliveryError::Retry(reason)) => {
                count("retry");
                Err(DrainError::Target(format!("{reason} (key '{key}')")))
            }
            Err(DeliveryError::Permanent(reason)) => {
                count("failed");
                let (bucket, key) = (&bucket.name, key.as_str());
                log::warn!(%bucket, key, target, reason, "target permanently rejected a change");
                Ok(false)
            }
        }
    }

    /// Gives the version of a rejected change the status `FAILED`. This must be durable before the
    /// change counts as delivered, because any later acknowledgement would leave it `COMPLETED`.
    pub(super) async fn record_failure(
        &self,
        change: &PendingChange,
        version_row: Option<VersionName>,
    ) -> Result<(), CatalogError> {
        let through = match version_row {
            None => change.sequencer,
            // The sequencer of a version's row says nothing about the object record's entries.
            Some(_) => 0,
        };
        let failure =
            Failure { subscription: self.lane.subscription, version: change.summary.version };
        self.acknowledge::<ObjectRow>(&object_row_of(&self.object), through, Some(failure)).await
    }

    pub(super) async fn acknowledge<R: OutboxRow>(
        &self,
        row: &RowKey,
        through: u64,
        failure: Option<Failure>,
    ) -> Result<(), CatalogError> {
        Box::pin(self.catalog.outboxes().acknowledge::<R>(self.lane, row, through, failure)).await
    }
}

impl Outboxes<'_> {
    /// Removes a lane's changes up to the sequencer `through` from a row.
    pub(super) async fn acknowledge<R: OutboxRow>(
        self,
        lane: LaneId,
        row: &RowKey,
        through: u64,
        failure: Option<Failure>,
    ) -> Result<(), CatalogError> {
        let bucket =
            self.catalog.registry().bucket_by_id(lane.bucket).ok_or(CatalogError::NoSuchBucket)?;
        let edit = move |outbox: &mut Outbox| {
            let is_changed = outbox.acknowledge(lane.subscription, through);
            failure.into_iter().for_each(|failure| outbox.record_failure(failure));
            is_changed || failure.is_some()
        };
        self.catalog.edit_outbox::<R>(&bucket, row, Arc::new(edit)).await
    }

    /// Removes an index entry if the local row does not have the change. The write hook leaves such
    /// an entry behind when it replaces a corrupt row.
    pub(super) async fn remove_stale_index_entry(
        self,
        entry: &IndexEntry,
    ) -> Result<(), ReplicationError> {
        let (row, key) = (&entry.row, entry.key());
        let partition = row.partition(&*self.catalog.coordinator().layout()?);
        let remove = |record: Option<&[u8]>| {
            let outbox = record.and_then(|record| outbox_in(row.table, record));
            let mut batch = Batch::new();
            if !entries_of(row, outbox.as_deref()).iter().any(|expected| expected.key() == key) {
                batch.delete(Family::Local, key.clone());
                self.catalog.outbox_state().is_index_changed.store(true, Ordering::Release);
            }
            batch
        };
        self.catalog.coordinator().replica().write_derived(row, partition, remove).await
    }
}
