//! The revocations that a later export implies for the credentials, accounts and buckets of an earlier one.
//!
//! Both exports come from one cluster, so a comparison of their values suffices. The revisions that
//! `retained` compares are ignored, because an attacker may have written the later export.
//!
//! # Invariants
//! 1. The later export only takes access away. No secret, identity or right is copied from it.
//! 2. The same two exports always yield equivalent accounts, so a restore can be run again.
//!
//! # Failure handling
//! - *An account of the later export cannot be decoded.* The account counts as deleted.
//! - *An account of the earlier export cannot be decoded.* The account is left out if it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::env::{Entropy, UnixMillis};

use crate::backup::withhold_bucket_access;
use crate::credentials::generate_credential;
use crate::entries::{CredentialEntry, Entry};
use crate::named_keys::is_named_key_id;
use crate::root::ROOT_OWNER_ID;
use crate::settings::policy::IdentityPolicy;

use super::account::{AccessKey, Account, IdentityKind};
use super::storage::{decode, encode, is_account_row};
use super::withheld_rights::UsedValues;

/// Returns the identities that an entry stores, if it is the readable row of an account.
pub(crate) fn account_in(entry: &Entry) -> Option<Account> {
    match entry {
        Entry::Credential(row) if is_account_row(&row.id) => decode(&row.secret).ok(),
        _ => None,
    }
}

fn values_used_by<'a>(entries: impl Iterator<Item = &'a Entry>) -> UsedValues {
    let mut used = UsedValues::default();
    for entry in entries {
        account_in(entry).iter().for_each(|it| used.add_account(it));
        if let Entry::Bucket(bucket) = entry {
            bucket.settings.policy.iter().for_each(|it| used.add_policy(it.text()));
        }
    }
    used
}

/// The access that a restore does not bring back, as one sentence for each change.
#[derive(Debug, Default)]
pub struct Withheld {
    /// The secrets and identities that no longer work at all, with their remedies.
    pub revoked: Vec<String>,
    /// The policies, identities and buckets that allow less. They may also allow less than they did later.
    pub narrowed: Vec<String>,
}

/// Takes the access from `entries` that `later`, a newer export of the same cluster, no longer gives.
///
/// The credential of an account gets a random secret, and a root credential is left out. Access keys and
/// identities are disabled, or lose rights.
pub fn withhold_later_revocations(
    entries: &mut Vec<Entry>,
    later: &[Entry],
    entropy: &dyn Entropy,
) -> Withheld {
    let (mut rows, mut owners, mut notes) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    let used = values_used_by(entries.iter().chain(later));
    let mut narrowed = withhold_bucket_access(entries, later);
    for entry in later {
        let Entry::Credential(row) = entry else { continue };
        rows.insert(row.id.as_str(), &**row);
        if !is_named_key_id(&row.id) {
            owners.insert(&row.owner);
        }
    }
    entries.retain_mut(|entry| {
        let (key, is_root) = (entry.key(), entry.is_root_credential());
        let Entry::Credential(row) = entry else { return true };
        let newer: Option<&CredentialEntry> = rows.get(row.id.as_str()).copied();
        if !is_account_row(&row.id) {
            if is_named_key_id(&row.id) {
                return true;
            } else if is_root && newer.is_none_or(|it| it.secret != row.secret) {
                notes.push(format!("the root credential {} was replaced later, so only this cluster's own one works", row.id));
                return false;
            }
            notes.extend(withhold_credential(row, newer, entropy));
            return true;
        }
        let Ok(mut account) = decode(&row.secret) else {
            let is_unchanged = newer.is_some_and(|it| it.secret == row.secret);
            if !is_unchanged {
                notes
                    .push(format!("the {key} cannot be read, so they are left out; upgrade first"));
            }
            return is_unchanged;
        };
        // The row of an account can outlive its credential, without which it grants nothing.
        let exists = account.owner.0 == ROOT_OWNER_ID || owners.contains(&account.owner);
        let newer = newer.filter(|_| exists).and_then(|it| decode(&it.secret).ok());
        let newer = newer.unwrap_or_else(|| Account::new(account.owner.clone()));
        account.revision = account.revision.saturating_add(1);
        let (rights, revoked) = (account.withhold_rights(&newer, used), account.withhold(&newer));
        if revoked.is_empty() && rights.is_empty() {
            return true;
        }
        notes.extend(revoked);
        narrowed.extend(rights);
        let Ok(text) = encode(&account, entropy.next_id()) else { return false };
        row.secret = text;
        true
    });
    Withheld { revoked: notes, narrowed }
}

/// Returns whether the policy of a key has become narrower. A key without one has all rights of its user.
fn is_narrowed(own: Option<&IdentityPolicy>, later: Option<&IdentityPolicy>) -> bool {
    later.is_some() && own.is_none_or(|it| it.narrowed(later).as_ref() != own)
}

