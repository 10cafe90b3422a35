//! Types and handlers for the export and import of buckets, settings, identities and keys.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_registry::{ExportError, ExportFile, OnConflict, RestoredEntry};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};
use super::sites::{parse_body, registry_error};

/// The maximum size of an import request, in bytes.
const BODY_BYTES_MAX: usize = 256 << 20;
/// The maximum number of conflicts that an error names.
const CONFLICTS_LISTED: usize = 10;

/// A request for an export.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExportRequest {
    /// The passphrase that protects the export; `null` to protect it with the cluster secret.
    pub passphrase: Option<String>,
}

/// A request to import an export.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The export.
    pub file: ExportFile,
    /// The passphrase of the export. For an export that another cluster's secret protects, it is
    /// that `cluster.secret`.
    #[serde(default)]
    pub passphrase: Option<String>,
    /// The treatment of entries that exist with another value.
    #[serde(default)]
    pub on_conflict: OnConflict,
    /// Whether to report the changes without making them.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// Whether the changes were only reported.
    pub dry_run: bool,
    /// The effect on each entry of the export.
    pub entries: Vec<RestoredEntry>,
}

type Control = State<Arc<dyn ClusterControl>>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/cluster/export", post(export))
        .route("/v1/cluster/import", post(import))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

fn export_error(error: ExportError) -> AdminError {
    match error {
        ExportError::Registry(error) => registry_error(&error),
        error => AdminError::new(ErrorKind::Invalid, error.to_string()),
    }
}

async fn export(
    State(control): Control,
    request: Result<Json<ExportRequest>, JsonRejection>,
) -> Result<Json<ExportFile>, AdminError> {
    let (request, (registry, _)) = (parse_body(request)?, control.identity_registry()?);
    registry.export(request.passphrase.as_deref()).await.map(Json).map_err(export_error)
}

async fn import(
    State(control): Control,
    request: Result<Json<RestoreRequest>, JsonRejection>,
) -> Result<Json<RestoreReport>, AdminError> {
    let RestoreRequest { file, passphrase, on_conflict, dry_run } = parse_body(request)?;
    let (registry, _) = control.identity_registry()?;
    if let Some(reason) = registry.unready() {
        return Err(AdminError::new(ErrorKind::Unavailable, reason).next("quorate status"));
    }
    let other_secret = passphrase.as_deref().and_then(|it| control.cipher_of_secret(it));
    let entries = registry.open_export(&file, passphrase.as_deref(), other_secret.as_ref()).await;
    let plan = registry.plan_restore(entries.map_err(export_error)?, on_conflict);
    let conflicts: Vec<&str> = plan.conflicts().collect();
    if !dry_run && !conflicts.is_empty() {
        let message = format!(
            "nothing was imported, because entries of this cluster differ from the export ({} in \
             total): {}",
            conflicts.len(),
            conflicts[..conflicts.len().min(CONFLICTS_LISTED)].join(", ")
        );
        let next =
            "list all differences with --dry-run, and then add --overwrite or --keep-existing";
        return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
    }
    if !dry_run {
        Box::pin(registry.restore(&plan)).await.map_err(|error| registry_error(&error))?;
    }
    Ok(Json(RestoreReport { dry_run, entries: plan.entries }))
}
