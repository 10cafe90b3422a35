//! The data plane of sites. It routes requests to a bucket's home, replicates to its copies, and
//! changes its [`Placement`] by a planned switch, a move or a forced failover.
//!
//! # Invariants
//! 1. Routing is only an optimization for writes. The catalog rejects a write that the local
//!    placement does not permit, so a stale route costs a retry and never causes a second writer.
//! 2. A planned switch changes the home only after the frozen home has delivered every change.
//! 3. A copy deletes its objects only after it has delivered all of its own changes, and the home has
//!    read all of its data.
//! 4. A site accepts a state of a later term only after it has delivered its own write of that key.
//!
//! # Failure cases
//! - *The node that runs a switch fails.* The freeze has a deadline, at which any site ends it.
//!   Until then, repeating the command resumes the switch.
//! - *A failed home returns.* Each of its nodes holds requests for buckets with copies until it has
//!   tried to reach the other sites, and then until it knows the terms that they reported.
//! - *A failed home is only cut off.* It keeps accepting writes. They are delivered or set aside
//!   when it learns the new term.

mod backup_status;
mod conflicts;
mod entries;
mod evidence;
mod failover;
mod freezes;
mod healer;
mod jobs;
mod lag;
mod maintenance;
mod monitor;
mod proxy;
mod queries;
mod replication;
mod reports;
mod restored;
mod routing;
mod switch;
mod verify;
mod watched;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use quorate_base::env::{Clock, UnixMillis, Worker};
use quorate_catalog::{Catalog, CatalogError};
use quorate_cluster::tables::Outcome;
use quorate_registry::settings::{BucketSettings, Placement, PlacementChange};
use quorate_registry::{BucketRecord, RegistryError};

use super::{SiteError, Sites};

pub use conflicts::{Conflict, ConflictAction, ConflictKind, ConflictReport};
pub use failover::{BucketFailover, FailoverReport, FailoverRequest};
pub use monitor::PlacementProblem;
pub use proxy::{ClientApi, Forwarded, SiteRequest};
pub use reports::{
    BucketPlacement, CopyCondition, CopyState, CopyStatus, FreezeStatus, SetPlacementRequest,
};
pub use routing::{RequestClass, RoutedRequest};
pub use switch::{SwitchKind, SwitchReport, SwitchRequest};
pub use verify::{CopiesReport, CopyComparison, DifferingKey, VerifyCopiesRequest};

/// The interval at which a waiting operation checks its condition again.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The reason that an operation on a placement failed. Sites exchange these errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PlacementError {
    /// The bucket or the site does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The operation is not possible in the current state, and had no effect.
    #[error("{0}")]
    Refused(String),
    /// A site or a quorum did not respond in time.
    #[error("{reason}")]
    Unavailable {
        /// Whether the operation may have taken effect.
        outcome: Outcome,
        /// The cause and the remedy.
        reason: String,
    },
}

impl PlacementError {
    fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { outcome: Outcome::None, reason: reason.into() }
    }
}

impl From<CatalogError> for PlacementError {
    fn from(error: CatalogError) -> Self {
        match error {
            CatalogError::NoSuchBucket => Self::NotFound(error.to_string()),
            CatalogError::Refused { reason } => Self::Refused(reason),
            CatalogError::Unavailable { outcome, reason } => Self::Unavailable { outcome, reason },
            other => Self::unavailable(other.to_string()),
        }
    }
}

impl From<RegistryError> for PlacementError {
    fn from(error: RegistryError) -> Self {
        CatalogError::from(error).into()
    }
}

impl From<SiteError> for PlacementError {
    fn from(error: SiteError) -> Self {
        RegistryError::from(error).into()
    }
}

/// A function that returns the used fraction of this site's disks, if it is known.
pub type UsageSource = Box<dyn Fn() -> Option<f64> + Send + Sync>;

