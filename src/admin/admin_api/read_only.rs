//! The rights of the read-only token. An endpoint is denied unless this module lists it.
//!
//! The method alone is not a safe criterion: some GET requests list credentials, policies, object
//! keys or webhook addresses, and others read every record of the cluster.

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

use quorate_access::audit;

use super::endpoint::Operation;
use super::endpoints;
use super::error::{AdminError, ErrorKind};
use super::redaction::redact_urls;

/// The operations that the read-only token may call.
pub(crate) const ALLOWED: &[&Operation] = &[
    endpoints::STATUS.operation,
    endpoints::STORAGE.operation,
    endpoints::RING.operation,
    endpoints::TRAFFIC.operation,
    endpoints::SERVER.operation,
    endpoints::WORKERS.operation,
    endpoints::BACKLOGS.operation,
    endpoints::DISKS.operation,
    endpoints::USAGE.operation,
    endpoints::SETTINGS.operation,
    endpoints::NODE_DIAGNOSTICS.operation,
    endpoints::LINKS.operation,
    endpoints::LIST_SITES.operation,
    endpoints::LIST_PLACEMENTS.operation,
    endpoints::LAYOUT.operation,
    endpoints::TRANSFERS.operation,
    endpoints::LIST_NODES.operation,
    endpoints::OK_TO_STOP.operation,
    endpoints::UPGRADE_STATUS.operation,
    endpoints::HINTS.operation,
    endpoints::REPAIR_STATUS.operation,
    endpoints::LOSSES.operation,
    endpoints::LIST_BUCKETS.operation,
    endpoints::REPLICATION.operation,
    endpoints::GET_BACKUP.operation,
];

/// Serves or rejects a request that carries the read-only token.
pub(crate) async fn serve(request: Request, next: Next) -> Response {
    audit::monitor();
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let is_scrape = request.method() == http::Method::GET && route == Some("/metrics/buckets");
    if !is_scrape
        && !ALLOWED.iter().any(|it| it.method == request.method() && Some(it.path) == route)
    {
        let (method, path) = (request.method(), request.uri().path());
        let message = format!("the read-only token does not allow {method} {path}");
        let error = AdminError::new(ErrorKind::Unauthorized, message)
            .next("pass the admin token with --token or QUORATE_ADMIN_TOKEN");
        return (StatusCode::FORBIDDEN, error).into_response();
    }
    // Findings and the errors of workers can quote configured URLs. The body is already in memory.
    let (mut parts, body) = next.run(request).await.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    match to_bytes(body, usize::MAX).await {
        Ok(body) => {
            Response::from_parts(parts, Body::from(redact_urls(&String::from_utf8_lossy(&body))))
        }
        Err(error) => AdminError::new(ErrorKind::Internal, error.to_string()).into_response(),
    }
}
