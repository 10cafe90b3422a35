//! The router, which selects an operation from the method, bucket, key and sub-resource. It does no
//! I/O.

use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;
use quorate_network::headers::HeaderLookup as _;
use quorate_sync::bucket_replication::exact::QUERY_PARAMETER;

/// The result of routing. Every variant except the last two is an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    ListBuckets,
    CreateBucket,
    HeadBucket,
    DeleteBucket,
    GetBucketSetting,
    GetBucketReplication,
    PutBucketReplication,
    DeleteBucketReplication,
    GetBucketAcl,
    PutBucketAcl,
    GetBucketCors,
    PutBucketCors,
    DeleteBucketCors,
    GetBucketWebsite,
    PutBucketWebsite,
    DeleteBucketWebsite,
    GetBucketTagging,
    PutBucketTagging,
    DeleteBucketTagging,
    GetBucketPolicy,
    PutBucketPolicy,
    DeleteBucketPolicy,
    GetBucketPolicyStatus,
    GetPublicAccessBlock,
    PutPublicAccessBlock,
    DeletePublicAccessBlock,
    GetBucketEncryption,
    PutBucketEncryption,
    DeleteBucketEncryption,
    GetBucketOwnershipControls,
    PutBucketOwnershipControls,
    DeleteBucketOwnershipControls,
    GetBucketDefaultStorageClass,
    PutBucketDefaultStorageClass,
    GetBucketNotificationConfiguration,
    PutBucketNotificationConfiguration,
    GetBucketLogging,
    PutBucketLogging,
    GetBucketVersioning,
    PutBucketVersioning,
    GetObjectLockConfiguration,
    PutObjectLockConfiguration,
    GetBucketLifecycleConfiguration,
    PutBucketLifecycleConfiguration,
    DeleteBucketLifecycle,
    ListObjects,
    ListObjectsV2,
    ListObjectVersions,
    ListMultipartUploads,
    ListenBucketNotification,
    ListenNotification,
    DeleteObjects,
    PutObject,
    CopyObject,
    GetObject,
    HeadObject,
    DeleteObject,
    GetObjectAttributes,
    GetObjectAcl,
    PutObjectAcl,
    GetObjectTagging,
    PutObjectTagging,
    DeleteObjectTagging,
    ListObjectAnnotations,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
    ReplicateObject,
    RestoreObject,
    CreateMultipartUpload,
    UploadPart,
    UploadPartCopy,
    ListParts,
    CompleteMultipartUpload,
    AbortMultipartUpload,
    Unsupported,
    NotAllowed,
}

/// Query parameters that select an operation, including unsupported operations.
pub(crate) const SUB_RESOURCES: [&str; 44] = [
    "abac",
    "accelerate",
    "acl",
    "analytics",
    "annotation",
    "append",
    "attributes",
    "cors",
    "default-storage-class",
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
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "renameObject",
    "replication",
    "requestPayment",
    "restore",
    "retention",
    "select",
    "session",
    "tagging",
    "torrent",
    "update",
    "uploadId",
    "uploads",
    "versioning",
    "versions",
    "website",
    "writeOffsetBytes",
];

/// Bucket settings that can be read but not configured.
pub(crate) const BUCKET_SETTINGS: [&str; 7] = [
    "accelerate",
    "analytics",
    "intelligent-tiering",
    "inventory",
    "location",
    "metrics",
    "requestPayment",
];

/// Returns the sub-resource of `request`, or `Err` if it has several or an unknown one.
///
/// An unknown parameter counts as an unknown sub-resource if it has no value (`?word`). An empty
/// value (`?word=`) is treated in the same way, because SDKs send that form. Object reads are
/// exempt, because web pages append cache-busting parameters, as in `font.woff2?85641326`.
fn sub_resource(request: &Request) -> Result<Option<&str>, ()> {
    let reads_object = request.key.is_some() && matches!(request.method.as_str(), "GET" | "HEAD");
    let mut found = None;
    for (name, value) in &request.query.pairs {
        let listed = SUB_RESOURCES.contains(&name.as_str());
        let has_value = value.as_ref().is_some_and(|value| !value.is_empty());
        let is_header = || name.to_ascii_lowercase().starts_with("x-amz-");
        let harmless = || is_header() || MAY_BE_EMPTY.contains(&name.as_str());
        if !listed && (has_value || reads_object || harmless()) {
            continue;
        }
        if !listed || found.replace(name.as_str()).is_some_and(|other| other != name) {
            return Err(());
        }
    }
    Ok(found)
}

