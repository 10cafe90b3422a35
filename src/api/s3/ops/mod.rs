//! Handlers of the S3 operations. Each handler parses its parameters, calls the catalog, and
//! renders the response.
//!
//! # Invariants
//! 1. `parse` reads everything that the operation needs from the request line and headers. Every
//!    check that does not depend on the body runs before the body is polled.
//! 2. Handlers obtain buckets and objects only from the `Access` of their call.

pub(crate) mod abort_upload;
mod append_object;
pub(crate) mod bucket_acl;
pub(crate) mod bucket_cors;
pub(crate) mod bucket_encryption;
pub(crate) mod bucket_lifecycle;
pub(crate) mod bucket_logging;
pub(crate) mod bucket_notification;
pub(crate) mod bucket_policy;
pub(crate) mod bucket_replication;
pub(crate) mod bucket_settings;
pub(crate) mod bucket_tagging;
pub(crate) mod bucket_website;
pub(crate) mod complete_upload;
pub(crate) mod copy_object;
pub(crate) mod copy_source;
pub(crate) mod create_bucket;
pub(crate) mod create_upload;
pub(crate) mod default_storage_class;
pub(crate) mod delete_bucket;
pub(crate) mod delete_object;
pub(crate) mod delete_objects;
pub(crate) mod get_attributes;
pub(crate) mod get_object;
pub(crate) mod head_bucket;
pub(crate) mod head_object;
pub(crate) mod list_buckets;
pub(crate) mod list_objects;
pub(crate) mod list_objects_v2;
pub(crate) mod list_parts;
pub(crate) mod list_uploads;
pub(crate) mod list_versions;
pub(crate) mod listen;
pub(crate) mod listing;
pub(crate) mod lock_configuration;
pub(super) mod lock_headers;
pub(crate) mod object_acl;
pub(crate) mod object_annotations;
pub(crate) mod object_lock;
pub(crate) mod object_tagging;
pub(crate) mod ownership_controls;
pub(crate) mod public_access_block;
pub(crate) mod put_object;
pub(crate) mod replicate_object;
pub(crate) mod restore_object;
pub(super) mod stored_configuration;
pub(crate) mod upload_part;
pub(crate) mod upload_part_copy;
pub(in crate::s3) mod version;
pub(crate) mod versioning;

#[cfg(test)]
#[path = "../../../../tests/fuzz/s3_ops.rs"]
pub(in crate::s3) mod fuzz;
