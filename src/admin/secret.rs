//! The admin API for rotating the cluster secret: `GET` and `POST /v1/secret`. It never carries a secret.

use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::directory::SecretState;

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// The code of the health finding for credentials and keys that a node cannot open.
pub const CREDENTIALS_SEALED: &str = "CREDENTIALS_SEALED";

/// A step of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretChange {
    /// Replace the secret that a single node generated and stores in its data directory.
    Generate,
    /// Rewrap a batch of credentials and encryption keys under the current secret.
    Rewrap,
    /// Remove the previous secret from this node's data directory.
    DropPrevious,
}

/// How far a rotation has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationStage {
    /// All members have the same secret and no previous one.
    Idle,
    /// Some members did not report.
    Unknown,
    /// The members do not all have the same `cluster.secret`.
    Restarting,
    /// Some credentials or keys open under neither secret.
    Unreadable,
    /// All members have the new secret, and stored data still depends on the previous one.
    NeedsRewrap,
    /// The root credential that was derived from the previous secret still exists.
    PreviousRootExists,
    /// Nothing depends on the previous secret.
    SafeToDrop,
}

/// The state of the cluster secret on all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretReport {
    /// How far a rotation has progressed.
    pub stage: RotationStage,
    /// The stage as a sentence.
    pub summary: String,
    /// The next step; empty if there is none.
    pub next: String,
    /// The members, by name.
    pub nodes: Vec<NodeSecret>,
    /// The access key id of the root credential derived from the previous secret, while that credential exists.
    pub previous_root: Option<String>,
    /// The number of rows that this request rewrapped.
    pub rewrapped: u64,
}

/// One member's part of a [`SecretReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSecret {
    /// The member's name.
    pub name: String,
    /// Its secrets; absent if it did not report.
    pub state: Option<SecretState>,
    /// Why it did not report.
    pub error: Option<String>,
}

type Control = State<Arc<dyn ClusterControl>>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new().route("/v1/secret", get(report).post(change))
}

async fn report(State(control): Control) -> Result<Json<SecretReport>, AdminError> {
    control.secret(None).await.map(Json)
}

async fn change(
    State(control): Control,
    request: Result<Json<SecretChange>, JsonRejection>,
) -> Result<Json<SecretReport>, AdminError> {
    let Json(change) =
        request.map_err(|fault| AdminError::new(ErrorKind::Invalid, fault.body_text()))?;
    control.secret(Some(change)).await.map(Json)
}
