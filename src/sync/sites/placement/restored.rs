//! The screening of the changes that a restored site delivers before it deletes an outdated copy.
//!
//! A write from before the backup was usually delivered long ago, and may have been deleted since.
//! Sending it again would resurrect it, but dropping it could lose a write that was never delivered.
//! It is therefore sent only if the recipient has a state to merge it with, and is otherwise set aside.

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{Catalog, CatalogError, DeliveryRequest, VersionId};
use quorate_delivery::DeliveryError;
use quorate_macros::boxed;
use quorate_registry::settings::{EventKind, Purpose, Subscription};
use quorate_registry::{BucketRecord, RegistryError};

use crate::sites::recovery::is_locked;

use super::queries::QUERY_TIMEOUT;
use super::{PlacementError, Placements};

/// The route that returns whether a site has an object, a version or a delete marker.
const HAS_VERSION: &str = "placement-has-version";

type VersionQuery = (String, Key, Option<VersionId>);

/// The properties of a version that decide its fate. A delete marker has the default values.
#[derive(Default)]
struct Found {
    modified: UnixMillis,
    /// Whether setting the version aside would lose its lock.
    must_be_sent: bool,
}

fn retry(error: impl std::fmt::Display) -> DeliveryError {
    DeliveryError::Retry(error.to_string())
}

async fn find(
    catalog: &Catalog,
    bucket: &BucketRecord,
    key: &Key,
    version: Option<VersionId>,
) -> Result<Option<Found>, PlacementError> {
    // The write may be from before versioning was enabled.
    let version = version.or(bucket.is_versioned().then_some(VersionId::Null));
    match catalog.get_object(bucket, key, version).await {
        Ok(reader) => {
            let (head, now) =
                (&reader.head, catalog.coordinator().context().confirmed_time().get());

            Ok(Some(Found { modified: head.modified, must_be_sent: is_locked(head, now) }))
        }
        Err(CatalogError::DeleteMarker { .. }) => Ok(Some(Found::default())),
        Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl Placements {
    pub(super) fn serve_version_queries(&self) {
        self.sites.add_route(
            HAS_VERSION,
            |sites, _, (name, key, version): VersionQuery| async move {
                let bucket = sites.registry().bucket(&name).ok_or(RegistryError::NoSuchBucket)?;
                Ok(find(sites.catalog(), &bucket, &key, version).await.map(|it| it.is_some()))
            },
        );
    }

    /// Returns whether a change must be discarded, because it comes from an outdated backup.
    ///
    /// # Errors
    /// Returns [`DeliveryError::Retry`] while that cannot be decided.
    #[boxed]
    pub async fn withholds(&self, request: DeliveryRequest<'_>) -> Result<bool, DeliveryError> {
        let DeliveryRequest { bucket, subscription, change, .. } = request;
        // This fails until a starting node has found out which sites respond.
        let stale_until = self.stale_for(bucket, subscription).await?;
        if let Err(postponed) = self.check_deletion(bucket, subscription)
            && Box::pin(self.may_delete(request)).await
        {
            return Err(postponed);
        }
        match stale_until {
            None => Ok(false),
            Some(until) if subscription.purpose() == Purpose::Site => {
                Box::pin(self.screen_for_site(request, until)).await.map_err(retry)
            }
            // A replication target would let the old state replace a newer one.
            Some(until) => Ok(change.time <= until || change.summary.kind == EventKind::Existing),
        }
    }

    /// Returns whether the delivery of a change may delete or hide an object at its target.
    async fn may_delete(&self, request: DeliveryRequest<'_>) -> bool {
        let DeliveryRequest { bucket, key, change, .. } = request;
        if change.summary.kind.is_deletion() || request.withdrawn_version().is_some() {
            return true;
        }
        // These changes send the key's current state, which can be a deletion.
        (change.summary.version.is_none() || change.summary.kind == EventKind::Existing)
            && Box::pin(self.catalog.head_object(bucket, key, None)).await.is_err()
    }

    /// Postpones a deletion at a replication target, which may now be the backup of other sites only.
    pub(super) fn check_deletion(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<(), DeliveryError> {
        let must_wait = subscription.purpose() == Purpose::Replication
            && self.is_active()
            && self.sites.may_be_removed(bucket);
        let reason = "deletions wait until another site confirms that this site was not removed; \
                      see 'quorate site list'";
        if must_wait { Err(retry(reason)) } else { Ok(()) }
    }

    /// Returns the time up to which the local data is too old to be sent to a subscription, if any.
    ///
    /// # Errors
    /// Returns [`DeliveryError::Retry`] while that cannot be decided.
    #[boxed]
    pub async fn stale_for(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<Option<UnixMillis>, DeliveryError> {
        if !self.is_active() {
            return Ok(None);
        }
        match subscription.purpose() {
            Purpose::Site => {
                self.sites.require_exchange(&subscription.target).await.map_err(retry)?
            }
            Purpose::Replication if self.sites.local().is_none() => {
                return Err(retry("this site is becoming a separate cluster"));
            }
            Purpose::Replication => self.sites.require_current().map_err(retry)?,
            // An event may be repeated, and its sequencer shows that it is old.
            Purpose::Notification | Purpose::Import => return Ok(None),
        }
        // The caller's record can be from before the recovery.
        let bucket = self.catalog.registry().bucket_by_id(bucket.id);
        Ok(bucket.and_then(|it| self.sites.stale_until(&it)))
    }

    async fn screen_for_site(
        &self,
        request: DeliveryRequest<'_>,
        stale_until: UnixMillis,
    ) -> Result<bool, PlacementError> {
        let DeliveryRequest { bucket, key, change, subscription, .. } = request;
        let (version, is_backfill) =
            (change.summary.version, change.summary.kind == EventKind::Existing);
        if !is_backfill && change.time > stale_until {
            return Ok(false);
        }
        let found = find(&self.catalog, bucket, key, version).await?;
        let Some(found) = found.filter(|it| it.modified <= stale_until) else { return Ok(false) };
        // An earlier entry of this kind can be a repair of an object that the recipient lacks.
        if is_backfill && change.time > stale_until {
            return Ok(true);
        }
        if found.must_be_sent {
            return Ok(false);
        }
        let query = (bucket.name.as_str(), key, version);
        let call = self.sites.call::<_, Result<bool, PlacementError>>(
            &subscription.target,
            HAS_VERSION,
            &query,
            QUERY_TIMEOUT,
        );
        let is_present = call.await??;
        if !is_present {
            Box::pin(self.set_aside(request)).await?;
        }
        Ok(!is_present)
    }
}
