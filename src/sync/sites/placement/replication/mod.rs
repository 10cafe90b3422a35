//! Replication between the sites of a bucket, with the protocol of exact replicas: the delivery of
//! pending changes, its transport, and the checks of the receiver.

mod relay;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use parking_lot::Mutex;

use quorate_macros::boxed;

use crate::bucket_replication::exact::{
    ExactError, ExactPeer, ExactRequest, ExactTransport, RESPONSE_BYTES_MAX, ReplicaSender,
    RequestToken, SenderAccess, Sent, receive, send_change,
};
use crate::sites::Sites;
use crate::sites::channel::REJECTED_HEADER;
use quorate_base::env::log;
use quorate_base::types::{BucketId, Key};
use quorate_catalog::{BodyError, CatalogError, DeliveryRequest};
use quorate_delivery::{ChangeDelivery, Delivery, DeliveryError};
use quorate_network::client::outbound::{read_body, stream_body};
use quorate_registry::BucketRecord;
use quorate_registry::settings::Purpose;
use quorate_values::EntryDelivery;

use super::proxy::rejection;
use super::{POLL_INTERVAL, PlacementError, Placements};

/// The path to which sites send the requests of exact replication.
pub(super) const REPLICA_PATH: &str = "/.quorate/data/replica";
/// The header with the bucket's name, its creation time, the sender's term, and the request's
/// token.
const REPLICA_HEADER: &str = "x-quorate-site-replica";
/// The content type of the responses that belong to the protocol. Other responses are rejections.
const RESPONSE_TYPE: &str = "application/x-quorate-replica";
/// The number of characters that an error keeps of a rejection.
const REASON_CHARS_MAX: usize = 300;

/// The handles on the copies of this site's buckets, by bucket and site.
#[derive(Default)]
pub(super) struct Peers(Mutex<BTreeMap<(BucketId, String), Arc<ExactPeer>>>);

impl Peers {
    /// Drops the handles of the buckets that `exists` rejects.
    pub(super) fn retain(&self, exists: impl Fn(BucketId) -> bool) {
        self.0.lock().retain(|(bucket, _), _| exists(*bucket));
    }
}

struct SiteTransport {
    sites: Sites,
    bucket: BucketId,
    site: String,
}

fn retry(error: impl std::fmt::Display) -> ExactError {
    ExactError::Retry(error.to_string())
}

