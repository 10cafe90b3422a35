//! The protection of policies against the reuse of the name of a user or a role.
//!
//! Before a deletion or a rename frees a name, every bucket policy and trust policy that favors the name
//! is *pinned* to its holder: `user/ann` becomes `user/ann#AIDA…`, which matches only that unique ID.
//! A `Deny` keeps the plain name.
//!
//! # Failure handling
//! - *A policy cannot be changed.* The deletion or rename fails, so the name stays taken.
//! - *The deletion or rename fails afterwards.* A pinned principal still matches its holder.
//! - *An earlier release freed the name.* [`Registry::pin_free_names`] pins it to nobody.

use std::cell::Cell;
use std::sync::Arc;

use quorate_macros::boxed;

use crate::records::OwnerId;
use crate::service::Registry;
use crate::settings::policy::{Beneficiary, Edit, NameHolder, TrustPolicy, edit_beneficiaries};
use crate::settings::{BucketSettings, Policy};

use super::account::{Account, Identity, IdentityKind};
use super::edit::AccountEdit;
use super::error::IamError;

/// The unique ID to which a name without a holder is pinned.
const NOBODY: &str = "DELETED";

/// A function that returns the pinned form of a beneficiary in a policy of this account, if it has one.
#[derive(Clone, Copy)]
struct Pins<'a>(&'a (dyn Fn(Beneficiary<'_>, &OwnerId) -> Option<String> + Sync));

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
}

impl Identity {
    fn as_holder<'a>(&'a self, account: &'a OwnerId) -> NameHolder<'a> {
        NameHolder { account: &account.0, noun: self.kind.noun(), name: &self.name, id: &self.id }
    }
}

impl Account {
    /// Returns the roles whose trust policies name `user`.
    pub fn roles_naming<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = &'a Identity> {
        let names_user = |trust: &TrustPolicy| {
            let (holder, is_named) = (user.as_holder(&self.owner), Cell::new(false));
            edit_beneficiaries(trust.text(), &|it| {
                let is_pinned = it.text.contains(user.id.as_str());
                is_named.set(
                    is_named.get() || is_pinned || it.pinned(&holder, &self.owner.0).is_some(),
                );
                Edit::Keep
            });
            is_named.get()
        };
        let roles = self.roles.values().map(|it| &**it);
        roles.filter(move |it| it.role.as_ref().is_some_and(|it| names_user(&it.trust)))
    }
}

impl Pins<'_> {
    /// Returns the pinned text of a policy of `author`, unless it favors none of the names.
    fn pinned(self, text: &str, author: &OwnerId) -> Option<String> {
        edit_beneficiaries(text, &|it| self.0(it, author).map_or(Edit::Keep, Edit::Replace))
    }

    fn pinned_settings(self, settings: &BucketSettings, owner: &OwnerId) -> Option<BucketSettings> {
        let policy = Some(Policy::from(self.pinned(settings.policy.as_ref()?.text(), owner)?));
        let as_given = settings.policy_as_given.as_ref();
        let policy_as_given =
            as_given.map(|it| self.pinned(it, owner).unwrap_or_else(|| it.clone()));
        Some(BucketSettings { policy, policy_as_given, ..settings.clone() })
    }

    /// Returns the names of the roles of `account` whose trust policies change, with the new texts.
    fn pinned_roles(self, account: &Account) -> Vec<(String, String)> {
        let pinned = |role: &Arc<Identity>| {
            let text = self.pinned(role.role.as_ref()?.trust.text(), &account.owner)?;
            Some((role.name.clone(), text))
        };
        account.roles.values().filter_map(pinned).collect()
    }

    fn pin_roles(self, edit: &mut AccountEdit<'_>) -> Result<(), IamError> {
        edit.is_withdrawal = true;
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
        let pin = |it: Beneficiary<'_>, author: &OwnerId| {
            let mut holders = freed.holders.iter();
            holders.find_map(|holder| it.pinned(&holder.as_holder(&freed.account), &author.0))
        };
        self.pin_all(Pins(&pin)).await
    }

    /// Pins the ARNs of the users and roles that do not exist, unless this replica is new or rebuilt. A
    /// node calls this once, because the deletions of earlier releases left names to their next holders.
    ///
    /// # Errors
    /// Returns [`IamError::Registry`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn pin_free_names(&self) -> Result<(), IamError> {
        if !self.freshness.is_inherited {
            return Ok(());
        }
        let pin = |it: Beneficiary<'_>, author: &OwnerId| {
            let (noun, name, _) =
                it.identity().filter(|it| !it.1.contains(['*', '?', '#', '$']))?;
            let kind = IdentityKind::ALL.into_iter().find(|kind| kind.noun() == noun)?;
            let owner = self.account_by_number(it.account());
            let owner = owner.unwrap_or_else(|| OwnerId(it.account().to_owned()));
            let is_taken = self.account(&owner).ok()?.identity(kind, name).is_ok()
                || self.credential_of(&owner)?.name == name;
            let nobody = NameHolder { account: &owner.0, noun, name, id: NOBODY };
            it.pinned(&nobody, &author.0).filter(|_| !is_taken)
        };
        self.pin_all(Pins(&pin)).await
    }

    #[boxed]
    async fn pin_all(&self, pins: Pins<'_>) -> Result<(), IamError> {
        self.fetch_missed_changes().await?;
        for bucket in self.buckets() {
            if pins.pinned_settings(&bucket.settings, &bucket.owner).is_some() {
                let pin = |it: &BucketSettings, owner: &OwnerId| pins.pinned_settings(it, owner);
                self.edit_settings(&bucket, &pin).await?;
            }
        }
        for account in self.cache.identities().all() {
            if self.credential_of(&account.owner).is_some()
                && !pins.pinned_roles(&account).is_empty()
            {
                self.swap_account(&account.owner, &mut |edit| pins.pin_roles(edit)).await?;
            }
        }
        Ok(())
    }
}
