//! API types for holding and finalizing an upgrade.

use serde::{Deserialize, Serialize};

/// The progress of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStage {
    /// The cluster uses all formats of its release.
    Current,
    /// Some members run an earlier release, or are down and may do so.
    Mixed,
    /// All members run the new release, and the hold keeps its formats from starting.
    AwaitingFinalization,
    /// The hold has ended, but some members have not learned that yet.
    Finalizing,
}

/// The release of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRelease {
    /// The member's name.
    pub name: String,
    /// The member's software version, unless it is down.
    pub version: Option<String>,
    /// The highest feature revision that the member's release supports, unless it is down.
    pub supported_revision: Option<u32>,
    /// The highest feature revision that the member allows the cluster to use, or 0 if unknown.
    pub allowed_revision: u32,
}

/// The state of an upgrade in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeReport {
    /// The progress of the upgrade.
    pub stage: UpgradeStage,
    /// Whether new formats wait for `quorate upgrade finalize`.
    pub held: bool,
    /// The feature revision whose formats the cluster writes.
    pub revision: u32,
    /// A description of the state.
    pub summary: String,
    /// The recommended action; empty if there is none.
    pub next: String,
    /// Whether other sites share the hold.
    pub has_sites: bool,
    /// The members, sorted by name.
    pub members: Vec<MemberRelease>,
}

/// A request to end the hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinalizeRequest {
    /// The confirmation that all other sites are upgraded, which a cluster with sites requires.
    #[serde(default)]
    pub all_sites: bool,
}
