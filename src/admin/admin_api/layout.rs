//! Request types for membership changes. The response types are the reports of
//! [`topology`](quorate_topology).

use serde::{Deserialize, Serialize};

use quorate_topology::StageRequest;

/// The body of `POST /v1/layout/commit` and `POST /v1/layout/cancel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitRequest {
    /// Whether to proceed even if the plan reports dangers. The default is `false`.
    #[serde(default)]
    pub force: bool,
}

/// An operator's request to change the layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutChange {
    /// Stages membership changes: `POST /v1/layout/stage`.
    Stage(StageRequest),
    /// Discards the staged changes: `POST /v1/layout/clear`.
    Clear,
    /// Commits the staged changes: `POST /v1/layout/commit`.
    Commit(CommitRequest),
    /// Cancels the running plan and restores the previous membership: `POST /v1/layout/cancel`.
    Cancel(CommitRequest),
}
