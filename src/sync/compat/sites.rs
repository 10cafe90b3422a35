//! The released reports on the placements of buckets.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_registry::settings::PlacementMode;

use super::replication::ReplicationReport;
use crate::bucket_replication::{Replicator, ReplicatorError};
use crate::sites::{
    self as current, CopyState, DifferingKey, FreezeStatus, PlacementError, Placements,
    SetPlacementRequest, SwitchKind, SwitchRequest,
};

/// A bucket's copy at one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    /// The name of the site.
    pub site: String,
    /// The state of the copy.
    pub state: CopyState,
    /// The changes that the home has not delivered yet; `null` if the home does not report them.
    pub pending: Option<u64>,
    /// The changes that this copy has not delivered to the home yet; `null` if it does not report them.
    pub pending_to_home: Option<u64>,
    /// The age in milliseconds beyond which every acknowledged write has been delivered, in both
    /// directions. It grows while a site of the bucket is silent, and is `null` if it is unknown.
    pub lag_ms: Option<u64>,
    /// The error of the latest delivery if it failed, or the site that does not report its state.
    pub error: Option<String>,
    /// The time as of which a comparison last found that the copy agrees with the home, in Unix
    /// milliseconds.
    pub agreed_unix_ms: Option<u64>,
    /// The number of keys that differed in the latest comparison.
    pub differences: u64,
}

impl From<current::CopyStatus> for CopyStatus {
    fn from(it: current::CopyStatus) -> Self {
        Self {
            site: it.site,
            state: it.state,
            pending: it.pending,
            pending_to_home: it.pending_to_home,
            lag_ms: it.lag_ms,
            error: it.error,
            agreed_unix_ms: it.agreed_unix_ms,
            differences: it.differences,
        }
    }
}

/// The sites of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPlacement {
    /// The bucket name.
    pub bucket: String,
    /// The site that serves the bucket.
    pub home: String,
    /// The URLs of the home's S3 port.
    pub home_urls: Vec<String>,
    /// The number of the home's term, which grows with every change of the home.
    pub term: u64,
    /// The sites that accept writes.
    pub mode: PlacementMode,
    /// Whether the copies serve reads in the mode `follow`.
    pub stale_reads: bool,
    /// The pause of a switch that is in progress.
    pub frozen: Option<FreezeStatus>,
    /// The copies at other sites.
    pub copies: Vec<CopyStatus>,
}

impl From<current::BucketPlacement> for BucketPlacement {
    fn from(it: current::BucketPlacement) -> Self {
        Self {
            bucket: it.bucket,
            home: it.home,
            home_urls: it.home_urls,
            term: it.term,
            mode: it.mode,
            stale_reads: it.stale_reads,
            frozen: it.frozen,
            copies: it.copies.into_iter().map(Into::into).collect(),
        }
    }
}

/// The progress of a switch or a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchReport {
    /// Whether the new home accepts writes.
    pub finished: bool,
    /// The current step, or an empty string if the operation has finished.
    pub phase: String,
    /// The bucket's current placement.
    pub placement: BucketPlacement,
}

impl From<current::SwitchReport> for SwitchReport {
    fn from(it: current::SwitchReport) -> Self {
        Self { finished: it.finished, phase: it.phase, placement: it.placement.into() }
    }
}

/// A request to compare a bucket's copies. Repeat it until the response has `finished` set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerifyCopiesRequest {
    /// Whether each site sends the versions that the other site lacks or stores differently.
    #[serde(default)]
    pub repair: bool,
}

impl From<VerifyCopiesRequest> for current::VerifyCopiesRequest {
    fn from(it: VerifyCopiesRequest) -> Self {
        Self { repair: it.repair, deep: false }
    }
}

/// The result of comparing one copy with the home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyComparison {
    /// The site of the copy.
    pub site: String,
    /// The start of the comparison, in Unix milliseconds. If no key differs, the sites agree on all
    /// changes that were delivered by this time.
    pub started_unix_ms: u64,
    /// The number of the home's objects, versions and delete markers.
    pub versions: u64,
    /// The number of versions that were skipped because a change of them is on its way.
    pub pending: u64,
    /// The number of keys that differ.
    pub differing_keys: u64,
    /// The number of versions that were queued for a repair.
    pub queued: u64,
    /// The first 100 differences.
    pub differences: Vec<DifferingKey>,
}

impl From<current::CopyComparison> for CopyComparison {
    fn from(it: current::CopyComparison) -> Self {
        Self {
            site: it.site,
            started_unix_ms: it.started_unix_ms,
            versions: it.versions,
            pending: it.pending,
            differing_keys: it.differing_keys,
            queued: it.queued,
            differences: it.differences,
        }
    }
}

/// The progress or result of comparing a bucket's copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesReport {
    /// The bucket name.
    pub bucket: String,
    /// Whether all comparisons have finished.
    pub finished: bool,
    /// The current step, or an empty string if the comparisons have finished.
    pub phase: String,
    /// The results, once the comparisons have finished.
    pub copies: Vec<CopyComparison>,
}

impl From<current::CopiesReport> for CopiesReport {
    fn from(it: current::CopiesReport) -> Self {
        Self {
            bucket: it.bucket,
            finished: it.finished,
            phase: it.phase,
            copies: it.copies.into_iter().map(Into::into).collect(),
        }
    }
}

impl Placements {
    /// Returns the placements of all buckets. The list is empty if the cluster is not a site.
    pub async fn list(&self) -> Vec<BucketPlacement> {
        self.list_placements().await.into_iter().map(Into::into).collect()
    }

    /// Returns the placement of one bucket.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or the cluster is not a site.
    pub async fn show(&self, name: &str) -> Result<BucketPlacement, PlacementError> {
        self.show_placement(name).await.map(Into::into)
    }

    /// Changes a bucket's copies or mode. Copies are filled and removed in the background.
    ///
    /// # Errors
    /// Returns an error if the bucket cannot have the placement, or its home is unavailable.
    pub async fn configure(
        &self,
        name: &str,
        request: SetPlacementRequest,
    ) -> Result<BucketPlacement, PlacementError> {
        self.configure_placement(name, request).await.map(Into::into)
    }

    /// Starts or continues a switch or a move, and waits a few seconds for it to finish.
    ///
    /// # Errors
    /// Returns an error if the operation failed.
    pub async fn switch(
        self: &Arc<Self>,
        name: &str,
        kind: SwitchKind,
        request: SwitchRequest,
    ) -> Result<SwitchReport, PlacementError> {
        self.switch_home(name, kind, request).await.map(Into::into)
    }

    /// Ends the pause of a switch. The home stays where it is at that moment.
    ///
    /// # Errors
    /// Returns an error if the principal site is unreachable.
    pub async fn cancel_switch(&self, name: &str) -> Result<BucketPlacement, PlacementError> {
        self.abort_switch(name).await.map(Into::into)
    }

    /// Starts or continues the comparison of a bucket's copies, and waits a few seconds for it.
    ///
    /// # Errors
    /// Returns an error if the bucket has no complete copy, or a site is unreachable.
    pub async fn verify(
        self: &Arc<Self>,
        name: &str,
        request: VerifyCopiesRequest,
    ) -> Result<CopiesReport, PlacementError> {
        self.verify_copies(name, request.into()).await.map(Into::into)
    }

    #[doc(hidden)]
    pub async fn replication_status(
        &self,
        replicator: &Replicator,
        name: Option<&str>,
    ) -> Result<ReplicationReport, ReplicatorError> {
        self.replication_report(replicator, name).await.map(Into::into)
    }
}
