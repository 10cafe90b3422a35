//! The policy action that each operation requires, and the ownership, grants and ACLs that allow
//! each action. An *operator grant* gives an account some of the bucket owner's rights.

use crate::s3::operation::Operation;
use quorate_registry::settings::{Permission, Right};

/// The kind of resource to which an action applies. The kind determines whether the bucket owner or
/// the object owner may perform the action by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ActionTarget {
    /// The bucket. The bucket owner is allowed.
    Bucket,
    /// A key, regardless of the object stored under it. The bucket owner is allowed.
    Key,
    /// An object. The bucket owner is allowed, regardless of who owns the object.
    Object,
    /// An object. The object owner is allowed.
    OwnObject,
}

/// The ACL that can allow an action, with the permission that it must grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrantingAcl {
    /// The bucket ACL.
    OfBucket(Permission),
    /// The object ACL.
    OfObject(Permission),
    /// No ACL. Only ownership, an operator grant or a policy can allow the action.
    Neither,
}

macro_rules! actions {
    ($($(#[$doc:meta])* $name:ident $text:literal $target:ident $right:ident $acl:expr;)*) => {
        /// An S3 policy action.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Action {
            $(#[doc = $text] $(#[$doc])* $name,)*
        }

        impl Action {
            /// All actions.
            #[cfg(test)]
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the name of the action in policies, such as `s3:GetObject`.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$name => concat!("s3:", $text),)* }
            }

            /// Returns the kind of resource to which the action applies.
            pub(crate) const fn target(self) -> ActionTarget {
                match self { $(Self::$name => ActionTarget::$target,)* }
            }

            /// Returns the operator-granted right that includes the action.
            pub(crate) const fn right(self) -> Right {
                match self { $(Self::$name => Right::$right,)* }
            }

            /// Returns the ACL that can allow the action.
            pub(crate) const fn granting_acl(self) -> GrantingAcl {
                match self { $(Self::$name => $acl,)* }
            }
        }
    };
}

use GrantingAcl::{Neither, OfBucket, OfObject};

