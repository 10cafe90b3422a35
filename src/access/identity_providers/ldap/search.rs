//! The searches for users and groups, each of which can cover several subtrees.

use std::collections::{BTreeMap, BTreeSet};

use quorate_macros::boxed;
use quorate_registry::ldap_names::{may_contain, split_dn_list};

use super::connection::{Connection, Entry, LdapError, NO_ATTRIBUTE};
use super::filter::{self, Placeholders};
use super::primary_group::PrimaryGroup;

/// Maximum number of groups of one user.
const GROUPS_MAX: u16 = 1_000;
/// The matching rule with which Active Directory follows nested groups.
const IN_CHAIN: &str = ":1.2.840.113556.1.4.1941:";
/// The filter for the members of a group if no group search is configured.
const ANY_MEMBER: &str = "(|(member=%d)(uniqueMember=%d)(memberUid=%s))";
/// The result code for a base that does not exist.
const NO_SUCH_OBJECT: u32 = 32;
/// The result codes with which servers reject a base: operationsError, referral, noSuchObject,
/// invalidDNSyntax and unwillingToPerform.
const UNKNOWN_BASE: [u32; 5] = [1, 10, NO_SUCH_OBJECT, 34, 53];
const NO_VALUES: Placeholders<'static> = Placeholders { username: "", dn: "" };

/// One or more subtrees, and the filter that selects entries in them.
pub struct Search {
    /// The distinguished names of the subtrees, separated by semicolons.
    pub base: String,
    /// The filter, with placeholders.
    pub filter: String,
}

impl Search {
    /// Determines the subtrees. RFC 2253 also allows semicolons inside one name, as in
    /// `ou=a;dc=x,dc=y`, so `base` is a list only if the server does not know it as one name.
    pub(super) async fn scope(&self, connection: &mut Connection) -> Result<Scope<'_>, LdapError> {
        let (whole, list) = (self.base.as_str(), split_dn_list(&self.base));
        let is_list = match list.as_slice() {
            [] => false,
            [_] => whole.ends_with(';'),
            _ => whole.ends_with(';') || !is_known_base(connection, whole).await?,
        };
        Ok(Scope { bases: if is_list { list } else { vec![whole] }, filter: &self.filter })
    }
}

#[boxed]
async fn is_known_base(connection: &mut Connection, base: &str) -> Result<bool, LdapError> {
    let search = (base, filter::encode("(cn=quorate-base-check)", NO_VALUES)?);
    match connection.search("the check of a base DN", search, NO_ATTRIBUTE, GROUPS_MAX).await {
        Err(LdapError::Rejected { code, .. }) => Ok(!UNKNOWN_BASE.contains(&code)),
        result => result.map(|_| true),
    }
}

/// Returns whether a user may be a member of `group`, which is outside the subtrees of `search`.
pub(super) async fn may_be_member(
    connection: &mut Connection,
    search: Option<&Search>,
    group: &str,
    user: &Entry,
    names: &[String],
) -> Result<bool, LdapError> {
    let filter = search.map_or(ANY_MEMBER, |search| search.filter.as_str());
    let scope = Scope { bases: vec![group], filter };
    match scope.groups_of(connection, user, names).await {
        Ok(found) if found.is_empty() => {
            Ok(scope.posix_groups_of(connection, user).await?.is_none_or(|it| !it.is_empty()))
        }
        Err(LdapError::Rejected { code, .. }) => Ok(code != NO_SUCH_OBJECT),
        Ok(_) | Err(LdapError::PrimaryGroup) => Ok(true),
        Err(error) => Err(error),
    }
}

/// A [`Search`] whose subtrees are known.
pub(super) struct Scope<'a> {
    pub(super) bases: Vec<&'a str>,
    filter: &'a str,
}

impl Scope<'_> {
    pub(super) fn covers(&self, dn: &str) -> bool {
        self.bases.iter().any(|base| may_contain(base, dn))
    }

    /// Returns the entry of a user with one attribute. A name that matches several entries counts as
    /// unknown.
    pub(super) async fn find_user(
        &self,
        connection: &mut Connection,
        username: &str,
        attribute: &str,
    ) -> Result<Option<Entry>, LdapError> {
        let filter = filter::encode(self.filter, Placeholders { username, dn: "" })?;
        // Overlapping subtrees return the same entry twice.
        let mut found = BTreeMap::<String, Entry>::new();
        for &base in &self.bases {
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
            let filter = filter::encode(self.filter, Placeholders { username, dn: &user.dn })?;
            self.add_groups(connection, filter, &mut found).await?;
        }
        let Some(primary) = self.primary_group(connection, &user.primary_group).await? else {
            return Ok(found.into_iter().collect());
        };
        let mut implied = BTreeSet::new();
        if let Some(username) = names.first().filter(|_| self.filter.contains(IN_CHAIN)) {
            let filter = filter::encode(self.filter, Placeholders { username, dn: &primary })?;
            self.add_groups(connection, filter, &mut implied).await?;
        }
        implied.extend(self.covers(&primary).then_some(primary));
        Ok(found.iter().chain(implied.difference(&found)).cloned().collect())
    }

    /// Returns the distinguished name of a primary group in Active Directory.
    async fn primary_group(
        &self,
        connection: &mut Connection,
        group: &PrimaryGroup,
    ) -> Result<Option<String>, LdapError> {
        if !group.is_in_active_directory() {
            return Ok(None);
        }
        let sid = group.sid().ok_or(LdapError::PrimaryGroup)?;
        let base = format!("<SID={}>", hex::encode(&sid));
        let search = (base.as_str(), filter::encode("(objectClass=group)", NO_VALUES)?);
        match connection.search("the primary group search", search, NO_ATTRIBUTE, 1).await {
            // A proxy does not know this form of a base, and the lookup account may be confined to
            // the subtrees.
            Err(LdapError::Rejected { code, .. }) if UNKNOWN_BASE.contains(&code) => {}
            result => return Ok(result?.pop().map(|entry| entry.dn)),
        }
        let bytes: Vec<String> = sid.iter().map(|byte| format!("\\{byte:02x}")).collect();
        let filter = filter::encode(&format!("(objectSid={})", bytes.concat()), NO_VALUES)?;
        let mut found = BTreeSet::new();
        self.add_groups(connection, filter, &mut found).await?;
        Ok(found.pop_first())
    }

    /// Returns the POSIX groups that have the user's `gidNumber`, or `None` if the server rejects
    /// that search, for example because it has no index.
    pub(super) async fn posix_groups_of(
        &self,
        connection: &mut Connection,
        user: &Entry,
    ) -> Result<Option<BTreeSet<String>>, LdapError> {
        let mut found = BTreeSet::new();
        let Some(filter) = user.primary_group.posix_filter() else { return Ok(Some(found)) };
        match self.add_groups(connection, filter::encode(&filter, NO_VALUES)?, &mut found).await {
            Err(LdapError::Rejected { .. }) => Ok(None),
            result => result.map(|()| Some(found)),
        }
    }

    async fn add_groups(
        &self,
        connection: &mut Connection,
        filter: Vec<u8>,
        found: &mut BTreeSet<String>,
    ) -> Result<(), LdapError> {
        for &base in &self.bases {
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
