//! The names of the actions that policies may list.

use super::pattern::Pattern;

/// Actions that a bucket policy may name, without the `s3:` prefix (AWS service authorization
/// reference). The list includes actions that this release does not implement. Requests for
/// unimplemented actions are rejected regardless of the policy.
const ACTIONS: [&str; 83] = [
    "AbortMultipartUpload",
    "BypassGovernanceRetention",
    "CreateBucket",
    "DeleteBucket",
    "DeleteBucketPolicy",
    "DeleteBucketWebsite",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjectVersion",
    "DeleteObjectVersionTagging",
    "GetAccelerateConfiguration",
    "GetAnalyticsConfiguration",
    "GetBucketAcl",
    "GetBucketCORS",
    "GetBucketDefaultStorageClass",
    "GetBucketLocation",
    "GetBucketLogging",
    "GetBucketNotification",
    "GetBucketObjectLockConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketPublicAccessBlock",
    "GetBucketRequestPayment",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetBucketWebsite",
    "GetEncryptionConfiguration",
    "GetIntelligentTieringConfiguration",
    "GetInventoryConfiguration",
    "GetLifecycleConfiguration",
    "GetMetricsConfiguration",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectTorrent",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAttributes",
    "GetObjectVersionTagging",
    "GetObjectVersionTorrent",
    "GetReplicationConfiguration",
    "ListBucket",
    "ListBucketMultipartUploads",
    "ListBucketVersions",
    "ListenBucketNotification",
    "ListMultipartUploadParts",
    "ListObjectAnnotations",
    "PutAccelerateConfiguration",
    "PutAnalyticsConfiguration",
    "PutBucketAcl",
    "PutBucketCORS",
    "PutBucketDefaultStorageClass",
    "PutBucketLogging",
    "PutBucketNotification",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketPublicAccessBlock",
    "PutBucketRequestPayment",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutBucketWebsite",
    "PutEncryptionConfiguration",
    "PutIntelligentTieringConfiguration",
    "PutInventoryConfiguration",
    "PutLifecycleConfiguration",
    "PutMetricsConfiguration",
    "PutObject",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionTagging",
    "PutReplicationConfiguration",
    "ReplicateDelete",
    "ReplicateObject",
    "ReplicateTags",
    "RestoreObject",
];

/// Returns all action names with their `s3:` prefix, in lowercase because actions are
/// case-insensitive.
pub(super) fn all_actions() -> impl Iterator<Item = String> {
    ACTIONS.into_iter().map(qualify)
}

fn qualify(name: &str) -> String {
    format!("s3:{}", name.to_ascii_lowercase())
}

/// Further actions of the services `s3` and `kv` that an identity policy may deny. The cluster either
/// enforces such a denial or never performs the action.
const IDENTITY_ACTIONS: [&str; 17] = [
    "kv:deletevalue",
    "kv:getvalue",
    "kv:listkeys",
    "kv:putvalue",
    "kv:scanvalues",
    "s3:deletebucketcors",
    "s3:forcedeletebucket",
    "s3:getobjectversionforreplication",
    "s3:listallmybuckets",
    "s3:listenbucketnotification",
    "s3:listennotification",
    "s3:objectowneroverridetobucketowner",
    "s3:putobjectfanout",
    "s3:replicatedelete",
    "s3:replicateobject",
    "s3:replicatetags",
    "s3:resetbucketreplicationstate",
];

/// The services whose actions the cluster authorizes.
const SERVICES: [&str; 4] = ["iam:", "kv:", "s3:", "sts:"];

/// Services of AWS or MinIO whose functions the cluster has, but does not authorize by their actions.
const UNENFORCED_SERVICES: [&str; 2] = ["admin:", "kms:"];

/// Returns whether a lowercase pattern can match an action that the cluster authorizes.
pub(super) fn is_of_own_service(pattern: &Pattern) -> bool {
    SERVICES.iter().any(|service| pattern.may_match_prefix(service))
}

/// Returns whether a denial of the lowercase action `text` would silently have no effect, because
/// the action is misspelt or is not enforced.
pub(super) fn is_unenforced(text: &str, pattern: &Pattern) -> bool {
    if text.starts_with("s3:") || text.starts_with("kv:") {
        let mut known = all_actions().chain(IDENTITY_ACTIONS.map(str::to_owned));
        return !known.any(|action| pattern.may_match(&action));
    }
    UNENFORCED_SERVICES.iter().any(|service| text.starts_with(service))
}
