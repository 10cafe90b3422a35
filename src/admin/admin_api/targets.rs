//! The routes and types that manage targets. No response contains a secret.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use quorate_registry::identities::Secret;
use quorate_registry::settings::Purpose;
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::{
    ALLOW_ACCOUNT_PREFIX, OverflowPolicy, PayloadFormat, RemoteBucket, Target, TargetError,
    TargetKind, TargetUrl,
};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};
use super::identity::{DeleteQuery, find_account};

/// The region for which requests to an S3 target are signed by default.
const DEFAULT_REGION: &str = "us-east-1";

/// The settings of a new target, or the changes to an existing one. An omitted field keeps its
/// default or current value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetRequest {
    /// The name, which a new target requires. It cannot be changed.
    pub name: Option<String>,
    /// The address, which a new target requires. Its scheme selects the kind of target.
    pub url: Option<String>,
    /// The bucket at an S3 endpoint. A new HTTP target without a bucket is a webhook.
    pub bucket: Option<String>,
    /// The region of an S3 endpoint; the default is `us-east-1`.
    pub region: Option<String>,
    /// The access key ID for an S3 endpoint.
    pub access_key_id: Option<String>,
    /// The secret access key for an S3 endpoint.
    pub secret_access_key: Option<String>,
    /// The bearer token of a webhook, or the token of a NATS server. An empty string removes it.
    pub auth_token: Option<String>,
    /// The PEM certificates that TLS connections trust. An empty string restores the system's roots.
    pub ca_pem: Option<String>,
    /// The buckets that may use the target: names, patterns with `*`, and `account:ACCOUNT`. An empty
    /// list allows every bucket.
    pub allow: Option<Vec<String>>,
    /// The layout of events; the default is `minio`.
    pub format: Option<PayloadFormat>,
    /// The number of pending events at which `overflow` applies; the default is 1,000,000.
    pub backlog_limit: Option<u64>,
    /// The treatment of writes at the backlog limit; the default is `block`.
    pub overflow: Option<OverflowPolicy>,
}

/// One bucket's use of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetUse {
    /// The name of the bucket.
    pub bucket: String,
    /// The reason for which the bucket uses the target.
    pub purpose: Purpose,
    /// The number of changes that the target has not acknowledged.
    pub pending: u64,
    /// The age of the oldest pending change, in seconds.
    pub lag_seconds: u64,
    /// The error of the latest delivery; `null` if it succeeded or nothing is pending.
    pub last_error: Option<String>,
}

/// A target with its backlog, and without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetInfo {
    /// The name.
    pub name: String,
    /// The ARN by which bucket configurations refer to the target.
    pub arn: String,
    /// The kind of target.
    pub kind: TargetKind,
    /// The address, with `***` in place of a password, a token or the query of a webhook.
    pub url: String,
    /// The bucket at the S3 endpoint; `null` for an event target.
    pub bucket: Option<String>,
    /// The region of the S3 endpoint; `null` for an event target.
    pub region: Option<String>,
    /// The access key ID for the S3 endpoint; `null` for an event target.
    pub access_key_id: Option<String>,
    /// Whether the target has a token.
    pub has_auth_token: bool,
    /// Whether the target has its own CA certificates.
    pub has_ca: bool,
    /// The buckets that may use the target; empty if every bucket may.
    pub allow: Vec<String>,
    /// The layout of events.
    pub format: PayloadFormat,
    /// The number of pending events at which `overflow` applies.
    pub backlog_limit: u64,
    /// The treatment of writes at the backlog limit.
    pub overflow: OverflowPolicy,
    /// The time at which the target was added, in Unix milliseconds.
    pub created_unix_ms: u64,
    /// The buckets that use the target.
    pub used_by: Vec<TargetUse>,
    /// The number of pending changes of all buckets. It is about one second old.
    pub pending: u64,
    /// The age of the oldest pending change, in seconds.
    pub lag_seconds: u64,
    /// The error of a recent delivery; `null` if deliveries succeed or nothing is pending.
    pub last_error: Option<String>,
    /// The members whose share of the backlog is missing, because they did not respond.
    pub unresponsive_nodes: Vec<String>,
}

/// The result of testing a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetTest {
    /// The name of the target.
    pub name: String,
    /// The name of the node that ran the test.
    pub node: String,
    /// Whether the target acknowledged the test event, or listed its bucket.
    pub ok: bool,
    /// The duration of the test, in milliseconds.
    pub duration_ms: u64,
    /// The cause of the failure; `null` if the test passed.
    pub error: Option<String>,
}

