//! Endpoints on the S3 port that are not S3 operations: health checks, the welcome page, and error
//! responses for related APIs that Quorate does not implement.

pub(super) mod health;
pub(super) mod unsupported_apis;
pub(super) mod welcome;
