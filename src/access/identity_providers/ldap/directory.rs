//! Authentication against an LDAP directory: find the user, read the user's groups, and bind as the
//! user.
//!
//! # Invariants
//! 1. A password is sent only over TLS, and an empty password is never sent, because servers treat
//!    it as an anonymous bind.
//! 2. An unknown user and a wrong password produce the same error and the same lockout.
//! 3. A user whose groups cannot be listed completely is not signed in, because a missing group may
//!    have a policy that denies access.
//! 4. A user's names, groups and policies do not depend on the name that the user entered.
//! 5. A lookup tries every address of the server, but a user's password goes to only one of them, so
//!    a wrong password counts once toward the directory's lockout.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::Semaphore;

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Clock, Monotonic, PerNode, deadline_in, log, metrics, timeout_at};
use quorate_base::types::SortSmall;
use quorate_registry::ldap_names::{is_valid_dn, normalize_dn};

use super::connection::{Connection, Entry, LdapConnector, LdapError, LdapTransport, NO_ATTRIBUTE};
use super::failures::Failures;
use super::search::{Scope, Search, may_be_member};
use super::user_names::NameAttribute;

/// Time limit for one sign-in, including the wait for a free connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent sign-ins, each of which has its own connection.
const CONNECTIONS_MAX: usize = 8;
/// The time within which a lookup starts at all addresses of the server, unless one succeeds.
const FAILOVER_WINDOW: Duration = Duration::from_secs(5);
/// The name that the health check looks up.
const CHECK_NAME: &str = "quorate-health-check";
/// Maximum number of names of one user. Each name costs up to two searches.
const NAMES_MAX: usize = 64;
/// Maximum length of a user name or a password, in bytes.
const INPUT_BYTES_MAX: usize = 1_024;
/// The time between two checks of a healthy server.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two checks while there is a fault.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The result codes of a bind that mean that the server is at fault: busy and unavailable.
const SERVER_FAULTS: [u32; 2] = [51, 52];

static SERVER_UP: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_ldap_up",
        "1 if the last check of the LDAP server, including its searches, succeeded, otherwise 0.",
    )
});

/// The operator's settings for the directory.
pub struct LdapSettings {
    /// The way in which connections are encrypted.
    pub transport: LdapTransport,
    /// The distinguished name and the password for searches, or `None` to search anonymously.
    pub lookup: Option<(String, String)>,
    /// The search that finds a user.
    pub users: Search,
    /// The search that finds a user's groups.
    pub groups: Option<Search>,
    /// The account of the sessions and their policies: its number, or a root access key ID.
    pub account: String,
    /// The policy names for the distinguished names of users and groups.
    pub policies: BTreeMap<String, Vec<String>>,
}

/// A user whose password the directory has accepted.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::identity_providers) struct LdapUser {
    pub(in crate::identity_providers) dn: String,
    /// The names with which the user can sign in, in lowercase. The primary name is first.
    pub(in crate::identity_providers) names: Vec<String>,
    /// The distinguished names of the user's groups.
    pub(in crate::identity_providers) groups: Vec<String>,
    /// The names of the policies of the user and the user's groups.
    pub(in crate::identity_providers) policies: Vec<String>,
    /// The policies of the mappings that may or may not apply to the user. They grant nothing.
    pub(in crate::identity_providers) possible_policies: Vec<String>,
}

/// The part of a sign-in that precedes the check of the password.
struct Lookup<'a> {
    username: &'a str,
    /// The names in `ldap.policies` that have a policy with a `Deny`.
    restricted: &'a [String],
    /// Whether any server has found the user's entry.
    is_known: AtomicBool,
}

/// The result of a [`Lookup`].
enum LookupOutcome {
    Unknown,
    LockedOut,
    /// The entry exists. `user` is `None` if the entry has no usable name.
    Found {
        dn: String,
        user: Option<LdapUser>,
    },
}

#[derive(Default)]
struct Health {
    checked: Option<Monotonic>,
    fault: Option<String>,
    /// The last existing user whose sign-in failed because of the server. Checks repeat that lookup,
    /// because a search can fail only for users who have groups.
    failed_user: Option<String>,
}

