//! MinIO's actions, and their relation to the actions of AWS by which the cluster describes requests.

use std::collections::BTreeSet;

use super::pattern::{Pattern, Variables, Wildcards};
use super::statement::Effect;

/// The S3 actions that MinIO accepts in a policy. MinIO compares them case-sensitively.
const S3_ACTIONS: [&str; 59] = [
    "s3:AbortMultipartUpload",
    "s3:BypassGovernanceRetention",
    "s3:CreateBucket",
    "s3:DeleteBucket",
    "s3:DeleteBucketCors",
    "s3:DeleteBucketPolicy",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:DeleteObjectVersion",
    "s3:DeleteObjectVersionTagging",
    "s3:ForceDeleteBucket",
    "s3:GetBucketCors",
    "s3:GetBucketLocation",
    "s3:GetBucketNotification",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketPolicy",
    "s3:GetBucketPolicyStatus",
    "s3:GetBucketTagging",
    "s3:GetBucketVersioning",
    "s3:GetEncryptionConfiguration",
    "s3:GetLifecycleConfiguration",
    "s3:GetObject",
    "s3:GetObjectAttributes",
    "s3:GetObjectLegalHold",
    "s3:GetObjectRetention",
    "s3:GetObjectTagging",
    "s3:GetObjectVersion",
    "s3:GetObjectVersionAttributes",
    "s3:GetObjectVersionForReplication",
    "s3:GetObjectVersionTagging",
    "s3:GetReplicationConfiguration",
    "s3:HeadBucket",
    "s3:ListAllMyBuckets",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListBucketVersions",
    "s3:ListMultipartUploadParts",
    "s3:ListenBucketNotification",
    "s3:ListenNotification",
    "s3:PutBucketCors",
    "s3:PutBucketNotification",
    "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketPolicy",
    "s3:PutBucketTagging",
    "s3:PutBucketVersioning",
    "s3:PutEncryptionConfiguration",
    "s3:PutLifecycleConfiguration",
    "s3:PutObject",
    "s3:PutObjectFanOut",
    "s3:PutObjectLegalHold",
    "s3:PutObjectRetention",
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
    "s3:PutReplicationConfiguration",
    "s3:ReplicateDelete",
    "s3:ReplicateObject",
    "s3:ReplicateTags",
    "s3:ResetBucketReplicationState",
    "s3:RestoreObject",
];

/// The actions of AWS for which MinIO checks another action. MinIO shares a bucket only through its
/// policy, so every other way to share it counts as a change to that policy.
const SUBSTITUTES: [(&str, &str); 23] = [
    ("s3:DeleteBucketWebsite", "s3:PutBucketPolicy"),
    ("s3:DeleteObjectVersion", "s3:DeleteObject"),
    ("s3:DeleteObjectVersionTagging", "s3:DeleteObjectTagging"),
    ("s3:GetAccelerateConfiguration", "s3:GetBucketPolicy"),
    ("s3:GetBucketAcl", "s3:GetBucketPolicy"),
    ("s3:GetBucketCORS", "s3:GetBucketCors"),
    ("s3:GetBucketLogging", "s3:GetBucketPolicy"),
    ("s3:GetBucketRequestPayment", "s3:GetBucketPolicy"),
    ("s3:GetBucketWebsite", "s3:GetBucketPolicy"),
    ("s3:GetObjectAcl", "s3:GetBucketPolicy"),
    ("s3:GetObjectVersion", "s3:GetObject"),
    ("s3:GetObjectVersionAcl", "s3:GetBucketPolicy"),
    ("s3:GetObjectVersionTagging", "s3:GetObjectTagging"),
    ("s3:ListBucketVersions", "s3:ListBucket"),
    ("s3:PutBucketAcl", "s3:PutBucketPolicy"),
    ("s3:PutBucketCORS", "s3:PutBucketCors"),
    ("s3:PutBucketLogging", "s3:PutBucketPolicy"),
    ("s3:PutBucketOwnershipControls", "s3:PutBucketPolicy"),
    ("s3:PutBucketPublicAccessBlock", "s3:PutBucketPolicy"),
    ("s3:PutBucketWebsite", "s3:PutBucketPolicy"),
    ("s3:PutObjectAcl", "s3:PutBucketPolicy"),
    ("s3:PutObjectVersionAcl", "s3:PutBucketPolicy"),
    ("s3:PutObjectVersionTagging", "s3:PutObjectTagging"),
];

const POLICY_ATTACHMENT: &[&str] =
    &["AttachGroupPolicy", "AttachUserPolicy", "DetachGroupPolicy", "DetachUserPolicy"];
const GROUP_MEMBERSHIP: &[&str] =
    &["AddUserToGroup", "CreateGroup", "DeleteGroup", "RemoveUserFromGroup"];

