//! The policies that the shorthands `public` and `buckets` stand for, and the canonical form of a
//! policy document.
//!
//! A stored policy is recognized as a shorthand by its text, so a change to these statements makes
//! existing policies look as if an operator had edited them.

use serde_json::{Value, json};

use quorate_registry::settings::policy::{IdentityPolicy, S3_ARN_PREFIX};

use super::input::{Input, Parsed};

/// The access that a bucket gives to anonymous clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicAccess {
    /// Downloads.
    Download,
    /// Downloads and listings.
    List,
    /// Uploads.
    Upload,
    /// Downloads, listings, uploads and deletions.
    All,
}

impl PublicAccess {
    pub(super) const ALL: [Self; 4] = [Self::Download, Self::List, Self::Upload, Self::All];

    /// Returns the name in a setup file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Download => "download",
            Self::List => "list",
            Self::Upload => "upload",
            Self::All => "all",
        }
    }

    /// Returns whether anonymous clients may write. The bucket must then own their objects, because
    /// no account could otherwise read them.
    #[must_use]
    pub const fn writes(self) -> bool {
        matches!(self, Self::Upload | Self::All)
    }

    pub(super) fn read(input: &Input<'_>) -> Parsed<Option<Self>> {
        match input.value {
            Value::Bool(flag) => Ok(flag.then_some(Self::Download)),
            value => {
                Self::ALL.into_iter().find(|it| value == it.name()).map(Some).ok_or_else(|| {
                    input.problem("expected \"download\", \"list\", \"upload\", \"all\" or false")
                })
            }
        }
    }

    /// Returns the bucket policy that grants this access.
    #[must_use]
    pub fn policy(self, bucket: &str) -> String {
        let (get, put, abort) = ("s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload");
        let on_objects = match self {
            Self::Download | Self::List => vec![get],
            Self::Upload => vec![put, abort],
            Self::All => vec![get, put, abort, "s3:ListMultipartUploadParts", "s3:DeleteObject"],
        };
        let allow = |actions: Vec<&str>, suffix: &str| {
            let resource = [format!("{S3_ARN_PREFIX}{bucket}{suffix}")];
            json!({ "Action": actions, "Effect": "Allow", "Principal": "*", "Resource": resource })
        };
        let mut statements = vec![allow(on_objects, "/*")];
        if matches!(self, Self::List | Self::All) {
            statements.push(allow(vec!["s3:ListBucket"], ""));
        }
        json!({ "Statement": statements, "Version": "2012-10-17" }).to_string()
    }
}

/// The values in a user's or a group's table `buckets`.
pub(super) const ACCESS_LEVELS: [&str; 3] = ["read", "write", "readwrite"];

const READ_ACTIONS: [&str; 7] = [
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:GetBucketVersioning",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketTagging",
    "s3:GetBucketAcl",
    "s3:GetObject*",
];

const WRITE_ACTIONS: [&str; 4] = [
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
];

/// The further actions of `readwrite`. Many applications try to create their bucket when they start.
/// Deleting versions is excluded, so that versioning protects against a leaked key.
const READWRITE_ACTIONS: [&str; 4] = [
    "s3:CreateBucket",
    "s3:ListBucketMultipartUploads",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
];

/// Returns the name of the inline policy that grants an access level.
pub(super) fn access_policy_name(level: &str) -> String {
    format!("buckets-{level}")
}

/// Returns the identity policy that grants an access level on `buckets`.
pub(super) fn access_policy(level: &str, buckets: &[&str]) -> String {
    let mut actions = vec!["s3:GetBucketLocation"];
    actions.extend(READ_ACTIONS.iter().filter(|_| level != "write"));
    actions.extend(WRITE_ACTIONS.iter().filter(|_| level != "read"));
    actions.extend(READWRITE_ACTIONS.iter().filter(|_| level == "readwrite"));
    let arns = |name: &&str| ["", "/*"].map(|suffix| format!("{S3_ARN_PREFIX}{name}{suffix}"));
    let resources: Vec<String> = buckets.iter().flat_map(arns).collect();
    let statement = json!({ "Action": actions, "Effect": "Allow", "Resource": resources });
    json!({ "Statement": [statement], "Version": "2012-10-17" }).to_string()
}

