//! Revocation of the sessions of one person whom an identity provider has authenticated.
//!
//! Such a revocation is stored as a revocation of all sessions of the account, together with a record
//! that narrows it to the person.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use crate::ldap_names::normalize_dn;
use crate::records::OwnerId;
use crate::service::Registry;
use quorate_base::env::UnixMillis;

use super::account::Account;
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::SESSION_SECONDS_MAX;
use super::session_values::PERSON_KEYS;
use super::sessions::{Session, StoredSubject};

/// Maximum length of a person's name, in bytes.
const NAME_BYTES_MAX: usize = 1_024;

/// The record that narrows an account's latest revocations to some people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RevokedPeople {
    /// The value of `Account::sessions_from` that this record narrows. Any later revocation of all
    /// sessions makes the record obsolete.
    narrows: u64,
    /// The revision before which the tokens of all other callers are revoked.
    others_from: u64,
    /// The revision and the time of each revocation, by normalized name.
    people: BTreeMap<String, (u64, UnixMillis)>,
}

/// The sign-in of an operator through an identity provider. It belongs to no account, so a
/// revocation that covers the person in any account ends it.
#[derive(Debug, PartialEq, Eq)]
pub struct OperatorSignIn {
    /// The value of [`Registry::revocations_of`] at the sign-in.
    revocations: u64,
    names: Vec<String>,
}

impl Account {
    fn current_revocations(&self) -> Option<&RevokedPeople> {
        self.revoked_people.as_ref().filter(|it| it.narrows == self.sessions_from)
    }

    /// Returns the revision before which all tokens of the account are revoked.
    pub(super) fn all_sessions_from(&self) -> u64 {
        self.current_revocations().map_or(self.sessions_from, |it| it.others_from)
    }

    /// Adds the revocations of all sessions and of people that only `other` has.
    pub(super) fn merge_ended_sessions(&mut self, other: &Self) {
        let others_from = self.all_sessions_from().max(other.all_sessions_from());
        let mut people = BTreeMap::<String, (u64, UnixMillis)>::new();
        let records = self.current_revocations().into_iter().chain(other.current_revocations());
        for (name, revocation) in records.flat_map(|it| &it.people) {
            if revocation.0 > people.get(name).map_or(others_from, |known| known.0) {
                people.insert(name.clone(), *revocation);
            }
        }
        let narrows = self.sessions_from.max(other.sessions_from);
        let merged = (!people.is_empty()).then_some(RevokedPeople { narrows, others_from, people });
        if narrows != self.sessions_from || merged.as_ref() != self.current_revocations() {
            (self.sessions_from, self.revoked_people) = (narrows, merged);
        }
    }

    /// Returns the revision before which the tokens of the session's person are revoked.
    pub(super) fn person_sessions_from(&self, session: &Session) -> u64 {
        self.sessions_from_of(session.person_names())
    }

    fn sessions_from_of<'a>(&self, names: impl Iterator<Item = &'a String>) -> u64 {
        let Some(revoked) = self.current_revocations() else { return 0 };
        names.filter_map(|name| Some(revoked.people.get(&normalize_dn(name))?.0)).max().unwrap_or(0)
    }
}

impl Session {
    /// Returns the names by which an operator may know the person who signed in.
    fn person_names(&self) -> impl Iterator<Item = &String> {
        // A role session of an earlier release has its claims only under the name of the issuer.
        let is_name = |key: &str| {
            let mut claims = PERSON_KEYS.iter().filter_map(|it| it.strip_prefix("jwt"));
            PERSON_KEYS.contains(&key) || claims.any(|claim| key.ends_with(claim))
        };
        let values = self.values.iter().filter(move |(key, _)| is_name(key));
        let own = matches!(self.subject, StoredSubject::External { .. }).then_some(&self.name);
        values.flat_map(|(_, names)| names).chain(own).chain(&self.external_name)
    }
}

