//! The IAM and STS APIs, identity providers, the audit log and rate limits.

pub mod audit;
pub mod iam_api;
pub mod identity_providers;
pub mod rate_limit;