/// Returns whether nobody on the network can read the requests to an endpoint.
fn is_private(endpoint: &str) -> bool {
    let url = endpoint.parse::<Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    url.scheme_str() == Some("https")
        || host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[boxed]
impl ExactTransport for SiteTransport {
    async fn exchange(&self, request: ExactRequest) -> Result<Bytes, ExactError> {
        let bucket = self.sites.registry().bucket_by_id(self.bucket);
        let bucket = bucket.ok_or(CatalogError::NoSuchBucket)?;
        let term = bucket.settings.placement.as_ref().map_or(0, |placement| placement.term);
        let subject = format!("{} {} {term} {}", bucket.name, bucket.created.0, request.token);
        let request = Request::post(REPLICA_PATH)
            .header(REPLICA_HEADER, subject)
            .header(header::CONTENT_LENGTH, request.length)
            .body(stream_body(request.body))
            .map_err(retry)?;
        let response = self.sites.send(&self.site, request).await.map_err(retry)?;
        let (parts, body) = response.into_parts();
        let body = read_body(body, RESPONSE_BYTES_MAX).await.map_err(retry)?;
        if parts.headers.get(header::CONTENT_TYPE).is_some_and(|it| it == RESPONSE_TYPE) {
            return Ok(body);
        }
        let text = String::from_utf8_lossy(&body);
        let reason: String =
            text.chars().filter(|it| !it.is_control()).take(REASON_CHARS_MAX).collect();
        Err(retry(format!(
            "site '{}' responded with {}: {reason}",
            self.site,
            parts.status.as_u16()
        )))
    }

    fn is_confidential(&self) -> bool {
        let list = self.sites.list();
        let site = list.as_ref().and_then(|list| list.site(&self.site));
        site.is_some_and(|site| site.endpoints.iter().all(|endpoint| is_private(endpoint)))
    }
}

/// Parses [`REPLICA_HEADER`].
fn parse_subject(headers: &HeaderMap) -> Option<(&str, u64, u64, RequestToken)> {
    let mut fields = headers.get(REPLICA_HEADER)?.to_str().ok()?.split(' ');
    let (name, created) = (fields.next()?, fields.next()?.parse().ok()?);
    Some((name, created, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

impl Sites {
    /// Returns a new handle on the copy of `bucket` at `site`.
    pub(in crate::sites) fn connect_to_copy(&self, bucket: BucketId, site: &str) -> ExactPeer {
        let (sites, site) = (self.clone(), site.to_owned());
        ExactPeer::new(Arc::new(SiteTransport { sites, bucket, site }))
    }
}

impl Placements {
    /// Returns the handle on the copy of `bucket` at `site`.
    pub(super) fn peer(&self, bucket: &BucketRecord, site: &str) -> Arc<ExactPeer> {
        let mut peers = self.peers.0.lock();
        let peer = peers.entry((bucket.id, site.to_owned()));
        Arc::clone(peer.or_insert_with(|| Arc::new(self.sites.connect_to_copy(bucket.id, site))))
    }

    /// Returns once `site` has the changes of `key` that were pending here at the time of the call.
    /// Without a key, it waits for the changes of all keys.
    pub(super) async fn flush(
        &self,
        bucket: &BucketRecord,
        key: Option<&Key>,
        site: &str,
    ) -> Result<(), PlacementError> {
        let subscription = bucket.settings.subscriptions.find(Purpose::Site, site);
        let (Some(subscription), started) = (subscription, self.now()) else { return Ok(()) };
        let Some(key) = key else {
            let oldest = || self.catalog.outboxes().pending_keys(bucket, subscription.id, 1);
            while oldest().await?.first().is_some_and(|key| key.oldest <= started) {
                self.clock().sleep(POLL_INTERVAL).await;
            }
            return Ok(());
        };
        let changes = loop {
            match self.catalog.pending_changes(bucket, key, subscription.id).await? {
                Some(changes) => break changes,
                None => self.clock().sleep(POLL_INTERVAL).await,
            }
        };
        for change in &changes {
            let delivered = self
                .deliver(DeliveryRequest { bucket, subscription, key, change, version_row: None })
                .await;
            if let Err(DeliveryError::Retry(error)) = delivered {
                log::debug!(site, error, "failed to send the pending changes of a key");
                return Err(PlacementError::unavailable(format!(
                    "the request must run at site '{site}', which cannot receive the key's \
                     earlier changes at present; retry the request"
                )));
            }
        }
        Ok(())
    }

    /// Handles a request of exact replication from the site `sender`.
    pub(super) async fn receive_replica(
        &self,
        sender: String,
        request: Request<Body>,
    ) -> Response<Body> {
        if let Some(reason) = self.catalog.registry().unready_locally() {
            // The sender then prefers the other nodes of this site.
            let mut response = rejection(StatusCode::CONFLICT, reason);
            response.headers_mut().insert(REJECTED_HEADER, 1.into());
            return response;
        }
        let (parts, body) = request.into_parts();
        let (bucket, token) = match self.admit_replica(&sender, &parts.headers) {
            Ok(admitted) => admitted,
            Err(reason) => return rejection(StatusCode::CONFLICT, reason),
        };
        let broken = |error: axum::Error| BodyError::Broken { reason: error.to_string() }.into();
        let (body, sender) = (body.into_data_stream().map_err(broken), ReplicaSender::Site(sender));
        let answer = receive(
            &self.catalog,
            &bucket,
            SenderAccess::unrestricted(&sender),
            token,
            body.boxed(),
        )
        .await;
        let mut response = Response::new(Body::from(answer.body));
        *response.status_mut() = answer.status;
        let content_type = header::HeaderValue::from_static(RESPONSE_TYPE);
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }

    /// Checks the placement and the term of a request, and returns its bucket and its token.
    fn admit_replica(
        &self,
        sender: &str,
        headers: &HeaderMap,
    ) -> Result<(Arc<BucketRecord>, RequestToken), String> {
        self.catalog.registry().unready().map_or(Ok(()), Err)?;
        let (name, created, term, token) =
            parse_subject(headers).ok_or("the request is malformed")?;
        let (bucket, placement) = self.placed(name).map_err(|error| error.to_string())?;
        let local = self.local().map_err(|error| error.to_string())?;
        if bucket.created.0 != created {
            return Err(format!("'{name}' is another bucket with the same name here"));
        }
        if let Some(site) = [&*local, sender].into_iter().find(|it| !placement.is_stored_at(it)) {
            return Err(format!("site '{site}' has no copy of bucket '{name}'"));
        }
        // A former home must know that it was replaced before it sends its last writes.
        if token.kind.is_write() && term != placement.term {
            return Err(format!(
                "the bucket is in term {} here, not in term {term}",
                placement.term
            ));
        }
        Ok((bucket, token))
    }
}

#[boxed]
impl Delivery for Placements {
    async fn deliver_entry(&self, request: &EntryDelivery<'_>) -> Result<(), DeliveryError> {
        Box::pin(self.send_entry_to_site(request)).await
    }

    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let site = &request.subscription.target;
        let peer = self.peer(request.bucket, site);
        // Discarding a change would make the sites diverge, so no failure is permanent.
        let sent = send_change(&self.catalog, &peer, request).await;
        let sent = sent.map_err(|error| DeliveryError::Retry(error.to_string()))?;
        // Every conflict is saved, whichever site reports it. The placement in `request` may name
        // the wrong home, because this site can learn of its own failover during the delivery.
        // Saving a conflict twice writes the same object.
        if sent == Sent::Conflict {
            Box::pin(self.set_aside(request)).await.map_err(|error| {
                DeliveryError::Retry(format!("cannot set a conflicting write aside: {error}"))
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::is_private;

    #[test]
    fn only_tls_and_loopback_are_private() {
        let endpoints = ["https://s3.example.org", "http://[::1]:9000", "http://192.0.2.1:9000"];

        assert_eq!(endpoints.map(is_private), [true, true, false]);
    }
}
