//! The admin API and its backend, MinIO's admin API, the web console and object health.

pub mod admin_api;
pub mod backend;
pub mod console;
pub mod minio_admin;
pub mod object_health;
