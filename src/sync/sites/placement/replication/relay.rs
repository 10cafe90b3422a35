//! The order in which sites deliver one change to a replication target.
//!
//! Every site queues the change, so that the target receives it even if the accepting site is lost.
//! A site that only relays the change lets its sender go first. The data then crosses the network
//! once, and a copy that lags does not write an outdated state to a plain S3 target.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::{UnixMillis, deadline_in};
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, DeliveryRequest};
use quorate_delivery::{Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_registry::settings::Purpose;

use crate::sites::Sites;
use crate::sites::placement::Placements;

/// The route that returns the [`KeyBacklog`] of a bucket, a key and a target.
const ROUTE: &str = "placement-key-backlog";
/// The time in which a sender usually delivers a change and records the acknowledgement.
const HEAD_START: Duration = Duration::from_millis(500);
/// The time for which one attempt waits for the sender, and after which the home stops waiting.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The undelivered changes of one key at one site.
#[derive(Default, Serialize, Deserialize)]
struct KeyBacklog {
    /// The time of the oldest change that the target lacks.
    for_target: Option<UnixMillis>,
    /// The time of the oldest change that the querying site lacks.
    for_site: Option<UnixMillis>,
}

async fn key_backlog(
    sites: &Sites,
    site: &str,
    (name, key, target): (String, Key, String),
) -> Result<KeyBacklog, CatalogError> {
    let bucket = sites.registry().bucket(&name).ok_or(CatalogError::NoSuchBucket)?;
    let mut backlog = KeyBacklog::default();
    for (purpose, name, oldest) in [
        (Purpose::Replication, &*target, &mut backlog.for_target),
        (Purpose::Site, site, &mut backlog.for_site),
    ] {
        let Some(subscription) = bucket.settings.subscriptions.find(purpose, name) else {
            continue;
        };
        let changes = sites.catalog().pending_changes(&bucket, &key, subscription.id).await?;
        *oldest = changes.map_or(Some(UnixMillis(0)), |changes| changes.first().map(|it| it.time));
    }
    Ok(backlog)
}

impl Placements {
    /// Registers the route that [`Placements::deliver_after_sender`] calls at other sites.
    pub fn serve_relays(&self) {
        self.sites.add_route(ROUTE, |sites, site: String, query| async move {
            Ok(key_backlog(&sites, &site, query).await.ok())
        });
    }

    /// Delivers a change through `delivery`. A relayed change for a replication target first waits for
    /// its sender, and the home delivers it like its own change if the sender does not.
    ///
    /// # Errors
    /// Returns the error of `delivery`, or [`DeliveryError::Retry`] if the sender must go first.
    #[boxed]
    pub async fn deliver_after_sender(
        &self,
        delivery: &dyn Delivery,
        request: DeliveryRequest<'_>,
    ) -> Result<(), DeliveryError> {
        let sender = request.change.summary.relayed_from();
        let Some(sender) =
            sender.filter(|_| request.subscription.purpose() == Purpose::Replication)
        else {
            return delivery.deliver(request).await;
        };
        self.clock().sleep(HEAD_START.saturating_sub(self.age_of(request.change.time))).await;
        let deadline = deadline_in(self.clock(), WAIT_MAX);
        while !Box::pin(self.may_follow(sender, request)).await {
            if request.bucket.settings.is_home() && self.age_of(request.change.time) >= WAIT_MAX {
                let mut change = request.change.clone();
                change.summary.requester = None;
                return delivery.deliver(DeliveryRequest { change: &change, ..request }).await;
            }
            if self.clock().monotonic() >= deadline {
                return Err(DeliveryError::Retry(format!(
                    "site '{sender}' has not confirmed that it delivered the change; check that site"
                )));
            }
            self.clock().sleep(HEAD_START).await;
        }
        delivery.deliver(request).await
    }

    async fn may_follow(&self, sender: &str, request: DeliveryRequest<'_>) -> bool {
        let DeliveryRequest { bucket, subscription, key, change, .. } = request;
        let Some(placement) = bucket.settings.placement.as_deref() else { return false };
        let is_overdue = self.age_of(change.time) >= WAIT_MAX && !bucket.settings.is_home();
        // The home takes over the deliveries of a site that has failed or has left.
        let is_gone = !placement.is_stored_at(sender) || placement.failed.contains_key(sender);
        let sender = if is_gone && !bucket.settings.is_home() { &placement.home } else { sender };
        if self.monitor.is_down(sender, self.clock().monotonic()) {
            return false;
        }
        let query = (bucket.name.as_str(), key, &subscription.target);
        let reply = self.sites.call::<_, Option<KeyBacklog>>(sender, ROUTE, &query, WAIT_MAX).await;
        let Ok(Some(backlog)) = reply else { return false };
        // Two active copies could wait for each other, so their names decide which one goes first.
        let goes_first =
            is_overdue && placement.home != sender && self.sites.local().as_deref() < Some(sender);
        if goes_first || backlog.for_target.or(backlog.for_site).is_none() {
            return true;
        }
        // A key that is written continuously always has a pending change at the sender.
        let later = self.catalog.has_later_change(bucket, key, subscription.id, change.sequencer);
        backlog.for_target.is_none_or(|oldest| oldest > change.time) && later.await.unwrap_or(false)
    }
}
