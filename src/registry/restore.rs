//! The import of an export's entries into this cluster.
//!
//! # Invariants
//! 1. An import never deletes anything, and changes nothing if it finds a conflict that the operator
//!    has not resolved.
//! 2. An import is idempotent, so an interrupted import is completed by running it again.
//! 3. An import never replaces a generation of an encryption key or a root credential.
//! 4. An import never starts replication to a target. That target may be the backup from which the
//!    objects are about to be restored. Nor does it start to expire the objects of such a bucket.
//! 5. An import never makes a secret valid that this cluster or another of its sites has revoked.
//! 6. An import never makes a key an operator of the console.

use serde::{Deserialize, Serialize};

use quorate_base::types::SortSmall;
use quorate_macros::boxed;

use super::backup::pause_expiry;
use super::credentials::generate_credential;
use super::deleted_credentials::grants_access;
use super::entries::{CredentialEntry, Entry, RowVersion, StoredEntry};
use super::error::RegistryError;
use super::identities::{account_of_row, is_account_row};
use super::named_keys::is_named_key_id;
use super::service::Registry;
use super::settings::{Placement, Purpose, SubscriptionRules};

/// The note for a bucket whose replication rules an import disables.
const REPLICATION_DISABLED: &str =
    "replication rules are disabled; enable them after the objects are restored and verified";
/// The note for a bucket whose lifecycle rules it disables too.
const EXPIRY_DISABLED: &str = "replication rules and lifecycle rules that delete are disabled; \
                               enable them after the objects are restored and verified";
/// The note for an entry in which an import retains this cluster's revocations.
const REVOKED: &str = "revoked secrets and sessions stay invalid, and deleted keys are disabled";
/// The note for a deleted credential that an import creates again.
const NEW_SECRET: &str = "it was deleted, so its secret stays invalid; run 'quorate key rotate'";

/// The treatment of entries that exist in the cluster with another value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnConflict {
    /// The import changes nothing.
    #[default]
    Refuse,
    /// The cluster keeps its values.
    Keep,
    /// The values of the export replace those of the cluster.
    Overwrite,
}

/// The effect of an import on one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RestoreAction {
    /// The cluster lacks the entry, and receives it.
    Create,
    /// The cluster has the same value.
    Unchanged,
    /// The cluster has another value, which is replaced.
    Overwrite,
    /// The cluster has another value, and keeps it.
    Keep,
    /// The cluster has another value, which prevents the import.
    Conflict,
}

/// One entry of an export, and the effect of its import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredEntry {
    /// The name of the entry, such as `bucket photos`.
    pub entry: String,
    /// The effect.
    pub action: RestoreAction,
    /// The reason why the entry is kept regardless of the request, or differs from the export after
    /// the import; empty otherwise.
    pub reason: String,
}

/// The changes that an import would make.
pub struct RestorePlan {
    /// The effect on each entry of the export.
    pub entries: Vec<RestoredEntry>,
    writes: Vec<(RowVersion, Entry)>,
}

impl RestorePlan {
    /// Iterates over the names of the entries that prevent the import.
    pub fn conflicts(&self) -> impl Iterator<Item = &str> {
        let conflicts = self.entries.iter().filter(|it| it.action == RestoreAction::Conflict);
        conflicts.map(|it| it.entry.as_str())
    }

    /// Returns whether the import would write a credential or the identities of an account.
    #[must_use]
    pub fn writes_credentials(&self) -> bool {
        let mut entries = self.writes.iter().map(|(_, entry)| entry);
        entries.any(|entry| matches!(entry, Entry::Credential(it) if grants_access(&it.id)))
    }
}

/// Returns the reason why a differing entry must never be replaced, if there is one.
fn reason_to_keep(stored: &StoredEntry, entry: &Entry) -> Option<&'static str> {
    match (&stored.entry, entry) {
        _ if entry.key().is_encryption_key() && stored.version.was_written() => {
            Some("this cluster has or had its own generation, on which data may depend")
        }
        (Some(Entry::Credential(ours)), _) if crate::documents::is_setup_row(&ours.id) => {
            Some("an earlier history would let a setup file revive revoked keys")
        }
        (Some(ours), _) if ours.is_root_credential() => {
            Some("the root credential comes from the configuration")
        }
        _ if entry.is_root_credential()
            && stored.digest.is_none()
            && stored.version.was_written() =>
        {
            Some("this root credential was deleted")
        }
        (Some(Entry::Bucket(ours)), Entry::Bucket(theirs)) => {
            let turns_off = (!ours.versioning.is_never() && theirs.versioning.is_never())
                || (ours.lock.is_some() && theirs.lock.is_none());
            match () {
                () if ours.settings.kv != theirs.settings.kv => {
                    Some("the key-value mode of a bucket cannot change; delete the bucket first")
                }
                () => turns_off.then_some("versioning and object lock cannot be turned off"),
            }
        }
        _ => None,
    }
}

