//! The router of the admin API, its token check, and most of its handlers.

use std::sync::Arc;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{MatchedPath, Path, Query, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, patch, post};
use axum::{Json, Router};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use ring::digest::{SHA256, digest};

use quorate_access::audit::{self, Api};
use quorate_base::env::metrics;
use quorate_topology::{LayoutInfo, PlanReport, StageRequest, Transfers};

use super::api::{
    BytesReport, CreateBucketRequest, CreateKeyRequest, GrantRequest, HistoryQuery, HistoryReport,
    InitRequest, LocateQuery, SetBucketRequest, SetKeyRequest,
};
use super::control::ClusterControl;
use super::encryption::{EncryptionChange, EncryptionReport, RewrapReport, RewrapRequest};
use super::error::{AdminError, ErrorKind};
use super::layout::{CommitRequest, LayoutChange};
use super::model::{ClusterStatus, HintsReport};
use super::ranges;
use super::rate_limits::{BucketSummary, KeyReport};
use super::repair::{RepairReport, RepairRequest};

/// The accepted bearer tokens. They are stored and compared as SHA-256 hashes, so the duration of a
/// comparison reveals nothing about a token.
#[derive(Clone)]
pub struct AdminToken(Vec<[u8; 32]>);

impl AdminToken {
    /// Creates a set that accepts only `token`.
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self(vec![hash(token.as_bytes())])
    }

    /// Adds `token` to the accepted tokens.
    #[must_use]
    pub fn or(mut self, token: &str) -> Self {
        self.0.push(hash(token.as_bytes()));
        self
    }

    fn matches(&self, headers: &HeaderMap) -> bool {
        let presented = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let Some(presented) = presented else { return false };
        let presented = hash(presented);
        self.0.iter().any(|token| {
            token.iter().zip(presented).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
        })
    }
}

fn hash(token: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, token).as_ref());
    bytes
}

type Control = State<Arc<dyn ClusterControl>>;
type ApiResult<T> = Result<Json<T>, AdminError>;

