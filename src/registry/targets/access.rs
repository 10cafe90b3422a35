//! The allow list of a target, which decides whose buckets may use the operator's credentials.
//!
//! # Invariants
//! 1. Only the entry `*` admits an account that the operator's command neither named nor found.
//!    Anyone can create a bucket of any name, so names and patterns are bound to accounts.
//! 2. The default is stored as `account:` entries, because the previous release reads an empty list
//!    as every bucket.
//!
//! # Failure handling
//! - *The previous release stored an empty list.* It admits only the root account and the buckets
//!   that already use the target, until [`Registry::pin_target_users`] stores their accounts.
//! - *The previous release stored names without accounts.* That function binds them too.

use quorate_base::types::SortedSet;
use quorate_macros::boxed;

use super::{ALLOW_ACCOUNT_PREFIX, Target, TargetError};
use crate::error::RegistryError;
use crate::records::{BucketRecord, OwnerId};
use crate::service::Registry;
use crate::settings::Purpose;
use crate::settings::policy::AccountNumber;

/// The entry that allows every bucket of every account.
const EVERYONE: &str = "*";

fn number_of(owner: &OwnerId) -> String {
    AccountNumber::of(&owner.0).to_string()
}

fn entry_of(owner: &OwnerId) -> String {
    format!("{ALLOW_ACCOUNT_PREFIX}{}", number_of(owner))
}

/// Returns whether an entry is a bucket name or a pattern.
fn is_name(entry: &str) -> bool {
    entry != EVERYONE && !entry.starts_with(ALLOW_ACCOUNT_PREFIX)
}

pub(super) fn is_allow_entry(entry: &str) -> bool {
    let is_legal =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-*".contains(&byte);
    match entry.strip_prefix(ALLOW_ACCOUNT_PREFIX) {
        Some(number) => AccountNumber::parse(number).is_some(),
        None => (1..=63).contains(&entry.len()) && entry.bytes().all(is_legal),
    }
}

/// Returns whether `name` matches a pattern in which `*` stands for any text.
pub(super) fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(first).and_then(|name| name.strip_suffix(last));
    let skip = |text, part: &str| str::split_once(text, part).map(|(_, after)| after);
    inner.and_then(|inner| middle.split('*').try_fold(inner, skip)).is_some()
}

impl Target {
    /// Returns whether `bucket` may use the target.
    #[must_use]
    pub fn allows(&self, bucket: &BucketRecord) -> bool {
        let mut subscriptions = bucket.settings.subscriptions.iter();
        let is_of_backup = self.connection.role.is_some() && self.allow == [bucket.name.as_str()];
        self.allows_name(bucket.name.as_str(), &bucket.owner)
            || ((self.allow.is_empty() || is_of_backup)
                && subscriptions.any(|it| it.target == self.name && it.purpose() != Purpose::Site))
    }

    /// Works like [`Target::allows`] for a bucket that need not exist.
    #[must_use]
    pub fn allows_name(&self, name: &str, owner: &OwnerId) -> bool {
        let is_owner =
            |number: &str| AccountNumber::parse(number) == Some(AccountNumber::of(&owner.0));
        let is_bound = || self.owners.is_empty() || self.owners.iter().any(|it| is_owner(it));
        let matches = |entry: &String| match entry.strip_prefix(ALLOW_ACCOUNT_PREFIX) {
            Some(number) => is_owner(number),
            None => entry == EVERYONE || (matches_pattern(entry, name) && is_bound()),
        };
        self.allow.iter().any(matches)
            || (self.allow.is_empty() && *owner == Registry::root_account())
    }

    /// Returns whether the list is empty, or has names without accounts. A backup binds its own targets.
    fn is_unbound(&self) -> bool {
        let has_names = self.connection.role.is_none() && self.allow.iter().any(|it| is_name(it));
        self.allow.is_empty() || (has_names && self.owners.is_empty())
    }