/// Replaces the secret of a credential that was deleted or rotated. The account keeps its buckets.
fn withhold_credential(
    row: &mut CredentialEntry,
    later: Option<&CredentialEntry>,
    entropy: &dyn Entropy,
) -> Option<String> {
    // Another owner means that the access key ID was deleted and then used again.
    let cause = match later.filter(|it| it.owner == row.owner) {
        Some(later) if later.secret == row.secret => return None,
        Some(_) => "rotated",
        None => "deleted",
    };
    row.secret = generate_credential(entropy).1;
    // An import orders the secrets of a credential by this field, as it does after a rotation.
    row.created = UnixMillis(row.created.0.saturating_add(1));
    let id = &row.id;
    Some(format!(
        "the credential {id} was {cause} later, so its secret is invalid; to get a new one, run \
         'quorate key rotate {id}'"
    ))
}

impl Account {
    /// Disables what `later` has disabled or deleted, and describes each change.
    fn withhold(&mut self, later: &Self) -> Vec<String> {
        let floors = later.session_floors();
        let has_ended_sessions =
            self.session_floors().iter().any(|(id, own)| floors.get(id) > Some(own));
        let mut notes = Vec::new();
        for kind in IdentityKind::ALL {
            notes.extend(self.withhold_identities(kind, later));
        }
        let mut keys = std::mem::take(&mut self.keys);
        for key in keys.values_mut() {
            notes.extend(self.withhold_key(Arc::make_mut(key), later));
        }
        self.keys = keys;
        if has_ended_sessions {
            self.sessions_from = self.revision;
            let note = || {
                format!(
                    "sessions of account {} were revoked later, so all have ended",
                    self.number()
                )
            };
            notes.extend(notes.is_empty().then(note));
        }
        notes
    }

    /// Returns the revisions before which the tokens of the account, its identities and its keys are revoked.
    fn session_floors(&self) -> BTreeMap<&str, u64> {
        let identities = IdentityKind::ALL.into_iter().flat_map(|kind| self.identities(kind));
        let keys = self.keys().map(|it| (it.id.as_str(), it.sessions_from));
        identities
            .map(|it| (it.id.as_str(), it.sessions_from))
            .chain(keys)
            .chain([("", self.sessions_from)])
            .collect()
    }

    /// Disables the identities that `later` has disabled, and the users and roles that it has deleted.
    fn withhold_identities(&mut self, kind: IdentityKind, later: &Self) -> Vec<String> {
        let (number, noun, revision, mut notes) =
            (self.number(), kind.noun(), self.revision, Vec::new());
        let is_disabled: BTreeMap<&str, bool> =
            later.identities(kind).map(|it| (it.id.as_str(), it.is_disabled)).collect();
        for identity in self.table_mut(kind).values_mut().filter(|it| !it.is_disabled) {
            let cause = match is_disabled.get(identity.id.as_str()).copied() {
                Some(true) => "disabled",
                // Disabling a deleted group would lock out the users who have outlived it.
                None if kind != IdentityKind::Group => "deleted",
                _ => continue,
            };
            let identity = Arc::make_mut(identity);
            (identity.is_disabled, identity.sessions_from) = (true, revision);
            let name = &identity.name;
            let remedy = match kind {
                IdentityKind::Role => "create it again".to_owned(),
                _ => format!("run 'quorate {noun} --account {number} enable {name}'"),
            };
            notes.push(format!(
                "the {noun} {name} of account {number} was {cause} later, so it is disabled; if \
                 you trust it, {remedy}"
            ));
        }
        notes
    }

    /// Returns the unique ID of the user who has `key`, or `None` for a key of the account itself.
    fn user_id_of(&self, key: &AccessKey) -> Option<&str> {
        Some(self.users.get(key.user.as_ref()?)?.id.as_str())
    }