impl AccountEdit<'_> {
    fn revoke_person(&mut self, name: &str) {
        let mut others_from = self.all_sessions_from();
        let mut people = self.current_revocations().map(|it| it.people.clone()).unwrap_or_default();
        let oldest = self.now.0.saturating_sub(u64::from(SESSION_SECONDS_MAX) * 1_000);
        // All sessions from before an old revocation have expired. Extending that revocation to all
        // callers frees its entry, and is safe even if this node's clock is wrong.
        for (revision, _) in people.values().filter(|(_, time)| time.0 < oldest) {
            others_from = others_from.max(*revision);
        }
        people.retain(|_, (revision, _)| *revision > others_from);
        let narrows = self.account.revision;
        people.insert(normalize_dn(name), (narrows, self.now));
        self.revoke_all_sessions();
        self.account.revoked_people = Some(RevokedPeople { narrows, others_from, people });
    }
}

impl Registry {
    /// Records the sign-in of an operator. `claim` returns the values of one of the token's claims.
    pub fn operator_sign_in(&self, claim: &dyn Fn(&str) -> Vec<String>) -> OperatorSignIn {
        let claims = PERSON_KEYS.iter().filter_map(|key| key.strip_prefix("jwt:"));
        let names: Vec<String> = claims.flat_map(claim).collect();
        OperatorSignIn { revocations: self.revocations_of(&names), names }
    }

    /// Returns whether the sessions of that operator have been revoked since the sign-in.
    #[must_use]
    pub fn is_revoked(&self, sign_in: &OperatorSignIn) -> bool {
        self.revocations_of(&sign_in.names) != sign_in.revocations
    }

    /// Returns a number that changes with each revocation that covers the person with these names.
    fn revocations_of(&self, names: &[String]) -> u64 {
        let accounts = self.credentials().into_iter().filter_map(|it| self.account(&it.owner).ok());
        let floors =
            accounts.map(|it| it.all_sessions_from().max(it.sessions_from_of(names.iter())));
        floors.fold(0, u64::wrapping_add)
    }

    /// Revokes the sessions that a person has obtained in an account through an identity provider,
    /// and the sessions that were derived from them.
    ///
    /// # Errors
    /// Returns [`IamError::ValidationError`] for an invalid name, and otherwise the errors of
    /// [`Registry::change_account`].
    #[boxed]
    pub async fn revoke_person(&self, owner: &OwnerId, name: &str) -> Result<(), IamError> {
        if name.trim().is_empty() || name.len() > NAME_BYTES_MAX {
            let reason = format!("The name of a person must have 1 to {NAME_BYTES_MAX} bytes.");
            return Err(IamError::ValidationError(reason));
        }
        let revoked = self.change_account(owner, |edit| {
            edit.revoke_person(name);
            Ok(())
        });
        Box::pin(revoked).await
    }
}

#[cfg(test)]
mod tests {
    use super::{Account, OwnerId, RevokedPeople, UnixMillis};

    fn account(others_from: u64, people: &[(&str, u64)]) -> Account {
        let narrows = people.last().map_or(others_from, |it| it.1);
        let people = people.iter().map(|it| (it.0.to_owned(), (it.1, UnixMillis(0)))).collect();
        let record = RevokedPeople { narrows, others_from, people };
        let revoked_people = Some(record).filter(|it| !it.people.is_empty());
        Account { sessions_from: narrows, revoked_people, ..Account::new(OwnerId("o".to_owned())) }
    }

    #[test]
    fn merge_keeps_the_revocations_of_both_sides() {
        for (other, expected) in [
            (account(5, &[]), account(5, &[("ann", 9)])),
            (account(0, &[("ann", 3), ("bob", 4)]), account(1, &[("bob", 4), ("ann", 9)])),
            (account(10, &[]), account(10, &[])),
        ] {
            let mut merged = account(1, &[("ann", 9)]);

            merged.merge_ended_sessions(&other);

            assert_eq!(merged, expected);
        }
    }
}
