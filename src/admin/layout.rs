//! What the admin API is asked about members that come and go. What it answers are the reports of
//! [`topology`](crate::topology).

use serde::{Deserialize, Serialize};

use crate::topology::StageRequest;

/// The body of `POST /v1/layout/commit` and `POST /v1/layout/cancel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitRequest {
    /// Also if it endangers something.
    #[serde(default)]
    pub force: bool,
}

/// What an operator does to the layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutChange {
    /// Stages wishes: `POST /v1/layout/stage`.
    Stage(StageRequest),
    /// Forgets what is staged: `POST /v1/layout/clear`.
    Clear,
    /// Carries out what is staged.
    Commit(CommitRequest),
    /// Goes back to the members before the plan that is being carried out: `POST /v1/layout/cancel`.
    Cancel,
    /// Cancels the plan even if that is dangerous: `POST /v1/layout/cancel` with `force`.
    ForceCancel,
}
