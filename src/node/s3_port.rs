//! The router of the S3 port, which passes each request to the frontend of its protocol.
//!
//! The router looks only at the request line and the headers. Each frontend authenticates its own
//! requests, and a request that no other frontend recognizes is an S3 request.

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};

use quorate_access::iam_api::{IamFrontend, reject_s3_control};
use quorate_admin::minio_admin::MinioAdminFrontend;
use quorate_api::s3::S3Frontend;
use quorate_network::client::outbound::boxed_body;
use quorate_sync::sites::Sites;

use super::placements::SiteFrontends;

/// The frontends that share the S3 port. Clones are cheap and share their state.
#[derive(Clone)]
pub(super) struct S3Port {
    /// The S3 API.
    pub(super) s3: S3Frontend,
    /// The IAM and STS query APIs.
    pub(super) iam: IamFrontend,
    /// The MinIO admin API.
    pub(super) minio_admin: Arc<MinioAdminFrontend>,
    /// The calls of other sites.
    pub(super) sites: Sites,
    /// The requests that other sites forward or replicate.
    pub(super) frontends: Arc<SiteFrontends>,
}

impl S3Port {
    /// Handles one request with the frontend that recognizes it.
    pub(super) async fn handle(self, request: Request<Body>) -> Response<Body> {
        if Sites::is_call(&request) {
            return Box::pin(self.sites.serve(request.map(boxed_body))).await.map(Body::new);
        }
        if self.frontends.placements.recognizes(&request) {
            return Box::pin(self.frontends.handle_site(request)).await;
        }
        if self.iam.recognizes(&request) {
            return self.iam.handle(request).await;
        }
        if let Some(response) = reject_s3_control(&request) {
            return response;
        }
        if self.minio_admin.recognizes(&request) {
            return Box::pin(self.minio_admin.handle(request)).await;
        }
        self.s3.handle(request).await
    }
}
