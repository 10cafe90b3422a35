//! The router of the admin API, its token check, and the monitoring endpoints.

use std::sync::Arc;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderValue, StatusCode, header};
use ring::digest::{SHA256, digest};

use quorate_access::audit::{self, Api};
use quorate_access::rate_limit::SignInThrottle;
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
    throttle: Option<Arc<SignInThrottle>>,
}

impl AdminToken {
    /// Creates a set that accepts only `token`.
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self { full: vec![hash(token.as_bytes())], read_only: None, throttle: None }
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

    /// Makes wrong tokens count against `throttle`.
    #[must_use]
    pub fn throttled_by(self, throttle: Arc<SignInThrottle>) -> Self {
        Self { throttle: Some(throttle), ..self }
    }

    fn role_of(&self, presented: &[u8]) -> Option<TokenRole> {
        let presented = hash(presented);
        match is_among(presented, self.read_only.as_slice()) {
            true => Some(TokenRole::Monitor),
            false => is_among(presented, &self.full).then_some(TokenRole::Operator),
        }
    }
}

enum TokenRole {
    Monitor,
    Operator,
}

fn is_among(presented: [u8; 32], accepted: &[[u8; 32]]) -> bool {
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
    let authorization = request.headers().get(header::AUTHORIZATION);
    let presented = authorization.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    let role = presented.and_then(|presented| token.role_of(presented));
    let judged = match token.throttle.as_ref().zip(presented) {
        Some((throttle, it)) => throttle.judge_token(request.extensions().get().copied(), it, role),
        None => Ok(role),
    };
    match judged {
        Ok(Some(TokenRole::Monitor)) => return read_only::serve(request, next).await,
        Ok(Some(TokenRole::Operator)) => {
            audit::operator();
            return next.run(request).await;
        }
        Ok(None) => {}
        Err(throttled) => {
            let error = AdminError::new(ErrorKind::Unauthorized, throttled.to_string()).next(
                "check the admin token; the right one always works on the node's own machine",
            );
            let delay = [(header::RETRY_AFTER, HeaderValue::from(throttled.seconds))];
            return (StatusCode::TOO_MANY_REQUESTS, delay, error).into_response();
        }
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
