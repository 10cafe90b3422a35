//! Types and handlers for the site list: adding, changing, removing and promoting sites.

use std::sync::Arc;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::routing::{delete, get, patch, post};
use axum::{Json, Router};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use quorate_registry::RegistryError;
use quorate_sync::sites::{AddSite, Removal, SiteAddress, SiteError, Sites, SitesReport};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// The permission to add the issuing cluster as a site.
#[derive(Clone, Serialize, Deserialize)]
pub struct SiteInvitation {
    /// The secret that the adding cluster needs.
    pub invitation: String,
    /// The time at which the invitation stops working, in Unix milliseconds.
    pub expires_unix_ms: u64,
}

/// A request to replace the endpoints of a site.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetSiteRequest {
    /// The URLs of the site's S3 port.
    pub endpoints: Vec<String>,
    /// The PEM certificates that HTTPS endpoints are verified with. `null` keeps the current ones,
    /// and an empty string selects the system's roots.
    #[serde(default)]
    pub ca: Option<String>,
}

/// The options of a site's removal.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveSiteQuery {
    /// Whether to drop the site's copies of buckets.
    pub force: bool,
    /// Whether to give up the objects of the buckets that have no complete copy, if the site is
    /// unreachable. This implies `force`.
    pub abandon_buckets: bool,
}

/// A request to make a site the principal.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteSiteRequest {
    /// Whether to proceed if the current principal is unreachable, which loses its latest changes.
    pub force: bool,
}

type Control = State<Arc<dyn ClusterControl>>;
type SitesResult = Result<Json<SitesReport>, AdminError>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/sites", get(list).post(add))
        .route("/v1/sites/{name}", patch(update).delete(remove))
        .route("/v1/sites/{name}/promote", post(promote))
        .route("/v1/site/invitation", post(invite))
        .route("/v1/site/lost-changes", delete(acknowledge))
        .route("/v1/site/disabled-keys/{id}", post(disable_key).delete(enable_key))
}

pub(super) fn parse_body<T>(request: Result<Json<T>, JsonRejection>) -> Result<T, AdminError> {
    let invalid = |it: JsonRejection| AdminError::new(ErrorKind::Invalid, it.body_text());
    request.map(|Json(value)| value).map_err(invalid)
}

pub(super) fn registry_error(error: &RegistryError) -> AdminError {
    let kind = match error {
        RegistryError::NoSuchBucket | RegistryError::NoSuchCredential => ErrorKind::NotFound,
        RegistryError::Unavailable { .. } => ErrorKind::Unavailable,
        RegistryError::Internal { .. } => ErrorKind::Internal,
        _ => ErrorKind::Conflict,
    };
    AdminError::new(kind, error.to_string())
}

impl From<SiteError> for AdminError {
    fn from(error: SiteError) -> Self {
        let (kind, next) = match &error {
            SiteError::Registry(error) => return registry_error(error),
            SiteError::NoSites | SiteError::UnknownSite(_) => (ErrorKind::NotFound, ""),
            SiteError::Invalid(_) => (ErrorKind::Invalid, ""),
            SiteError::Conflict | SiteError::Refused(_) => (ErrorKind::Conflict, ""),
            SiteError::Dangerous(_) => (ErrorKind::Dangerous, "add --force to proceed anyway"),
            SiteError::Unreachable { .. }
            | SiteError::Unauthenticated(_)
            | SiteError::NotPrincipal(_) => (ErrorKind::Unavailable, "quorate site list"),
        };
        Self::new(kind, error.to_string()).next(next)
    }
}

pub(super) fn sites_of(control: &dyn ClusterControl) -> Result<Sites, AdminError> {
    let unsupported = || AdminError::new(ErrorKind::NotFound, "this node does not support sites");
    control.sites().ok_or_else(unsupported)
}

async fn list(State(control): Control) -> SitesResult {
    let sites = sites_of(&*control)?;
    Box::pin(sites.poll()).await;
    Ok(Json(sites.report()))
}

async fn add(State(control): Control, body: Result<Json<AddSite>, JsonRejection>) -> SitesResult {
    let (sites, mut request) = (sites_of(&*control)?, parse_body(body)?);
    if let Some(local) = request.local.as_mut().filter(|local| local.endpoints.is_empty()) {
        local.endpoints = control.s3_endpoints();
    }
    Box::pin(sites.add(request)).await?;
    Box::pin(sites.poll()).await;
    Ok(Json(sites.report()))
}

async fn update(
    State(control): Control,
    Path(name): Path<String>,
    body: Result<Json<SetSiteRequest>, JsonRejection>,
) -> SitesResult {
    let (sites, SetSiteRequest { endpoints, ca }) = (sites_of(&*control)?, parse_body(body)?);
    let current = || sites.list()?.site(&name)?.ca.clone();
    let ca = ca.or_else(current).filter(|pem| !pem.is_empty());
    Box::pin(sites.update(SiteAddress { name, endpoints, ca })).await?;
    Ok(Json(sites.report()))
}

async fn remove(
    State(control): Control,
    Path(name): Path<String>,
    query: Result<Query<RemoveSiteQuery>, QueryRejection>,
) -> Result<StatusCode, AdminError> {
    let Query(query) = query.map_err(|it| AdminError::new(ErrorKind::Invalid, it.body_text()))?;
    let removal = match query {
        RemoveSiteQuery { abandon_buckets: true, .. } => Removal::AbandonBuckets,
        RemoveSiteQuery { force: true, .. } => Removal::DropCopies,
        _ => Removal::Safe,
    };
    Box::pin(sites_of(&*control)?.remove(&name, removal)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn promote(
    State(control): Control,
    Path(name): Path<String>,
    body: Result<Json<PromoteSiteRequest>, JsonRejection>,
) -> SitesResult {
    let sites = sites_of(&*control)?;
    let result = match parse_body(body)?.force {
        true => Box::pin(sites.force_promote(&name)).await,
        false => Box::pin(sites.promote(&name)).await,
    };
    match result {
        Err(SiteError::Unreachable { site, reason, .. }) if site != name => {
            let message = format!(
                "cannot reach the principal site '{site}' ({reason}); a promotion without it loses \
                 the changes to buckets, identities and settings that '{name}' has not received"
            );
            Err(SiteError::Dangerous(message).into())
        }
        result => Ok(result.map(|()| Json(sites.report()))?),
    }
}

async fn invite(State(control): Control) -> Result<Json<SiteInvitation>, AdminError> {
    let (invitation, expires) = sites_of(&*control)?.invite().await?;
    Ok(Json(SiteInvitation { invitation, expires_unix_ms: expires.0 }))
}

async fn acknowledge(State(control): Control) -> Result<StatusCode, AdminError> {
    sites_of(&*control)?.acknowledge_lost_changes().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn disable_key(State(control): Control, Path(id): Path<String>) -> SitesResult {
    let sites = sites_of(&*control)?;
    sites.registry().disable_key_here(&id).await.map_err(|error| registry_error(&error))?;
    Ok(Json(sites.report()))
}

async fn enable_key(
    State(control): Control,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    match sites_of(&*control)?.registry().enable_key_here(&id).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(RegistryError::NoSuchCredential) => {
            let message = format!("the access key {id} is not disabled at this site");
            Err(AdminError::new(ErrorKind::NotFound, message).next("quorate site list"))
        }
        Err(error) => Err(registry_error(&error)),
    }
}