/// The operations on targets that need more than the registry. The node implements this trait.
#[async_trait]
pub trait TargetControl: Send + Sync {
    /// Returns the reports on these targets.
    async fn describe_targets(
        &self,
        targets: &[Arc<Target>],
    ) -> Result<Vec<TargetInfo>, AdminError>;

    /// Tests a target from this node.
    async fn test_target(&self, target: &Arc<Target>) -> Result<TargetTest, AdminError>;

    /// Removes a target. With `query.force`, it also removes the rules that use the target.
    async fn remove_target(&self, name: &str, query: DeleteQuery) -> Result<(), AdminError>;

    /// Converts an error of the registry.
    fn target_error(&self, error: TargetError) -> AdminError;
}

impl TargetInfo {
    /// Creates the report on a target.
    #[must_use]
    pub fn new(target: &Target, used_by: Vec<TargetUse>, unresponsive_nodes: Vec<String>) -> Self {
        let remote = target.s3.as_ref();
        Self {
            name: target.name.clone(),
            arn: target.arn(),
            kind: target.kind(),
            url: target.url.to_string(),
            bucket: remote.map(|remote| remote.bucket.clone()),
            region: remote.map(|remote| remote.region.clone()),
            access_key_id: remote.map(|remote| remote.access_key_id.clone()),
            has_auth_token: target.auth_token.is_some(),
            has_ca: target.ca_pem.is_some(),
            allow: target.allow.clone(),
            format: target.format,
            backlog_limit: target.backlog_limit,
            overflow: target.overflow,
            created_unix_ms: target.created.0,
            pending: used_by.iter().map(|it| it.pending).sum(),
            lag_seconds: used_by.iter().map(|it| it.lag_seconds).max().unwrap_or(0),
            last_error: used_by.iter().find_map(|it| it.last_error.clone()),
            used_by,
            unresponsive_nodes,
        }
    }
}

impl TargetRequest {
    fn parsed_url(&self) -> Result<Option<TargetUrl>, TargetError> {
        let url = self.url.as_deref().map(str::parse::<TargetUrl>).transpose();
        url.map_err(|error| TargetError::Invalid(error.to_string()))
    }

    /// Applies the fields that are set. The registry validates the result.
    fn apply(&self, target: &mut Target) -> Result<(), TargetError> {
        let invalid = |problem: &str| Err(TargetError::Invalid(problem.to_owned()));
        if self.name.as_ref().is_some_and(|name| *name != target.name) {
            return invalid("a target cannot be renamed, because bucket configurations name it");
        }
        if let Some(url) = self.parsed_url()? {
            target.url = url;
        }
        if let (None, Some(bucket)) = (&target.s3, &self.bucket) {
            let (bucket, region) = (bucket.clone(), DEFAULT_REGION.to_owned());
            let (access_key_id, secret_access_key) = (String::new(), Secret(String::new()));
            target.s3 = Some(RemoteBucket { bucket, region, access_key_id, secret_access_key });
        }
        let remote_fields =
            [&self.bucket, &self.region, &self.access_key_id, &self.secret_access_key];
        let has_event_fields =
            self.format.is_some() || self.backlog_limit.is_some() || self.overflow.is_some();
        match &mut target.s3 {
            Some(_) if has_event_fields => {
                return invalid("an S3 target has no format, backlog limit or overflow policy");
            }
            Some(RemoteBucket { bucket, region, access_key_id, secret_access_key }) => {
                let fields = [bucket, region, access_key_id, &mut secret_access_key.0];
                for (field, value) in fields.into_iter().zip(remote_fields) {
                    value.iter().for_each(|value| field.clone_from(value));
                }
            }
            None if remote_fields.iter().any(|field| field.is_some()) => {
                return invalid(
                    "a region and access keys apply only to an S3 target; set a bucket",
                );
            }
            None => {}
        }
        let present = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        if let Some(token) = &self.auth_token {
            target.auth_token = present(token).map(Secret);
        }
        if let Some(pem) = &self.ca_pem {
            target.ca_pem = present(pem);
        }
        self.allow.iter().for_each(|allow| target.allow.clone_from(allow));
        target.format = self.format.unwrap_or(target.format);
        target.backlog_limit = self.backlog_limit.unwrap_or(target.backlog_limit);
        target.overflow = self.overflow.unwrap_or(target.overflow);
        Ok(())
    }
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/targets", get(list).post(add))
        .route("/v1/targets/{name}", get(show).patch(change).delete(remove))
        .route("/v1/targets/{name}/test", post(test))
}

