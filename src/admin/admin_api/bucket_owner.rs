//! API types for the transfer of a bucket to another account.

use serde::{Deserialize, Serialize};

/// The body of `POST /v1/buckets/{name}/owner`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetOwnerRequest {
    /// The access key ID of the credential whose account will own the bucket.
    pub access_key_id: String,
}

/// The result of transferring a bucket to another account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerReport {
    /// The bucket name.
    pub bucket: String,
    /// The ID of the account that now owns the bucket.
    pub owner_id: String,
    /// The name of that account's credential.
    pub owner_name: String,
    /// The ID of the account that owned the bucket before.
    pub previous_owner_id: String,
    /// The settings that the operator should review after the transfer.
    pub warnings: Vec<String>,
}
