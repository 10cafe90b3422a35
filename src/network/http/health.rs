//! Recognition of health check requests. The listener serves them even when it has reached its
//! request limit, because a busy node would otherwise appear to be down. Health checks are the only
//! requests that this module interprets.

use http::{Method, header};

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// Checks that the process responds.
    Live,
    /// Checks that this node can serve requests.
    Ready,
    /// Checks that the cluster can serve all keys.
    Cluster,
    /// Checks both the node and the cluster. MinIO clients wait for this check.
    ReadyAndCluster,
}

impl HealthCheck {
    /// Returns the health check that `method` and `path` select, if any.
    #[must_use]
    pub fn of(method: &Method, path: &str) -> Option<Self> {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return None;
        }
        Some(match path {
            "/health/live" | "/minio/health/live" => Self::Live,
            "/health/ready" | "/minio/health/ready" => Self::Ready,
            "/health/cluster" => Self::Cluster,
            "/minio/health/cluster" | "/minio/health/cluster/read" => Self::ReadyAndCluster,
            _ => return None,
        })
    }
}

/// Returns whether `request` is a health check without an `Authorization` header.
pub(super) fn is_health_check<B>(request: &http::Request<B>) -> bool {
    !request.headers().contains_key(header::AUTHORIZATION)
        && HealthCheck::of(request.method(), request.uri().path()).is_some()
}