type Control = State<Arc<dyn ClusterControl>>;
type RequestBody = Result<Json<TargetRequest>, JsonRejection>;

fn operations(control: &dyn ClusterControl) -> Result<&dyn TargetControl, AdminError> {
    let unsupported = || AdminError::new(ErrorKind::NotFound, "this node does not support targets");
    control.targets().ok_or_else(unsupported)
}

/// Returns the request, with each account in its allow list replaced by the account's number.
fn parse(control: &dyn ClusterControl, body: RequestBody) -> Result<TargetRequest, AdminError> {
    let Json(mut request) =
        body.map_err(|rejection| AdminError::new(ErrorKind::Invalid, rejection.body_text()))?;
    let (registry, _) = control.identity_registry()?;
    for entry in request.allow.iter_mut().flatten() {
        if let Some(account) = entry.strip_prefix(ALLOW_ACCOUNT_PREFIX) {
            let number = AccountNumber::of(&find_account(&registry, account)?.0);
            *entry = format!("{ALLOW_ACCOUNT_PREFIX}{number}");
        }
    }
    Ok(request)
}

fn find(control: &dyn ClusterControl, name: &str) -> Result<Arc<Target>, AdminError> {
    let (operations, (registry, _)) = (operations(control)?, control.identity_registry()?);
    let missing = || operations.target_error(TargetError::NoSuchTarget(name.to_owned()));
    registry.target(name).ok_or_else(missing)
}

async fn describe(
    control: &dyn ClusterControl,
    target: Arc<Target>,
) -> Result<Json<TargetInfo>, AdminError> {
    let report = operations(control)?.describe_targets(&[target]).await?.pop();
    report.map(Json).ok_or_else(|| AdminError::new(ErrorKind::Internal, "the report is empty"))
}

async fn list(State(control): Control) -> Result<Json<Vec<TargetInfo>>, AdminError> {
    let targets = control.identity_registry()?.0.targets();
    operations(&*control)?.describe_targets(&targets).await.map(Json)
}

async fn add(
    State(control): Control,
    body: RequestBody,
) -> Result<(StatusCode, Json<TargetInfo>), AdminError> {
    let (operations, request) = (operations(&*control)?, parse(&*control, body)?);
    let failed = |error| operations.target_error(error);
    let (Some(name), Some(url)) = (&request.name, request.parsed_url().map_err(failed)?) else {
        return Err(AdminError::new(ErrorKind::Invalid, "a new target needs a name and a URL"));
    };
    let mut target = Target::new(name, url);
    request.apply(&mut target).map_err(failed)?;
    let (registry, _) = control.identity_registry()?;
    let target = Box::pin(registry.add_target(target)).await.map_err(failed)?;
    Ok((StatusCode::CREATED, describe(&*control, Arc::new(target)).await?))
}

async fn show(
    State(control): Control,
    Path(name): Path<String>,
) -> Result<Json<TargetInfo>, AdminError> {
    describe(&*control, find(&*control, &name)?).await
}

async fn change(
    State(control): Control,
    Path(name): Path<String>,
    body: RequestBody,
) -> Result<Json<TargetInfo>, AdminError> {
    let (operations, request) = (operations(&*control)?, parse(&*control, body)?);
    let (registry, _) = control.identity_registry()?;
    let changed = Box::pin(registry.update_target(&name, |target| request.apply(target))).await;
    describe(&*control, Arc::new(changed.map_err(|error| operations.target_error(error))?)).await
}

async fn test(
    State(control): Control,
    Path(name): Path<String>,
) -> Result<Json<TargetTest>, AdminError> {
    let target = find(&*control, &name)?;
    operations(&*control)?.test_target(&target).await.map(Json)
}

async fn remove(
    State(control): Control,
    Path(name): Path<String>,
    query: Result<Query<DeleteQuery>, QueryRejection>,
) -> Result<StatusCode, AdminError> {
    let Query(query) =
        query.map_err(|rejection| AdminError::new(ErrorKind::Invalid, rejection.body_text()))?;
    operations(&*control)?.remove_target(&name, query).await?;
    Ok(StatusCode::NO_CONTENT)
}
