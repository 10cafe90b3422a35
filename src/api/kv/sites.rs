//! The routing of key-value requests between sites. Only a bucket's home serves its key-value data.

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};

use quorate_access::rate_limit::Sender;
use quorate_macros::boxed;
use quorate_network::signature::percent;
use quorate_sync::sites::{
    ClientApi, Forwarded, PlacementError, Placements, RequestClass, RoutedRequest,
};

use super::error::{Kind, KvError};
use super::frontend::KvFrontend;
use super::response;
use super::route::{DOCUMENT, bucket_and_key};

/// Returns the bucket that a request path names.
fn bucket_of(path: &str) -> Option<String> {
    let path = percent::decode(path).ok().filter(|path| path != DOCUMENT)?;
    bucket_and_key(&path).map(|(bucket, _)| bucket.to_owned())
}

impl KvFrontend {
    /// Serves a request here, or forwards it to the home of its bucket.
    #[boxed]
    pub(super) async fn route_between_sites(
        &self,
        placements: &Placements,
        request: Request<Body>,
    ) -> Response<Body> {
        let Some(bucket) = bucket_of(request.uri().path()) else {
            return self.serve_here(request).await;
        };
        // A write waits for the end of a switch. In the mode `active`, that class would also wait for
        // all of this site's objects to reach the home.
        let is_active = || {
            self.catalog()
                .registry()
                .bucket(&bucket)
                .is_some_and(|it| it.settings.is_active_active())
        };
        let class = if request.method().is_safe() || is_active() {
            RequestClass::Home
        } else {
            RequestClass::HomeWrite(None)
        };
        let routed = RoutedRequest {
            api: ClientApi::Kv,
            bucket,
            is_virtual_hosted: false,
            class,
            forwarded: request.extensions().get::<Arc<Forwarded>>().cloned(),
        };
        let method = request.method().clone();
        let result = match placements.route(&routed).await {
            Ok(None) => return self.serve_here(request).await,
            Ok(Some(site)) => self.forward(placements, (&site, &routed), request).await,
            Err(error) => Err(error.into()),
        };
        result.unwrap_or_else(|error| {
            response::error(&error, &method, &self.new_request_id()).map(Body::from)
        })
    }

    async fn forward(
        &self,
        placements: &Placements,
        (site, routed): (&str, &RoutedRequest),
        request: Request<Body>,
    ) -> Result<Response<Body>, KvError> {
        // The other site decides, so this one may forward while it is isolated.
        drop(self.catalog().registry().confirm_current_unless(|| true).await);
        let slot =
            self.limiter.request_slot(Sender::forwarded(request.extensions().get().copied()));
        // The response to a write must not be rejected.
        let slot = if request.method().is_safe() { slot } else { slot.count()? };
        let request = self.authenticate_outgoing(request)?;
        Ok(slot.sending(placements.forward(site, routed, request).await?)?)
    }
}

impl From<PlacementError> for KvError {
    fn from(error: PlacementError) -> Self {
        match error {
            PlacementError::NotFound(reason) => Self::new(Kind::NoSuchBucket, reason),
            PlacementError::Refused(reason) => Self::new(Kind::InvalidRequest, reason),
            PlacementError::Unavailable { outcome, reason } => {
                Self::new(Kind::Unavailable, reason).outcome(outcome)
            }
        }
    }
}
