//! Health findings about individual nodes: certificates, identities, rebuilds and storage
//! classes.

use crate::admin_api::{DiskState, Finding, NodeStatus, RebuildProgress, StorageServer};
use crate::backend::LocalNode;
use crate::backend::published::BACKUP_FAULT;
use crate::backend::status::name_of;
use quorate_base::types::counted;
use quorate_catalog::ClassFault;
use quorate_cluster::membership::{Liveness, OlderPeer, PeerState, facts, find_node_conflict};

use super::codes::HealthCode;
use super::diagnosis::{Diagnosis, Remedy, general};
use super::{disks, providers, vault};

/// What happened to a rebuilt node. The findings of a server say that its disk was replaced.
pub(super) const LOST_DIRECTORY: &str = "lost its data directory";

/// Returns the rebuild progress that `peer` publishes, or `None` if it is not being rebuilt.
pub(crate) fn rebuild_progress(peer: &PeerState) -> Option<RebuildProgress> {
    let (done, total) = peer.facts.get(facts::REBUILDING)?.split_once('/')?;
    Some(RebuildProgress { done: done.parse().ok()?, total: total.parse().ok()? })
}

impl dyn LocalNode {
    /// Collects the findings that do not depend on quorums or on repair: secrets, rebuilds, disks,
    /// clocks, Vault, storage classes, nodes of other clusters and this node's data directory.
    pub(crate) fn node_findings(
        &self,
        peers: &[PeerState],
        nodes: &[NodeStatus],
        servers: &[StorageServer],
    ) -> Vec<Diagnosis> {
        // A wrong secret comes first, because it causes other findings.
        let secrets = self.secret_findings().into_iter();
        let mut findings: Vec<_> = secrets.map(|it| Diagnosis::about(&self.name, it)).collect();
        findings.extend(nodes.iter().filter_map(rebuilding_finding));
        findings.extend(nodes.iter().filter_map(no_vote_finding));
        findings.extend(super::stalls::findings(peers));
        findings.extend(general(super::links::findings(peers, servers)));
        findings.extend(disks::findings(peers));
        findings.extend(general(self.media_findings(peers)));
        findings.extend(peers.iter().filter_map(super::slow_disks::finding));
        findings.extend(general(self.site_findings()));
        findings.extend(general(self.placement_findings()));
        let is_reported_at_capacity = |node: &&NodeStatus| {
            let is_same_node_at_capacity =
                |peer: &PeerState| peer.node == node.node_id && disks::is_at_capacity(peer);
            node.disk == DiskState::Full && peers.iter().any(is_same_node_at_capacity)
        };
        findings.extend(
            nodes
                .iter()
                .filter(|node| !is_reported_at_capacity(node))
                .filter_map(|node| disks::disk_state_finding(node, peers)),
        );
        findings.extend(self.clock_findings(peers, nodes));
        findings.extend(general(duplicate_node_finding(peers)));
        findings.extend(self.certificate_finding());
        findings.extend(general(vault::findings(peers)));
        findings.extend(audit_findings(peers));
        findings.extend(general(providers::findings(peers)));
        findings.extend(general(super::proxies::finding(peers, self.clock.wall())));
        findings.extend(peers.iter().filter_map(super::damage::finding));
        findings.extend(peers.iter().filter_map(backup_finding));
        findings.extend(general(self.target_findings()));
        findings.extend(general(setup_finding(&self.skipped_setup())));
        findings.extend(general(self.catalog.class_faults().iter().map(class_finding)));
        findings.extend(general(self.zone_unsafe_finding(peers)));
        findings.extend(general(self.voter_zone_finding()));
        findings.extend(packing_finding(peers));
        findings.extend(crate::backend::backlogs::finding(peers));
        findings.extend(general(self.upgrade_finding(peers)));
        findings.extend(self.membership.gossip().refused().into_iter().map(|peer| {
            // The summary has the remedy too, because an outage's remedy replaces those of its causes.
            HealthCode::NodeDown.diagnosis(&peer.name, peer.to_string(), OlderPeer::REMEDY)
        }));
        for peer in self.membership.strangers_among(peers) {
            findings.push(HealthCode::ClusterMismatch.diagnosis(
                &name_of(peer),
                format!(
                    "node {} ({}) uses this cluster's secret but belongs to cluster {}",
                    name_of(peer),
                    peer.peer_address,
                    peer.facts.get(facts::CLUSTER).map_or("?", String::as_str)
                ),
                "give each cluster its own cluster.secret",
            ));
        }
        if let Some(reason) = self.membership.verdict().borrow().clone() {
            let next = "stop this node; if other nodes hold replicas, start it once with --rebuild on empty \
                 directories; otherwise keep its directories and run 'quorate salvage'";
            let diagnosis =
                Diagnosis::from(HealthCode::DataDirectoryRolledBack.finding(reason, next));
            findings.push(diagnosis.with_remedy(Remedy::Salvage));
        }
        findings
    }