/// One node's part of the data plane.
pub struct Placements {
    sites: Sites,
    catalog: Catalog,
    usage: UsageSource,
    monitor: monitor::Monitor,
    peers: replication::Peers,
    watched: watched::WatchedBuckets,
    freezes: freezes::Freezes,
    switches: jobs::Jobs<()>,
    failovers: jobs::Jobs<FailoverReport>,
    verifications: jobs::Jobs<CopiesReport>,
    /// The permits for the comparisons that run on this node.
    comparisons: Semaphore,
}

impl Placements {
    /// Creates the data plane, and lets it answer the queries of other sites.
    #[must_use]
    pub fn new(sites: Sites, catalog: Catalog, usage: UsageSource) -> Arc<Self> {
        let (monitor, peers, switches, failovers, verifications) = <_>::default();
        let placements = Arc::new(Self {
            sites,
            catalog,
            usage,
            monitor,
            peers,
            switches,
            failovers,
            verifications,
            watched: <_>::default(),
            freezes: <_>::default(),
            comparisons: Semaphore::new(verify::COMPARISONS_MAX),
        });
        placements.serve_queries();
        placements.serve_version_queries();
        placements
    }

    /// Returns the workers that watch the other sites and complete changes of placements.
    #[must_use]
    pub fn workers(self: &Arc<Self>) -> [Worker; 2] {
        [self.monitor_worker(), self.maintenance_worker()]
    }

    /// Returns whether the cluster is one of several sites. The check is one atomic load.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.catalog.registry().has_sites()
    }

    /// Returns whether a site has this name.
    #[must_use]
    pub fn is_site(&self, name: &str) -> bool {
        self.site_names().iter().any(|site| site == name)
    }

    fn site_names(&self) -> Vec<String> {
        self.sites
            .list()
            .map(|list| list.sites.iter().map(|site| site.name.clone()).collect())
            .unwrap_or_default()
    }

    /// Returns the URLs of a site's S3 port.
    fn site_urls(&self, site: &str) -> Vec<String> {
        let urls = self.sites.list().and_then(|list| Some(list.site(site)?.endpoints.clone()));
        urls.unwrap_or_default()
    }

    fn require_site(&self, name: &str) -> Result<(), PlacementError> {
        self.local()?;
        let unknown = || format!("site '{name}' does not exist; see 'quorate site list'");
        self.is_site(name).then_some(()).ok_or_else(|| PlacementError::NotFound(unknown()))
    }

    fn local(&self) -> Result<String, PlacementError> {
        let reason = "this cluster is not one of several sites; join one with 'quorate site add'";
        self.sites.local().ok_or_else(|| PlacementError::Refused(reason.to_owned()))
    }

    fn clock(&self) -> &dyn Clock {
        &*self.catalog.coordinator().context().clock
    }

    fn now(&self) -> UnixMillis {
        self.clock().wall()
    }

    /// Returns a bucket and its placement, as this node knows them.
    fn placed(&self, name: &str) -> Result<(Arc<BucketRecord>, Placement), PlacementError> {
        let local = self.local()?;
        let missing = || PlacementError::NotFound(format!("bucket '{name}' does not exist"));
        let bucket = self.catalog.registry().bucket(name).ok_or_else(missing)?;
        let placement = bucket.settings.placement.as_deref().cloned();
        Ok((bucket, placement.unwrap_or_else(|| Placement::at(&local))))
    }

    /// Applies `change` to a bucket's placement, and waits until the sites in `awaited` have fenced
    /// the writes that used the earlier placement.
    async fn change(
        &self,
        name: &str,
        change: &PlacementChange,
        awaited: &[String],
    ) -> Result<(), PlacementError> {
        let (bucket, current) = self.placed(name)?;
        let edit = |settings: &mut BucketSettings| {
            let placement = settings.placement.get_or_insert_with(|| Box::new(current.clone()));
            placement.apply(change).map_err(|conflict| RegistryError::Refused {
                reason: format!("cannot change the placement of bucket '{name}': {conflict}"),
            })
        };
        Box::pin(self.sites.change_bucket_settings(&bucket.name, awaited, edit)).await?;
        Ok(())
    }
}
