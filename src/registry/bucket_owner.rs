//! Transfer of a bucket to another account, and the end of an owner's access.

use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::membership::Feature;
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::entries::EntryKey;
use super::error::RegistryError;
use super::identities::IdentityKind;
use super::records::{BucketRecord, OwnerId};
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::policy::{AccountNumber, Beneficiary, ConditionKey, Edit, edit_beneficiaries};
use super::settings::{BucketSettings, Grantee, Policy, Purpose};

/// The number of attempts for a transfer that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 8;

/// The owner of a bucket that belongs to no account.
const NO_OWNER: &str = "operator";

fn pass_bucket_acl(settings: &mut BucketSettings, previous: &OwnerId, owner: &OwnerId) {
    for (grantee, _) in settings.acl.iter_mut().flat_map(|acl| &mut acl.0) {
        if matches!(grantee, Grantee::User(id) if id == previous) {
            *grantee = Grantee::User(owner.clone());
        }
    }
}

impl Registry {
    /// Returns `row` with a new owner. The previous owner's entries in ACLs pass to the new owner, and
    /// the new owner's grant is dropped, so neither retains access after it loses the bucket.
    fn transferred(&self, row: BucketRow, owner: &OwnerId) -> Result<BucketRow, RegistryError> {
        if row.owner == *owner {
            return Ok(row);
        }
        let mut settings = BucketSettings::clone(&row.settings);
        settings.grants.remove(owner);
        settings.grants.remove(&row.owner);
        self.check_import_continues(&row, owner)?;
        if row.owner.0 == NO_OWNER {
            pass_bucket_acl(&mut settings, &row.owner, owner);
        } else {
            self.require(Feature::SafeDefaults, "transfers that end the previous owner's access")?;
            self.end_ownership(&mut settings, &row.owner, owner);
            for purpose in [Purpose::Notification, Purpose::Replication] {
                let internal = row.settings.subscriptions.of(purpose);
                let internal = internal.filter(|it| self.is_internal_target(&it.target));
                let kept = internal.map(|it| (it.target.clone(), it.rules.clone())).collect();
                settings.subscriptions.replace(purpose, kept);
            }
        }
        let (epoch, settings) = (row.epoch.saturating_add(1), Arc::new(settings));
        Ok(BucketRow { owner: owner.clone(), epoch, settings, ..row })
    }

    /// Fails if the bucket could no longer read the objects that it has not imported yet.
    fn check_import_continues(
        &self,
        row: &BucketRow,
        owner: &OwnerId,
    ) -> Result<(), RegistryError> {
        let origins = row.settings.subscriptions.of(Purpose::Import);
        let mut origins = origins.filter_map(|it| self.target(&it.target));
        let Some(origin) = origins.find(|it| !it.allows_name(row.name.as_str(), owner)) else {
            return Ok(());
        };
        let reason = format!(
            "cannot transfer bucket '{}', because the target of its import does not admit the new \
             owner; finish the import, or add 'account:{}' with 'quorate target set {} --allow'",
            row.name,
            AccountNumber::of(&owner.0),
            origin.name
        );
        Err(RegistryError::Refused { reason })
    }

    /// Ends the access that the account `previous` could have given itself with an owner's rights.
    pub(super) fn end_ownership(
        &self,
        settings: &mut BucketSettings,
        previous: &OwnerId,
        owner: &OwnerId,
    ) {
        pass_bucket_acl(settings, previous, owner);
        self.withdraw_from_policy(settings, previous, owner);
        // The revocation of a grant cannot wait for the end of an upgrade.
        if self.require(Feature::SafeDefaults, "").is_ok() {
            let losses = settings.former_owners.entry(previous.clone()).or_default();
            *losses = losses.saturating_add(1);
        }
    }

    /// Removes the account `previous` from every `Allow`. Its exemptions from a `Deny` pass to `owner`.
    fn withdraw_from_policy(
        &self,
        settings: &mut BucketSettings,
        previous: &OwnerId,
        owner: &OwnerId,
    ) {
        let (root, account) = (self.credential_of(previous), self.account(previous).ok());
        let has_identity = |text: &str| {
            let id = text.split(':').next();
            let all =
                account.iter().flat_map(|it| IdentityKind::ALL.map(|kind| it.identities(kind)));
            all.flatten().any(|it| Some(it.id.as_str()) == id)
        };
        let number = AccountNumber::of(&owner.0);
        let edit = |it: Beneficiary<'_>| {
            let is_previous = it.is_of_account(&previous.0);
            let successor = match it.key {
                None | Some(ConditionKey::PrincipalArn) if is_previous => {
                    format!("arn:aws:iam::{number}:root")
                }
                Some(ConditionKey::PrincipalAccount) if is_previous => number.to_string(),
                Some(ConditionKey::UserId) if is_previous || has_identity(it.text) => {
                    owner.0.clone()
                }
                Some(ConditionKey::UserName)
                    if root.as_ref().is_some_and(|root| root.name == it.text) =>
                {
                    self.credential_of(owner).map(|it| it.name.clone()).unwrap_or_default()
                }
                _ => return Edit::Keep,
            };
            if it.is_exemption() { Edit::Replace(successor) } else { Edit::Remove }
        };
        if let Some(text) =
            settings.policy.as_ref().and_then(|it| edit_beneficiaries(it.text(), &edit))
        {
            settings.policy = Some(text).filter(|it| !it.is_empty()).map(Policy::from);
            settings.policy_as_given = None;
        }
    }

    /// Makes `owner` the owner of `bucket` and of the objects that belong to the bucket's owner. The
    /// previous owner loses all access, and the notification and replication rules are deleted.
    /// When this returns, every member that is up authorizes new requests accordingly.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchBucket`] if the bucket does not exist, and
    /// [`RegistryError::Unavailable`] if too many members are down, or during an upgrade.
    #[boxed]
    pub async fn set_owner(
        &self,
        bucket: &BucketRecord,
        owner: &OwnerId,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.refresh_entry(&EntryKey::Bucket(bucket.name.clone())).await?;
        let context = self.coordinator.context();
        for attempt in 1..=ATTEMPTS_MAX {
            let change = |row: BucketRow| self.transferred(row, owner);
            match self.apply_fenced(&bucket.name, bucket.id, Box::new(change)).await {
                Ok(()) => return self.bucket_by_id(bucket.id).ok_or(RegistryError::NoSuchBucket),
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                    let pause = Duration::from_millis(context.entropy.below(10 * attempt));
                    context.clock.sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
        let reason = "the change repeatedly conflicted with other changes to the bucket".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}
