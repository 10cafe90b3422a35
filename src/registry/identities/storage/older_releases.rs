//! The changes to an account that depend on whether a release before feature revision 6 reads it.

use std::sync::Arc;

use quorate_cluster::membership::Feature;

use crate::bucket_settings::NEWER_KEYS;
use crate::identities::{Account, IamError};
use crate::records::Credential;
use crate::service::Registry;
use crate::settings::policy::{CallerIdentity, IdentityPolicy, Requester};

impl Account {
    /// Counts the policies with a condition key of feature revision 6.
    fn revision_6_policies(&self) -> usize {
        let identities = self.users.values().chain(self.groups.values()).chain(self.roles.values());
        let inline = identities.flat_map(|it| it.inline.values()).map(|it| &it.document);
        let managed = self.policies.values().flat_map(|it| &it.versions).map(|it| &it.document);
        let of_keys = self.keys.values().filter_map(|key| key.policy.as_ref());
        inline.chain(managed).chain(of_keys).filter(|it| it.has_revision_6_keys()).count()
    }

    /// Frees the space that the policies in MinIO's dialect use for the sake of older releases.
    pub(super) fn drop_fallbacks(&mut self) {
        let versions = self.policies.values_mut().flat_map(|it| &mut Arc::make_mut(it).versions);
        let of_keys = self.keys.values_mut().filter_map(|key| Arc::make_mut(key).policy.as_mut());
        for policy in versions.map(|it| &mut it.document).chain(of_keys).filter(|it| it.is_minio())
        {
            *policy = IdentityPolicy::from_valid_minio(policy.text());
        }
    }
}

impl Registry {
    /// Returns whether an older release may read the accounts. With sites, that is always possible,
    /// because a site of an older release can join at any time.
    pub(super) fn may_have_older_readers(&self) -> bool {
        self.site_name().is_some() || self.require(Feature::PolicyDialects, NEWER_KEYS).is_err()
    }

    /// Rejects a policy that an older member cannot parse, and a renaming that would let a user escape
    /// a `Deny`, because an older release ignores and drops former names.
    pub(super) fn check_for_older_readers(
        &self,
        root: &Credential,
        old: &Account,
        new: &Account,
    ) -> Result<(), IamError> {
        if let Err(error) = self.require(Feature::PolicyDialects, NEWER_KEYS)
            && new.revision_6_policies() > old.revision_6_policies()
        {
            return Err(error.into());
        }
        let root = CallerIdentity {
            owner: &root.owner.0,
            name: &root.name,
            access_key_id: &root.access_key_id,
        };
        for user in new.users.values() {
            let was_current =
                |name: &&String| old.users.get(*name).is_some_and(|it| it.id == user.id);
            if let Some(name) = user.former_names.iter().find(was_current)
                && let Some(holder) = self.find_denial(new, Requester::User { root, name })
            {
                return Err(IamError::ValidationError(format!(
                    "Cannot rename the user {name} during an upgrade or in a cluster with sites, \
                     because a Deny in the policy of {holder} names it. Deny its aws:userid instead."
                )));
            }
        }
        Ok(())
    }

    /// Describes a bucket or a role whose policy has a `Deny` for `user`.
    fn find_denial(&self, account: &Account, user: Requester<'_>) -> Option<String> {
        let buckets = self.buckets();
        let bucket = buckets
            .iter()
            .find(|it| it.settings.policy.as_ref().is_some_and(|it| it.has_denial_of(user)));
        let role = account
            .roles
            .values()
            .find(|it| it.role.as_ref().is_some_and(|it| it.trust.has_denial_of(user)));
        bucket
            .map(|it| format!("the bucket {}", it.name))
            .or_else(|| role.map(|it| format!("the role {}", it.name)))
    }
}