actions! {
    AbortMultipartUpload "AbortMultipartUpload" Key Write OfBucket(Permission::Write);
    BypassGovernanceRetention "BypassGovernanceRetention" Key Owner Neither;
    DeleteBucket "DeleteBucket" Bucket Owner Neither;
    DeleteBucketPolicy "DeleteBucketPolicy" Bucket Owner Neither;
    DeleteBucketWebsite "DeleteBucketWebsite" Bucket Owner Neither;
    DeleteObject "DeleteObject" Key Write OfBucket(Permission::Write);
    DeleteObjectTagging "DeleteObjectTagging" Object Write Neither;
    DeleteObjectVersion "DeleteObjectVersion" Key Write Neither;
    DeleteObjectVersionTagging "DeleteObjectVersionTagging" Object Write Neither;
    GetAccelerateConfiguration "GetAccelerateConfiguration" Bucket Owner Neither;
    GetAnalyticsConfiguration "GetAnalyticsConfiguration" Bucket Owner Neither;
    GetBucketAcl "GetBucketAcl" Bucket Owner OfBucket(Permission::ReadAcp);
    GetBucketCors "GetBucketCORS" Bucket Owner Neither;
    GetBucketDefaultStorageClass "GetBucketDefaultStorageClass" Bucket Owner Neither;
    GetBucketLocation "GetBucketLocation" Bucket Read Neither;
    GetBucketLogging "GetBucketLogging" Bucket Owner Neither;
    GetBucketNotification "GetBucketNotification" Bucket Owner Neither;
    GetBucketObjectLockConfiguration "GetBucketObjectLockConfiguration" Bucket Read Neither;
    GetBucketOwnershipControls "GetBucketOwnershipControls" Bucket Owner Neither;
    GetBucketPolicy "GetBucketPolicy" Bucket Owner Neither;
    GetBucketPolicyStatus "GetBucketPolicyStatus" Bucket Owner Neither;
    GetBucketPublicAccessBlock "GetBucketPublicAccessBlock" Bucket Owner Neither;
    GetBucketRequestPayment "GetBucketRequestPayment" Bucket Owner Neither;
    GetBucketTagging "GetBucketTagging" Bucket Owner Neither;
    GetBucketVersioning "GetBucketVersioning" Bucket Read Neither;
    GetBucketWebsite "GetBucketWebsite" Bucket Owner Neither;
    GetEncryptionConfiguration "GetEncryptionConfiguration" Bucket Owner Neither;
    GetIntelligentTieringConfiguration "GetIntelligentTieringConfiguration" Bucket Owner Neither;
    GetInventoryConfiguration "GetInventoryConfiguration" Bucket Owner Neither;
    GetLifecycleConfiguration "GetLifecycleConfiguration" Bucket Owner Neither;
    GetMetricsConfiguration "GetMetricsConfiguration" Bucket Owner Neither;
    GetObject "GetObject" OwnObject Read OfObject(Permission::Read);
    GetObjectAcl "GetObjectAcl" OwnObject Owner OfObject(Permission::ReadAcp);
    GetObjectAttributes "GetObjectAttributes" OwnObject Read OfObject(Permission::Read);
    GetObjectLegalHold "GetObjectLegalHold" Object Read Neither;
    GetObjectRetention "GetObjectRetention" Object Read Neither;
    GetObjectTagging "GetObjectTagging" Object Read Neither;
    GetObjectVersion "GetObjectVersion" OwnObject Read OfObject(Permission::Read);
    GetObjectVersionAcl "GetObjectVersionAcl" OwnObject Owner OfObject(Permission::ReadAcp);
    GetObjectVersionAttributes "GetObjectVersionAttributes" OwnObject Read OfObject(Permission::Read);
    GetObjectVersionTagging "GetObjectVersionTagging" Object Read Neither;
    GetReplicationConfiguration "GetReplicationConfiguration" Bucket Owner Neither;
    ListBucket "ListBucket" Bucket Read OfBucket(Permission::Read);
    ListBucketMultipartUploads "ListBucketMultipartUploads" Bucket Read OfBucket(Permission::Read);
    ListBucketVersions "ListBucketVersions" Bucket Read OfBucket(Permission::Read);
    ListMultipartUploadParts "ListMultipartUploadParts" Key Write OfBucket(Permission::Write);
    ListObjectAnnotations "ListObjectAnnotations" Object Read Neither;
    ListenBucketNotification "ListenBucketNotification" Bucket Read Neither;
    PutBucketAcl "PutBucketAcl" Bucket Owner OfBucket(Permission::WriteAcp);
    PutBucketCors "PutBucketCORS" Bucket Owner Neither;
    PutBucketDefaultStorageClass "PutBucketDefaultStorageClass" Bucket Owner Neither;
    PutBucketLogging "PutBucketLogging" Bucket Owner Neither;
    PutBucketNotification "PutBucketNotification" Bucket Owner Neither;
    PutBucketObjectLockConfiguration "PutBucketObjectLockConfiguration" Bucket Owner Neither;
    PutBucketOwnershipControls "PutBucketOwnershipControls" Bucket Owner Neither;
    PutBucketPolicy "PutBucketPolicy" Bucket Owner Neither;
    PutBucketPublicAccessBlock "PutBucketPublicAccessBlock" Bucket Owner Neither;
    PutBucketTagging "PutBucketTagging" Bucket Owner Neither;
    PutBucketVersioning "PutBucketVersioning" Bucket Owner Neither;
    PutBucketWebsite "PutBucketWebsite" Bucket Owner Neither;
    PutEncryptionConfiguration "PutEncryptionConfiguration" Bucket Owner Neither;
    PutLifecycleConfiguration "PutLifecycleConfiguration" Bucket Owner Neither;
    PutObject "PutObject" Key Write OfBucket(Permission::Write);
    PutObjectAcl "PutObjectAcl" OwnObject Owner OfObject(Permission::WriteAcp);
    PutObjectLegalHold "PutObjectLegalHold" Object Owner Neither;
    PutObjectRetention "PutObjectRetention" Object Owner Neither;
    PutObjectTagging "PutObjectTagging" Object Write Neither;
    PutObjectVersionAcl "PutObjectVersionAcl" OwnObject Owner OfObject(Permission::WriteAcp);
    PutObjectVersionTagging "PutObjectVersionTagging" Object Write Neither;
    PutReplicationConfiguration "PutReplicationConfiguration" Bucket Owner Neither;
    ReplicateDelete "ReplicateDelete" Key Write Neither;
    ReplicateObject "ReplicateObject" Key Write Neither;
    ReplicateTags "ReplicateTags" Key Write Neither;
    RestoreObject "RestoreObject" Object Read Neither;
    /// Sets the tags of a new object. An ACL that allows writing the object also allows tagging it.
    TagNewObject "PutObjectTagging" Key Write OfBucket(Permission::Write);
    /// Sets the retention of a new object.
    RetainNewObject "PutObjectRetention" Key Owner Neither;
    /// Sets the legal hold of a new object.
    HoldNewObject "PutObjectLegalHold" Key Owner Neither;
    /// Sets the ACL of a new object. An ACL that allows writing the object also allows sharing it.
    ShareNewObject "PutObjectAcl" Key Owner OfBucket(Permission::Write);
}

impl Action {
    /// Returns whether the decision depends on the object, which must then be read first.
    pub(crate) fn needs_object(self) -> bool {
        matches!(self.target(), ActionTarget::Object | ActionTarget::OwnObject)
    }

