//! The choice of the site that serves a client's request.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{Key, UploadId};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Placement, PlacementMode, SiteAccess};

use super::proxy::{ClientApi, Forwarded};
use super::{POLL_INTERVAL, PlacementError, Placements};

/// The time for which a request waits for a freeze to end, or for a newer placement to arrive.
const HOLD_MAX: Duration = Duration::from_secs(15);
/// The time for which a write waits while the earlier changes of its key reach another site.
const FLUSH_MAX: Duration = Duration::from_secs(10);
/// The number of times that a request may be forwarded. Sites disagree about a home only briefly.
const HOPS_MAX: u8 = 3;

/// The requirements of a request for the site that serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// A read that a readable copy may serve.
    Read,
    /// A request that changes no object and must run at the home, such as a change of a setting.
    Home,
    /// An unconditional put or delete, which every active site accepts.
    PlainWrite,
    /// A write that depends on the state of this key, or of keys that the request body names.
    HomeWrite(Option<Key>),
    /// An operation on a multipart upload, which stays at the site that created it.
    Upload(Key, UploadId),
}

/// The properties of a request that determine its route.
#[derive(Clone, Debug)]
pub struct RoutedRequest {
    /// The API that received the request.
    pub api: ClientApi,
    /// The bucket name.
    pub bucket: String,
    /// Whether the bucket name is part of the host name.
    pub is_virtual_hosted: bool,
    /// The requirements of the request.
    pub class: RequestClass,
    /// The details from the site that forwarded the request, if one did.
    pub forwarded: Option<Arc<Forwarded>>,
}

impl Placements {
    /// Returns the other site that must serve `request`, or `None` if this site serves it.
    ///
    /// # Errors
    /// Returns an error if the request cannot be routed at present. It has had no effect.
    #[boxed]
    pub async fn route(&self, request: &RoutedRequest) -> Result<Option<String>, PlacementError> {
        // The frontend reports why a node that is not ready serves no requests.
        if self.catalog.registry().unready().is_some() {
            return Ok(None);
        }
        let Some(bucket) = self.settled_bucket(request).await? else { return Ok(None) };
        let (Some(placement), Some(local)) = (&bucket.settings.placement, self.sites.local())
        else {
            return Ok(None);
        };
        let is_active = placement.mode == PlacementMode::Active;
        let site = match &request.class {
            RequestClass::Read => {
                self.nearest(placement, &local, |it| placement.is_readable_at(it))
            }
            RequestClass::PlainWrite => self
                .nearest(placement, &local, |it| placement.access_of(it) == SiteAccess::Writable),
            RequestClass::Upload(..) if is_active && request.forwarded.is_some() => &local,
            RequestClass::Upload(key, upload) if is_active => {
                Box::pin(self.site_of_upload(&bucket, placement, &local, (key, *upload))).await?
            }
            _ => &placement.home,
        };
        if site == local {
            return Ok(None);
        }
        let (name, now) = (&bucket.name, self.clock().monotonic());
        if request.forwarded.as_ref().is_some_and(|it| it.hops >= HOPS_MAX) {
            let reason = format!("the sites disagree about the home of bucket '{name}'; retry");
            return Err(PlacementError::unavailable(reason));
        }
        if self.monitor.is_down(site, now) {
            let reason =
                format!("bucket '{name}' is served by site '{site}', which is unreachable");
            return Err(PlacementError::unavailable(reason));
        }
        if let RequestClass::HomeWrite(key) = &request.class
            && is_active
        {
            self.flush_within_limit(&bucket, key.as_ref(), site).await?;
        }
        Ok(Some(site.to_owned()))
    }

    /// Sends the result of a forwarded write to the active site that forwarded it, so that the
    /// client can read its own write there. The dispatcher delivers the change if this fails.
    #[boxed]
    pub async fn echo_write(&self, request: &RoutedRequest) {
        let (RequestClass::HomeWrite(Some(key)), Some(from)) = (&request.class, &request.forwarded)
        else {
            return;
        };
        let bucket = self.catalog.registry().bucket(&request.bucket);
        if let Some(bucket) = bucket.filter(|it| it.settings.is_active_active()) {
            drop(self.flush_within_limit(&bucket, Some(key), &from.sender).await);
        }
    }

