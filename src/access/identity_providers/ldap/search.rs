//! The searches for users and groups, each of which can cover several subtrees.

use std::collections::{BTreeMap, BTreeSet};

use quorate_registry::ldap_names::{may_contain, split_dn_list};

use super::connection::{Connection, Entry, LdapError, NO_ATTRIBUTE};
use super::filter::{self, Placeholders};
use super::primary_group::PrimaryGroup;

/// Maximum number of groups of one user.
const GROUPS_MAX: u16 = 1_000;
/// The matching rule with which Active Directory follows nested groups.
const IN_CHAIN: &str = ":1.2.840.113556.1.4.1941:";
const NO_VALUES: Placeholders<'static> = Placeholders { username: "", dn: "" };

/// One or more subtrees, and the filter that selects entries in them.
pub struct Search {
    /// The distinguished names of the subtrees, separated by semicolons.
    pub base: String,
    /// The filter, with placeholders.
    pub filter: String,
}

impl Search {
    pub(super) fn covers(&self, dn: &str) -> bool {
        split_dn_list(&self.base).into_iter().any(|base| may_contain(base, dn))
    }

    /// Returns the entry of a user with one attribute. A name that matches several entries counts as
    /// unknown.
    pub(super) async fn find_user(
        &self,
        connection: &mut Connection,
        username: &str,
        attribute: &str,
    ) -> Result<Option<Entry>, LdapError> {
        let filter = filter::encode(&self.filter, Placeholders { username, dn: "" })?;
        // Overlapping subtrees return the same entry twice.
        let mut found = BTreeMap::<String, Entry>::new();
        for base in split_dn_list(&self.base) {
            match connection.search("the user search", (base, filter.clone()), attribute, 1).await {
                Ok(entries) => found.extend(entries.into_iter().map(|it| (it.dn.clone(), it))),
                Err(LdapError::TooManyEntries) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        let first = found.pop_first().map(|(_, entry)| entry);
        Ok(first.filter(|entry| found.is_empty() && !entry.dn.is_empty()))
    }

    /// Returns the groups of a user. Active Directory's primary group is last, because a policy
    /// variable stands for the first group, and most users share their primary group.
    pub(super) async fn groups_of(
        &self,
        connection: &mut Connection,
        user: &Entry,
        names: &[String],
    ) -> Result<Vec<String>, LdapError> {
        let searches = if self.filter.contains("%s") { names.len() } else { 1 };
        let mut found = BTreeSet::new();
        for username in names.iter().take(searches) {
            let filter = filter::encode(&self.filter, Placeholders { username, dn: &user.dn })?;
            self.add_groups(connection, filter, &mut found).await?;
        }
        if !user.primary_group.is_in_active_directory() {
            return Ok(found.into_iter().collect());
        }
        let primary = find_by_sid(connection, &user.primary_group).await?;
        let mut implied = BTreeSet::new();
        if let Some(username) = names.first().filter(|_| self.filter.contains(IN_CHAIN)) {
            let filter = filter::encode(&self.filter, Placeholders { username, dn: &primary })?;
            self.add_groups(connection, filter, &mut implied).await?;
        }
        implied.extend(self.covers(&primary).then_some(primary));
        Ok(found.iter().chain(implied.difference(&found)).cloned().collect())
    }

    /// Returns the POSIX groups that have the user's `gidNumber`.
    pub(super) async fn posix_groups_of(
        &self,
        connection: &mut Connection,
        user: &Entry,
    ) -> Result<BTreeSet<String>, LdapError> {
        let mut found = BTreeSet::new();
        if let Some(filter) = user.primary_group.posix_filter() {
            self.add_groups(connection, filter::encode(&filter, NO_VALUES)?, &mut found).await?;
        }
        Ok(found)
    }

    async fn add_groups(
        &self,
        connection: &mut Connection,
        filter: Vec<u8>,
        found: &mut BTreeSet<String>,
    ) -> Result<(), LdapError> {
        for base in split_dn_list(&self.base) {
            let search = (base, filter.clone());
            let entries =
                connection.search("the group search", search, NO_ATTRIBUTE, GROUPS_MAX).await?;
            found.extend(entries.into_iter().map(|entry| entry.dn));
            if found.len() > usize::from(GROUPS_MAX) {
                return Err(LdapError::TooManyEntries);
            }
        }
        Ok(())
    }
}

/// Returns the distinguished name of a primary group in Active Directory.
async fn find_by_sid(
    connection: &mut Connection,
    group: &PrimaryGroup,
) -> Result<String, LdapError> {
    let base = group.sid_base().ok_or(LdapError::PrimaryGroup)?;
    let search = (base.as_str(), filter::encode("(objectClass=group)", NO_VALUES)?);
    let mut found = connection.search("the primary group search", search, NO_ATTRIBUTE, 1).await?;
    found.pop().map(|entry| entry.dn).ok_or(LdapError::PrimaryGroup)
}