    /// Returns whether the allow list names the account `owner` and nothing else.
    #[must_use]
    pub fn allows_only(&self, owner: &OwnerId) -> bool {
        self.allow == [entry_of(owner)]
    }

    /// Returns the target with an allow list of one bucket.
    #[must_use]
    pub fn reserved_for(self, bucket: &BucketRecord) -> Self {
        Self {
            allow: vec![bucket.name.to_string()],
            owners: vec![number_of(&bucket.owner)],
            ..self
        }
    }

    /// Returns the target with an allow list of every bucket of every account.
    #[must_use]
    pub fn open_to_all(self) -> Self {
        Self { allow: vec![EVERYONE.to_owned()], owners: Vec::new(), ..self }
    }
}

impl Registry {
    /// Completes a new allow list that the account `operator` declares. An empty list gets that
    /// account. Names and patterns are bound to it, and to the owners of the buckets that they match.
    pub fn resolve_allow(&self, target: &mut Target, operator: &OwnerId) {
        if target.allow.is_empty() {
            target.allow.push(entry_of(operator));
        }
        let patterns: Vec<&String> = target.allow.iter().filter(|it| is_name(it)).collect();
        let mut buckets = if patterns.is_empty() { Vec::new() } else { self.buckets() };
        buckets
            .retain(|bucket| patterns.iter().any(|it| matches_pattern(it, bucket.name.as_str())));
        let owners = buckets.iter().map(|it| &it.owner).chain(patterns.first().map(|_| operator));
        target.owners = owners.map(number_of).collect::<SortedSet<_>>().into_iter().collect();
    }

    /// Completes a new allow list for the operator's account, unless the caller has done so.
    pub fn resolve_for_operator(&self, target: &mut Target) {
        if target.allow.is_empty() || target.owners.is_empty() {
            self.resolve_allow(target, &self.operator_account());
        }
    }

    /// Unbinds the accounts that match only entries of the earlier list `allow`, and that were not among
    /// its `owners`. An edit of other entries must not admit them, whereas a repeated list does.
    pub(super) fn drop_unchosen_owners(
        &self,
        target: &mut Target,
        allow: &[String],
        owners: &[String],
    ) {
        if owners.is_empty() || target.owners.is_empty() || target.allow == allow {
            return;
        }
        let added: Vec<&String> = target.allow.iter().filter(|it| !allow.contains(it)).collect();
        let mut named = self.buckets();
        named.retain(|bucket| added.iter().any(|it| matches_pattern(it, bucket.name.as_str())));
        let mut chosen: Vec<String> = named.iter().map(|it| number_of(&it.owner)).collect();
        chosen.extend(owners.iter().cloned());
        target.owners.retain(|number| chosen.contains(number));
        // Without an owner, the names would apply to every account.
        if target.owners.is_empty() {
            target.owners.push(number_of(&self.operator_account()));
        }
    }

    /// Returns the root account, or else the only account of a cluster that has no root credential.
    fn operator_account(&self) -> OwnerId {
        let credentials = self.credentials();
        let only =
            credentials.first().filter(|one| credentials.iter().all(|it| it.owner == one.owner));
        only.map_or_else(Self::root_account, |only| only.owner.clone())
    }

    /// Replaces an empty stored list by the operator's account and the accounts that use the target.
    /// Binds names that have no accounts.
    pub(super) fn pin_users(&self, target: &mut Target) {
        if target.allow.is_empty() {
            let (users, operator) =
                (self.buckets_using_target(&target.name), self.operator_account());
            let owners = users.iter().map(|it| &it.owner).chain([&operator]);
            target.allow = owners.map(entry_of).collect::<SortedSet<_>>().into_iter().collect();
        } else if target.is_unbound() {
            self.resolve_for_operator(target);
        }
    }

    /// Stores the accounts of every target that has none.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn pin_target_users(&self) -> Result<(), RegistryError> {
        for target in self.targets() {
            if target.is_unbound()
                && let Err(TargetError::Registry(error)) =
                    self.update_target(&target.name, |_| Ok(())).await
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
