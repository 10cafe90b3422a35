//! Health findings and admin errors for a wrong `cluster.secret`, or one that the data disks store.
//!
//! A wrong secret shows in two ways. Either this node cannot decrypt stored credentials, or the TLS
//! handshake with a peer fails because the two nodes share no secret.

use std::net::SocketAddr;

use crate::admin_api::{AdminError, ErrorKind, Finding, HealthLevel};
use crate::backend::LocalNode;
use crate::backend::published::SECRET_ON_DISKS;
use quorate_base::types::counted;
use quorate_cluster::membership::Liveness;
use quorate_registry::is_named_key;
use quorate_registry::settings::SecretOnDisks;

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

impl dyn LocalNode {
    /// Returns the findings about this node's secret and the secrets of its peers.
    pub(super) fn secret_findings(&self) -> Vec<Finding> {
        let findings =
            [self.undecryptable_finding(), self.mismatch_finding(), self.exposure_finding()];
        findings.into_iter().flatten().collect()
    }

    /// Returns the secret that the data disks of this node or of another member store.
    pub(crate) fn secret_on_disks(&self) -> SecretOnDisks {
        let (peers, layout) = (self.peers(), self.coordinator.layout().ok());
        let mut storing = peers.iter().filter(|it| it.facts.contains_key(SECRET_ON_DISKS));
        match storing.any(|peer| layout.as_ref().is_some_and(|it| it.member(peer.node).is_some())) {
            true => SecretOnDisks::Current,
            false => self.registry.secret_on_disks(),
        }
    }

    fn exposure_finding(&self) -> Option<Finding> {
        let (secret, code) = (self.secret_on_disks(), HealthCode::SecretOnDisks);
        let summary = match secret {
            SecretOnDisks::Previous | SecretOnDisks::PreviousHere => {
                "the data disks still store the previous cluster secret"
            }
            SecretOnDisks::Current if self.registry.uses_cluster_keys() => {
                "the data disks store the cluster secret, so anyone who has one of them can decrypt \
                 its encrypted data"
            }
            SecretOnDisks::Current | SecretOnDisks::Neither => return None,
        };
        Some(code.finding(summary, secret.remedy()))
    }

    /// Returns an error if this node has the wrong secret, because its lists of credentials and
    /// keys would otherwise appear empty.
    pub(crate) fn check_secret(&self) -> Result<(), AdminError> {
        let findings = if self.has_wrong_secret() { self.secret_findings() } else { Vec::new() };
        findings.into_iter().next().map_or(Ok(()), |finding| {
            Err(AdminError::new(ErrorKind::Conflict, finding.summary).next(finding.next))
        })
    }

    /// Returns `true` in two cases: this node has credentials and can decrypt none of them, or it
    /// has no credentials and every peer that it reaches rejects it.
    fn has_wrong_secret(&self) -> bool {
        let is_alone =
            || self.peers().iter().filter(|peer| peer.liveness == Liveness::Up).count() <= 1;
        let is_rejected = || !self.coordinator.transport().secret_mismatches().is_empty();
        self.registry.is_locked()
            || (is_rejected() && is_alone() && self.registry.credentials().is_empty())
    }

    fn undecryptable_finding(&self) -> Option<Finding> {
        let undecryptable = self.registry.sealed_credentials();
        let keys = undecryptable.iter().filter(|id| is_named_key(id)).count();
        let (name, is_locked) = (&self.name, self.registry.is_locked());
        let cause = match is_locked {
            true => format!("node {name} has the wrong cluster.secret"),
            false => format!("node {name} lacks an earlier cluster.secret"),
        };
        // Objects are unreadable if their encryption key cannot be decrypted.
        let is_critical = is_locked || keys > 0;
        let summary = format!(
            "{cause}: it cannot decrypt {} and {keys} (encrypted under a different \
             cluster.secret): {}",
            counted((undecryptable.len() - keys) as u64, "credential"),
            abbreviated_list(&undecryptable),
            keys = counted(keys as u64, "encryption key")
        );
        let next = "restart the nodes with their original cluster.secret, or set the original as \
             cluster.previous_secret to rotate it; if that secret is lost, create new \
             credentials (quorate key create) and delete the ones that 'quorate secret status' \
             lists";
        (!undecryptable.is_empty()).then(|| {
            let level = if is_critical { HealthLevel::Critical } else { HealthLevel::Warn };
            HealthCode::CredentialsSealed.conditional_finding(level, summary, next)
        })
    }

    fn mismatch_finding(&self) -> Option<Finding> {
        let known = self.membership.state().book.all();
        let describe = |address: &SocketAddr| match known.iter().find(|it| it.address == *address) {
            Some(peer) => format!("node {} ({address})", peer.name),
            None => format!("the node at {address}"),
        };
        let peers: Vec<String> =
            self.coordinator.transport().secret_mismatches().iter().map(describe).collect();
        if peers.is_empty() {
            return None;
        }
        let (own, peers) = (&self.name, abbreviated_list(&peers));
        let is_misconfigured = self.has_wrong_secret();
        let (summary, misconfigured) = match is_misconfigured {
            true => (
                format!("node {own} has the wrong cluster.secret, so its peers reject it: {peers}"),
                format!("node {own}"),
            ),
            false => (
                format!("node {own} rejects peers that have a different cluster.secret: {peers}"),
                "these peers".to_owned(),
            ),
        };
        let next = format!(
            "restart {misconfigured} with the cluster.secret of the other members; during a rotation, \
             also set the old secret as cluster.previous_secret"
        );
        let level = if is_misconfigured { HealthLevel::Critical } else { HealthLevel::Warn };
        Some(HealthCode::SecretMismatch.conditional_finding(level, summary, next))
    }
}
