//! The set of identity providers that a node's configuration lists.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_macros::boxed;

use super::ldap::LdapDirectory;
use super::oidc::{CodeFlow, Issuer};

/// The identity providers of a node. The default value has none.
#[derive(Default)]
pub struct Federation {
    /// The trusted OpenID Connect issuers.
    pub issuers: Vec<Arc<Issuer>>,
    /// The time between two refreshes of an issuer's keys.
    pub refresh_interval: Duration,
    /// The console's single sign-on, if it is configured.
    pub console: Option<ConsoleSignOn>,
    /// The LDAP directory, if it is configured.
    pub directory: Option<LdapDirectory>,
}

/// The console's client at an issuer, and the rules that give its users access.
pub struct ConsoleSignOn {
    /// The OAuth client.
    pub flow: CodeFlow,
    /// The role that users assume. Without it, the issuer's policy claim applies.
    pub role_arn: Option<String>,
    /// The claim that identifies operators.
    pub operator_claim: Option<String>,
    /// The values of that claim that make a user an operator.
    pub operator_values: Vec<String>,
}

impl Federation {
    /// Refreshes every issuer that is due.
    ///
    /// # Errors
    /// Returns a description of the first issuer whose last refresh failed.
    #[boxed]
    pub async fn refresh_issuers(&self) -> Result<(), String> {
        let mut refreshes = Vec::new();
        for issuer in &self.issuers {
            refreshes.push(issuer.refresh_if_due(self.refresh_interval));
        }
        join_all(refreshes).await;
        let fault = self.issuers.iter().find_map(|issuer| {
            Some(format!("cannot refresh issuer {}: {}", issuer.settings.url, issuer.fault()?))
        });
        fault.map_or(Ok(()), Err)
    }

    /// Checks the LDAP server if a check is due.
    ///
    /// # Errors
    /// Returns the reason why the last check failed.
    #[boxed]
    pub async fn check_directory(&self) -> Result<(), String> {
        let Some(directory) = &self.directory else { return Ok(()) };
        directory.check_if_due().await;
        let fault = directory.fault();
        fault.map_or(Ok(()), |fault| Err(format!("cannot query the LDAP server: {fault}")))
    }
}