    /// Disables a key that `later` has revoked, or gives the key the earlier expiry that `later` has.
    fn withhold_key(&self, key: &mut AccessKey, later: &Self) -> Option<String> {
        let (id, number) = (key.id.clone(), self.number());
        let newer = later.keys.get(&id).filter(|it| later.user_id_of(it) == self.user_id_of(key));
        // A key that only its own user has disabled can be enabled by that user.
        if key.is_disabled_by_administrator() || newer.is_some_and(|it| **it == *key) {
            return None;
        }
        let subject = format!("the access key {id} of account {number}");
        let command = format!("quorate user --account {number} key");
        let enable = format!("if you trust it, run '{command} enable {id}'");
        let (cause, remedy) = match newer {
            None => ("deleted", enable),
            Some(it) if it.secret != key.secret => {
                ("rotated", format!("replace it with '{command} create'"))
            }
            Some(it) if it.is_disabled => ("disabled", enable),
            Some(it) if is_narrowed(key.policy.as_ref(), it.policy.as_ref()) => {
                ("restricted", enable)
            }
            Some(it) => {
                let end = it.expires.filter(|end| key.expires.is_none_or(|own| *end < own))?;
                key.expires = Some(end);
                return Some(format!(
                    "{subject} keeps the earlier expiry that it received later; to extend it, run \
                     '{command} set {id} --expires WHEN'"
                ));
            }
        };
        (key.is_disabled, key.sessions_from, key.disabled_by_user_at) = (true, self.revision, None);
        Some(format!("{subject} was {cause} later, so it is disabled; {remedy}"))
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::env::{OsEntropy, UnixMillis};

    use super::{Account, CredentialEntry, Entry, IdentityKind, ROOT_OWNER_ID};
    use super::{account_in, encode, withhold_later_revocations};
    use crate::identities::{AccountEdit, NewAccessKey, Secret};
    use crate::records::OwnerId;

    fn row(id: &str, owner: &str, secret: &str) -> Entry {
        Entry::Credential(Box::new(CredentialEntry {
            id: id.to_owned(),
            secret: secret.to_owned(),
            owner: OwnerId(owner.to_owned()),
            name: String::new(),
            created: UnixMillis(1),
            quota: <_>::default(),
            rate_limits: <_>::default(),
        }))
    }

    /// Returns the identities of the account `o`, and its credential.
    fn export(account: &Account) -> Vec<Entry> {
        let account = Account { owner: OwnerId("o".to_owned()), ..account.clone() };
        let text = encode(&account, [0; 16]).unwrap();
        vec![row("key:#account:o", "o", &text), row("APP", "o", "app secret")]
    }

    fn populated(entropy: &OsEntropy) -> AccountEdit<'_> {
        let mut edit = AccountEdit::trial(UnixMillis(1), entropy);
        for user in ["ann", "bob", "eve"] {
            edit.create_user(user, "/").unwrap();
        }
        for id in ["DELETED", "DISABLED", "EXPIRED", "KEPT", "ROTATED"] {
            let (id, user) = (Some(id.to_owned()), Some("ann".to_owned()));
            edit.create_key(NewAccessKey { id, user, ..<_>::default() }).unwrap();
        }
        edit
    }

    /// Returns the names of the users and keys that work.
    fn usable(entry: &Entry) -> Vec<String> {
        let account = account_in(entry).unwrap();
        let users = account.users.values().filter(|it| !it.is_disabled).map(|it| it.name.clone());
        let keys = account.keys().filter(|it| it.is_usable(UnixMillis(9))).map(|it| it.id.clone());
        users.chain(keys).collect()
    }

    #[test]
    fn revoked_credentials_get_a_secret_that_neither_export_has() {
        let earlier = [
            row("DELETED", "a", "old secret"),
            row("ROTATED", "b", "old secret"),
            row("REUSED", "c", "old secret"),
            row("KEPT", "d", "old secret"),
            row("ROOT", ROOT_OWNER_ID, "old secret"),
            row("FORMER-ROOT", ROOT_OWNER_ID, "old secret"),
        ];
        let later = [
            row("ROTATED", "b", "new secret"),
            row("REUSED", "x", "old secret"),
            row("KEPT", "d", "old secret"),
            row("ROOT", ROOT_OWNER_ID, "old secret"),
        ];
        let mut entries = earlier.to_vec();

        let notes = withhold_later_revocations(&mut entries, &later, &OsEntropy::new()).revoked;

        let is_random = |it: &Entry| matches!(it, Entry::Credential(row) if row.secret.len() == 40);
        assert_eq!(notes.len(), 4);
        assert!(entries[..3].iter().all(is_random));
        assert_eq!(entries[3..], earlier[3..5]);
    }

    #[test]
    fn a_later_account_only_takes_access_away() {
        let entropy = OsEntropy::new();
        let mut edit = populated(&entropy);
        let mut entries = export(&edit.account);
        edit.delete_key("DELETED").unwrap();
        edit.update_key("DISABLED", |it| it.is_disabled = true).unwrap();
        edit.update_key("EXPIRED", |it| it.expires = Some(UnixMillis(5))).unwrap();
        edit.update_key("ROTATED", |it| it.secret = Secret("planted secret".to_owned())).unwrap();
        edit.rename(IdentityKind::User, "ann", Some("anna"), None).unwrap();
        edit.disable(IdentityKind::User, "bob").unwrap();
        edit.delete_identity(IdentityKind::User, "eve").unwrap();
        edit.create_user("eve", "/").unwrap();

        let notes =
            withhold_later_revocations(&mut entries, &export(&edit.account), &entropy).revoked;

        assert_eq!(notes.len(), 6, "{notes:?}");
        assert_eq!(usable(&entries[0]), ["ann", "KEPT"]);
        let account = account_in(&entries[0]).unwrap();
        assert_ne!(account.key("ROTATED").unwrap().secret.0, "planted secret");
    }

    #[test]
    fn identities_work_only_while_their_credential_exists() {
        let entropy = OsEntropy::new();
        let earlier = export(&populated(&entropy).account);

        for (later, expected) in [(&earlier[..], 8), (&earlier[..1], 0), (&earlier[..0], 0)] {
            let mut entries = earlier.clone();

            let notes = withhold_later_revocations(&mut entries, later, &entropy).revoked;

            assert_eq!(usable(&entries[0]).len(), expected);
            assert_eq!(notes.is_empty(), entries == earlier);
        }
    }
}
