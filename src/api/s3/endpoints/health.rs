//! Health checks on the S3 port, for load balancers and for clients that wait for the service to
//! start.

use async_trait::async_trait;
use axum::body::Body;
use http::{Response, StatusCode};

use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_network::http::HealthCheck;
use quorate_network::signature;

/// The node state that health checks report.
#[async_trait]
pub trait Health: Send + Sync + 'static {
    /// Returns whether the node can serve requests now.
    fn is_ready(&self) -> bool;

    /// Returns whether the cluster can serve all keys, according to this node's local view. This
    /// method never waits for other nodes.
    async fn is_cluster_fit(&self) -> bool;

    /// Returns whether all data stays readable and writable if this node stops now.
    async fn is_ok_to_stop(&self) -> bool {
        false
    }
}

/// Returns the health check that `request` selects. A signed request, or a request for an existing
/// bucket, is never a health check.
pub(crate) fn requested_check(
    request: &Request,
    is_bucket: impl FnOnce(&str) -> bool,
) -> Option<HealthCheck> {
    let check = HealthCheck::of(&request.method, &request.path)?;
    let is_unsigned = matches!(signature::unsigned_payload(request), Ok(Some(_)));
    let is_object =
        request.host_bucket.is_some() || request.bucket.as_deref().is_some_and(is_bucket);
    (is_unsigned && !is_object).then_some(check)
}

/// Runs a health check. The response is only "yes" or "no", because the endpoint is
/// unauthenticated.
pub(crate) async fn respond(check: HealthCheck, request: &Request, node: &dyn Health) -> Reply {
    let asks_to_stop =
        check == HealthCheck::ReadyAndCluster && request.query.get("maintenance") == Some("true");
    let is_healthy = match check {
        _ if asks_to_stop => node.is_ok_to_stop().await,
        HealthCheck::Live => true,
        HealthCheck::Ready => node.is_ready(),
        HealthCheck::Cluster => node.is_cluster_fit().await,
        HealthCheck::ReadyAndCluster => node.is_ready() && node.is_cluster_fit().await,
    };
    let (status, text) = match is_healthy {
        true => (StatusCode::OK, "yes\n"),
        false if asks_to_stop => (StatusCode::PRECONDITION_FAILED, "no\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "no\n"),
    };
    let mut reply = Response::new(Body::from(text));
    *reply.status_mut() = status;
    reply::set(&mut reply, "content-type", "text/plain");
    reply::set(&mut reply, "cache-control", "no-store");
    reply
}

#[cfg(test)]
mod tests {

    use quorate_macros::boxed;

    use super::{Health, requested_check, respond};
    use crate::s3::request::Request;

    /// A fake node. The fields are the node's readiness and the cluster's health.
    struct Node(bool, bool);

    #[boxed]
    impl Health for Node {
        fn is_ready(&self) -> bool {
            self.0
        }

        async fn is_cluster_fit(&self) -> bool {
            self.1
        }
    }

    async fn status(line: &str, host: &str, header: &str, node: &Node) -> Option<u16> {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri).header("host", host);
        let request = request.header(header, "x").body(()).unwrap();
        let request = Request::parse(request.into_parts().0, &["root.org".to_owned()]).unwrap();
        let check = requested_check(&request, |name| name == "minio")?;
        Some(respond(check, &request, node).await.status().as_u16())
    }

    #[tokio::test]
    async fn each_check_tests_its_own_condition() {
        for (path, ready, healthy, expected) in [
            ("/health/live", false, false, 200),
            ("/health/ready", true, false, 200),
            ("/health/ready", false, true, 503),
            ("/health/cluster", false, true, 200),
            ("/health/cluster", true, false, 503),
        ] {
            for method in ["GET", "HEAD"] {
                let line = format!("{method} {path}");
                let found = status(&line, "h", "accept", &Node(ready, healthy)).await;
                assert_eq!(found, Some(expected), "{line} {ready} {healthy}");
            }
        }
    }

    #[tokio::test]
    async fn object_requests_and_signed_requests_are_not_health_checks() {
        let node = Node(true, true);
        for (line, host, header) in [
            ("GET /minio/health/live", "h", "accept"),
            ("GET /health/live", "bucket.root.org", "accept"),
            ("GET /health/live", "h", "authorization"),
            ("GET /health/live?X-Amz-Signature=0", "h", "accept"),
            ("PUT /health/live", "h", "accept"),
            ("GET /health/live/", "h", "accept"),
            ("GET /health", "h", "accept"),
        ] {
            assert_eq!(status(line, host, header, &node).await, None, "{line}");
        }
    }
}
