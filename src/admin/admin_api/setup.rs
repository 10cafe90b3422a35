//! API types for setup files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /v1/setup`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetupRequest {
    /// The text of the setup file, in TOML.
    pub text: String,
    /// The values that the file refers to, by `env:NAME` or `file:PATH`. The node never reads its own
    /// variables or files for a request.
    pub inputs: BTreeMap<String, String>,
    /// The absolute path of the file, which identifies it unless it has a `name`. A file withdraws only
    /// the access that it has given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The items that pruning may remove, from a dry run. If any other would be removed, nothing changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Vec<String>>,
    /// Whether to check the file and report the differences without changing anything.
    pub dry_run: bool,
    /// Whether to remove what earlier versions of the file declared and this one does not.
    pub prune: bool,
    /// Whether a key may get back a secret that was revoked, and whether pruning accepts an empty file,
    /// or a similar file's items that are not `confirmed`.
    pub force: bool,
}

/// The differences between a setup file and the cluster. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupReport {
    /// The differences; empty if the cluster already matched the file.
    pub changes: Vec<SetupChange>,
}

/// One difference between a setup file and the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupChange {
    /// The entity or setting, such as `buckets.site.quota`.
    pub item: String,
    /// The treatment of the difference.
    pub action: SetupAction,
    /// The line of the file; `null` if the file does not declare the item.
    pub line: Option<usize>,
    /// The cluster's value; `null` for an entity or a default.
    pub before: Option<String>,
    /// The file's value; `null` for an entity or a default.
    pub after: Option<String>,
    /// The reason for the action; `null` if the file simply declares the value.
    pub reason: Option<String>,
    /// Whether the difference stays although it matters: a declared value is skipped, or the cluster
    /// gives access that the file does not declare.
    #[serde(default)]
    pub needs_attention: bool,
}

/// The treatment of a difference between a setup file and the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetupAction {
    /// The entity is created, or the setting belongs to a new entity.
    Create,
    /// The setting gets the file's value, or loses access that the file no longer gives.
    Update,
    /// The entity is deleted, or the setting gets its default.
    Delete,
    /// The file's value is not stored.
    Keep,
    /// The cluster keeps an item that the file does not declare.
    Undeclared,
}

/// The query of `GET /v1/setup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetupQuery {
    /// The account's number, or the name or access key ID of its credential; the default is the root
    /// account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}

/// The setup file that describes an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupExport {
    /// The text of the file, without secrets.
    pub text: String,
}
