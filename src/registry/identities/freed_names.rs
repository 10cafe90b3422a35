//! The protection of policies against the reuse of the name of a user or a role.
//!
//! Before a deletion or a rename frees a name, every bucket policy and trust policy that favors the name
//! is *pinned* to its holder: `user/ann` becomes `user/ann#AIDA…`, which matches only that unique ID.
//! A `Deny` keeps the plain name.
//!
//! # Failure handling
//! - *A policy cannot be changed.* The deletion or rename fails, so the name stays taken.
//! - *The deletion or rename fails afterwards.* A pinned principal still matches its holder.

use std::sync::Arc;

use quorate_macros::boxed;

use crate::records::OwnerId;
use crate::service::Registry;
use crate::settings::policy::{Edit, NameHolder, TrustPolicy, edit_beneficiaries};
use crate::settings::{BucketSettings, Policy};

use super::account::{Account, Identity, IdentityKind};
use super::edit::AccountEdit;
use super::error::IamError;

/// The users and roles of one account that lose their names in a change.
pub(super) struct FreedNames {
    account: OwnerId,
    holders: Vec<Arc<Identity>>,
}

impl FreedNames {
    pub(super) fn between(old: &Account, new: &Account) -> Self {
        let mut holders = Vec::new();
        for kind in [IdentityKind::User, IdentityKind::Role] {
            for (name, holder) in old.table(kind) {
                if new.table(kind).get(name).is_none_or(|it| it.id != holder.id) {
                    holders.push(Arc::clone(holder));
                }
            }
        }
        Self { account: old.owner.clone(), holders }
    }

    /// Returns whether `pinned` has all of these names.
    pub(super) fn is_within(&self, pinned: Option<&Self>) -> bool {
        let pinned = pinned.map_or(&[][..], |it| it.holders.as_slice());
        self.holders
            .iter()
            .all(|it| pinned.iter().any(|own| own.id == it.id && own.name == it.name))
    }

    /// Returns the pinned text of a policy of `author`, unless it favors none of the names.
    fn pinned(&self, text: &str, author: &OwnerId) -> Option<String> {
        edit_beneficiaries(text, &|beneficiary| {
            let pinned = self.holders.iter().find_map(|it| {
                let (account, noun) = (self.account.0.as_str(), it.kind.noun());
                beneficiary
                    .pinned(&NameHolder { account, noun, name: &it.name, id: &it.id }, &author.0)
            });
            pinned.map_or(Edit::Keep, Edit::Replace)
        })
    }

    fn pinned_settings(
        &self,
        settings: &BucketSettings,
        owner: &OwnerId,
    ) -> Option<BucketSettings> {
        let policy = Some(Policy::from(self.pinned(settings.policy.as_ref()?.text(), owner)?));
        let as_given = settings.policy_as_given.as_ref();
        let policy_as_given =
            as_given.map(|it| self.pinned(it, owner).unwrap_or_else(|| it.clone()));
        Some(BucketSettings { policy, policy_as_given, ..settings.clone() })
    }

    /// Returns the names of the roles of `account` whose trust policies change, with the new texts.
    fn pinned_roles(&self, account: &Account) -> Vec<(String, String)> {
        let pinned = |role: &Arc<Identity>| {
            let text = self.pinned(role.role.as_ref()?.trust.text(), &account.owner)?;
            Some((role.name.clone(), text))
        };
        account.roles.values().filter_map(pinned).collect()
    }

    fn pin_roles(&self, edit: &mut AccountEdit<'_>) -> Result<(), IamError> {
        for (name, text) in self.pinned_roles(edit) {
            if let Some(settings) = &mut edit.identity_mut(IdentityKind::Role, &name)?.role {
                settings.trust = TrustPolicy::from_valid(text);
            }
        }
        Ok(())
    }
}

impl Registry {
    /// Pins the policies of all accounts that favor one of the names. The caller must hold no row lock.
    #[boxed]
    pub(super) async fn pin_policies(&self, freed: &FreedNames) -> Result<(), IamError> {
        self.fetch_missed_changes().await?;
        for bucket in self.buckets() {
            if freed.pinned_settings(&bucket.settings, &bucket.owner).is_some() {
                let pin = |it: &BucketSettings, owner: &OwnerId| freed.pinned_settings(it, owner);
                self.edit_settings(&bucket, &pin).await?;
            }
        }
        for account in self.cache.identities().all() {
            if self.credential_of(&account.owner).is_some()
                && !freed.pinned_roles(&account).is_empty()
            {
                self.swap_account(&account.owner, &mut |edit| freed.pin_roles(edit)).await?;
            }
        }
        Ok(())
    }
}
