//! The revocations that this cluster retains when another value replaces a credential or an account.
//! That value comes from an export, or from the other side of a forced promotion.
//!
//! # Invariants
//! 1. A key or a role records the account revision of its creation or of its latest revocation. An
//!    account with a later revision that lacks the key or the role has therefore deleted it.
//! 2. The revisions after a forced promotion exceed all revisions from before it, so the other side
//!    never takes a new key for one that it has deleted.
//! 3. Such a key is only disabled, and such a role only loses its sessions, because the revisions of
//!    unrelated accounts, or of two principals of one term, prove nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entries::{CredentialEntry, Entry, has_writer};
use crate::named_keys::is_named_key_id;
use crate::rows::CredentialRow;
use crate::service::Registry;
use quorate_base::env::UnixMillis;
use quorate_base::env::mutation::has_bug;

use super::account::{Account, Identity};
use super::storage::{decode, encode, is_account_row};

/// The number of account revisions that belong to one term of the principal site.
const REVISIONS_PER_TERM: u64 = 1 << 32;
/// The permitted difference between the clocks of two sites, in milliseconds.
const SKEW_MILLIS: u64 = 300_000;

type Identities = BTreeMap<String, Arc<Identity>>;

fn retain_disabled(identities: &mut Identities, ours: &Identities) {
    let by_id: BTreeMap<_, _> = ours.values().map(|it| (it.id.as_str(), it)).collect();
    for identity in identities.values_mut() {
        let Some(own) = by_id.get(identity.id.as_str()).copied() else { continue };
        if own.sessions_from > identity.sessions_from {
            let identity = Arc::make_mut(identity);
            identity.is_disabled |= own.is_disabled;
            identity.sessions_from = own.sessions_from;
        }
    }
}

/// Returns `theirs` with the revocations of `ours`, unless it has all of them. `changed` is the time
/// of the last change to `ours`.
fn with_revocations(theirs: &Account, ours: &Account, changed: UnixMillis) -> Option<Account> {
    let (mut merged, revision) =
        (theirs.clone(), theirs.revision.max(ours.revision).saturating_add(1));
    let was_known = |since: u64, created: UnixMillis| {
        since < ours.revision && created.0 <= changed.0.saturating_add(SKEW_MILLIS)
    };
    for key in merged.keys.values_mut().map(Arc::make_mut) {
        match ours.keys.get(&key.id) {
            Some(own) if own.sessions_from > key.sessions_from => {
                key.is_disabled |= own.is_disabled;
                (key.secret, key.sessions_from) = (own.secret.clone(), own.sessions_from);
            }
            None if !key.is_disabled && was_known(key.sessions_from, key.created) => {
                (key.is_disabled, key.sessions_from) = (true, revision);
            }
            _ => {}
        }
    }
    for (name, role) in &mut merged.roles {
        let is_absent = ours.roles.get(name).is_none_or(|own| own.id != role.id);
        if is_absent && was_known(role.sessions_from, role.created) {
            Arc::make_mut(role).sessions_from = revision;
        }
    }
    retain_disabled(&mut merged.users, &ours.users);
    retain_disabled(&mut merged.groups, &ours.groups);
    retain_disabled(&mut merged.roles, &ours.roles);
    if ours.sessions_from > merged.sessions_from {
        merged.sessions_from = ours.sessions_from;
        merged.revoked_people.clone_from(&ours.revoked_people);
    }
    (merged != *theirs).then_some(Account { revision, ..merged })
}

impl Registry {
    pub(super) fn next_revision(&self, account: &Account) -> u64 {
        let link = self.cache.sites().link().filter(|_| !has_bug("revisions-ignore-promotion"));
        let term = link.map_or(0, |link| link.takeover_term());
        account.revision.saturating_add(1).max(term.saturating_mul(REVISIONS_PER_TERM))
    }

    /// Returns `entry` with the revocations that this cluster knows and that the entry lacks. Returns
    /// `None` if the entry is a credential that this cluster has deleted.
    #[must_use]
    #[doc(hidden)]
    pub fn retain_revocations(&self, mut entry: Entry) -> Option<Entry> {
        let Entry::Credential(theirs) = &mut entry else { return Some(entry) };
        let row = self.cache.credential_row(&theirs.id).filter(|_| !has_bug("revocation-undone"));
        let Some(row) = row.filter(has_writer) else { return Some(entry) };
        if is_account_row(&theirs.id) {
            if let Some(text) = self.account_with_revocations(&row, theirs) {
                theirs.secret = text;
            }
        } else if !is_named_key_id(&theirs.id) && row.created >= theirs.created {
            // Another owner means that the access key ID was deleted and then used again.
            if row.deleted || row.owner != theirs.owner {
                return None;
            }
            if row.created > theirs.created
                && let Some(secret) = self.cache.complete_secret(&row)
            {
                (theirs.secret, theirs.created) = (secret, row.created);
            }
        }
        Some(entry)
    }

    fn account_with_revocations(
        &self,
        row: &CredentialRow,
        theirs: &CredentialEntry,
    ) -> Option<String> {
        let theirs = decode(&theirs.secret).ok()?;
        let ours = match row.deleted {
            true => Account {
                revision: theirs.revision.saturating_add(1),
                ..Account::new(theirs.owner.clone())
            },
            false => decode(&self.cache.complete_secret(row)?).ok()?,
        };
        let merged = with_revocations(&theirs, &ours, UnixMillis(row.version.written().millis()))?;
        encode(&merged, self.coordinator.context().entropy.next_id()).ok()
    }
}
