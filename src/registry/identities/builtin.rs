//! The managed policies that every account has. They carry the names that AWS and MinIO use.

use std::sync::{Arc, LazyLock};

use serde_json::json;

use crate::settings::policy::IdentityPolicy;
use quorate_base::env::UnixMillis;

use super::account::{ManagedPolicy, PolicyVersion, TagMap};

/// The prefix of the ARN of a built-in policy.
pub(super) const ARN_PREFIX: &str = "arn:aws:iam::aws:policy/";

/// The name, the description and the allowed actions of each built-in policy.
const DEFINITIONS: [(&str, &str, &[&str]); 11] = [
    ("AdministratorAccess", "Allows every action in the account.", &["*"]),
    ("AmazonS3FullAccess", "Allows every S3 action.", &["s3:*"]),
    ("AmazonS3ReadOnlyAccess", "Allows reading and listing with S3.", &["s3:Get*", "s3:List*"]),
    ("consoleAdmin", "Allows every action in the account.", &["*"]),
    ("IAMFullAccess", "Allows every IAM action.", &["iam:*"]),
    ("IAMReadOnlyAccess", "Allows reading and listing identities.", &["iam:Get*", "iam:List*"]),
    ("KeyValueFullAccess", "Allows every action of the key-value API.", &["kv:*"]),
    (
        "KeyValueReadOnlyAccess",
        "Allows reading and listing values.",
        &["kv:GetValue", "kv:ListKeys", "kv:ScanValues"],
    ),
    (
        "readonly",
        "Allows reading objects, but not listing.",
        &["s3:GetBucketLocation", "s3:GetObject"],
    ),
    ("readwrite", "Allows every S3 action.", &["s3:*"]),
    ("writeonly", "Allows uploading objects.", &["s3:PutObject"]),
];

static POLICIES: LazyLock<Vec<Arc<ManagedPolicy>>> = LazyLock::new(|| {
    let build = |(name, description, actions): (&str, &str, &[&str])| {
        let statement = json!({"Effect": "Allow", "Action": actions, "Resource": ["*"]});
        let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        let (created, document) = (UnixMillis(0), IdentityPolicy::from_valid(text));
        Arc::new(ManagedPolicy {
            id: format!("ANPA{:X<17}", name.to_ascii_uppercase()),
            name: name.to_owned(),
            path: "/".to_owned(),
            description: description.to_owned(),
            created,
            tags: TagMap::new(),
            versions: vec![PolicyVersion { number: 1, created, document }],
            default_version: 1,
            last_version: 1,
            is_builtin: true,
        })
    };
    DEFINITIONS.into_iter().map(build).collect()
});

/// Returns the built-in policies, ordered by lowercase name.
#[must_use]
pub fn builtin_policies() -> &'static [Arc<ManagedPolicy>] {
    &POLICIES
}

pub(super) fn find(name: &str) -> Option<&'static Arc<ManagedPolicy>> {
    POLICIES.iter().find(|policy| policy.name.eq_ignore_ascii_case(name))
}

/// Returns whether `document` is that of a built-in policy with one of MinIO's names. Such a policy is
/// in AWS's dialect, because MinIO's would widen the rights of its existing holders.
pub(super) fn has_minio_name(document: &IdentityPolicy) -> bool {
    let named = ["consoleAdmin", "readonly", "readwrite", "writeonly"].into_iter().filter_map(find);
    named.flat_map(|policy| &policy.versions).any(|it| it.document.is_clone_of(document))
}
