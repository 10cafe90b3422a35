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
//! 4. An account records the revisions that it has skipped, so a later revocation does not pass for
//!    the knowledge of an earlier one.
//! 5. An account records its latest deletions of keys, because invariant 2 would otherwise spare a
//!    deleted key that the new principal has also created or changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entries::{CredentialEntry, Entry, has_writer};
use crate::named_keys::is_named_key_id;
use crate::rows::CredentialRow;
use crate::service::Registry;
use quorate_base::env::UnixMillis;

use super::account::{AccessKey, Account, DeletedKey, Identity};
use super::storage::{decode, encode, is_account_row};

/// The number of account revisions that belong to one term of the principal site.
const REVISIONS_PER_TERM: u64 = 1 << 32;
/// The permitted difference between the clocks of two sites, in milliseconds.
const SKEW_MILLIS: u64 = 300_000;
/// The number of forced promotions whose skipped revisions an account records.
const SKIPS_MAX: usize = 16;
/// The number of deleted keys that an account records.
const DELETED_KEYS_MAX: usize = 256;

type Identities = BTreeMap<String, Arc<Identity>>;

impl Account {
    fn has_skipped(&self, revision: u64) -> bool {
        self.skipped.iter().any(|range| range.contains(&revision))
    }

    /// Returns whether a key or an identity of this account, which was last revoked at the revision
    /// `latest`, lacks the revocation at `revision`.
    fn lacks_revocation(&self, latest: u64, revision: u64) -> bool {
        revision > latest || (revision < latest && self.has_skipped(revision))
    }
}

fn retain_disabled(identities: &mut Identities, ours: &Identities, theirs: &Account) {
    let by_id: BTreeMap<_, _> = ours.values().map(|it| (it.id.as_str(), it)).collect();
    for identity in identities.values_mut() {
        let Some(own) = by_id.get(identity.id.as_str()).copied() else { continue };
        if theirs.lacks_revocation(identity.sessions_from, own.sessions_from) {
            let identity = Arc::make_mut(identity);
            identity.is_disabled |= own.is_disabled;
            identity.sessions_from = identity.sessions_from.max(own.sessions_from);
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
    let was_deleted = |key: &AccessKey| {
        let is_missed = |it: &DeletedKey| it.id == key.id && theirs.has_skipped(it.revision);
        was_known(key.sessions_from, key.created) || ours.deleted_keys.iter().any(is_missed)
    };
    for key in merged.keys.values_mut().map(Arc::make_mut) {
        match ours.keys.get(&key.id) {
            Some(own) if own.sessions_from > key.sessions_from => {
                key.is_disabled |= own.is_disabled;
                (key.secret, key.sessions_from) = (own.secret.clone(), own.sessions_from);
            }
            // Both sides have changed the key, so their secret may be the one that was replaced here.
            Some(own)
                if theirs.lacks_revocation(key.sessions_from, own.sessions_from)
                    && (own.is_disabled || own.secret != key.secret) =>
            {
                (key.is_disabled, key.sessions_from) = (true, revision);
            }
            None if !key.is_disabled && was_deleted(key) => {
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
    retain_disabled(&mut merged.users, &ours.users, theirs);
    retain_disabled(&mut merged.groups, &ours.groups, theirs);
    retain_disabled(&mut merged.roles, &ours.roles, theirs);
    merged.merge_ended_sessions(ours);
    if merged == *theirs {
        // A session that was issued here fails with 503 until the account reaches its revision.
        let revision = ours.revision;
        return (revision > theirs.revision).then_some(Account { revision, ..merged });
    }
    // Another site with the same changes must not repeat them after an operator has undone them.
    for range in merged.skipped.iter_mut().filter(|range| range.contains(&ours.revision)) {
        range.start = ours.revision + 1;
    }
    Some(Account { revision, ..merged })
}

impl Registry {
    pub(super) fn with_next_revision(&self, account: &Account) -> Account {
        let term = self.cache.sites().link().map_or(0, |link| link.takeover_term());
        let skipped = account.revision.saturating_add(1)..term.saturating_mul(REVISIONS_PER_TERM);
        let mut next = Account { revision: skipped.start.max(skipped.end), ..account.clone() };
        if !skipped.is_empty() {
            next.skipped.insert(0, skipped);
            next.skipped.truncate(SKIPS_MAX);
        }
        next
    }

    /// Records in `next` the keys that only its predecessor `old` has.
    pub(super) fn record_deleted_keys(&self, old: &Account, next: &mut Account) {
        if !self.has_sites() {
            return;
        }
        for id in old.keys.keys().filter(|id| !next.keys.contains_key(*id)) {
            next.deleted_keys.insert(0, DeletedKey { id: id.clone(), revision: next.revision });
            next.deleted_keys.truncate(DELETED_KEYS_MAX);
        }
    }

    /// Returns `entry` with the revocations that this cluster knows and that the entry lacks. Returns
    /// `None` if the entry is a credential that this cluster has deleted.
    #[must_use]
    pub fn retain_revocations(&self, mut entry: Entry) -> Option<Entry> {
        let Entry::Credential(theirs) = &mut entry else { return Some(entry) };
        let Some(row) = self.cache.credential_row(&theirs.id).filter(has_writer) else {
            return Some(entry);
        };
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
