//! Translation of MinIO's variables for CORS and for stale uploads.

use quorate_base::types::{parse_duration, trim_value};

use super::values::is_origin_pattern;

const CORS_ORIGINS: &str = "MINIO_API_CORS_ALLOW_ORIGIN";
/// The equivalent of MinIO's `*`, which allows requests with credentials. In `s3.cors_origins`, as in
/// Amazon S3, every pattern allows them except for a sole asterisk.
const ANY_ORIGIN: &str = "**";
const UPLOAD_EXPIRY: &str = "MINIO_API_STALE_UPLOADS_EXPIRY";

/// Returns whether the variable is translated if its value is valid.
pub(super) fn is_supported(name: &str) -> bool {
    matches!(name, CORS_ORIGINS | UPLOAD_EXPIRY)
}

/// Returns the equivalent Quorate variable and its value, unless the node would reject that value.
pub(super) fn translate(name: &str, value: &str) -> Option<(String, String)> {
    let value = trim_value(value);
    let is_list =
        || !value.starts_with('[') && value.split(',').map(str::trim).all(is_origin_pattern);
    // A number without a unit is invalid in MinIO, and would mean seconds here.
    let is_duration = || value.ends_with(char::is_alphabetic) && parse_duration(value).is_ok();
    let (variable, value) = match name {
        CORS_ORIGINS if is_list() => {
            let origins = value.split(',').map(|it| if it.trim() == "*" { ANY_ORIGIN } else { it });
            ("QUORATE_S3__CORS_ORIGINS", origins.collect::<Vec<_>>().join(","))
        }
        UPLOAD_EXPIRY if is_duration() => ("QUORATE_S3__ABORT_UPLOADS_AFTER", value.to_owned()),
        _ => return None,
    };
    Some((variable.to_owned(), value))
}