/// Parameters that clients may send with an empty value and that are not sub-resources.
const MAY_BE_EMPTY: [&str; 17] = [
    "bucket-region",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-uploads",
    "partNumber",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
    "versionId",
];

/// Returns the route of `request`.
pub(crate) fn route(request: &Request) -> Route {
    if request.key.is_none() && request.method == "GET" && request.query.has("events") {
        return listen_route(request);
    }
    let Ok(sub) = sub_resource(request) else { return Route::Unsupported };
    let method = request.method.as_str();
    match (&request.bucket, &request.key) {
        (None, None) if lists_directory_buckets(request) => Route::Unsupported,
        (None, None) if method == "GET" && sub.is_none() => Route::ListBuckets,
        (None, _) => Route::NotAllowed,
        _ if method == "POST" && sub.is_none() && request.query.has(QUERY_PARAMETER) => {
            Route::ReplicateObject
        }
        (Some(_), None) => bucket_route(request, method, sub),
        (Some(_), Some(_)) => object_route(request, method, sub),
    }
}

/// Returns whether the query identifies ListDirectoryBuckets, which has the path of ListBuckets.
fn lists_directory_buckets(request: &Request) -> bool {
    request.query.has("max-directory-buckets")
        || request.query.get("x-id") == Some("ListDirectoryBuckets")
}

/// Routes a request for a stream of events. MinIO's clients send its filters even if they are empty.
fn listen_route(request: &Request) -> Route {
    match SUB_RESOURCES.iter().any(|name| request.query.has(name)) {
        true => Route::Unsupported,
        false if request.bucket.is_some() => Route::ListenBucketNotification,
        false => Route::ListenNotification,
    }
}

fn bucket_route(request: &Request, method: &str, sub: Option<&str>) -> Route {
    match (method, sub) {
        ("GET", None) if request.query.get("list-type") == Some("2") => Route::ListObjectsV2,
        ("GET", None) => Route::ListObjects,
        ("GET", Some("uploads")) => Route::ListMultipartUploads,
        ("GET", Some("versions")) => Route::ListObjectVersions,
        ("GET", Some(sub)) if BUCKET_SETTINGS.contains(&sub) => Route::GetBucketSetting,
        ("HEAD", None) => Route::HeadBucket,
        ("PUT", None) => Route::CreateBucket,
        ("DELETE", None) => Route::DeleteBucket,
        ("POST", Some("delete")) => Route::DeleteObjects,
        (_, Some(sub)) => setting_route(method, sub),
        ("POST", None) => Route::Unsupported,
        _ => Route::NotAllowed,
    }
}

