//! This node's decoded accounts, with the lookups that authentication needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::storage::AccountText;
use crate::records::OwnerId;
use quorate_cluster::tables::Version;

use super::account::Account;
use super::sessions::Session;

/// The number of decrypted tokens that a node keeps. The cache is cleared when it is full.
const OPEN_SESSIONS_MAX: usize = 2_048;

#[derive(Default)]
struct Accounts {
    /// The version of each account's row, and the account unless the row is unreadable.
    by_owner: BTreeMap<OwnerId, (Version, Option<Arc<Account>>)>,
    /// The accounts that have each access key ID. Two accounts that create the same ID at the same
    /// time can both succeed, because their rows are changed independently.
    by_key: BTreeMap<String, BTreeSet<OwnerId>>,
}

/// The accounts that have identities, and the sessions that were used recently.
#[derive(Default)]
pub(crate) struct IdentityIndex {
    accounts: RwLock<Accounts>,
    /// The recent texts of each account that has a log, which spare the next change a replay.
    bases: Mutex<BTreeMap<OwnerId, Vec<AccountText>>>,
    /// Each token with its contents, by access key ID.
    sessions: Mutex<BTreeMap<String, (String, Arc<Session>)>>,
}

impl IdentityIndex {
    pub(super) fn bases(&self, owner: &OwnerId) -> Vec<AccountText> {
        self.bases.lock().get(owner).cloned().unwrap_or_default()
    }

    pub(super) fn set_bases(&self, owner: &OwnerId, bases: Vec<AccountText>) {
        self.bases.lock().insert(owner.clone(), bases);
    }

    /// Marks an account as unreadable, unless an earlier version of it is known.
    pub(super) fn await_log(&self, owner: OwnerId, version: Version) {
        self.accounts.write().by_owner.entry(owner).or_insert((version, None));
    }

    /// Replaces an account, unless a later version of its row was already applied.
    pub(super) fn apply(&self, owner: OwnerId, version: Version, account: Option<Arc<Account>>) {
        let mut guard = self.accounts.write();
        let Accounts { by_owner, by_key } = &mut *guard;
        if by_owner.get(&owner).is_some_and(|(known, _)| known.order() > version.order()) {
            return;
        }
        let old =
            by_owner.insert(owner.clone(), (version, account.clone())).and_then(|(_, old)| old);
        let has = |account: &Option<Arc<Account>>, id: &String| {
            account.as_ref().is_some_and(|account| account.keys.contains_key(id))
        };
        for id in old.iter().flat_map(|old| old.keys.keys()).filter(|id| !has(&account, id)) {
            if by_key.get_mut(id).is_some_and(|owners| owners.remove(&owner) && owners.is_empty()) {
                by_key.remove(id);
            }
        }
        for id in account.iter().flat_map(|new| new.keys.keys()).filter(|id| !has(&old, id)) {
            by_key.entry(id.clone()).or_default().insert(owner.clone());
        }
        // Requests must not wait while the old account is freed.
        drop(guard);
    }

    /// Returns `None` if the account has no row, and `Some(None)` if its row is unreadable.
    pub(super) fn get(&self, owner: &OwnerId) -> Option<Option<Arc<Account>>> {
        self.accounts.read().by_owner.get(owner).map(|(_, account)| account.clone())
    }

    /// Returns the accounts that have a readable row.
    pub(super) fn all(&self) -> Vec<Arc<Account>> {
        self.accounts.read().by_owner.values().filter_map(|(_, account)| account.clone()).collect()
    }

    /// Returns the accounts that have a key with this ID.
    pub(super) fn with_key(&self, id: &str) -> Vec<Arc<Account>> {
        let accounts = self.accounts.read();
        let owners = accounts.by_key.get(id).into_iter().flatten();
        owners.filter_map(|owner| accounts.by_owner.get(owner)?.1.clone()).collect()
    }

    /// Returns the contents of a token, and calls `open` unless they are cached.
    pub(super) fn session<E>(
        &self,
        access_key_id: &str,
        token: &str,
        open: impl FnOnce() -> Result<Session, E>,
    ) -> Result<Arc<Session>, E> {
        // The comparison need not take constant time, because a token is useless without its secret.
        if let Some((_, session)) =
            self.sessions.lock().get(access_key_id).filter(|(it, _)| it == token)
        {
            return Ok(Arc::clone(session));
        }
        let session = Arc::new(open()?);
        let mut sessions = self.sessions.lock();
        if sessions.len() >= OPEN_SESSIONS_MAX {
            sessions.clear();
        }
        sessions.insert(access_key_id.to_owned(), (token.to_owned(), Arc::clone(&session)));
        Ok(session)
    }
}