/// Returns the access level and the buckets of an inline policy, if [`access_policy`] wrote it.
pub(super) fn granted_access(name: &str, text: &str) -> Option<(&'static str, Vec<String>)> {
    let level = ACCESS_LEVELS.into_iter().find(|level| access_policy_name(level) == name)?;
    let document: Value = serde_json::from_str(text).ok()?;
    let resources = document["Statement"][0]["Resource"].as_array()?.iter().step_by(2);
    let buckets: Vec<&str> =
        resources.filter_map(|it| it.as_str()?.strip_prefix(S3_ARN_PREFIX)).collect();
    let is_generated = access_policy(level, &buckets) == compact(text);
    is_generated.then(|| (level, buckets.into_iter().map(str::to_owned).collect()))
}

/// Returns a policy's JSON without insignificant white space, and with sorted keys.
pub(super) fn compact(text: &str) -> String {
    let parsed = serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}'));
    parsed.map_or_else(|_| text.to_owned(), |document| document.to_string())
}

/// Returns the text of a policy, which a file gives as JSON in a string, or as a table.
pub(super) fn policy_text(input: &Input<'_>) -> Parsed<String> {
    match input.value.get("Statement") {
        Some(_) => Ok(input.value.to_string()),
        None => {
            let text = input.required()?;
            name_instead_of_policy(text)
                .map_or_else(|| Ok(text.to_owned()), |it| Err(input.problem(it)))
        }
    }
}

/// Returns the remedy if `text` names a policy instead of being one.
fn name_instead_of_policy(text: &str) -> Option<String> {
    let remedy = match text.trim().to_ascii_lowercase().as_str() {
        name if name.contains('{') => return None,
        name @ ("download" | "list" | "upload" | "all") => {
            format!("for anonymous access to a bucket, write public = \"{name}\"")
        }
        "public" | "public-read" | "public-read-write" | "private" | "none" => {
            "for anonymous access to a bucket, set 'public' to \"download\", \"all\" or false"
                .into()
        }
        name if name.contains(['/', '.']) => "to read a file, write { file = \"PATH\" }".into(),
        _ => "to attach a policy by its name, list it in the 'policies' of a user or group".into(),
    };
    Some(format!("expected a policy document in JSON; {remedy}"))
}

/// Parses an identity policy. The table `{ dialect = "minio", text = … }` selects MinIO's rules.
pub(super) fn identity_policy(input: &Input<'_>) -> Parsed<IdentityPolicy> {
    let dialect = input.get("dialect");
    if dialect.is_absent() {
        let text = policy_text(input)?;
        return IdentityPolicy::parse(&text).map_err(|error| {
            match IdentityPolicy::parse_minio(&text) {
            Ok(_) => input.problem(format!(
                "{error}; for a policy from MinIO, write {{ file = \"PATH\", dialect = \"minio\" }}"
            )),
            Err(_) => input.problem(error),
        }
        });
    }
    input.only(&["dialect", "text"])?;
    if dialect.value != "minio" {
        return Err(dialect.problem("expected \"minio\"; omit the dialect for a policy of AWS"));
    }
    IdentityPolicy::parse_minio(&policy_text(&input.get("text"))?).map_err(|it| input.problem(it))
}

/// Returns the canonical value of an identity policy.
pub(super) fn identity_policy_value(policy: &IdentityPolicy) -> Value {
    match policy.is_minio() {
        true => json!({ "dialect": "minio", "text": compact(policy.text()) }),
        false => compact(policy.text()).into(),
    }
}