/// Routes a request for a configurable bucket setting.
fn setting_route(method: &str, sub: &str) -> Route {
    match (method, sub) {
        ("GET", "acl") => Route::GetBucketAcl,
        ("PUT", "acl") => Route::PutBucketAcl,
        ("GET", "cors") => Route::GetBucketCors,
        ("PUT", "cors") => Route::PutBucketCors,
        ("DELETE", "cors") => Route::DeleteBucketCors,
        ("GET", "website") => Route::GetBucketWebsite,
        ("PUT", "website") => Route::PutBucketWebsite,
        ("DELETE", "website") => Route::DeleteBucketWebsite,
        ("GET", "tagging") => Route::GetBucketTagging,
        ("PUT", "tagging") => Route::PutBucketTagging,
        ("DELETE", "tagging") => Route::DeleteBucketTagging,
        ("GET", "policy") => Route::GetBucketPolicy,
        ("PUT", "policy") => Route::PutBucketPolicy,
        ("DELETE", "policy") => Route::DeleteBucketPolicy,
        ("GET", "policyStatus") => Route::GetBucketPolicyStatus,
        ("GET", "publicAccessBlock") => Route::GetPublicAccessBlock,
        ("PUT", "publicAccessBlock") => Route::PutPublicAccessBlock,
        ("DELETE", "publicAccessBlock") => Route::DeletePublicAccessBlock,
        ("GET", "lifecycle") => Route::GetBucketLifecycleConfiguration,
        ("PUT", "lifecycle") => Route::PutBucketLifecycleConfiguration,
        ("DELETE", "lifecycle") => Route::DeleteBucketLifecycle,
        ("GET", "notification") => Route::GetBucketNotificationConfiguration,
        ("PUT", "notification") => Route::PutBucketNotificationConfiguration,
        ("GET", "logging") => Route::GetBucketLogging,
        ("PUT", "logging") => Route::PutBucketLogging,
        ("GET", "replication") => Route::GetBucketReplication,
        ("PUT", "replication") => Route::PutBucketReplication,
        ("DELETE", "replication") => Route::DeleteBucketReplication,
        ("GET", "versioning") => Route::GetBucketVersioning,
        ("PUT", "versioning") => Route::PutBucketVersioning,
        ("GET", "object-lock") => Route::GetObjectLockConfiguration,
        ("PUT", "object-lock") => Route::PutObjectLockConfiguration,
        ("GET", "encryption") => Route::GetBucketEncryption,
        ("PUT", "encryption") => Route::PutBucketEncryption,
        ("DELETE", "encryption") => Route::DeleteBucketEncryption,
        ("GET", "default-storage-class") => Route::GetBucketDefaultStorageClass,
        ("PUT", "default-storage-class") => Route::PutBucketDefaultStorageClass,
        ("GET", "ownershipControls") => Route::GetBucketOwnershipControls,
        ("PUT", "ownershipControls") => Route::PutBucketOwnershipControls,
        ("DELETE", "ownershipControls") => Route::DeleteBucketOwnershipControls,
        ("GET" | "HEAD" | "PUT" | "DELETE" | "POST", _) => Route::Unsupported,
        _ => Route::NotAllowed,
    }
}

fn object_route(request: &Request, method: &str, sub: Option<&str>) -> Route {
    let is_copy = request.headers.has("x-amz-copy-source");
    match (method, sub) {
        ("GET", None) => Route::GetObject,
        // This is GetPart, which reads the data of a part and is not supported.
        ("GET", Some("uploadId")) if request.query.has("part") => Route::Unsupported,
        ("GET", Some("uploadId")) => Route::ListParts,
        // This is GetObjectAnnotation, which is not supported.
        ("GET", Some("annotation")) if request.query.has("annotationName") => Route::Unsupported,
        ("GET", Some("annotation")) => Route::ListObjectAnnotations,
        ("GET", Some("attributes")) => Route::GetObjectAttributes,
        ("GET", Some("acl")) => Route::GetObjectAcl,
        ("GET", Some("tagging")) => Route::GetObjectTagging,
        ("GET", Some("retention")) => Route::GetObjectRetention,
        ("GET", Some("legal-hold")) => Route::GetObjectLegalHold,
        ("HEAD", None) => Route::HeadObject,
        ("PUT", None) if request.query.has("partNumber") => Route::Unsupported,
        ("PUT", None) if is_copy => Route::CopyObject,
        ("PUT", None) => Route::PutObject,
        ("PUT", Some("uploadId")) if is_copy => Route::UploadPartCopy,
        ("PUT", Some("uploadId")) => Route::UploadPart,
        ("PUT", Some("acl")) => Route::PutObjectAcl,
        ("PUT", Some("tagging")) => Route::PutObjectTagging,
        ("PUT", Some("retention")) => Route::PutObjectRetention,
        ("PUT", Some("legal-hold")) => Route::PutObjectLegalHold,
        ("DELETE", None) => Route::DeleteObject,
        ("DELETE", Some("tagging")) => Route::DeleteObjectTagging,
        ("DELETE", Some("uploadId")) => Route::AbortMultipartUpload,
        ("POST", Some("restore")) => Route::RestoreObject,
        ("POST", Some("uploads")) => Route::CreateMultipartUpload,
        ("POST", Some("uploadId")) => Route::CompleteMultipartUpload,
        ("POST", None) => Route::NotAllowed,
        ("GET" | "HEAD" | "PUT" | "DELETE" | "POST", _) => Route::Unsupported,
        _ => Route::NotAllowed,
    }
}

