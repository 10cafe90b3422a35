//! Verification of presigned URLs with Signature Version 2, which boto3 generates by default.
//!
//! # Invariants
//! 1. The holder of a URL cannot change the operation or its `x-amz-*` headers. This also applies
//!    to headers in the query, because clients sign them as headers and then move them to the
//!    query.
//! 2. The string to sign does not delimit its parts unambiguously. A request is rejected if a
//!    different request could produce the same string.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use ring::hmac;

use super::authenticated::{Authenticated, Payload, SigningCredential};
use super::canonical::signed_text;
use super::error::{AuthCode, AuthError, expired};
use super::lookup::{KeyLookup, session_token};
use super::percent;
use super::request_parts::RequestParts;

/// The query parameters that Version 2 signs, in sorted order. The list has every parameter that
/// selects an operation or its target. Some clients sign fewer parameters. A URL from such a client
/// is rejected if it leaves a listed parameter unsigned.
pub const SIGNED_PARAMETERS: [&str; 55] = [
    "abac",
    "accelerate",
    "acl",
    "analytics",
    "annotation",
    "append",
    "attributes",
    "cors",
    "default-storage-class",
    "defaultObjectAcl",
    "delete",
    "encryption",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "lifecycle",
    "location",
    "logging",
    "metadataConfiguration",
    "metadataInventoryTable",
    "metadataJournalTable",
    "metadataTable",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "partNumber",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "renameObject",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "retention",
    "select",
    "select-type",
    "session",
    "storageClass",
    "tagging",
    "torrent",
    "update",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
    "writeOffsetBytes",
];

/// Verifies a presigned URL and returns the credential that signed it.
///
/// # Errors
/// Returns `InvalidAccessKeyId` or `SignatureDoesNotMatch`, or `AccessDenied` if the URL has
/// expired or is ambiguous.
pub(super) fn authenticate<L: KeyLookup>(
    request: &RequestParts,
    now: i64,
    find: L,
) -> Result<Authenticated<L::Credential>, AuthError> {
    let id = request.query.get("AWSAccessKeyId").unwrap_or_default();
    let signature = request.query.get("Signature").unwrap_or_default();
    if request.header("x-amz-content-sha256").is_some_and(|hash| hash != "UNSIGNED-PAYLOAD") {
        return Err(AuthError::unsupported_header("x-amz-content-sha256"));
    }
    let expires = request.query.get("Expires").unwrap_or_default();
    let Ok(end) = expires.parse::<i64>() else {
        return Err(AuthError::with(
            AuthCode::AccessDenied,
            "Invalid date (should be seconds since epoch)",
        ));
    };
    if now > end {
        return Err(expired(end, now));
    }
    let credential = find.find(id, session_token(request)?)?;
    let path = percent::encode_path(&request.path);
    verify(request, &*credential, &SignedFields { time: expires, path: &path, signature })?;
    Ok(Authenticated { credential, payload: Payload::Unsigned })
}

/// The parts of a Version 2 signature whose source differs between a URL and a header.
pub(super) struct SignedFields<'a> {
    /// The expiry time of a URL, or the `Date` header.
    pub(super) time: &'a str,
    /// The percent-encoded path.
    pub(super) path: &'a str,
    /// The signature, in Base64.
    pub(super) signature: &'a str,
}

/// Checks that `credential` has signed `request`.
pub(super) fn verify(
    request: &RequestParts,
    credential: &impl SigningCredential,
    fields: &SignedFields<'_>,
) -> Result<(), AuthError> {
    let secret = credential.secret_access_key().as_bytes();
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = STANDARD.decode(fields.signature).unwrap_or_default();
    let verifies = |text: &str| hmac::verify(&key, text.as_bytes(), &tag).is_ok();
    let text = string_to_sign(request, fields, "=").ok_or_else(|| {
        AuthError::with(AuthCode::AccessDenied, "The query string of this request is ambiguous.")
    })?;
    // Some clients send `?uploads=` and sign `?uploads`, which has the same meaning.
    if verifies(&text) || string_to_sign(request, fields, "").is_some_and(|it| verifies(&it)) {
        return Ok(());
    }
    Err(AuthError::new(AuthCode::SignatureDoesNotMatch)
        .detail("AWSAccessKeyId", credential.access_key_id())
        .detail("StringToSign", text))
}

/// Returns the string to sign, or `None` if a different request could produce the same string.
/// `empty` follows the name of a parameter whose value is empty.
fn string_to_sign(
    request: &RequestParts,
    fields: &SignedFields<'_>,
    empty: &str,
) -> Option<String> {
    let SignedFields { time, path, .. } = fields;
    let header = |name| request.header(name).unwrap_or_default();
    let mut text = format!(
        "{}\n{}\n{}\n{time}\n",
        request.method,
        header("content-md5"),
        header("content-type")
    );
    for (name, values) in amz_headers(request)? {
        let _ = writeln!(text, "{name}:{}", values.join(","));
    }
    if let Some(bucket) = &request.host_bucket {
        let _ = write!(text, "/{bucket}");
    }
    text.push_str(path);
    let mut separator = '?';
    for name in SIGNED_PARAMETERS {
        let found = request.query.pairs.iter().find(|(other, _)| other == name);
        match found {
            Some((_, Some(value))) if embeds_signed_parameter(value) => return None,
            Some((_, Some(value))) if value.is_empty() => {
                let _ = write!(text, "{separator}{name}{empty}");
            }
            Some((_, Some(value))) => drop(write!(text, "{separator}{name}={value}")),
            Some((_, None)) => drop(write!(text, "{separator}{name}")),
            None => continue,
        }
        separator = '&';
    }
    Some(text)
}

