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

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::Semaphore;

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Clock, Monotonic, deadline_in, log, metrics, timeout_at};
use quorate_registry::ldap_names::normalize_dn;

use super::connection::{Connection, Entry, LdapConnector, LdapError, LdapTransport, NO_ATTRIBUTE};
use super::failures::Failures;
use super::filter::{self, Placeholders};
use super::user_names::NameAttribute;

/// Time limit for one sign-in, including the wait for a free connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent sign-ins, each of which has its own connection.
const CONNECTIONS_MAX: usize = 8;
/// Maximum number of groups of one user.
const GROUPS_MAX: u16 = 1_000;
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

static SERVER_UP: LazyLock<IntGauge> = LazyLock::new(|| {
    metrics::gauge(
        "quorate_ldap_up",
        "1 if the last check of the LDAP server, with a bind and a search, succeeded, otherwise 0.",
    )
});

/// A subtree and the filter that selects entries in it.
pub struct Search {
    /// The distinguished name of the subtree.
    pub base: String,
    /// The filter, with placeholders.
    pub filter: String,
}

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
}

#[derive(Default)]
struct Health {
    checked: Option<Monotonic>,
    fault: Option<String>,
}

/// The configured LDAP directory.
pub struct LdapDirectory {
    pub(in crate::identity_providers) settings: LdapSettings,
    connector: Arc<dyn LdapConnector>,
    clock: Arc<dyn Clock>,
    connections: Semaphore,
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

impl Search {
    fn encode(&self, values: Placeholders<'_>) -> Result<(&str, Vec<u8>), LdapError> {
        Ok((self.base.as_str(), filter::encode(&self.filter, values)?))
    }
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
            known_failures: Mutex::default(),
            unknown_failures: Mutex::default(),
            health: Mutex::default(),
        }
    }

    /// Opens a connection that has the rights of the lookup account.
    async fn connect(&self) -> Result<Connection, LdapError> {
        let mut connection = Connection::open(&*self.connector, self.settings.transport).await?;
        if let Some((dn, password)) = &self.settings.lookup {
            connection.bind("the bind as ldap.bind_dn", dn, password).await?;
        }
        Ok(connection)
    }

    /// Returns the entry of a user with one attribute. A name that matches several entries counts as
    /// unknown.
    async fn find_user(
        &self,
        connection: &mut Connection,
        username: &str,
        attribute: &str,
    ) -> Result<Option<Entry>, LdapError> {
        let search = self.settings.users.encode(Placeholders { username, dn: "" })?;
        match connection.search("the user search", search, attribute, 1).await {
            Ok(mut found) => Ok(found.pop().filter(|entry| !entry.dn.is_empty())),
            Err(LdapError::TooManyEntries) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the distinguished name of a user, and the names in the user's entry. Each name is
    /// followed by its lowercase form, which groups often list instead.
    async fn read_user(
        &self,
        connection: &mut Connection,
        username: &str,
    ) -> Result<Option<(String, Vec<String>)>, LdapError> {
        let (mut dn, mut names) = (None::<String>, Vec::new());
        for attribute in NameAttribute::all_in(&self.settings.users.filter) {
            let entry = self.find_user(connection, username, &attribute.name).await?;
            let entry = entry.filter(|entry| dn.as_ref().is_none_or(|dn| *dn == entry.dn));
            let Some(entry) = entry else { return Ok(None) };
            let found = entry.values.iter().filter_map(|value| attribute.user_name(value));
            names.extend(found.flat_map(|name| [name.to_owned(), name.to_ascii_lowercase()]));
            dn = Some(entry.dn);
        }
        Ok(dn.map(|dn| (dn, distinct(names))))
    }

    /// Reads the names and the groups of the user whom `entered` has found. Returns `None` if the user
    /// has no usable primary name. A further name that also matches another entry is skipped, because
    /// users who can edit their own entry must not obtain the groups of others.
    async fn describe_user(
        &self,
        connection: &mut Connection,
        entered: &str,
        dn: &str,
        candidates: Vec<String>,
    ) -> Result<Option<LdapUser>, LdapError> {
        if !(1..=NAMES_MAX).contains(&candidates.len()) {
            return Ok(None);
        }
        let mut names = Vec::new();
        for name in candidates {
            let is_own = name == entered
                || self
                    .find_user(connection, &name, NO_ATTRIBUTE)
                    .await?
                    .is_some_and(|it| it.dn == dn);
            if is_own {
                names.push(name);
            } else if names.is_empty() {
                return Ok(None);
            }
        }
        let groups = self.groups_of(connection, dn, &names).await?;
        let names = distinct(names.iter().map(|name| name.to_ascii_lowercase()).collect());
        Ok(Some(LdapUser {
            policies: self.policies_of(dn, &groups),
            dn: dn.to_owned(),
            names,
            groups,
        }))
    }

    async fn groups_of(
        &self,
        connection: &mut Connection,
        dn: &str,
        names: &[String],
    ) -> Result<Vec<String>, LdapError> {
        let Some(groups) = &self.settings.groups else { return Ok(Vec::new()) };
        let searches = if groups.filter.contains("%s") { names.len() } else { 1 };
        let mut found = BTreeSet::new();
        for username in names.iter().take(searches) {
            let search = groups.encode(Placeholders { username, dn })?;
            let entries =
                connection.search("the group search", search, NO_ATTRIBUTE, GROUPS_MAX).await?;
            found.extend(entries.into_iter().map(|entry| entry.dn));
            if found.len() > usize::from(GROUPS_MAX) {
                return Err(LdapError::TooManyEntries);
            }
        }
        Ok(found.into_iter().collect())
    }

    fn policies_of(&self, dn: &str, groups: &[String]) -> Vec<String> {
        let names = groups.iter().map(String::as_str).chain([dn]);
        let names: BTreeSet<String> = names.map(normalize_dn).collect();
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
        username: &str,
        password: &str,
    ) -> Result<Result<LdapUser, FederationError>, LdapError> {
        let _permit = self.connections.acquire().await;
        let mut connection = self.connect().await?;
        let Some((dn, names)) = self.read_user(&mut connection, username).await? else {
            connection.close().await;
            return Ok(Err(self.reject_unknown(username)));
        };
        let is_locked = self.known_failures.lock().is_locked(&dn, self.clock.monotonic());
        if is_locked {
            connection.close().await;
            return Ok(Err(FederationError::LockedOut));
        }
        // The groups are read first, while the connection has the rights of the lookup account.
        let user = self.describe_user(&mut connection, username, &dn, names).await?;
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
    pub(in crate::identity_providers) async fn authenticate(
        &self,
        username: &str,
        password: &str,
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
        let deadline = deadline_in(&*self.clock, TIMEOUT);
        let result =
            timeout_at(&*self.clock, deadline, Box::pin(self.sign_in(username, password))).await;
        result.unwrap_or(Err(LdapError::Timeout)).unwrap_or_else(|error| {
            log::warn!(%error, "an LDAP sign-in failed because of the server");
            // The next step of the worker checks the server, and reports a persistent fault.
            self.health.lock().checked = None;
            Err(FederationError::DirectoryUnreachable)
        })
    }

    /// Checks the connection, the lookup account and the user search, if a check is due.
    pub(in crate::identity_providers) async fn check_if_due(&self) {
        let is_due = {
            let health = self.health.lock();
            let pause = if health.fault.is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL };
            health.checked.is_none_or(|last| self.clock.monotonic().since(last) >= pause)
        };
        if !is_due {
            return;
        }
        let check = Box::pin(async {
            let mut connection = self.connect().await?;
            self.find_user(&mut connection, "quorate-health-check", NO_ATTRIBUTE).await?;
            connection.close().await;
            Ok::<(), LdapError>(())
        });
        let result = timeout_at(&*self.clock, deadline_in(&*self.clock, TIMEOUT), check).await;
        let fault = result.unwrap_or(Err(LdapError::Timeout)).err().map(|it| it.to_string());
        SERVER_UP.set(i64::from(fault.is_none()));
        let mut health = self.health.lock();
        if let Some(error) = fault.as_deref().filter(|_| fault != health.fault) {
            log::warn!(error, "a check of the LDAP server failed");
        }
        *health = Health { checked: Some(self.clock.monotonic()), fault };
    }

    /// Returns the reason why the last check failed.
    pub(in crate::identity_providers) fn fault(&self) -> Option<String> {
        self.health.lock().fault.clone()
    }
}
