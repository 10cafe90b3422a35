//! The policy documents of MinIO's clients. They are stored as written, and evaluated in MinIO's dialect.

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