    /// Returns a finding if this node's TLS certificate is outside its validity period or expires
    /// soon.
    fn certificate_finding(&self) -> Option<Diagnosis> {
        let fault = self.certificate()?.fault_of_time(self.clock.wall())?;
        Some(HealthCode::CertificateExpired.diagnosis(
            &self.name,
            format!("the TLS certificate of node {} {fault}", self.name),
            "renew the files in s3.tls_cert and s3.tls_key, then send SIGHUP to the node",
        ))
    }
}

/// Returns the finding for a storage class whose configuration is inconsistent or does not suit the
/// layout.
fn setup_finding(skipped: &[String]) -> Option<Finding> {
    let summary = format!(
        "the cluster lacks declared values that nodes skipped: {}",
        abbreviated_list(skipped)
    );
    let next = "if the setup file is right, run 'quorate apply FILE'; otherwise correct the file or \
                the variable, and restart the node";
    (!skipped.is_empty()).then(|| HealthCode::SetupSkipped.finding(summary, next))
}

fn class_finding(fault: &ClassFault) -> Finding {
    let code = match fault {
        ClassFault::Disputed(_) => HealthCode::ClassesDiffer,
        ClassFault::TooWide { .. } => HealthCode::ClassTooWide,
        ClassFault::ZoneUnsafe { .. } => HealthCode::ClassZoneUnsafe,
    };
    code.finding(fault.to_string(), fault.remedy())
}

/// Formats the first three names, followed by the number of omitted names.
pub(crate) fn abbreviated_list(names: &[String]) -> String {
    const SHOWN: usize = 3;
    let shown = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Returns a finding if two running nodes have the same name or address.
fn duplicate_node_finding(peers: &[PeerState]) -> Option<Finding> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up).cloned().collect::<Vec<_>>();
    find_node_conflict(&up).map(|conflict| {
        HealthCode::DuplicateNodes.finding(
            format!(
                "{conflict}: if one of them loses its disk, the cluster cannot tell which member to \
                 rebuild"
            ),
            conflict.advice(),
        )
    })
}

/// Returns a finding for a rebuilt node that cannot vote yet. While the rebuild runs, `REBUILDING`
/// is reported instead.
fn no_vote_finding(node: &NodeStatus) -> Option<Diagnosis> {
    (!node.votes && node.rebuilding.is_none()).then(|| {
        let summary = format!(
            "node {} {LOST_DIRECTORY} and cannot vote in Paxos rounds yet, so strong \
             requests need a majority of all replicas without it",
            node.name
        );
        let next = "keep all nodes running; the node regains its vote automatically";
        HealthCode::NoVote.diagnosis(&node.name, summary, next)
    })
}

