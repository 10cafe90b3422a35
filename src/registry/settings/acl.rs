//! Access control lists (ACLs), which grant other accounts access to a bucket or object.

use serde::{Deserialize, Serialize};

use crate::records::OwnerId;

/// Recipient of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// One account.
    #[serde(rename = "u")]
    User(OwnerId),
    /// All callers, including anonymous ones (`AllUsers`).
    #[serde(rename = "e")]
    Everybody,
    /// Every caller that signs with a credential of this cluster (`AuthenticatedUsers`).
    #[serde(rename = "s")]
    AnybodySigned,
}

/// Set of operations that a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// Allows listing a bucket or reading an object.
    #[serde(rename = "r")]
    Read,
    /// Allows writing and deleting objects in a bucket.
    #[serde(rename = "w")]
    Write,
    /// Allows reading the ACL.
    #[serde(rename = "ra")]
    ReadAcp,
    /// Allows replacing the ACL.
    #[serde(rename = "wa")]
    WriteAcp,
    /// Allows all of the above.
    #[serde(rename = "f")]
    FullControl,
}

/// One entry of an ACL.
pub type Grant = (Grantee, Permission);

/// Access control list. The owner of the resource needs no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Acl(pub Vec<Grant>);

/// Treatment of grants to groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupGrants {
    /// Grants to groups apply.
    Heeded,
    /// Grants to groups are ignored (`IgnorePublicAcls`).
    Ignored,
}

/// Predefined S3 ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CannedAcl {
    /// `private`
    Private,
    /// `public-read`
    PublicRead,
    /// `public-read-write`
    PublicReadWrite,
    /// `authenticated-read`
    AuthenticatedRead,
    /// `bucket-owner-read`
    BucketOwnerRead,
    /// `bucket-owner-full-control`
    BucketOwnerFullControl,
}

impl CannedAcl {
    /// All canned ACLs with their names.
    pub const ALL: [(&'static str, Self); 6] = [
        ("private", Self::Private),
        ("public-read", Self::PublicRead),
        ("public-read-write", Self::PublicReadWrite),
        ("authenticated-read", Self::AuthenticatedRead),
        ("bucket-owner-read", Self::BucketOwnerRead),
        ("bucket-owner-full-control", Self::BucketOwnerFullControl),
    ];

    /// Returns the ACL for a resource that `owner` owns in a bucket of `bucket_owner`. Returns
    /// `None` if only the resource's owner would have access.
    #[must_use]
    pub fn list(self, owner: &OwnerId, bucket_owner: &OwnerId) -> Option<Acl> {
        let for_all_users = |permission| (Grantee::Everybody, permission);
        let for_bucket_owner = |permission| match owner == bucket_owner {
            true => Vec::new(),
            false => vec![(Grantee::User(bucket_owner.clone()), permission)],
        };
        let mut grants = match self {
            Self::Private => Vec::new(),
            Self::PublicRead => vec![for_all_users(Permission::Read)],
            Self::PublicReadWrite => {
                vec![for_all_users(Permission::Read), for_all_users(Permission::Write)]
            }
            Self::AuthenticatedRead => vec![(Grantee::AnybodySigned, Permission::Read)],
            Self::BucketOwnerRead => for_bucket_owner(Permission::Read),
            Self::BucketOwnerFullControl => for_bucket_owner(Permission::FullControl),
        };
        if grants.is_empty() {
            return None;
        }
        grants.push((Grantee::User(owner.clone()), Permission::FullControl));
        Some(Acl(grants))
    }
}

impl Permission {
    /// All permissions with their names in ACL documents.
    pub const ALL: [(&'static str, Self); 5] = [
        ("READ", Self::Read),
        ("WRITE", Self::Write),
        ("READ_ACP", Self::ReadAcp),
        ("WRITE_ACP", Self::WriteAcp),
        ("FULL_CONTROL", Self::FullControl),
    ];
}

impl Acl {
    /// Returns the default ACL, which gives the owner full control.
    #[must_use]
    pub fn of_owner_alone(owner: &OwnerId) -> Self {
        Self(vec![(Grantee::User(owner.clone()), Permission::FullControl)])
    }

    /// Returns whether the ACL grants `required` to `caller`, which is `None` for an anonymous
    /// request.
    #[must_use]
    pub fn grants(
        &self,
        caller: Option<&OwnerId>,
        required: Permission,
        groups: GroupGrants,
    ) -> bool {
        let groups_apply = groups == GroupGrants::Heeded;
        self.0.iter().any(|(grantee, permission)| {
            let matches_caller = match grantee {
                Grantee::User(owner) => caller == Some(owner),
                Grantee::Everybody => groups_apply,
                Grantee::AnybodySigned => groups_apply && caller.is_some(),
            };
            matches_caller && (*permission == required || *permission == Permission::FullControl)
        })
    }

    /// Returns whether the ACL has a grant to any group.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.0.iter().any(|(grantee, _)| !matches!(grantee, Grantee::User(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Acl, CannedAcl, Grantee, GroupGrants, OwnerId, Permission};

    fn id(name: &str) -> OwnerId {
        OwnerId(name.to_owned())
    }

    #[test]
    fn canned_acls_grant_exactly_their_permissions() {
        let (owner, other) = (id("owner"), id("other"));
        let acl_for = |canned: CannedAcl| canned.list(&owner, &id("bucket")).unwrap_or_default();
        let allows = |canned, caller: Option<&OwnerId>, required| {
            acl_for(canned).grants(caller, required, GroupGrants::Heeded)
        };

        assert_eq!(CannedAcl::Private.list(&owner, &owner), None);
        assert!(allows(CannedAcl::PublicRead, None, Permission::Read));
        assert!(!allows(CannedAcl::PublicRead, None, Permission::Write));
        assert!(!allows(CannedAcl::PublicRead, None, Permission::ReadAcp));
        assert!(allows(CannedAcl::PublicReadWrite, None, Permission::Write));
        assert!(allows(CannedAcl::AuthenticatedRead, Some(&other), Permission::Read));
        assert!(!allows(CannedAcl::AuthenticatedRead, None, Permission::Read));
        assert!(allows(CannedAcl::BucketOwnerRead, Some(&id("bucket")), Permission::Read));
        assert!(!allows(CannedAcl::BucketOwnerRead, Some(&other), Permission::Read));
        assert!(allows(
            CannedAcl::BucketOwnerFullControl,
            Some(&id("bucket")),
            Permission::WriteAcp
        ));
        assert_eq!(CannedAcl::BucketOwnerFullControl.list(&owner, &owner), None);
    }

    #[test]
    fn ignoring_groups_keeps_grants_to_accounts() {
        let list = Acl(vec![
            (Grantee::Everybody, Permission::FullControl),
            (Grantee::User(id("a")), Permission::Read),
        ]);

        assert!(!list.grants(None, Permission::Read, GroupGrants::Ignored));
        assert!(!list.grants(Some(&id("b")), Permission::Read, GroupGrants::Ignored));
        assert!(list.grants(Some(&id("a")), Permission::Read, GroupGrants::Ignored));
        assert!(!list.grants(Some(&id("a")), Permission::Write, GroupGrants::Ignored));
        assert!(list.is_public());
        assert!(!Acl::of_owner_alone(&id("a")).is_public());
    }
}