    /// Returns whether the action concerns bucket settings, of which every node has a local copy.
    pub(crate) fn is_settings_action(self) -> bool {
        let lists = matches!(
            self,
            Self::ListBucket | Self::ListBucketVersions | Self::ListBucketMultipartUploads
        );
        self.target() == ActionTarget::Bucket && !lists
    }

    /// Returns whether the action manages the bucket policy. The owner may always do so, because a
    /// policy could otherwise lock the owner out permanently. Other callers may never manage the
    /// policy, because they could grant themselves every permission.
    pub(crate) fn manages_policy(self) -> bool {
        matches!(self, Self::GetBucketPolicy | Self::PutBucketPolicy | Self::DeleteBucketPolicy)
    }

    /// Returns whether the action changes who else has access. A policy cannot allow it to another
    /// account, whose access would then outlast that policy. For a bucket ACL, its grantees decide.
    pub(crate) const fn governs_access(self) -> bool {
        matches!(self, Self::PutBucketOwnershipControls | Self::PutBucketPublicAccessBlock)
    }

    /// Returns the equivalent action for a request that specifies a version.
    pub(crate) const fn for_version(self) -> Self {
        match self {
            Self::DeleteObject => Self::DeleteObjectVersion,
            Self::DeleteObjectTagging => Self::DeleteObjectVersionTagging,
            Self::GetObject => Self::GetObjectVersion,
            Self::GetObjectAcl => Self::GetObjectVersionAcl,
            Self::GetObjectAttributes => Self::GetObjectVersionAttributes,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            Self::PutObjectAcl => Self::PutObjectVersionAcl,
            Self::PutObjectTagging => Self::PutObjectVersionTagging,
            other => other,
        }
    }

    /// Returns the action on current objects that includes this action in MinIO's dialect.
    pub(super) const fn without_version(self) -> Option<Self> {
        Some(match self {
            Self::DeleteObjectVersion => Self::DeleteObject,
            Self::DeleteObjectVersionTagging => Self::DeleteObjectTagging,
            Self::GetObjectVersion => Self::GetObject,
            Self::GetObjectVersionTagging => Self::GetObjectTagging,
            Self::ListBucketVersions => Self::ListBucket,
            Self::PutObjectVersionTagging => Self::PutObjectTagging,
            _ => return None,
        })
    }

    /// Returns another action whose permission includes this one. Permission to write an object
    /// includes managing its multipart upload.
    pub(crate) fn implied_by(self) -> Option<Self> {
        let of_upload = matches!(self, Self::AbortMultipartUpload | Self::ListMultipartUploadParts);
        of_upload.then_some(Self::PutObject)
    }
}

/// The authorization that an operation requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// No permission on a bucket. The operation concerns only the caller's own account.
    Nothing,
    /// Any valid signature. The operation concerns only the caller's own account.
    Signature,
    /// Permission for this action.
    Permission(Action),
    /// Permission for this action on each key in the request document.
    PermissionOnKeys(Action),
}

