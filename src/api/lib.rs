//! The S3 and key-value APIs.

pub mod kv;
pub mod s3;