    async fn flush_within_limit(
        &self,
        bucket: &BucketRecord,
        key: Option<&Key>,
        site: &str,
    ) -> Result<(), PlacementError> {
        // Only the dispatcher screens the changes of a restored copy.
        let key = key.filter(|_| self.sites.stale_until(bucket).is_none());
        let (clock, flush) = (self.clock(), Box::pin(self.flush(bucket, key, site)));
        timeout_at(clock, deadline_in(clock, FLUSH_MAX), flush).await.unwrap_or_else(|| {
            Err(PlacementError::unavailable(format!(
                "the request must run at site '{site}', which has not received this site's \
                 earlier changes yet; retry the request"
            )))
        })
    }

    /// Waits until the bucket's placement can be used for `request`, and returns the bucket.
    async fn settled_bucket(
        &self,
        request: &RoutedRequest,
    ) -> Result<Option<Arc<BucketRecord>>, PlacementError> {
        let (name, deadline) = (&request.bucket, deadline_in(self.clock(), HOLD_MAX));
        let sender_term = request.forwarded.as_ref().map_or(0, |it| it.term);
        let is_write = !matches!(request.class, RequestClass::Read | RequestClass::Home);
        loop {
            let bucket = self.catalog.registry().bucket(name);
            let placement = bucket.as_ref().and_then(|it| it.settings.placement.as_deref());
            let obstacle = match placement {
                None if sender_term == 0 => return Ok(bucket),
                Some(it) if is_write && it.frozen.is_some() => "is switching to another site",
                Some(it)
                    if it.term >= sender_term
                        && (it.copies.is_empty() || !self.monitor.may_miss_failover(name, it)) =>
                {
                    return Ok(bucket);
                }
                _ => "has a newer placement that has not reached this node yet",
            };
            if self.clock().monotonic() >= deadline {
                let reason = format!("bucket '{name}' {obstacle}; retry the request");
                // A bucket that another site forwarded to may have been deleted meanwhile.
                return bucket.map_or(Ok(None), |_| Err(PlacementError::unavailable(reason)));
            }
            self.clock().sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the best site that `can_serve`: this site, then the home, then a copy that is up.
    fn nearest<'a>(
        &self,
        placement: &'a Placement,
        local: &'a str,
        can_serve: impl Fn(&str) -> bool,
    ) -> &'a str {
        let now = self.clock().monotonic();
        let mut sites = std::iter::once(local).chain(placement.sites());
        sites
            .find(|site| can_serve(site) && !self.monitor.is_down(site, now))
            .unwrap_or(&placement.home)
    }

    /// Returns the site that has a multipart upload, or the home if no site has it.
    async fn site_of_upload<'a>(
        &self,
        bucket: &BucketRecord,
        placement: &'a Placement,
        local: &'a str,
        (key, upload): (&Key, UploadId),
    ) -> Result<&'a str, PlacementError> {
        if placement.is_stored_at(local) && self.catalog.has_upload(bucket, key, upload).await? {
            return Ok(local);
        }
        let others: Vec<&str> = placement.sites().filter(|site| *site != local).collect();
        let query = (bucket.name.as_str(), key, upload);
        let queries: Vec<_> = others.iter().map(|site| self.has_upload(site, query)).collect();
        let answers = join_all(queries).await;
        if let Some((site, _)) = others.iter().zip(&answers).find(|(_, it)| **it == Ok(true)) {
            return Ok(site);
        }
        match answers.into_iter().find_map(Result::err) {
            Some(error) => {
                Err(PlacementError::unavailable(format!("cannot find the upload: {error}")))
            }
            None => Ok(&placement.home),
        }
    }

    /// Returns whether this site serves reads of a bucket from its own data.
    #[must_use]
    pub fn is_readable_here(&self, bucket: &BucketRecord) -> bool {
        let (placement, local) = (bucket.settings.placement.as_deref(), self.sites.local());
        placement.zip(local).is_none_or(|(placement, local)| placement.is_readable_at(&local))
    }
}
