//! Construction of the identity providers from the `[oidc]` and `[ldap]` sections.

use std::sync::Arc;

use anyhow::Context as _;

use crate::config::{Config, Ldap, Oidc, OidcIssuer};
use crate::start::Node;
use quorate_access::identity_providers::ldap::{LdapDirectory, LdapSettings, Search};
use quorate_access::identity_providers::oidc::{
    ClientSettings, CodeFlow, Issuer, IssuerSettings, PolicyClaim,
};
use quorate_access::identity_providers::{ConsoleSignOn, Federation};
use quorate_admin::backend::Provider;
use quorate_base::env::Clock;
use quorate_network::client::Trust;

use super::connector::TcpConnector;
use super::fetcher::HttpFetcher;
use super::health::watcher;

/// Creates the configured identity providers and starts their workers. No provider is contacted
/// before this function returns, so an unreachable provider does not delay the node's start.
///
/// # Errors
/// Returns an error if the trusted certificates of a provider cannot be loaded.
pub(crate) fn start(config: &Config, node: &Node) -> anyhow::Result<Arc<Federation>> {
    let clock: Arc<dyn Clock> = node.coordinator.context().time().for_clients();
    let (mut issuers, mut console) = (Vec::new(), None);
    for entry in &config.oidc.issuers {
        let trust = HttpFetcher::trust(entry, config.oidc.console_issuer.as_ref());
        let fetcher = HttpFetcher::new(entry, &trust, node.environment()).with_context(|| {
            format!("cannot set up TLS for {}: check its ca_file in oidc.issuers", entry.url)
        })?;
        let serves_console = config.oidc.console_issuer.as_ref() == Some(&entry.url);
        let user_info = config.oidc.console_userinfo.clone();
        let settings = IssuerSettings { serves_console, user_info, ..issuer_settings(entry) };
        let issuer = Arc::new(Issuer::new(settings, Arc::new(fetcher), Arc::clone(&clock)));
        if serves_console {
            console = console_sign_on(&config.oidc, Arc::clone(&issuer));
        }
        issuers.push(issuer);
    }
    let directory = directory(&config.ldap, &clock)?;
    let providers = [(Provider::Oidc, !issuers.is_empty()), (Provider::Ldap, directory.is_some())];
    let refresh_interval = config.oidc.refresh_interval;
    let federation = Arc::new(Federation { issuers, refresh_interval, console, directory });
    for (provider, _) in providers.into_iter().filter(|(_, is_configured)| *is_configured) {
        let gossip = Arc::clone(node.membership.gossip());
        node.workers.start([watcher(
            provider,
            Arc::clone(&federation),
            gossip,
            Arc::clone(node.idleness()),
        )]);
    }
    Ok(federation)
}

fn issuer_settings(entry: &OidcIssuer) -> IssuerSettings {
    let OidcIssuer { url, discovery_url, jwks_url, jwks_file, token_url, .. } = entry.clone();
    let policy_claim = entry.policy_claim.clone().zip(entry.account.clone());
    let client_ids = entry.client_ids.clone();
    IssuerSettings {
        url,
        discovery_url,
        jwks_url,
        jwks_file,
        token_url,
        policy_claim: policy_claim.map(|(claim, account)| PolicyClaim {
            claim,
            account,
            client_ids,
        }),
        ..IssuerSettings::default()
    }
}

fn console_sign_on(oidc: &Oidc, issuer: Arc<Issuer>) -> Option<ConsoleSignOn> {
    let client = ClientSettings {
        id: oidc.console_client_id.clone()?,
        secret: oidc.console_client_secret.as_ref().map(|secret| secret.reveal().to_owned()),
        scopes: oidc.console_scopes.clone(),
    };
    Some(ConsoleSignOn {
        flow: CodeFlow::new(issuer, client),
        role_arn: oidc.console_role_arn.clone(),
        operator_claim: oidc.operator_claim.clone(),
        operator_values: oidc.operator_values.clone(),
    })
}

fn directory(ldap: &Ldap, clock: &Arc<dyn Clock>) -> anyhow::Result<Option<LdapDirectory>> {
    let Some((address, transport)) = ldap.server() else { return Ok(None) };
    let trust = ldap.ca_file.clone().map_or(Trust::System, Trust::File);
    let connector = TcpConnector::new(address, &trust)
        .context("cannot set up TLS for the LDAP server: check ldap.url and ldap.ca_file")?;
    let password = ldap.bind_password.as_ref().map(|secret| secret.reveal().to_owned());
    let users = ldap.user_base_dn.clone().context("ldap.user_base_dn is missing")?;
    let groups = ldap.group_base_dn.clone();
    let settings = LdapSettings {
        transport,
        lookup: ldap.bind_dn.clone().zip(password),
        users: Search { base: users, filter: ldap.user_filter.clone() },
        groups: groups.map(|base| Search { base, filter: ldap.group_filter.clone() }),
        account: ldap.account.clone().context("ldap.account is missing")?,
        policies: ldap.policies.clone(),
    };
    Ok(Some(LdapDirectory::new(settings, Arc::new(connector), Arc::clone(clock))))
}