/// Returns the 501 error for an unsupported sub-resource. The message lists the query parameter
/// names.
pub(crate) fn unsupported_error(request: &Request) -> S3Error {
    let names: Vec<&str> = request.query.pairs.iter().map(|(name, _)| name.as_str()).collect();
    let names = names.join("&");
    let message = format!(
        "{} with the query '{names}' implies functionality that is not implemented.",
        request.method
    );
    S3Error::with(Code::NotImplemented, message)
}

#[cfg(test)]
mod tests {
    use super::{Route, SUB_RESOURCES, route};
    use crate::s3::request::Request;
    use quorate_network::signature::SIGNED_PARAMETERS;

    fn routed(method: &str, uri: &str) -> Route {
        let request = http::Request::builder().method(method).uri(uri).body(()).unwrap();
        route(&Request::parse(request.into_parts().0, &[]).unwrap())
    }

    #[test]
    fn each_request_is_routed_to_its_operation() {
        for (method, uri, expected) in [
            ("GET", "/", Route::ListBuckets),
            ("GET", "/?x-id=ListBuckets", Route::ListBuckets),
            ("PUT", "/b", Route::CreateBucket),
            ("PUT", "/b/", Route::CreateBucket),
            ("GET", "/b?list-type=2&prefix", Route::ListObjectsV2),
            ("GET", "/b/?prefix=a", Route::ListObjects),
            ("GET", "/b?location", Route::GetBucketSetting),
            ("GET", "/b?uploads=", Route::ListMultipartUploads),
            ("POST", "/b?delete=", Route::DeleteObjects),
            ("PUT", "/b/k?x-id=PutObject", Route::PutObject),
            ("PUT", "/b/k?partNumber=1&uploadId=u", Route::UploadPart),
            ("GET", "/b/k?partNumber=1", Route::GetObject),
            ("HEAD", "/b/k?versionId=null", Route::HeadObject),
            ("POST", "/b/k?uploads", Route::CreateMultipartUpload),
            ("POST", "/b/k?uploadId=u", Route::CompleteMultipartUpload),
            ("PUT", "/b?versioning", Route::PutBucketVersioning),
            ("PUT", "/b/k?tagging", Route::PutObjectTagging),
            ("PUT", "/b?tagging", Route::PutBucketTagging),
            ("POST", "/b?tagging", Route::Unsupported),
            ("DELETE", "/b?acl", Route::Unsupported),
            ("PUT", "/b/k?brand-new-thing", Route::Unsupported),
            ("PUT", "/b/k?brand-new-thing=", Route::Unsupported),
            ("DELETE", "/b?id=1&minio-inventory=", Route::Unsupported),
            ("GET", "/b?default-storage-class=", Route::GetBucketDefaultStorageClass),
            ("PUT", "/b?default-storage-class", Route::PutBucketDefaultStorageClass),
            ("DELETE", "/b?default-storage-class", Route::Unsupported),
            ("GET", "/b/k?annotation&annotation-prefix=", Route::ListObjectAnnotations),
            ("GET", "/b/k?annotation&annotationName=a", Route::Unsupported),
            ("PUT", "/b/k?annotation&annotationName=a", Route::Unsupported),
            ("DELETE", "/b/k?annotation&annotationName=a", Route::Unsupported),
            ("GET", "/?x-id=ListDirectoryBuckets", Route::Unsupported),
            ("GET", "/?max-directory-buckets=1", Route::Unsupported),
            ("GET", "/b/k?part=&partNumber=1&uploadId=u", Route::Unsupported),
            ("GET", "/b?list-type=2&prefix=&continuation-token=", Route::ListObjectsV2),
            ("PUT", "/b/k?x-amz-meta-a=", Route::PutObject),
            ("GET", "/b/k?85641326", Route::GetObject),
            ("GET", "/b/k?torrent", Route::Unsupported),
            ("GET", "/b?85641326", Route::Unsupported),
            ("GET", "/b?acl&policy", Route::Unsupported),
            ("POST", "/b", Route::Unsupported),
            ("POST", "/b/k", Route::NotAllowed),
            ("PATCH", "/b/k", Route::NotAllowed),
            ("DELETE", "/", Route::NotAllowed),
        ] {
            assert_eq!(routed(method, uri), expected, "{method} {uri}");
        }
    }

    #[test]
    fn version_2_urls_sign_every_sub_resource() {
        for name in SUB_RESOURCES {
            assert!(SIGNED_PARAMETERS.contains(&name), "{name}");
        }
    }
}
