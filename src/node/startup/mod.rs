//! The checks and the provisioning that run before a node reports ready.

pub(crate) mod completeness;
pub(crate) mod directory_check;
pub(crate) mod layout_overrides;
pub(crate) mod local_storage;
pub(crate) mod minio_volume;
pub(crate) mod preflight;
pub(crate) mod provisioning;
pub(crate) mod rejoin;