/// The configured LDAP directory.
pub struct LdapDirectory {
    pub(in crate::identity_providers) settings: LdapSettings,
    connector: Arc<dyn LdapConnector>,
    clock: Arc<dyn Clock>,
    connections: Semaphore,
    /// The address that completed the last lookup, which the next lookup tries first.
    preferred: Mutex<Option<SocketAddr>>,
    /// Failures by distinguished name, so that other spellings of a name share one count.
    known_failures: Mutex<Failures>,
    /// Failures of unknown names. They are separate so that they cannot evict those of real users.
    unknown_failures: Mutex<Failures>,
    health: Mutex<Health>,
}

/// Removes repeated names, and keeps the order of the others.
fn distinct(mut names: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

fn unusable_name() -> FederationError {
    FederationError::Denied(format!(
        "cannot determine the user's name in the directory; ldap.bind_dn must be able to read the \
         attributes in ldap.user_filter, and they must hold a unique name and at most {NAMES_MAX} \
         spellings"
    ))
}

impl LdapDirectory {
    /// Creates the client without connecting to the server.
    pub fn new(
        settings: LdapSettings,
        connector: Arc<dyn LdapConnector>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            settings,
            connector,
            clock,
            connections: Semaphore::new(CONNECTIONS_MAX),
            preferred: Mutex::default(),
            known_failures: Mutex::default(),
            unknown_failures: Mutex::default(),
            health: Mutex::default(),
        }
    }

    /// Runs a lookup at the first address that completes it. The next address starts when an attempt
    /// fails or is slow, and a slow attempt continues.
    async fn look_up(&self, lookup: &Lookup<'_>) -> Result<(Connection, LookupOutcome), LdapError> {
        let mut addresses = self.connector.resolve().await?;
        let preferred = *self.preferred.lock();
        addresses.sort_small_by_key(|address| Some(*address) != preferred);
        let pause = FAILOVER_WINDOW / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
        let (mut addresses, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
        let mut failure = LdapError::Io(io::ErrorKind::AddrNotAvailable.into());
        loop {
            if let Some(address) = addresses.next() {
                attempts.push(self.look_up_at(address, lookup));
            }
            match timeout_at(&*self.clock, deadline_in(&*self.clock, pause), attempts.next()).await
            {
                Some(Some(Ok(result))) => return Ok(result),
                // The response of a server explains more than a failed connection to another one.
                Some(Some(Err(error))) if matches!(failure, LdapError::Io(_)) => failure = error,
                Some(None) => return Err(failure),
                Some(Some(Err(_))) | None => {}
            }
        }
    }

    async fn look_up_at(
        &self,
        address: SocketAddr,
        lookup: &Lookup<'_>,
    ) -> Result<(Connection, LookupOutcome), LdapError> {
        let mut connection =
            Connection::open(&*self.connector, address, self.settings.transport).await?;
        if let Some((dn, password)) = &self.settings.lookup {
            connection.bind("the bind as ldap.bind_dn", dn, password).await?;
        }
        let users = self.settings.users.scope(&mut connection).await?;
        let outcome = match self.read_user(&mut connection, &users, lookup.username).await? {
            None => LookupOutcome::Unknown,
            Some(entry) if self.is_locked(&entry.dn) => LookupOutcome::LockedOut,
            Some(entry) => {
                lookup.is_known.store(true, Ordering::Relaxed);
                let user = self.describe_user(&mut connection, &users, lookup, &entry).await?;
                LookupOutcome::Found { dn: entry.dn, user }
            }
        };
        *self.preferred.lock() = Some(address);
        Ok((connection, outcome))
    }

    fn is_locked(&self, dn: &str) -> bool {
        self.known_failures.lock().is_locked(dn, self.clock.monotonic())
    }

    /// Returns the entry of a user, with the user's names as its values. Each name is followed by its
    /// lowercase form, which groups often list instead.
    async fn read_user(
        &self,
        connection: &mut Connection,
        users: &Scope<'_>,
        username: &str,
    ) -> Result<Option<Entry>, LdapError> {
        let (mut user, mut names) = (None::<Entry>, Vec::new());
        for attribute in NameAttribute::all_in(&self.settings.users.filter) {
            let entry = users.find_user(connection, username, &attribute.name).await?;
            let entry = entry.filter(|entry| user.as_ref().is_none_or(|user| user.dn == entry.dn));
            let Some(entry) = entry else { return Ok(None) };
            let found = entry.values.iter().filter_map(|value| attribute.user_name(value));
            names.extend(found.flat_map(|name| [name.to_owned(), name.to_ascii_lowercase()]));
            user = Some(entry);
        }
        Ok(user.map(|entry| Entry { values: distinct(names), ..entry }))
    }

    /// Reads the names and the groups of the user whom `lookup` has found. Returns `None` if the user
    /// has no usable primary name.
    ///
    /// Users who can edit their own entry must not obtain the groups of others. A further name that
    /// also matches another entry is therefore skipped, and `gidNumber` grants nothing.
    async fn describe_user(
        &self,
        connection: &mut Connection,
        users: &Scope<'_>,
        lookup: &Lookup<'_>,
        entry: &Entry,
    ) -> Result<Option<LdapUser>, LdapError> {
        if !(1..=NAMES_MAX).contains(&entry.values.len()) {
            return Ok(None);
        }
        let mut names = Vec::new();
        for name in &entry.values {
            let is_own = name == lookup.username
                || users
                    .find_user(connection, name, NO_ATTRIBUTE)
                    .await?
                    .is_some_and(|it| it.dn == entry.dn);
            if is_own {
                names.push(name.clone());
            } else if names.is_empty() {
                return Ok(None);
            }
        }
        let (mut groups, mut possible) = (Vec::new(), Vec::new());
        // The restricted names whose membership the group search leaves open.
        let mut open: Vec<&String> = lookup.restricted.iter().collect();
        let search = self.settings.groups.as_ref();
        if let Some(search) = search {
            let scope = search.scope(connection).await?;
            groups = scope.groups_of(connection, entry, &names).await?;
            if !open.is_empty()
                && let Some(found) = scope.posix_groups_of(connection, entry).await?
            {
                possible.extend(found);
                open.retain(|dn| !scope.covers(dn));
            }
        }
        for dn in open {
            if may_be_member(connection, search, dn, entry, &names).await? {
                possible.push(dn.clone());
            }
        }
        Ok(Some(LdapUser {
            policies: self.policies_of(groups.iter().chain([&entry.dn])),
            possible_policies: self.policies_of(possible.iter()),
            dn: entry.dn.clone(),
            names: distinct(names.iter().map(|name| name.to_ascii_lowercase()).collect()),
            groups,
        }))
    }

    fn policies_of<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<String> {
        let names: BTreeSet<String> = names.map(String::as_str).map(normalize_dn).collect();
        let mapped =
            self.settings.policies.iter().filter(|(dn, _)| names.contains(&normalize_dn(dn)));
        let policies: BTreeSet<&String> = mapped.flat_map(|(_, policies)| policies).collect();
        policies.into_iter().cloned().collect()
    }

    fn reject_unknown(&self, username: &str) -> FederationError {
        let (name, now) = (username.trim().to_lowercase(), self.clock.monotonic());
        let mut failures = self.unknown_failures.lock();
        if failures.is_locked(&name, now) {
            return FederationError::LockedOut;
        }
        failures.record(&name, now);
        FederationError::WrongPassword
    }

    /// Runs a sign-in. The outer error is a failure of the server, and the inner error is a
    /// rejection of the user.
    async fn sign_in(
        &self,
        lookup: &Lookup<'_>,
        password: &str,
    ) -> Result<Result<LdapUser, FederationError>, LdapError> {
        let _permit = self.connections.acquire().await;
        // The groups are read first, while the connection has the rights of the lookup account.
        let (mut connection, outcome) = self.look_up(lookup).await?;
        let (dn, user) = match outcome {
            LookupOutcome::Found { dn, user } => (dn, user),
            LookupOutcome::Unknown => {
                connection.close().await;
                return Ok(Err(self.reject_unknown(lookup.username)));
            }
            LookupOutcome::LockedOut => {
                connection.close().await;
                return Ok(Err(FederationError::LockedOut));
            }
        };
        // The attempt counts as failed until the server accepts it, so that a client cannot avoid
        // the count by disconnecting.
        self.known_failures.lock().record(&dn, self.clock.monotonic());
        let bound = connection.bind("the bind as the user", &dn, password).await;
        connection.close().await;
        match bound {
            Ok(()) => {
                self.known_failures.lock().clear(&dn);
                Ok(user.ok_or_else(unusable_name))
            }
            Err(LdapError::Rejected { code, .. }) if !SERVER_FAULTS.contains(&code) => {
                Ok(Err(FederationError::WrongPassword))
            }
            Err(error) => Err(error),
        }
    }

    /// Verifies a user's password, and returns the user with the names of the user's policies.
    /// `restricted` lists the mapped names whose membership must not go unnoticed.
    pub(in crate::identity_providers) async fn authenticate(
        &self,
        username: &str,
        password: &str,
        restricted: &[String],
    ) -> Result<LdapUser, FederationError> {
        // A server that is written in C may end a string at the first NUL character.
        let is_valid =
            |text: &str| (1..=INPUT_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
        if !is_valid(username) || !is_valid(password) {
            return Err(FederationError::Invalid(format!(
                "LDAPUsername and LDAPPassword must each have 1 to {INPUT_BYTES_MAX} bytes and no \
                 NUL character"
            )));
        }
        let lookup = Lookup { username, restricted, is_known: AtomicBool::new(false) };
        let deadline = deadline_in(&*self.clock, TIMEOUT);
        let result =
            timeout_at(&*self.clock, deadline, Box::pin(self.sign_in(&lookup, password))).await;
        result.unwrap_or(Err(LdapError::Timeout)).unwrap_or_else(|error| {
            log::warn!(%error, "an LDAP sign-in failed because of the server");
            // The next step of the worker checks the server, and reports a persistent fault.
            let mut health = self.health.lock();
            health.checked = None;
            if lookup.is_known.load(Ordering::Relaxed) {
                health.failed_user = Some(username.to_owned());
            }
            Err(FederationError::DirectoryUnreachable)
        })
    }

    /// Runs every step of a sign-in that needs no user's password.
    async fn check(&self) -> Result<(), LdapError> {
        let failed_user = self.health.lock().failed_user.clone();
        let username = failed_user.as_deref().unwrap_or(CHECK_NAME);
        let lookup = Lookup { username, restricted: &[], is_known: AtomicBool::new(false) };
        let (mut connection, _) = self.look_up(&lookup).await?;
        if let Some(search) = &self.settings.groups {
            // A server may reject a search for the groups of an entry that does not exist.
            let users = self.settings.users.scope(&mut connection).await?;
            let base = users.bases.into_iter().find(|it| is_valid_dn(it));
            let dn = base.map_or_else(|| format!("cn={CHECK_NAME}"), str::to_owned);
            let (entry, names) = (Entry { dn, ..Entry::default() }, [CHECK_NAME.to_owned()]);
            let scope = search.scope(&mut connection).await?;
            scope.groups_of(&mut connection, &entry, &names).await?;
        }
        connection.close().await;
        Ok(())
    }

    /// Checks the server, if a check is due.
    pub(in crate::identity_providers) async fn check_if_due(&self) {
        let is_due = {
            let health = self.health.lock();
            let pause = if health.fault.is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL };
            health.checked.is_none_or(|last| self.clock.monotonic().since(last) >= pause)
        };
        if !is_due {
            return;
        }
        // A sign-in that fails during the check resets this time, and so requests another check.
        self.health.lock().checked = Some(self.clock.monotonic());
        let check = Box::pin(self.check());
        let result = timeout_at(&*self.clock, deadline_in(&*self.clock, TIMEOUT), check).await;
        let fault = result.unwrap_or(Err(LdapError::Timeout)).err().map(|it| it.to_string());
        SERVER_UP.set(i64::from(fault.is_none()));
        let mut health = self.health.lock();
        if let Some(error) = fault.as_deref().filter(|_| fault != health.fault) {
            log::warn!(error, "a check of the LDAP server failed");
        }
        health.fault = fault;
    }

    /// Returns the reason why the last check failed.
    pub(in crate::identity_providers) fn fault(&self) -> Option<String> {
        self.health.lock().fault.clone()
    }
}