/// Returns the authorization that `operation` requires. The match is exhaustive, so a new operation
/// does not compile until it is listed here.
#[expect(clippy::too_many_lines, reason = "the function is a table with one arm per operation")]
pub(crate) fn requirement(operation: &Operation) -> Requirement {
    Requirement::Permission(match operation {
        Operation::ListBuckets(_) => return Requirement::Nothing,
        Operation::CreateBucket(_) => return Requirement::Signature,
        Operation::DeleteObjects(_) => return Requirement::PermissionOnKeys(Action::DeleteObject),
        Operation::ListenNotification(_) => return Requirement::Signature,
        Operation::ListenBucketNotification(_) => Action::ListenBucketNotification,
        Operation::HeadBucket(_) => Action::ListBucket,
        Operation::ListObjects(_) | Operation::ListObjectsV2(_) => Action::ListBucket,
        Operation::DeleteBucket(_) => Action::DeleteBucket,
        Operation::GetBucketSetting(setting) => setting.action(),
        Operation::GetBucketReplication(_) => Action::GetReplicationConfiguration,
        Operation::PutBucketReplication(_) | Operation::DeleteBucketReplication(_) => {
            Action::PutReplicationConfiguration
        }
        Operation::GetBucketAcl(_) => Action::GetBucketAcl,
        Operation::PutBucketAcl(_) => Action::PutBucketAcl,
        Operation::GetBucketCors(_) => Action::GetBucketCors,
        Operation::PutBucketCors(_) | Operation::DeleteBucketCors(_) => Action::PutBucketCors,
        Operation::GetBucketWebsite(_) => Action::GetBucketWebsite,
        Operation::PutBucketWebsite(_) => Action::PutBucketWebsite,
        Operation::DeleteBucketWebsite(_) => Action::DeleteBucketWebsite,
        Operation::GetBucketTagging(_) => Action::GetBucketTagging,
        Operation::PutBucketTagging(_) | Operation::DeleteBucketTagging(_) => {
            Action::PutBucketTagging
        }
        Operation::GetBucketPolicy(_) => Action::GetBucketPolicy,
        Operation::PutBucketPolicy(_) => Action::PutBucketPolicy,
        Operation::DeleteBucketPolicy(_) => Action::DeleteBucketPolicy,
        Operation::GetBucketPolicyStatus(_) => Action::GetBucketPolicyStatus,
        Operation::GetPublicAccessBlock(_) => Action::GetBucketPublicAccessBlock,
        Operation::PutPublicAccessBlock(_) | Operation::DeletePublicAccessBlock(_) => {
            Action::PutBucketPublicAccessBlock
        }
        Operation::GetBucketEncryption(_) => Action::GetEncryptionConfiguration,
        Operation::PutBucketEncryption(_) | Operation::DeleteBucketEncryption(_) => {
            Action::PutEncryptionConfiguration
        }
        Operation::GetBucketOwnershipControls(_) => Action::GetBucketOwnershipControls,
        Operation::PutBucketOwnershipControls(_) | Operation::DeleteBucketOwnershipControls(_) => {
            Action::PutBucketOwnershipControls
        }
        Operation::GetBucketNotificationConfiguration(_) => Action::GetBucketNotification,
        Operation::PutBucketNotificationConfiguration(_) => Action::PutBucketNotification,
        Operation::GetBucketDefaultStorageClass(_) => Action::GetBucketDefaultStorageClass,
        Operation::PutBucketDefaultStorageClass(_) => Action::PutBucketDefaultStorageClass,
        Operation::GetBucketLogging(_) => Action::GetBucketLogging,
        Operation::PutBucketLogging(_) => Action::PutBucketLogging,
        Operation::GetBucketVersioning(_) => Action::GetBucketVersioning,
        Operation::PutBucketVersioning(_) => Action::PutBucketVersioning,
        Operation::GetObjectLockConfiguration(_) => Action::GetBucketObjectLockConfiguration,
        Operation::PutObjectLockConfiguration(_) => Action::PutBucketObjectLockConfiguration,
        Operation::GetBucketLifecycleConfiguration(_) => Action::GetLifecycleConfiguration,
        Operation::PutBucketLifecycleConfiguration(_) | Operation::DeleteBucketLifecycle(_) => {
            Action::PutLifecycleConfiguration
        }
        Operation::ListObjectVersions(_) => Action::ListBucketVersions,
        Operation::ListMultipartUploads(_) => Action::ListBucketMultipartUploads,
        Operation::PutObject(_)
        | Operation::CopyObject(_)
        | Operation::CreateMultipartUpload(_)
        | Operation::UploadPart(_)
        | Operation::UploadPartCopy(_)
        | Operation::CompleteMultipartUpload(_) => Action::PutObject,
        Operation::GetObject(_) | Operation::HeadObject(_) => Action::GetObject,
        Operation::DeleteObject(_) => Action::DeleteObject,
        Operation::GetObjectAttributes(_) => Action::GetObjectAttributes,
        Operation::GetObjectAcl(_) => Action::GetObjectAcl,
        Operation::PutObjectAcl(_) => Action::PutObjectAcl,
        Operation::ListObjectAnnotations(_) => Action::ListObjectAnnotations,
        Operation::GetObjectTagging(_) => Action::GetObjectTagging,
        Operation::PutObjectTagging(_) => Action::PutObjectTagging,
        Operation::DeleteObjectTagging(_) => Action::DeleteObjectTagging,
        Operation::GetObjectRetention(_) => Action::GetObjectRetention,
        Operation::PutObjectRetention(_) => Action::PutObjectRetention,
        Operation::GetObjectLegalHold(_) => Action::GetObjectLegalHold,
        Operation::PutObjectLegalHold(_) => Action::PutObjectLegalHold,
        Operation::ReplicateObject(request) => request.action(),
        Operation::RestoreObject(_) => Action::RestoreObject,
        Operation::ListParts(_) => Action::ListMultipartUploadParts,
        Operation::AbortMultipartUpload(_) => Action::AbortMultipartUpload,
    })
}

#[cfg(test)]
mod tests {
    use super::Action;
    use quorate_registry::settings::policy::Policy;

    #[test]
    fn every_action_is_valid_in_a_policy() {
        for action in Action::ALL {
            let text = format!(
                r#"{{"Statement": {{"Effect": "Deny", "Principal": "*", "Action": "{}",
                "Resource": "*"}}}}"#,
                action.name()
            );
            assert!(Policy::parse(&text, "bucket").is_ok(), "{}", action.name());
        }
    }
}
