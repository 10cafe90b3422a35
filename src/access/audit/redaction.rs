//! Removal of secrets from URLs.
//!
//! The rules list what is harmless instead of what is secret, so a parameter that is added to an
//! API later is redacted by default.

use super::event::clipped;

/// The replacement for a value that may be secret.
const REDACTED: &str = "REDACTED";

/// Maximum length of a parameter name that is kept. A longer name may be a token.
const NAME_BYTES_MAX: usize = 64;

/// The query parameters whose values are recorded.
const HARMLESS_PARAMETERS: &[&str] = &[
    // S3
    "Expires",
    "X-Amz-Algorithm",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "partNumber",
    "prefix",
    "start-after",
    "upload-id-marker",
    "uploadId",
    "version-id-marker",
    "versionId",
    "x-id",
    // The key-value API and the admin API
    "after",
    "bucket",
    "from",
    "key",
    "level",
    "limit",
    "r",
    "values",
    "w",
    // IAM and STS
    "Action",
    "DurationSeconds",
    "RoleArn",
    "RoleSessionName",
    "Version",
    // MinIO's admin API
    "group",
    "isGroup",
    "name",
    "policyName",
    "status",
    "user",
    "userOrGroup",
];

/// Returns `query` with every value redacted that is not known to be harmless.
pub(super) fn redact_query(query: &str) -> String {
    let mut redacted = String::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        if !redacted.is_empty() {
            redacted.push('&');
        }
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if !is_plain_name(name) {
            redacted.push_str(REDACTED);
        } else if value.is_empty() || (HARMLESS_PARAMETERS.contains(&name) && is_one_value(value)) {
            redacted.push_str(pair);
        } else {
            redacted.extend([name, "=", REDACTED]);
        }
    }
    clipped(&redacted)
}

/// Returns whether `name` looks like a parameter name. A query that was encoded twice, for example,
/// arrives as one long name that contains all values.
fn is_plain_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.len() <= NAME_BYTES_MAX && name.bytes().all(is_allowed)
}

/// Returns whether `value` is free of other parameters, which it contains if the client mangled the
/// separators of a presigned URL.
fn is_one_value(value: &str) -> bool {
    !value.contains('=') && !has_credential_parameter(value)
}

fn has_credential_parameter(text: &str) -> bool {
    ["X-Amz-Signature", "X-Amz-Security-Token", "Signature%3D", "Signature="]
        .iter()
        .any(|name| text.contains(name))
}

/// Returns a path or a key. If the client encoded the `?` of a presigned URL, the query is part of
/// that text and is redacted.
pub(super) fn redact_path(path: &str) -> String {
    let query = ["?", "%3F", "%3f"].iter().filter_map(|mark| path.find(mark)).min();
    match query.map(|at| path.split_at(at)) {
        Some((path, query)) if has_credential_parameter(query) => {
            clipped(&format!("{path}?{REDACTED}"))
        }
        _ => clipped(path),
    }
}

/// Returns `url` without its user information, query and fragment.
pub(super) fn redact_url(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("://") else { return redact_path(url) };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    redact_path(&format!("{scheme}://{host}{path}"))
}
