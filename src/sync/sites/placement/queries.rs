//! The queries that a site answers about its own data. Any node of the site can answer them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::{CatalogError, ListUploads};
use quorate_delivery::ChangeDelivery;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Freeze, Purpose};

use super::conflicts::ConflictAction;
use super::evidence::CheckQuery;
use super::verify::CompareQuery;
use super::{PlacementError, Placements};

/// The route that returns a site's [`StatusReport`](super::monitor::StatusReport).
pub(super) const REPORT: &str = "placement-report";
/// The route that returns the [`BucketState`] of a bucket name.
const INSPECT: &str = "placement-inspect";
/// The route that aborts some open uploads of a bucket.
const ABORT_UPLOADS: &str = "placement-abort-uploads";
/// The route that returns whether a site has an upload.
const HAS_UPLOAD: &str = "placement-has-upload";
/// The route that serves a [`CompareQuery`].
pub(super) const COMPARE: &str = "placement-compare";
/// The route that serves a [`CheckQuery`].
pub(super) const CHECK_DATA: &str = "placement-check-data";
/// The route that returns one of the given buckets that has lost data.
pub(super) const FIND_DAMAGE: &str = "placement-find-damage";
/// The route that lists or deletes the conflicts of a site.
pub(super) const CONFLICTS: &str = "placement-conflicts";

/// The timeout for a query that reads the rows of a bucket.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of uploads that one request aborts.
const ABORTED_UPLOADS_MAX: usize = 100;

/// The state of a bucket at one site.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BucketState {
    /// The freeze that the site knew before it examined the bucket.
    pub(super) frozen: Option<Freeze>,
    /// Whether the bucket has open multipart uploads.
    pub(super) has_uploads: bool,
    /// Whether the bucket has key-value entries that cannot be replicated. Only version 0.4.0 sets
    /// it, while it does not know the revision of a member.
    pub(super) has_values: bool,
    /// Whether an import into the bucket is running.
    pub(super) is_importing: bool,
    /// The age of the oldest pending change, for each site that may still lack a change.
    pub(super) undelivered: BTreeMap<String, Duration>,
}

type UploadQuery = (String, String, UploadId);

impl Placements {
    /// Registers the routes of the queries.
    pub(super) fn serve_queries(self: &Arc<Self>) {
        self.serve(REPORT, |this, (): ()| async move { this.local_report().await });
        self.serve(INSPECT, |this, name: String| async move { this.local_state(&name).await });
        self.serve(ABORT_UPLOADS, |this, name: String| async move {
            this.abort_local_uploads(&this.placed(&name)?.0).await
        });
        self.serve(HAS_UPLOAD, |this, (name, key, upload): UploadQuery| async move {
            let key = Key::new(key).map_err(|error| PlacementError::Refused(error.to_string()))?;
            Ok(this.catalog.has_upload(&this.placed(&name)?.0, &key, upload).await?)
        });
        self.serve(COMPARE, |this, query: CompareQuery| async move {
            this.compare_locally(query).await
        });
        self.serve(CHECK_DATA, |this, query: CheckQuery| async move {
            this.check_data_locally(query).await
        });
        self.serve(
            FIND_DAMAGE,
            |this, names: Vec<String>| async move { this.find_damage(names).await },
        );
        self.serve(CONFLICTS, |this, action: ConflictAction| async move {
            this.local_conflicts(action).await
        });
    }

