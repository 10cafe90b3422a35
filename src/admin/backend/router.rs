//! The router of the admin API, its token check, and the monitoring endpoints.

use std::sync::Arc;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use ring::digest::{SHA256, digest};

use quorate_access::audit::{self, Api};
use quorate_base::env::{Activity, metrics};

use super::control::AdminBackend;
use super::handlers;
use crate::admin_api::{AdminError, ClusterStatus, ErrorKind, read_only};

/// The accepted bearer tokens. They are stored and compared as SHA-256 hashes, so the duration of a
/// comparison reveals nothing about a token.
#[derive(Clone)]
pub struct AdminToken {
    full: Vec<[u8; 32]>,
    read_only: Option<[u8; 32]>,
}

impl AdminToken {
    /// Creates a set that accepts only `token`.
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self { full: vec![hash(token.as_bytes())], read_only: None }
    }

    /// Adds `token` to the accepted tokens.
    #[must_use]
    pub fn or(mut self, token: &str) -> Self {
        self.full.push(hash(token.as_bytes()));
        self
    }

    /// Sets the token that may call only the endpoints for monitoring.
    #[must_use]
    pub fn with_read_only(self, token: Option<&str>) -> Self {
        Self { read_only: token.map(|token| hash(token.as_bytes())), ..self }
    }
}

/// Returns whether `headers` have a bearer token with one of the `accepted` hashes.
fn has_token(headers: &HeaderMap, accepted: &[[u8; 32]]) -> bool {
    let presented = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    let Some(presented) = presented else { return false };
    let presented = hash(presented);
    accepted.iter().any(|token| {
        token.iter().zip(presented).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
    })
}

fn hash(token: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, token).as_ref());
    bytes
}

type Control = State<Arc<AdminBackend>>;

impl AdminBackend {
    /// Builds the router of the admin API.
    pub fn router(self: Arc<Self>, token: AdminToken) -> Router {
        let activity = Arc::clone(self.node.coordinator.context().activity());
        let authenticated =
            handlers::routes().router.route("/metrics/buckets", get(export_bucket_metrics));
        Router::new()
            .route("/metrics", get(export_metrics))
            .route("/health/live", get(|| async { "live\n" }))
            .route("/health/ready", get(ready))
            .route("/health/cluster", get(cluster_health))
            // Health checks for MinIO sometimes name the console's port.
            .route("/minio/health/live", get(|| async { "live\n" }))
            .route("/minio/health/ready", get(ready))
            .route_layer(from_fn(omit_from_audit_log))
            .merge(protect(authenticated, token))
            .with_state(self)
            .layer(from_fn_with_state(activity, note_change))
    }
}

/// Requires a token for `routes` and for every unknown path.
pub(super) fn protect<S>(routes: Router<S>, token: AdminToken) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
{
    routes
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_path)
        .layer(from_fn_with_state(token, require_token))
}

/// Makes a command count as activity, unless it only reads, like a scrape or a health probe.
async fn note_change(
    State(activity): State<Arc<Activity>>,
    request: Request,
    next: Next,
) -> Response {
    let _request = (!request.method().is_safe()).then(|| activity.request());
    next.run(request).await
}

async fn omit_from_audit_log(request: Request, next: Next) -> Response {
    audit::omit();
    next.run(request).await
}

async fn require_token(State(token): State<AdminToken>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    audit::note(|event| {
        event.api = Api::Admin;
        event.operation = route.map(|route| format!("{} {}", request.method(), route.as_str()));
    });
    if has_token(request.headers(), token.read_only.as_slice()) {
        return read_only::serve(request, next).await;
    }
    if has_token(request.headers(), &token.full) {
        audit::operator();
        return next.run(request).await;
    }
    AdminError::new(ErrorKind::Unauthorized, "the admin token is missing or invalid")
        .next(
            "pass the token with --token or QUORATE_ADMIN_TOKEN; if admin.token is not set, the \
             node derives the token from cluster.secret, so check that secret too",
        )
        .into_response()
}

async fn unknown_path(request: Request) -> AdminError {
    let (method, path) = (request.method(), request.uri().path());
    AdminError::new(ErrorKind::NotFound, format!("this release has no endpoint {method} {path}"))
}

async fn export_metrics() -> Response {
    exposition(metrics::exposition())
}

async fn export_bucket_metrics() -> Response {
    audit::omit();
    exposition(metrics::tenant::exposition())
}

fn exposition(text: String) -> Response {
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}

async fn ready(State(control): Control) -> Response {
    match control.process.unready_reason() {
        None => "ready\n".into_response(),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn cluster_health(State(control): Control) -> Response {
    health_response(&control.node.status(control.default_level).await)
}

pub(super) fn health_response(status: &ClusterStatus) -> Response {
    let code = if status.is_served() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let line = format!("{} {}\n", status.health.level.name(), status.health.summary);
    let headers = [
        ("x-quorate-health", HeaderValue::from_static(status.health.level.name())),
        ("x-quorate-nodes-up", HeaderValue::from(status.nodes_up())),
        ("x-quorate-nodes", HeaderValue::from(status.nodes.len())),
        ("x-quorate-layout-version", HeaderValue::from(status.layout_version)),
        ("x-quorate-partitions", HeaderValue::from(status.partitions)),
    ];
    (code, headers, line).into_response()
}
