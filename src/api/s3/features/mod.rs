//! S3 features that several operations share: their headers, XML documents and validation rules.

pub(super) mod acl;
pub(super) mod cors;
pub(super) mod encryption;
pub(super) mod event_filters;
pub(super) mod kms;
pub(super) mod lifecycle;
pub(super) mod tagging;