    fn serve<Q, R, F>(self: &Arc<Self>, route: &'static str, answer: fn(Arc<Self>, Q) -> F)
    where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + Send + Sync + 'static,
        F: Future<Output = Result<R, PlacementError>> + Send + 'static,
    {
        let weak = Arc::downgrade(self);
        self.sites.add_route(route, move |_, _, query: Q| {
            let reply = Weak::upgrade(&weak).map(|this| Box::pin(answer(this, query)));
            async move {
                Ok(match reply {
                    Some(reply) => reply.await,
                    None => Err(PlacementError::unavailable("the node is shutting down")),
                })
            }
        });
    }

    /// Sends a query to a site, which may be this one.
    pub(super) async fn query<Q: Serialize + Send + Sync, R: DeserializeOwned + Send>(
        &self,
        (site, route): (&str, &'static str),
        query: &Q,
        timeout: Duration,
    ) -> Result<R, PlacementError> {
        self.sites.call::<Q, Result<R, PlacementError>>(site, route, query, timeout).await?
    }

    /// Returns the state of a bucket at `site`.
    pub(super) async fn inspect(
        &self,
        site: &str,
        name: &str,
    ) -> Result<BucketState, PlacementError> {
        self.query((site, INSPECT), &name, QUERY_TIMEOUT).await
    }

    /// Aborts some of the open uploads of a bucket at `site`, and returns their number.
    pub(super) async fn abort_uploads(
        &self,
        site: &str,
        name: &str,
    ) -> Result<usize, PlacementError> {
        self.query((site, ABORT_UPLOADS), &name, QUERY_TIMEOUT).await
    }

    /// Returns whether a multipart upload was created at `site`.
    pub(super) async fn has_upload(
        &self,
        site: &str,
        (name, key, upload): (&str, &Key, UploadId),
    ) -> Result<bool, PlacementError> {
        self.query((site, HAS_UPLOAD), &(name, key.as_str(), upload), QUERY_TIMEOUT).await
    }

    async fn local_state(&self, name: &str) -> Result<BucketState, PlacementError> {
        let (bucket, placement) = self.placed(name)?;
        let first = ListUploads { max: 1, ..ListUploads::default() };
        let uploads = self.catalog.uploads().list(&bucket, &first).await?.uploads;
        let (subscriptions, mut undelivered) = (&bucket.settings.subscriptions, BTreeMap::new());
        for subscription in subscriptions.of(Purpose::Site) {
            if !self.catalog.outboxes().is_drained(&bucket, subscription.id).await? {
                let keys =
                    self.catalog.outboxes().pending_keys(&bucket, subscription.id, 1).await?;
                let age = keys.first().map(|key| self.age_of(key.oldest)).unwrap_or_default();
                undelivered.insert(subscription.target.clone(), age);
            }
        }
        Ok(BucketState {
            frozen: placement.frozen,
            has_uploads: !uploads.is_empty(),
            has_values: false,
            is_importing: subscriptions.of(Purpose::Import).next().is_some(),
            undelivered,
        })
    }

    /// Aborts one page of a bucket's open uploads, and returns their number.
    pub(super) async fn abort_local_uploads(
        &self,
        bucket: &BucketRecord,
    ) -> Result<usize, PlacementError> {
        let page = ListUploads { max: ABORTED_UPLOADS_MAX, ..ListUploads::default() };
        let uploads = self.catalog.uploads().list(bucket, &page).await?.uploads;
        for upload in &uploads {
            match self.catalog.uploads().abort(bucket, &upload.key, upload.upload).await {
                Ok(_) | Err(CatalogError::NoSuchUpload) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(uploads.len())
    }

    /// Returns the time that has passed since `time`.
    pub(super) fn age_of(&self, time: UnixMillis) -> Duration {
        Duration::from_millis(self.now().0.saturating_sub(time.0))
    }
}

impl BucketState {
    /// Checks that the bucket `name` has no data that replication would leave behind.
    pub(super) fn check_copyable(&self, name: &str) -> Result<(), PlacementError> {
        let obstacle = match self {
            Self { has_values: true, .. } => {
                "it has key-value data, which its home cannot replicate yet; start all nodes there"
            }
            Self { is_importing: true, .. } => "an import is running; wait until it has finished",
            _ => return Ok(()),
        };
        let reason = format!("cannot copy bucket '{name}' to another site, because {obstacle}");
        Err(PlacementError::Refused(reason))
    }
}