/// Builds the router of the admin API, whose handlers call `control`.
pub fn routes(control: Arc<dyn ClusterControl>, token: AdminToken) -> Router {
    let authenticated = Router::new()
        .route("/v1/cluster/init", post(init))
        .route("/v1/status", get(status))
        .route("/v1/ring", get(ring_report))
        .route("/v1/ring/partitions", get(ranges::partitions))
        .route("/v1/traffic", get(traffic))
        .route("/v1/layout", get(layout))
        .route("/v1/layout/stage", post(stage))
        .route("/v1/layout/stage/double-partitions", post(ranges::stage_doubling))
        .route("/v1/layout/clear", post(clear))
        .route("/v1/layout/plan", get(plan).post(plan_with))
        .route("/v1/layout/commit", post(commit))
        .route("/v1/layout/cancel", post(cancel))
        .route("/v1/layout/cancel/plan", post(cancel_plan))
        .route("/v1/transfers", get(transfers))
        .route("/v1/hints", get(hints))
        .route("/v1/workers", get(workers))
        .route("/v1/locate", get(locate))
        .route("/v1/repair", get(repair_status).post(repair))
        .route("/v1/buckets", get(buckets).post(create_bucket))
        .route("/v1/buckets/{name}", get(ranges::bucket).patch(set_bucket).delete(delete_bucket))
        .route("/v1/buckets/{name}/grants", patch(change_grant))
        .route("/v1/object/bytes", get(bytes))
        .route("/v1/object/history", get(history))
        .route("/v1/encryption", get(encryption).post(change_encryption))
        .route("/v1/encryption/rewrap", post(rewrap))
        .route("/v1/encryption/retire", post(retire))
        .route("/v1/encryption/usage", get(key_usage))
        .route("/v1/keys", get(keys).post(create_key))
        .route("/v1/keys/{id}", get(key).patch(set_key).delete(delete_key))
        .route("/v1/keys/{id}/rotate", post(rotate_key))
        .merge(super::bucket_owner::routes())
        .merge(super::nodes::routes())
        .merge(super::rate_limits::routes())
        .merge(super::rebuild::routes())
        .merge(super::targets::routes())
        .merge(super::replication::routes())
        .merge(super::disks::routes())
        .merge(super::object_health::routes())
        .merge(super::secret::routes())
        .merge(super::sites::routes())
        .merge(super::placements::routes())
        .merge(super::export::routes())
        .merge(super::iam_import::routes())
        .merge(super::identity::routes())
        .merge(super::imports::routes())
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_path)
        .layer(from_fn_with_state(token, require_token));
    Router::new()
        .route("/metrics", get(export_metrics))
        .route("/health/live", get(|| async { "live\n" }))
        .route("/health/ready", get(ready))
        .route("/health/cluster", get(cluster_health))
        .route_layer(from_fn(omit_from_audit_log))
        .merge(authenticated)
        .with_state(control)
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
    if token.matches(request.headers()) {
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

async fn init(
    State(control): Control,
    request: Result<Json<InitRequest>, JsonRejection>,
) -> Result<Response, AdminError> {
    Ok(Json(control.init(parse_body(request)?).await?).into_response())
}

async fn status(State(control): Control) -> ApiResult<ClusterStatus> {
    control.status().await.map(Json)
}

async fn ring_report(State(control): Control) -> ApiResult<super::RingReport> {
    control.ring().await.map(Json)
}

async fn traffic(State(control): Control) -> Json<super::TrafficReport> {
    Json(control.traffic())
}

async fn layout(State(control): Control) -> ApiResult<LayoutInfo> {
    control.layout().await.map(Json)
}

async fn stage(
    State(control): Control,
    request: Result<Json<StageRequest>, JsonRejection>,
) -> ApiResult<LayoutInfo> {
    let request = parse_body(request)?;
    if request.wishes.is_empty() {
        return Err(invalid("cannot stage changes: the list 'wishes' is empty"));
    }
    control.change_layout(LayoutChange::Stage(request)).await.map(Json)
}

async fn clear(State(control): Control) -> ApiResult<LayoutInfo> {
    control.change_layout(LayoutChange::Clear).await.map(Json)
}

async fn plan(State(control): Control) -> ApiResult<PlanReport> {
    control.plan(StageRequest { wishes: Vec::new() }).await.map(Json)
}

/// Previews a commit of the staged changes plus the changes in the request. The changes in the
/// request are not staged.
async fn plan_with(
    State(control): Control,
    request: Result<Json<StageRequest>, JsonRejection>,
) -> ApiResult<PlanReport> {
    control.plan(parse_body(request)?).await.map(Json)
}

async fn commit(
    State(control): Control,
    request: Result<Json<CommitRequest>, JsonRejection>,
) -> ApiResult<LayoutInfo> {
    control.change_layout(LayoutChange::Commit(parse_body(request)?)).await.map(Json)
}

/// Cancels the running plan. The body is optional because clients of earlier releases send none.
async fn cancel(State(control): Control, request: bytes::Bytes) -> ApiResult<LayoutInfo> {
    let request = match request.trim_ascii() {
        [] => None,
        json => serde_json::from_slice::<Option<CommitRequest>>(json)
            .map_err(|error| invalid(&format!("cannot parse the request body: {error}")))?,
    };
    let is_forced = request.is_some_and(|request| request.force);
    let change = if is_forced { LayoutChange::ForceCancel } else { LayoutChange::Cancel };
    control.change_layout(change).await.map(Json)
}

async fn cancel_plan(State(control): Control) -> ApiResult<PlanReport> {
    control.cancel_plan().await.map(Json)
}

async fn transfers(State(control): Control) -> ApiResult<Transfers> {
    control.transfers().await.map(Json)
}

async fn hints(State(control): Control) -> ApiResult<HintsReport> {
    control.hints().await.map(Json)
}

async fn workers(State(control): Control) -> Json<super::WorkersReport> {
    Json(control.workers())
}

async fn locate(
    State(control): Control,
    query: Result<Query<LocateQuery>, QueryRejection>,
) -> ApiResult<super::Location> {
    let Query(query) = query.map_err(|rejection| invalid(&rejection.body_text()))?;
    control.locate(query).await.map(Json)
}

async fn repair_status(State(control): Control) -> ApiResult<RepairReport> {
    control.repair(None).await.map(Json)
}

async fn repair(
    State(control): Control,
    request: Result<Json<RepairRequest>, JsonRejection>,
) -> ApiResult<RepairReport> {
    control.repair(Some(parse_body(request)?)).await.map(Json)
}

async fn buckets(State(control): Control) -> ApiResult<Vec<BucketSummary>> {
    let buckets = control.buckets().await?;
    Ok(Json(buckets.into_iter().map(|bucket| BucketSummary::new(&*control, bucket)).collect()))
}

async fn create_bucket(
    State(control): Control,
    request: Result<Json<CreateBucketRequest>, JsonRejection>,
) -> Result<Response, AdminError> {
    let request = parse_body(request)?;
    audit::object(&request.name, "");
    let created = control.create_bucket(request).await?;
    Ok((StatusCode::CREATED, Json(created)).into_response())
}

async fn set_bucket(
    State(control): Control,
    Path(name): Path<String>,
    request: Result<Json<SetBucketRequest>, JsonRejection>,
) -> ApiResult<BucketSummary> {
    let bucket = control.set_bucket(&name, parse_body(request)?).await?;
    Ok(Json(BucketSummary::new(&*control, bucket)))
}

async fn change_grant(
    State(control): Control,
    Path(name): Path<String>,
    request: Result<Json<GrantRequest>, JsonRejection>,
) -> ApiResult<super::BucketInfo> {
    control.change_grant(&name, parse_body(request)?).await.map(Json)
}

async fn history(
    State(control): Control,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> ApiResult<HistoryReport> {
    let Query(query) = query.map_err(|rejection| invalid(&rejection.body_text()))?;
    control.history(query).await.map(Json)
}

async fn bytes(
    State(control): Control,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> ApiResult<BytesReport> {
    let Query(query) = query.map_err(|rejection| invalid(&rejection.body_text()))?;
    control.bytes(query).await.map(Json)
}

async fn delete_bucket(
    State(control): Control,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    control.delete_bucket(&name).await.map(|()| StatusCode::NO_CONTENT)
}

async fn encryption(State(control): Control) -> ApiResult<EncryptionReport> {
    control.encryption(None).await.map(Json)
}

async fn change_encryption(
    State(control): Control,
    request: Result<Json<EncryptionChange>, JsonRejection>,
) -> ApiResult<EncryptionReport> {
    control.encryption(Some(parse_body(request)?)).await.map(Json)
}

async fn rewrap(
    State(control): Control,
    request: Result<Json<RewrapRequest>, JsonRejection>,
) -> ApiResult<RewrapReport> {
    control.rewrap(parse_body(request)?).await.map(Json)
}

async fn retire(
    State(control): Control,
    request: Result<Json<super::RetireRequest>, JsonRejection>,
) -> ApiResult<super::RetireReport> {
    control.retire(parse_body(request)?).await.map(Json)
}

async fn key_usage(
    State(control): Control,
    query: Result<Query<super::KeyUsageQuery>, QueryRejection>,
) -> ApiResult<super::KeyUsageReport> {
    let Query(query) = query.map_err(|rejection| invalid(&rejection.body_text()))?;
    control.key_usage(query).await.map(Json)
}

async fn keys(State(control): Control) -> ApiResult<Vec<KeyReport>> {
    let keys = control.keys().await?;
    Ok(Json(keys.into_iter().map(|key| KeyReport::new(&*control, key)).collect()))
}

async fn create_key(
    State(control): Control,
    request: Result<Json<CreateKeyRequest>, JsonRejection>,
) -> Result<Response, AdminError> {
    let request = parse_body(request)?;
    if request.access_key_id.is_some() != request.secret_access_key.is_some() {
        return Err(invalid("access_key_id and secret_access_key must be set together"));
    }
    let created = control.create_key(request).await?;
    audit::issued_key(&created.access_key_id);
    Ok((StatusCode::CREATED, Json(created)).into_response())
}

async fn key(State(control): Control, Path(id): Path<String>) -> ApiResult<KeyReport> {
    let key = control.key(&id).await?;
    Ok(Json(KeyReport::new(&*control, key)))
}

async fn set_key(
    State(control): Control,
    Path(id): Path<String>,
    request: Result<Json<SetKeyRequest>, JsonRejection>,
) -> ApiResult<KeyReport> {
    let key = control.set_key(&id, parse_body(request)?).await?;
    Ok(Json(KeyReport::new(&*control, key)))
}

async fn rotate_key(
    State(control): Control,
    Path(id): Path<String>,
) -> ApiResult<super::KeyCreated> {
    control.rotate_key(&id).await.map(Json)
}

async fn delete_key(
    State(control): Control,
    Path(id): Path<String>,
    query: Result<Query<super::DeleteQuery>, QueryRejection>,
) -> Result<StatusCode, AdminError> {
    let Query(query) = query.map_err(|rejection| invalid(&rejection.body_text()))?;
    if !query.force {
        super::identity::check_credential_deletion(&*control, &id)?;
    }
    control.delete_key(&id).await.map(|()| StatusCode::NO_CONTENT)
}

fn parse_body<T>(request: Result<Json<T>, JsonRejection>) -> Result<T, AdminError> {
    request.map(|Json(value)| value).map_err(|rejection| invalid(&rejection.body_text()))
}

fn invalid(reason: &str) -> AdminError {
    AdminError::new(ErrorKind::Invalid, reason)
}

async fn export_metrics() -> Response {
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    ([(header::CONTENT_TYPE, content_type)], metrics::exposition()).into_response()
}

async fn ready(State(control): Control) -> Response {
    match control.unready() {
        None => "ready\n".into_response(),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn cluster_health(State(control): Control) -> Response {
    let status = match control.status().await {
        Ok(status) => status,
        Err(error) => return (StatusCode::SERVICE_UNAVAILABLE, error.message).into_response(),
    };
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
