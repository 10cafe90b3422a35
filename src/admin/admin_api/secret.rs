//! API types for the rotation of the cluster secret. No request or response contains a secret.

use serde::{Deserialize, Serialize};

use quorate_registry::SecretState;

/// The health code reported when a node cannot decrypt stored credentials or encryption keys.
pub const CREDENTIALS_SEALED: &str = "CREDENTIALS_SEALED";

/// One step of a cluster secret rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretChange {
    /// Replaces the secret that a single-node cluster generated and stored in its data directory.
    Generate,
    /// Rewraps a batch of credentials and encryption keys under the current secret.
    Rewrap,
    /// Removes the previous secret from this node's data directory.
    DropPrevious,
}

/// The stage of a cluster secret rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationStage {
    /// All members have the same secret and no previous secret.
    Idle,
    /// Some members did not report their secrets.
    Unknown,
    /// The members do not all have the same `cluster.secret`.
    Restarting,
    /// Some credentials or encryption keys cannot be decrypted with either secret.
    Unreadable,
    /// All members have the new secret, but stored data still depends on the previous secret.
    NeedsRewrap,
    /// The root credential that was derived from the previous secret still exists.
    PreviousRootExists,
    /// No data depends on the previous secret, so it can be removed.
    SafeToDrop,
}

/// The state of the cluster secret on all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretReport {
    /// The stage of the rotation.
    pub stage: RotationStage,
    /// A one-sentence description of the stage.
    pub summary: String,
    /// The next step; empty if there is none.
    pub next: String,
    /// The members, sorted by name.
    pub nodes: Vec<NodeSecret>,
    /// The access key ID of the root credential that was derived from the previous secret; `null`
    /// if that credential does not exist.
    pub previous_root: Option<String>,
    /// The number of rows that this request rewrapped.
    pub rewrapped: u64,
}

/// The state of the cluster secret on one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSecret {
    /// The member's name.
    pub name: String,
    /// The state of the member's secrets; `null` if the member did not report it.
    pub state: Option<SecretState>,
    /// The reason why the member did not report; `null` if it did.
    pub error: Option<String>,
}