fn rebuilding_finding(node: &NodeStatus) -> Option<Diagnosis> {
    let RebuildProgress { done, total } = node.rebuilding?;
    let progress = match total {
        0 => "not started yet".to_owned(),
        _ => format!("{done} of {total} partitions restored"),
    };
    Some(HealthCode::Rebuilding.diagnosis(
        &node.name,
        format!(
            "node {} {LOST_DIRECTORY} and is being rebuilt ({progress}); it does not count toward quorums for the remaining partitions",
            node.name
        ),
        "keep all nodes running; 'quorate repair status' shows the progress",
    ))
}

/// Returns a finding if the packer of a live node keeps failing.
fn packing_finding(peers: &[PeerState]) -> Option<Diagnosis> {
    peers.iter().filter(|peer| peer.liveness == Liveness::Up).find_map(|peer| {
        let bucket = peer.facts.get(facts::PACKING_STALLED).filter(|name| !name.is_empty())?;
        Some(HealthCode::PackingStalled.diagnosis(
            &name_of(peer),
            format!(
                "node {} keeps failing to pack the small objects of bucket {bucket}",
                name_of(peer)
            ),
            format!("run 'quorate bucket info {bucket}' for the cause"),
        ))
    })
}

impl dyn LocalNode {
    /// Returns a finding if stored objects use an erasure code that would not survive the loss of a
    /// zone.
    fn zone_unsafe_finding(&self, peers: &[PeerState]) -> Option<Finding> {
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        let counts = up.filter_map(|peer| peer.facts.get(facts::ZONE_UNSAFE)?.parse::<u64>().ok());
        let objects = counts.fold(0, u64::saturating_add);
        if objects == 0 {
            return None;
        }
        let faults = self.catalog.class_faults();
        let obstacle = faults.iter().find(|fault| !matches!(fault, ClassFault::TooWide { .. }));
        let mut next = match obstacle {
            Some(fault) => fault.remedy(),
            None if self.repair.progress().paused => {
                "run 'quorate repair resume', because pausing repair also pauses re-encoding"
                    .to_owned()
            }
            None => "keep all nodes running while the objects are re-encoded in the background; \
                 'quorate transfers' shows the progress"
                .to_owned(),
        };
        if self.coordinator.layout().is_ok_and(|layout| !layout.rebalance().healing.out.is_empty())
        {
            next = format!("start, replace or remove the members that are out; then {next}");
        }
        let is_one_zone = self.coordinator.layout().is_ok_and(|layout| {
            layout.has_servers() && layout.members().windows(2).all(|it| it[0].zone == it[1].zone)
        });
        let domain = if is_one_zone { "server" } else { "zone" };
        let summary = format!(
            "{} would not survive the loss of a {domain}, because one {domain} holds too many fragments",
            counted(objects, "erasure-coded object")
        );
        Some(HealthCode::ObjectsZoneUnsafe.finding(summary, next))
    }
}

/// Returns a finding for each live node whose audit log has a fault.
fn audit_findings(peers: &[PeerState]) -> Vec<Diagnosis> {
    let finding = |peer: &PeerState| {
        let fault = peer.facts.get(facts::AUDIT_FAULT).filter(|fault| !fault.is_empty())?;
        Some(HealthCode::AuditLogIncomplete.diagnosis(
            &name_of(peer),
            format!("node {} {fault}", name_of(peer)),
            "repair the destination; if it is only too slow, raise audit.webhook_batch_size or \
             audit.queue_size",
        ))
    };
    peers.iter().filter(|peer| peer.liveness == Liveness::Up).filter_map(finding).collect()
}

/// Returns a finding if `peer` is up and its last backup failed.
fn backup_finding(peer: &PeerState) -> Option<Diagnosis> {
    let fault = peer
        .facts
        .get(BACKUP_FAULT)
        .filter(|it| !it.is_empty() && peer.liveness == Liveness::Up)?;
    Some(HealthCode::MetadataBackupFailed.diagnosis(
        &name_of(peer),
        format!("node {} cannot back up its metadata: {fault}", name_of(peer)),
        "remove the cause, or set node.metadata_backup_dir to a directory on another disk and \
         restart the node",
    ))
}
