//! The HTTP listeners of a node, their certificates, and the frontends behind each port.

pub(crate) mod admin_port;
pub(crate) mod certificates;
pub(crate) mod console;
pub(crate) mod handlers;
pub(crate) mod listeners;
pub(crate) mod minio_admin;
pub(crate) mod s3_port;
