//! The policy documents of MinIO's clients. They are stored as written, and evaluated in MinIO's dialect.

use serde_json::Value;

use quorate_registry::settings::policy::IdentityPolicy;

use super::error::{ApiError, Code};

/// Validates a policy that was written for MinIO.
///
/// # Errors
/// Returns `XMinioMalformedIAMPolicy` for the first invalid or unsupported element.
pub fn parse_policy(text: &str) -> Result<IdentityPolicy, ApiError> {
    IdentityPolicy::parse_minio(text).map_err(|cause| {
        ApiError::new(Code::MalformedPolicy, format!("the policy is invalid: {cause}"))
    })
}

/// Returns whether a document is MinIO's way to say that a key has no policy of its own: it has
/// neither a version nor statements.
pub fn is_blank_policy(policy: &Value) -> bool {
    let is_empty = |value: &Value| {
        value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
    };
    policy.as_object().is_some_and(|fields| fields.values().all(is_empty))
}
