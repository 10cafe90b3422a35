//! Health findings about fast and regular disks.

use crate::admin_api::Finding;
use crate::backend::LocalNode;
use crate::backend::published::PublishedMedia;
use crate::backend::status::name_of;
use quorate_base::types::{ByteCount, Medium};
use quorate_cluster::membership::{Liveness, PeerState};
use quorate_registry::settings::StorageClass;

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

impl dyn LocalNode {
    /// Returns the findings about disputed classes, and about storage nodes that cannot store
    /// extents on their medium.
    #[must_use]
    pub fn media_findings(&self, peers: &[PeerState]) -> Vec<Finding> {
        let Some(layout) = self.membership.holder().current() else { return Vec::new() };
        let stores_data = |peer: &&PeerState| {
            peer.liveness == Liveness::Up
                && layout.member(peer.node).is_some_and(|member| member.capacity.owns())
        };
        let storing = peers.iter().filter(stores_data);
        let nodes: Vec<_> =
            storing.filter_map(|peer| Some((name_of(peer), PublishedMedia::of(peer)?))).collect();
        let in_use = StorageClass::ALL.map(|class| self.catalog.medium_of(class));
        let mut findings: Vec<_> =
            self.catalog.disputed_media().into_iter().map(disputed_finding).collect();
        for medium in Medium::ALL {
            findings.extend(missing_finding(medium, &nodes).filter(|_| in_use.contains(&medium)));
            findings.extend(full_finding(medium, &nodes));
        }
        findings
    }
}

const fn configuration_key(medium: Medium) -> &'static str {
    match medium {
        Medium::Fast => "node.fast_disks",
        Medium::Regular => "node.disks",
    }
}

fn disputed_finding(class: StorageClass) -> Finding {
    HealthCode::ClassesDiffer.finding(
        format!(
            "the nodes assign storage class {class} to different media, so its new objects go to \
             regular disks and its stored objects are not moved"
        ),
        "set the same [classes] in the configuration of all nodes and restart them",
    )
}

fn missing_finding(medium: Medium, nodes: &[(String, PublishedMedia)]) -> Option<Finding> {
    // A node without any working disk has a finding of its own.
    let lacks_medium = |node: &PublishedMedia| {
        node.media[medium as usize].disks == 0 && node.media.iter().any(|usage| usage.disks > 0)
    };
    let lacking = nodes.iter().filter(|(_, node)| lacks_medium(node));
    let names: Vec<String> = lacking.map(|(name, _)| name.clone()).collect();
    let (list, key) = (abbreviated_list(&names), configuration_key(medium));
    (!names.is_empty()).then(|| {
        HealthCode::DiskMediumMissing.finding(
            format!("no {medium} disk is in service on {list}, so other disks take its data"),
            format!(
                "on {list}: replace the failed disk, or add a disk to {key} and restart the node"
            ),
        )
    })
}

fn full_finding(medium: Medium, nodes: &[(String, PublishedMedia)]) -> Option<Finding> {
    let (mut names, mut misplaced) = (Vec::new(), ByteCount(0));
    for (name, node) in nodes {
        let usage = &node.media[medium as usize];
        if usage.disks > 0 && node.full.contains(&medium) {
            names.push(name.clone());
            misplaced.0 = misplaced.0.saturating_add(usage.misplaced.0);
        }
    }
    let (list, key) = (abbreviated_list(&names), configuration_key(medium));
    (!names.is_empty()).then(|| HealthCode::DiskMediumFull.finding(
        format!("the {medium} disks of {list} lack space, so other disks hold {misplaced} for them"),
        format!(
            "add a disk to {key}, delete objects, or move objects to a class on the other medium; \
             'quorate disk usage' shows the amounts"
        ),
    ))
}
