//! What goes on beside requests, so that a node holds what its rows say, and no more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::codec::decode_format;
use crate::env::{Clock, Worker};
use crate::replication::{ReplicationError, Want};
use crate::store::Family;
use crate::types::{ByteCount, ExtentId};

use super::extent::{ExtentRecord, extent_row};
use super::extent_row::{ExtentRow, ExtentState};
use super::fetcher::Unfetched;
use super::service::Blobs;

/// Rows that reads asked to be looked at, at once.
const LOOKING_MAX: usize = 64;

/// How thoroughly a node looks after its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpkeepSettings {
    /// The time in which everything that is held is read and checked once; zero: never.
    /// Default 14 days.
    pub scrub_interval: Duration,
    /// Bytes that are fetched in a second at most, all fetches together. By default 256 MiB while the cluster has
    /// clients, and else all that disks and network give.
    pub fetch_rate: Option<ByteCount>,
}

impl Default for UpkeepSettings {
    fn default() -> Self {
        Self { scrub_interval: Duration::from_secs(14 * 24 * 3600), fetch_rate: None }
    }
}

/// What the workers remember; none of it is needed.
#[derive(Default)]
pub(super) struct Upkeep {
    /// Extents whose rows were purged before their bytes were registered here.
    pub(super) outlived: Mutex<BTreeMap<ExtentId, ExtentRecord>>,
    /// Queued extents that did not come when they were fetched last.
    pub(super) unfetched: Mutex<BTreeMap<ExtentId, Unfetched>>,
    /// Shared by the fetches that are under way.
    pub(super) fetching: tokio::sync::RwLock<()>,
    /// Extents whose rows are being looked at.
    looking: Mutex<BTreeSet<ExtentId>>,
    /// Extents that are being written here. The log does not tell one fragment from another.
    arriving: Arc<Mutex<BTreeSet<ExtentId>>>,
    /// Coded extents of which not all owners told yet which fragment they have.
    pub(super) unsettled: Mutex<BTreeSet<ExtentId>>,
}

/// An extent that is being written here, as long as this is kept.
pub(super) struct Arrival {
    extent: ExtentId,
    arriving: Arc<Mutex<BTreeSet<ExtentId>>>,
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.arriving.lock().remove(&self.extent);
    }
}

impl Upkeep {
    /// Notes that an extent is being written; `None` if it is already.
    pub(super) fn arrive(&self, extent: ExtentId) -> Option<Arrival> {
        let is_first = self.arriving.lock().insert(extent);
        is_first.then(|| Arrival { extent, arriving: Arc::clone(&self.arriving) })
    }
}

impl Blobs {
    /// What goes on beside requests.
    #[must_use]
    pub fn workers(&self) -> Vec<Worker> {
        let settings = self.settings;
        let mut workers = vec![self.registrar(), self.fetcher(), self.compactor()];
        if !settings.scrub_interval.is_zero() {
            workers.push(self.scrubber(settings.scrub_interval));
        }
        if self.segments.are_several() {
            workers.extend(self.disk_carers());
        }
        workers
    }

    /// A read did not find an extent here. If a row says that it should be here, its bytes are
    /// fetched.
    pub(super) fn missed(&self, extent: ExtentId, routing: &Bytes) {
        {
            let mut looking = self.upkeep.looking.lock();
            let one_more = !routing.is_empty() && looking.len() < LOOKING_MAX;
            if !one_more || !looking.insert(extent) {
                return;
            }
        }
        let (blobs, routing) = (self.clone(), routing.clone());
        let work = async move {
            if let Err(error) = blobs.look_for(extent, routing).await {
                tracing::warn!(%extent, %error, "a missing extent could not be queued");
            }
            blobs.upkeep.looking.lock().remove(&extent);
        };
        self.coordinator.site().tasks.spawn("missing extent", work.boxed()).detach();
    }

    /// Queues an extent whose row says that it should be here, if it is not queued.
    pub(super) async fn look_for(
        &self,
        extent: ExtentId,
        routing: Bytes,
    ) -> Result<(), ReplicationError> {
        let row = extent_row(routing.clone(), extent);
        let partition = row.partition(&*self.coordinator.layout()?);
        let replica = self.coordinator.replica();
        let Some(record) = replica.fetch(&row, partition, Want::Record).await?.record else {
            return Ok(());
        };
        let live = decode_format::<ExtentRow>(&record)?.state == ExtentState::Live;
        let queued = replica.rows().get(Family::Fetches, &row.stored(partition))?.is_some();
        if live && !queued { replica.refresh(&row, partition).await } else { Ok(()) }
    }

    /// How long to pause after work on so many bytes, at so many in a second, so that clients do
    /// not feel it.
    pub(super) fn pause_after(&self, bytes: u64, bytes_per_second: u64) -> Duration {
        let busy = u64::from(self.coordinator.replica().pause_millis());
        Duration::from_millis(busy + bytes.saturating_mul(1000) / bytes_per_second.max(1))
    }

    /// This node's clocks.
    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.coordinator.site().clock)
    }
}
