//! Health findings about the identity providers that nodes cannot reach.

use crate::admin_api::Finding;
use crate::backend::status::name_of;
use quorate_base::types::SortSmall;
use quorate_cluster::membership::{Liveness, PeerState};

use super::codes::HealthCode;

/// A kind of identity provider.
#[derive(Clone, Copy)]
pub enum Provider {
    /// An OpenID Connect issuer.
    Oidc,
    /// An LDAP server.
    Ldap,
}

impl Provider {
    /// Returns the name of the worker, which is also the gossip key for the node's fault.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Oidc => "oidc",
            Self::Ldap => "ldap",
        }
    }

    fn finding(self, summary: String) -> Finding {
        match self {
            Self::Oidc => HealthCode::OidcIssuerUnreachable.finding(
                summary,
                "start the issuer, or correct its entry in oidc.issuers and restart the node",
            ),
            Self::Ldap => HealthCode::LdapUnreachable.finding(
                summary,
                "start the LDAP server, or correct the [ldap] section and restart the node",
            ),
        }
    }
}

/// Returns one finding for each kind of provider for which a running node reports a fault.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let finding = |provider: Provider| {
        let report_of = |peer: &PeerState| {
            let message = peer.facts.get(provider.name()).filter(|it| !it.is_empty())?;
            Some((name_of(peer), message.clone()))
        };
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        let mut reports: Vec<(String, String)> = up.filter_map(report_of).collect();
        reports.sort_small();
        let (_, message) = reports.first()?;
        let nodes: Vec<&str> = reports.iter().map(|(node, _)| node.as_str()).collect();
        Some(provider.finding(format!("{message} (reported by {})", nodes.join(", "))))
    };
    [Provider::Oidc, Provider::Ldap].into_iter().filter_map(finding).collect()
}
