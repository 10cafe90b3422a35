//! The meaning of the owners and ACLs that object records store, and the exposure of a bucket.
//!
//! # Invariants
//! 1. While object ACLs are off, no write stores an ACL or an owner, so turning them on publishes
//!    nothing that was written in the meantime.
//! 2. A record that names an account from before that account lost the bucket means the bucket's
//!    current owner. A later record names the account as `ID#N`, where N counts its losses. A transfer
//!    therefore covers every version and open upload without rewriting any.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{Acl, BucketSettings, CannedAcl, Grantee, Ownership, Policy};
use crate::records::{BucketRecord, OwnerId};

/// The separator between a stored owner ID and the number of times that it had lost the bucket.
const LOSSES_SEPARATOR: char = '#';

/// The access that callers without a grant of their own have to a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exposure {
    /// They have no access.
    Private,
    /// The ACLs of objects give them access, or may do so.
    #[default]
    PerObject,
    /// The bucket policy or the bucket ACL gives them access.
    Public,
}

impl BucketSettings {
    /// Returns whether the ACLs and the owners of objects are in effect.
    #[must_use]
    pub fn heeds_object_acls(&self) -> bool {
        self.ownership.map_or(!self.object_acls_opt_in, |it| it != Ownership::BucketOwnerEnforced)
    }

    /// Returns the exposure that follows from the settings alone. A policy for all callers from one
    /// network counts as public, unlike in [`BucketSettings::is_public`].
    #[must_use]
    pub fn exposure(&self) -> Exposure {
        let is_for_network = |it: &Policy| !it.is_public() && it.admits_anonymous();
        if self.is_open() || self.policy.as_ref().is_some_and(is_for_network) {
            Exposure::Public
        } else if self.heeds_object_acls() && !self.blocked().ignore_public_acls {
            Exposure::PerObject
        } else {
            Exposure::Private
        }
    }
}

impl BucketRecord {
    /// Returns the owner of an object whose record has the owner `stored`.
    #[must_use]
    pub fn object_owner<'a>(&'a self, stored: Option<&'a OwnerId>) -> Cow<'a, OwnerId> {
        let stored = stored.filter(|_| self.settings.heeds_object_acls());
        stored.map_or(Cow::Borrowed(&self.owner), |it| self.holder(it))
    }

    /// Returns the ACL in effect for an object whose record has this owner and this ACL.
    #[must_use]
    pub fn object_acl<'a>(
        &self,
        owner: Option<&OwnerId>,
        stored: Option<&'a Acl>,
    ) -> Option<Cow<'a, Acl>> {
        let mut acl = Cow::Borrowed(stored.filter(|_| self.settings.heeds_object_acls())?);
        // Every transfer starts an epoch, even one that `former_owners` does not record.
        let is_inherited = owner.is_none() && self.epoch > 1 && self.is_canned_for_other(&acl);
        for (index, (grantee, _)) in stored?.0.iter().enumerate() {
            let Grantee::User(id) = grantee else { continue };
            let holder = if is_inherited { Cow::Borrowed(&self.owner) } else { self.holder(id) };
            if *holder != *id {
                acl.to_mut().0[index].0 = Grantee::User(holder.into_owned());
            }
        }
        Some(acl)
    }

    /// Returns the owner to store for a new object of `owner`.
    #[must_use]
    pub fn owner_to_store(&self, owner: &OwnerId) -> Option<OwnerId> {
        (*owner != self.owner).then(|| match self.losses_of(owner) {
            0 => owner.clone(),
            losses => with_losses(owner, losses),
        })
    }

    /// Returns the form in which an object of `owner` stores `acl`.
    #[must_use]
    pub fn acl_to_store(&self, owner: &OwnerId, mut acl: Acl) -> Acl {
        let looks_inherited = *owner == self.owner && self.is_canned_for_other(&acl);
        for (grantee, _) in &mut acl.0 {
            if let Grantee::User(id) = grantee
                && (looks_inherited || self.losses_of(id) > 0)
            {
                *id = with_losses(id, self.losses_of(id));
            }
        }
        acl
    }

    fn losses_of(&self, account: &OwnerId) -> u32 {
        self.settings.former_owners.get(account).copied().unwrap_or(0)
    }

    /// Returns the account that a stored owner ID stands for.
    fn holder<'a>(&'a self, stored: &'a OwnerId) -> Cow<'a, OwnerId> {
        let (account, losses) = match stored.0.split_once(LOSSES_SEPARATOR) {
            Some((id, losses)) => (Cow::Owned(OwnerId(id.to_owned())), losses.parse().unwrap_or(0)),
            None => (Cow::Borrowed(stored), 0),
        };
        if losses < self.losses_of(&account) { Cow::Borrowed(&self.owner) } else { account }
    }

    /// Returns whether `acl` is a public canned ACL that was written for another owner than the bucket's.
    fn is_canned_for_other(&self, acl: &Acl) -> bool {
        let Some((Grantee::User(id), _)) = acl.0.last() else { return false };
        let public =
            [CannedAcl::PublicRead, CannedAcl::PublicReadWrite, CannedAcl::AuthenticatedRead];
        *id != self.owner
            && !id.0.contains(LOSSES_SEPARATOR)
            && public.iter().any(|canned| canned.list(id, id).as_ref() == Some(acl))
    }
}

fn with_losses(account: &OwnerId, losses: u32) -> OwnerId {
    OwnerId(format!("{}{LOSSES_SEPARATOR}{losses}", account.0))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{BucketRecord, CannedAcl, OwnerId};
    use crate::settings::{GroupGrants, Permission};
    use quorate_cluster::tables::Level;

    #[test]
    fn only_entries_from_before_a_transfer_pass_to_the_new_owner() {
        let former = OwnerId("former".into());
        let canned = CannedAcl::PublicRead.list(&former, &former).unwrap();
        let unrecorded = BucketRecord { epoch: 2, ..BucketRecord::example(Level::Strong) };
        let mut recorded = unrecorded.clone();
        Arc::make_mut(&mut recorded.settings).former_owners.insert(former.clone(), 1);

        for bucket in [&unrecorded, &recorded] {
            let granted = bucket.acl_to_store(&bucket.owner, canned.clone());
            let has_control = [&canned, &granted].map(|stored| {
                let acl = bucket.object_acl(None, Some(stored)).unwrap();
                acl.grants(Some(&former), Permission::WriteAcp, GroupGrants::Heeded)
            });
            assert_eq!(has_control, [false, true]);
        }
        assert_eq!(*recorded.object_owner(Some(&former)), recorded.owner);
        assert_eq!(*recorded.object_owner(recorded.owner_to_store(&former).as_ref()), former);
    }
}