/// MinIO's actions and the corresponding IAM actions, both without their service prefix.
const EQUIVALENTS: [(&str, &[&str]); 23] = [
    ("AddUserToGroup", GROUP_MEMBERSHIP),
    ("AttachUserOrGroupPolicy", POLICY_ATTACHMENT),
    ("CreatePolicy", &["CreatePolicy", "CreatePolicyVersion"]),
    ("CreateServiceAccount", &["CreateAccessKey"]),
    ("CreateUser", &["CreateUser"]),
    ("DataUsageInfo", &["GetDataUsage"]),
    ("DeletePolicy", &["DeletePolicy"]),
    ("DeleteUser", &["DeleteUser"]),
    ("EnableGroup", &["SetGroupStatus"]),
    ("EnableUser", &["SetUserStatus"]),
    ("GetBucketQuota", &["GetBucketQuota"]),
    ("GetGroup", &["GetGroup"]),
    ("GetPolicy", &["GetPolicy", "GetPolicyVersion"]),
    ("GetUser", &["GetUser"]),
    ("ListGroups", &["ListGroups"]),
    ("ListServiceAccounts", &["ListAccessKeys"]),
    ("ListUserPolicies", &["ListEntitiesForPolicy", "ListPolicies"]),
    ("ListUsers", &["ListUsers"]),
    ("RemoveServiceAccount", &["DeleteAccessKey"]),
    ("ServerInfo", &["GetAccountSummary"]),
    ("SetBucketQuota", &["SetBucketQuota"]),
    ("UpdatePolicyAssociation", POLICY_ATTACHMENT),
    ("UpdateServiceAccount", &["UpdateAccessKey"]),
];

/// Further IAM actions that an operation needs. An Allow of MinIO's action permits them, but a Deny
/// does not deny them, because other operations need them too.
const PREREQUISITES: [(&str, &[&str]); 2] =
    [("CreateUser", &["CreateAccessKey"]), ("ListUserPolicies", &["GetPolicyVersion"])];

const OTHER_GRANTS: &[&str] =
    &["AttachRolePolicy", "PutGroupPolicy", "PutRolePolicy", "PutUserPolicy"];

/// Further IAM actions that a Deny of MinIO's action denies, because they achieve the same. An Allow
/// does not permit them.
const ALTERNATIVES: [(&str, &[&str]); 7] = [
    ("AttachUserOrGroupPolicy", OTHER_GRANTS),
    (
        "CreatePolicy",
        &["PutGroupPolicy", "PutRolePolicy", "PutUserPolicy", "SetDefaultPolicyVersion"],
    ),
    ("CreateUser", &["CreateRole"]),
    ("DisableGroup", &["SetGroupStatus"]),
    ("DisableUser", &["SetUserStatus"]),
    ("RemoveUserFromGroup", &["DeleteGroup", "RemoveUserFromGroup"]),
    ("UpdatePolicyAssociation", OTHER_GRANTS),
];

/// Returns the action that MinIO checks where AWS checks `action`.
pub(crate) fn minio_action(action: &str) -> &str {
    if action == "iam:CreateAccessKey" {
        return "admin:CreateServiceAccount";
    }
    SUBSTITUTES.iter().find(|(aws, _)| *aws == action).map_or(action, |(_, minio)| *minio)
}

/// Returns the further actions of AWS that an action of a bucket policy covers in MinIO, which does not
/// distinguish requests for versions.
#[must_use]
pub fn implied_in_minio(action: &str) -> Vec<&'static str> {
    if action == "s3:GetObjectVersion" {
        return vec!["s3:GetObject"];
    }
    let pattern = Pattern::parse(action, Wildcards::Enabled, Variables::Disabled);
    let is_implied = |(aws, minio): &&(&str, &str)| {
        aws.contains("Version")
            && !aws.ends_with("Acl")
            && pattern.as_ref().is_ok_and(|it| it.may_match(minio) && !it.may_match(aws))
    };
    SUBSTITUTES.iter().filter(is_implied).map(|it| it.0).collect()
}

/// Returns whether a pattern matches an S3 action of MinIO.
pub(super) fn is_native(pattern: &Pattern) -> bool {
    S3_ACTIONS.iter().any(|action| pattern.may_match(action))
}

/// Returns whether the action `text` belongs to MinIO's admin API.
pub(super) fn is_admin(text: &str) -> bool {
    text.to_ascii_lowercase().starts_with("admin:")
}

/// Returns the IAM actions that receive `effect` if a lowercase pattern of `admin:` actions does.
pub(super) fn iam_actions(pattern: &Pattern, effect: Effect) -> BTreeSet<String> {
    let further: &[(&str, &[&str])] = match effect {
        Effect::Allow => &PREREQUISITES,
        Effect::Deny if pattern.may_match("admin:") => return BTreeSet::from(["iam:*".to_owned()]),
        Effect::Deny => &ALTERNATIVES,
    };
    let mut actions = BTreeSet::new();
    for (name, equivalents) in EQUIVALENTS.iter().chain(further) {
        if pattern.may_match(&format!("admin:{}", name.to_ascii_lowercase())) {
            actions.extend(equivalents.iter().map(|action| format!("iam:{action}")));
        }
    }
    actions
}
