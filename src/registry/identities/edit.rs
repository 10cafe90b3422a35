//! A change to an account that is in progress. The methods that make the changes are in the sibling
//! modules. They have no effect outside the edited value, so a change can be retried.

use std::ops::Deref;

use crate::credentials::random_id;
use quorate_base::env::{Entropy, UnixMillis};

use super::account::Account;

/// An account that is being changed. It dereferences to the account with the changes so far. If a
/// method fails, the edit may be incomplete and must be discarded.
pub struct AccountEdit<'a> {
    pub(super) account: Account,
    pub(super) now: UnixMillis,
    pub(super) entropy: &'a dyn Entropy,
    /// The name of the account's credential. Bucket policies call that credential `user/NAME`, so no
    /// user may have the same name.
    pub(super) root_name: &'a str,
    /// A function that returns whether a credential or another account uses an access key ID.
    pub(super) is_key_taken: &'a dyn Fn(&str) -> bool,
    /// Whether the edit only withdraws access, which must work in a full account.
    pub(super) is_withdrawal: bool,
}

impl<'a> AccountEdit<'a> {
    /// Returns an edit of an empty account that is never stored, to check changes without a cluster.
    pub fn trial(now: UnixMillis, entropy: &'a dyn Entropy) -> Self {
        let account = Account::new(crate::Registry::root_account());
        Self {
            account,
            now,
            entropy,
            root_name: "root",
            is_key_taken: &|_| false,
            is_withdrawal: false,
        }
    }
}

impl Deref for AccountEdit<'_> {
    type Target = Account;

    fn deref(&self) -> &Account {
        &self.account
    }
}

impl AccountEdit<'_> {
    /// Returns the time of the change.
    #[must_use]
    pub const fn now(&self) -> UnixMillis {
        self.now
    }

    /// Sets the time of the change, which becomes the creation time of new identities.
    pub const fn set_time(&mut self, time: UnixMillis) {
        self.now = time;
    }

    /// Returns a unique ID in AWS's format, which is a prefix of four letters and 17 characters.
    pub(super) fn new_id(&self, prefix: &str) -> String {
        random_id(self.entropy, prefix, 17)
    }

    /// Revokes every session of the account that was issued before this change.
    pub const fn revoke_all_sessions(&mut self) {
        self.account.sessions_from = self.account.revision;
    }
}