/// Disables the replication rules for each target to which the stored bucket does not replicate.
/// Returns whether that changed a rule.
fn disable_new_replication(stored: &StoredEntry, entry: &mut Entry) -> bool {
    let Entry::Bucket(bucket) = entry else { return false };
    let is_active = |target: &str| {
        let Some(Entry::Bucket(ours)) = &stored.entry else { return false };
        let subscription = ours.settings.subscriptions.find(Purpose::Replication, target);
        subscription.is_some_and(|it| it.replication_rules().iter().any(|rule| rule.enabled))
    };
    let (mut wanted, mut has_changed) = (Vec::new(), false);
    for subscription in bucket.settings.subscriptions.of(Purpose::Replication) {
        let mut rules = subscription.replication_rules().to_vec();
        if !is_active(&subscription.target) {
            for rule in &mut rules {
                has_changed |= std::mem::take(&mut rule.enabled);
            }
        }
        wanted.push((subscription.target.clone(), SubscriptionRules::Replication(rules)));
    }
    bucket.settings.subscriptions.replace(Purpose::Replication, wanted);
    has_changed
}

/// Disables the lifecycle rules that would delete restored versions, which keep their dates. Returns
/// whether that changed a rule.
fn disable_expiry(entry: &mut Entry) -> bool {
    let Entry::Bucket(bucket) = entry else { return false };
    !pause_expiry(bucket).is_empty()
}

/// Gives restored identities a revision after the current one, and revokes the account's sessions.
/// An earlier revision would make revoked sessions valid again.
fn continue_revisions(current: &CredentialEntry, restored: &mut CredentialEntry) -> Option<()> {
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    let revision = |value: &serde_json::Value| value.pointer("/account/revision")?.as_u64();
    let mut value = parse(&restored.secret)?;
    let next = revision(&parse(&current.secret)?)?.max(revision(&value)?).saturating_add(1);
    let account = value.get_mut("account")?.as_object_mut()?;
    for field in ["revision", "sessions_from"] {
        account.insert(field.to_owned(), next.into());
    }
    restored.secret = value.to_string();
    Some(())
}

impl Registry {
    /// Compares the entries of an export with this node's replica.
    #[must_use]
    pub fn plan_restore(&self, mut entries: Vec<Entry>, on_conflict: OnConflict) -> RestorePlan {
        let mut plan = RestorePlan { entries: Vec::new(), writes: Vec::new() };
        entries.sort_small_by_key(Entry::key);
        for mut entry in entries {
            let key = entry.key();
            let stored = self.entry(&key);
            let mut reason = self.withhold_revoked(&stored, &mut entry).unwrap_or_default();
            self.adapt(&stored, &mut entry);
            let is_disabled = disable_new_replication(&stored, &mut entry);
            let note = match is_disabled && disable_expiry(&mut entry) {
                true => EXPIRY_DISABLED,
                false => REPLICATION_DISABLED,
            };
            let action = match (reason_to_keep(&stored, &entry), on_conflict) {
                _ if stored.entry.as_ref().is_some_and(|it| it.is_equivalent(&entry)) => {
                    if reason.is_empty() { RestoreAction::Unchanged } else { RestoreAction::Keep }
                }
                (Some(_), OnConflict::Refuse) if matches!(entry, Entry::Bucket(_)) => {
                    RestoreAction::Conflict
                }
                (Some(why), _) => {
                    reason = why;
                    RestoreAction::Keep
                }
                _ if stored.digest.is_none() => RestoreAction::Create,
                (None, OnConflict::Refuse) => RestoreAction::Conflict,
                (None, OnConflict::Keep) => RestoreAction::Keep,
                (None, OnConflict::Overwrite) => RestoreAction::Overwrite,
            };
            if matches!(action, RestoreAction::Create | RestoreAction::Overwrite) {
                plan.writes.push((stored.version, entry));
                if is_disabled {
                    reason = note;
                }
            }
            let reason = reason.to_owned();
            plan.entries.push(RestoredEntry { entry: key.to_string(), action, reason });
        }
        plan
    }

