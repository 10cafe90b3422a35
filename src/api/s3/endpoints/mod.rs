//! Endpoints on the S3 port that are not S3 operations: health checks and the welcome page.

pub(super) mod health;
pub(super) mod welcome;
