//! Authentication against an LDAP directory: find the user, read the user's groups, and bind as the
//! user.
//!
//! # Invariants
//! 1. A password is sent only over TLS, and an empty password is never sent, because servers treat
//!    it as an anonymous bind.
//! 2. An unknown user and a wrong password produce the same error and the same lockout.
//! 3. A user whose groups cannot be listed completely is not signed in, because a missing group may
//!    have a policy that denies access.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::Semaphore;

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Clock, Monotonic, deadline_in, log, metrics, timeout_at};

use super::connection::{Connection, LdapConnector, LdapError, LdapTransport};
use super::failures::Failures;
use super::filter::{self, Placeholders};

/// Time limit for one sign-in, including the wait for a free connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent sign-ins, each of which has its own connection.
const CONNECTIONS_MAX: usize = 8;
/// Maximum number of groups of one user.
const GROUPS_MAX: u16 = 1_000;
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

/// Normalizes a distinguished name for comparison: letter case and spaces after the commas between
/// its components are ignored.
pub(super) fn normalize_dn(dn: &str) -> String {
    let (mut normal, mut is_escaped, mut is_start) = (String::new(), false, true);
    for c in dn.chars() {
        if is_start && c == ' ' {
            continue;
        }
        is_start = c == ',' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        normal.extend(c.to_lowercase());
    }
    normal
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

    /// Connects, and returns the connection with the distinguished name of the user. A name that
    /// matches several entries counts as unknown.
    async fn find_user(&self, username: &str) -> Result<(Connection, Option<String>), LdapError> {
        let mut connection = Connection::open(&*self.connector, self.settings.transport).await?;
        if let Some((dn, password)) = &self.settings.lookup {
            connection.bind("the bind as ldap.bind_dn", dn, password).await?;
        }
        let search = self.settings.users.encode(Placeholders { username, dn: "" })?;
        let dn = match connection.search("the user search", search, 1).await {
            Ok(mut found) => found.pop().filter(|dn| !dn.is_empty()),
            Err(LdapError::TooManyEntries) => None,
            Err(error) => return Err(error),
        };
        Ok((connection, dn))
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
        let (mut connection, dn) = self.find_user(username).await?;
        let Some(dn) = dn else {
            connection.close().await;
            return Ok(Err(self.reject_unknown(username)));
        };
        let is_locked = self.known_failures.lock().is_locked(&dn, self.clock.monotonic());
        if is_locked {
            connection.close().await;
            return Ok(Err(FederationError::LockedOut));
        }
        // The groups are read first, while the connection has the rights of the lookup account.
        let groups = match &self.settings.groups {
            Some(groups) => {
                let search = groups.encode(Placeholders { username, dn: &dn })?;
                connection.search("the group search", search, GROUPS_MAX).await?
            }
            None => Vec::new(),
        };
        // The attempt counts as failed until the server accepts it, so that a client cannot avoid
        // the count by disconnecting.
        self.known_failures.lock().record(&dn, self.clock.monotonic());
        let bound = connection.bind("the bind as the user", &dn, password).await;
        connection.close().await;
        match bound {
            Ok(()) => {
                self.known_failures.lock().clear(&dn);
                Ok(Ok(LdapUser { policies: self.policies_of(&dn, &groups), dn }))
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
            self.find_user("quorate-health-check").await?.0.close().await;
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