/// Collects the `x-amz-*` headers by name, including those in the query. Returns `None` if the
/// query repeats a header or contains an invalid header name or value.
fn amz_headers(request: &RequestParts) -> Option<BTreeMap<String, Vec<String>>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in &request.headers {
        if name.as_str().starts_with("x-amz-") {
            let value = signed_text(value.as_bytes()).trim().to_owned();
            found.entry(name.as_str().to_owned()).or_default().push(value);
        }
    }
    for (name, value) in &request.query.pairs {
        let name = name.to_ascii_lowercase();
        // A header takes precedence over a query parameter of the same name.
        if !name.starts_with("x-amz-") || request.headers.contains_key(&name) {
            continue;
        }
        let value = value.as_deref().unwrap_or_default();
        HeaderName::try_from(&name).ok()?;
        HeaderValue::from_bytes(value.as_bytes()).ok()?;
        if found.insert(name, vec![value.trim().to_owned()]).is_some() {
            return None;
        }
    }
    Some(found)
}

/// Returns whether a parameter value contains text that would read as another signed parameter.
fn embeds_signed_parameter(value: &str) -> bool {
    let mut names = value.split('&').skip(1).map(|pair| pair.split('=').next().unwrap_or_default());
    names.any(|name| SIGNED_PARAMETERS.contains(&name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use ring::hmac;

    use super::authenticate;
    use crate::signature::{RequestParts, SigningCredential};

    struct Key;

    impl SigningCredential for Key {
        fn access_key_id(&self) -> &str {
            "A"
        }

        fn secret_access_key(&self) -> &str {
            "hush"
        }
    }

    /// Returns the query parameters with which `Key` signs `text`.
    fn signed(text: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"hush");
        let signature = STANDARD.encode(hmac::sign(&key, text.as_bytes()));
        let signature = signature.replace('+', "%2B").replace('/', "%2F");
        format!("AWSAccessKeyId=A&Expires=100&Signature={signature}")
    }

    fn is_accepted(method: &str, uri: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let parts =
            RequestParts::parse(request.body(()).unwrap().into_parts().0, |_| None).unwrap();
        authenticate(&parts, 50, |_: &str| Some(Arc::new(Key))).is_ok()
    }

    #[test]
    fn headers_and_sub_resources_cannot_be_added_to_a_url() {
        let url = format!("/b/k?{}", signed("PUT\n\n\n100\n/b/k"));
        assert!(is_accepted("PUT", &url, &[]));

        for added in [
            "x-amz-copy-source=/b/secret",
            "X-Amz-Acl=public-read",
            "x-amz-bypass-governance-retention=true",
            "x-amz-acl%0A=a",
            "retention",
            "legal-hold=",
            "publicAccessBlock",
            "versionId=null",
        ] {
            assert!(!is_accepted("PUT", &format!("{url}&{added}"), &[]), "{added}");
        }
        assert!(!is_accepted("PUT", &url, &[("x-amz-acl", "public-read")]));
    }

    #[test]
    fn signed_headers_are_accepted_in_the_query_or_as_headers() {
        let text = "PUT\n\n\n100\nx-amz-acl:private\nx-amz-meta-a:b c\n/b/k";
        let url = format!("/b/k?{}", signed(text));
        let both = "x-amz-acl=private&x-amz-meta-a=b%20c";

        assert!(is_accepted("PUT", &format!("{url}&{both}"), &[]));
        assert!(is_accepted("PUT", &url, &[("x-amz-acl", "private"), ("x-amz-meta-a", "b c")]));
        for changed in [
            "",
            "x-amz-meta-a=b%20c",
            "x-amz-acl=public-read&x-amz-meta-a=b%20c",
            "x-amz-acl=private&x-amz-acl=public-read&x-amz-meta-a=b%20c",
            // This produces the same string to sign, but without a valid ACL header.
            "x-amz-acl=private%0Ax-amz-meta-a:b%20c",
        ] {
            assert!(!is_accepted("PUT", &format!("{url}&{changed}"), &[]), "{changed}");
        }
    }

    #[test]
    fn a_signed_version_id_cannot_be_embedded_in_another_parameter() {
        let text = "GET\n\n\n100\n/b/k?response-content-type=text/x&versionId=null";
        let url = format!("/b/k?{}", signed(text));

        assert!(is_accepted(
            "GET",
            &format!("{url}&versionId=null&response-content-type=text/x"),
            &[]
        ));
        let hidden = format!("{url}&response-content-type=text/x%26versionId%3Dnull");
        assert!(!is_accepted("GET", &hidden, &[]));
    }
}