    /// Removes the access that this cluster has revoked from an entry, and returns a note if it did.
    fn withhold_revoked(&self, stored: &StoredEntry, entry: &mut Entry) -> Option<&'static str> {
        if reason_to_keep(stored, entry).is_some() {
            return None;
        }
        let exported = entry.clone();
        match (self.retain_revocations(exported.clone()), &stored.entry, &mut *entry) {
            // An earlier release replaced a secret without advancing `created`.
            (_, Some(Entry::Credential(ours)), Entry::Credential(theirs))
                if !is_named_key_id(&ours.id) && ours.created >= theirs.created =>
            {
                (theirs.secret, theirs.created) = (ours.secret.clone(), ours.created);
            }
            // The account still owns its buckets, so the operator must be able to regain it.
            (None, _, Entry::Credential(theirs)) => {
                let context = self.coordinator.context();
                theirs.secret = generate_credential(&*context.entropy).1;
                theirs.created = theirs.created.max(context.clock.wall());
                return Some(NEW_SECRET);
            }
            (retained, _, theirs) => *theirs = retained?,
        }
        (!entry.is_equivalent(&exported)).then_some(REVOKED)
    }

    /// Gives an entry the parts of `stored` that an import does not change.
    fn adapt(&self, stored: &StoredEntry, entry: &mut Entry) {
        match (&stored.entry, entry) {
            (Some(Entry::Bucket(ours)), Entry::Bucket(theirs)) => {
                (theirs.created, theirs.n) = (ours.created, ours.n);
                theirs.settings.placement.clone_from(&ours.settings.placement);
            }
            (_, Entry::Bucket(theirs)) => {
                theirs.settings.placement = self.site_name().map(|it| Box::new(Placement::at(&it)));
                // Sites must not mistake the bucket for a deleted one with the same creation time.
                // Its terms also start again, so a backup must not compare them with the former ones.
                let has_backup =
                    theirs.settings.subscriptions.of(Purpose::Replication).next().is_some();
                if stored.version.was_written() || has_backup {
                    theirs.created = self.coordinator.context().clock.wall();
                }
            }
            (Some(Entry::Credential(ours)), Entry::Credential(theirs))
                if is_account_row(&ours.id) =>
            {
                continue_revisions(ours, theirs);
            }
            _ => {}
        }
    }

    /// Makes the changes of a plan, in which credentials and targets precede buckets.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if the plan has conflicts or an entry is rejected, and
    /// [`RegistryError::Unavailable`] if the import must be run again.
    #[boxed]
    pub async fn restore(&self, plan: &RestorePlan) -> Result<(), RegistryError> {
        if let Some(entry) = plan.conflicts().next() {
            let reason = format!("{entry} differs from the export");
            return Err(RegistryError::Refused { reason });
        }
        if plan.writes.iter().any(|(_, entry)| entry.key().is_encryption_key()) {
            self.secret_on_disks().forbid("import encryption keys")?;
        }
        let has_root_keys = |(_, entry): &(RowVersion, Entry)| {
            let is_of_root = |id: &str| account_of_row(id) == Some(Self::root_account());
            entry.is_root_credential()
                || matches!(entry, Entry::Credential(it) if is_of_root(&it.id))
        };
        if plan.writes.iter().any(has_root_keys) {
            self.distrust_administrators().await?;
        }
        for (base, entry) in &plan.writes {
            let key = entry.key();
            let Err(error) = self.swap_entry(&key, *base, Some(entry)).await else {
                continue;
            };
            let reason = format!("the import stopped at {key}, and can be run again: {error}");
            return Err(match error {
                RegistryError::Unavailable { .. }
                | RegistryError::Superseded
                | RegistryError::BucketChanging => RegistryError::Unavailable {
                    outcome: quorate_cluster::tables::Outcome::Unknown,
                    reason,
                },
                _ => RegistryError::Refused { reason },
            });
        }
        Ok(())
    }
}
