//! The workers that refresh the identity providers, and the health findings for providers that
//! cannot be reached. Each node publishes its faults through gossip.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::admin::health::codes::HealthCode;
use crate::admin::status::name_of;
use quorate_access::identity_providers::Federation;
use quorate_admin::admin_api::Finding;
use quorate_base::env::{NextStep, Step, Worker};
use quorate_cluster::membership::{Gossip, Liveness, PeerState};

/// Maximum length in bytes of a published fault.
const MESSAGE_BYTES_MAX: usize = 240;
/// The time between two steps of a worker. A step contacts a provider only if a refresh is due.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// A kind of identity provider.
#[derive(Clone, Copy)]
pub(super) enum Provider {
    Oidc,
    Ldap,
}

impl Provider {
    /// Returns the name of the worker, which is also the gossip key for the node's fault.
    const fn name(self) -> &'static str {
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

struct Watcher {
    provider: Provider,
    federation: Arc<Federation>,
    gossip: Arc<dyn Gossip>,
    published: String,
}

impl Watcher {
    async fn step(&mut self) -> NextStep {
        let result = match self.provider {
            Provider::Oidc => self.federation.refresh_issuers().await,
            Provider::Ldap => self.federation.check_directory().await,
        };
        let mut message = result.clone().err().unwrap_or_default().replace(char::is_control, " ");
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        if message != self.published {
            self.gossip.publish(self.provider.name(), message.clone());
            self.published = message;
        }
        NextStep::after(STEP_INTERVAL).with_error_of(&result)
    }
}

/// Returns the worker for one kind of provider.
pub(super) fn watcher(
    provider: Provider,
    federation: Arc<Federation>,
    gossip: Arc<dyn Gossip>,
) -> Worker {
    let step: Step<Watcher> = |watcher| async move { Some(watcher.step().await) }.boxed();
    let state = Watcher { provider, federation, gossip, published: String::new() };
    Worker::new(provider.name(), NextStep::now(), state, step)
}

/// Returns one finding for each kind of provider for which a running node reports a fault.
pub(crate) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let finding = |provider: Provider| {
        let report_of = |peer: &PeerState| {
            let message = peer.facts.get(provider.name()).filter(|it| !it.is_empty())?;
            Some((name_of(peer), message.clone()))
        };
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        let mut reports: Vec<(String, String)> = up.filter_map(report_of).collect();
        reports.sort_unstable();
        let (_, message) = reports.first()?;
        let nodes: Vec<&str> = reports.iter().map(|(node, _)| node.as_str()).collect();
        Some(provider.finding(format!("{message} (reported by {})", nodes.join(", "))))
    };
    [Provider::Oidc, Provider::Ldap].into_iter().filter_map(finding).collect()
}
