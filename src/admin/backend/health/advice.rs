//! Operator advice that depends on the state of the cluster. This module performs no I/O.
//!
//! # Invariants
//! 1. Advice suggests a membership change only if a majority of the metadata voters (the members
//!    that decide such changes with Paxos) is available.
//! 2. Advice suggests `node replace` or `node remove` only if that plan can finish, and states
//!    whether it needs `--force`.
//! 3. Advice never suggests starting a node that the current membership change has declared lost,
//!    unless the change cannot proceed without that node.
//! 4. Advice never suggests emptying a directory that may hold the only replica of some data.

use std::collections::BTreeSet;

use crate::admin_api::{DiskState, Finding, MemberState, NodeStatus, StorageServer};
use quorate_base::consensus::majority;
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::Liveness;
use quorate_topology::{HealingMember, PlanProgress};

use super::codes::HealthCode;
use super::diagnosis::{Diagnosis, Remedy};
use super::disks::BEING_RESTORED;
use super::servers::{disk_named, outage, return_step};

/// The recovery procedure that needs no majority and works for any number of lost nodes.
const REBUILD_ADVICE: &str = "start it with an empty data directory and the same node.name, either after running 'quorate \
     node rebuild NAME' or once with --rebuild";

/// A node cannot distinguish its own isolation from the failure of its peers.
const ISOLATION_ADVICE: &str = "check whether this node is cut off: if the other nodes are running, repair its \
     connection to their peer ports (UDP); otherwise ";

const WATCH_PLAN_ADVICE: &str =
    "wait for the running plan, which restores the replicas: quorate transfers --watch";

/// The node failures that determine which remedies can work.
pub(crate) struct FailureState<'a> {
    /// Members that are down and are expected to return.
    down: Vec<&'a NodeStatus>,
    /// Members that are being rebuilt.
    rebuilding: Vec<&'a NodeStatus>,
    /// Members that are down and that the current membership change has declared lost.
    declared_lost: Vec<&'a NodeStatus>,
    /// Metadata voters that cannot vote. The list is empty if the remaining voters form a majority.
    missing_voters: Vec<&'a NodeStatus>,
    /// The self-healing state of the members.
    healing: &'a [HealingMember],
    /// The servers whose nodes are reported as disks.
    servers: &'a [StorageServer],
    /// Whether this node reaches at most half of the members, so the fault may be on its own side.
    may_be_isolated: bool,
}

fn names(nodes: &[&NodeStatus]) -> String {
    nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}

impl<'a> FailureState<'a> {
    pub(crate) fn of(nodes: &'a [NodeStatus], layout: Option<&Layout>) -> Self {
        let voters = layout.map(|layout| layout.voters().nodes).unwrap_or_default();
        let lost = layout.map(|layout| layout.rebalance().lost.clone()).unwrap_or_default();
        Self::from_voters(nodes, &voters, &lost)
    }

    fn from_voters(nodes: &'a [NodeStatus], voters: &[NodeId], lost: &BTreeSet<NodeId>) -> Self {
        let is_down = |node: &&NodeStatus| node.liveness == Liveness::Down;
        let cannot_vote =
            |node: &&NodeStatus| is_down(node) || !node.votes || node.disk == DiskState::Stopped;
        let mut missing_voters: Vec<&NodeStatus> = nodes
            .iter()
            .filter(|node| voters.contains(&node.node_id))
            .filter(cannot_vote)
            .collect();
        if voters.len().saturating_sub(missing_voters.len()) >= majority(voters.len()) {
            missing_voters.clear();
        }
        let is_declared_lost =
            |node: &&NodeStatus| missing_voters.is_empty() && lost.contains(&node.node_id);
        let (declared_lost, down) = nodes.iter().filter(is_down).partition(is_declared_lost);
        let rebuilding = nodes.iter().filter(|node| !is_down(node) && node.rebuilding.is_some());
        let members = || nodes.iter().filter(|node| node.member.is_member());
        let may_be_isolated = !missing_voters.is_empty()
            && 2 * members().filter(is_down).count() >= members().count();
        Self {
            may_be_isolated,
            down,
            rebuilding: rebuilding.collect(),
            declared_lost,
            missing_voters,
            healing: &[],
            servers: &[],
        }
    }

    /// Makes the findings explain why the members that are down have not been marked out.
    pub(crate) fn with_healing(self, healing: &'a [HealingMember]) -> Self {
        Self { healing, ..self }
    }

    /// Makes the findings and the advice name the disks of `servers` instead of their nodes.
    pub(crate) fn with_servers(self, servers: &'a [StorageServer]) -> Self {
        Self { servers, ..self }
    }

    fn isolation_caveat(&self) -> &'static str {
        // The network does not explain a disk whose server is reachable.
        let is_remote = |node: &&NodeStatus| {
            disk_named(self.servers, &node.name).is_none_or(|(server, _)| !server.is_up())
        };
        if self.may_be_isolated && self.down.iter().any(is_remote) { ISOLATION_ADVICE } else { "" }
    }

    /// Returns the step that brings back the members that are down, or `None` if there are none.
    fn start_members(&self) -> Option<String> {
        let (mut steps, mut nodes) = (Vec::new(), Vec::new());
        for &node in &self.down {
            match disk_named(self.servers, &node.name) {
                Some((server, disk)) => steps.push(return_step(server, disk)),
                None => nodes.push(node),
            }
        }
        steps.dedup();
        if !nodes.is_empty() {
            steps.push(format!(
                "start {}; if a node's data is lost, {REBUILD_ADVICE}",
                names(&nodes)
            ));
        }
        (!steps.is_empty()).then(|| format!("{}{}", self.isolation_caveat(), steps.join("; and ")))
    }

    /// Returns the step that restores a majority of the metadata voters, or `None` if a majority is
    /// available.
    pub(crate) fn restore_majority(&self) -> Option<String> {
        if self.missing_voters.is_empty() {
            return None;
        }
        let is_stopped = |node: &&NodeStatus| node.disk == DiskState::Stopped;
        let stopped: Vec<&NodeStatus> =
            self.missing_voters.iter().copied().filter(is_stopped).collect();
        Some(self.start_members().unwrap_or_else(|| match stopped.is_empty() {
            true => {
                format!("keep all nodes up until {} can vote again", names(&self.missing_voters))
            }
            false => format!("repair the disks of {} and restart those nodes", names(&stopped)),
        }))
    }

    /// Returns the findings about members that are down and about the metadata voters. `loses_data`
    /// returns whether removing a node without its data would lose acknowledged writes.
    pub(crate) fn findings(&self, loses_data: &dyn Fn(NodeId) -> bool) -> Vec<Finding> {
        let mut reported = BTreeSet::new();
        let distinct = self.down.iter().filter(|node| {
            disk_named(self.servers, &node.name)
                .is_none_or(|(server, _)| server.is_up() || reported.insert(server.name.clone()))
        });
        let down = distinct.map(|node| {
            // A member that is blocked or out has a finding of its own, with the explanation.
            let member = self.healing.iter().find(|it| {
                it.node_id == node.node_id && !it.is_blocked && it.out_since_unix_ms.is_none()
            });
            let explanation = member.and_then(|member| member.explanation.as_ref());
            let explanation = explanation.map(|text| format!("; {text}")).unwrap_or_default();
            if let Some((server, disk)) = disk_named(self.servers, &node.name) {
                let (code, summary) = outage(server, disk);
                let next = format!("{}{}", self.isolation_caveat(), return_step(server, disk));
                return code.finding(summary + &explanation, next);
            }
            let summary = format!("node {} ({}) is down{explanation}", node.name, node.address);
            let next = format!(
                "{}start node {} if it is not running, and check its log; if its data is lost, {}",
                self.isolation_caveat(),
                node.name,
                self.recovery_of(node, loses_data)
            );
            HealthCode::NodeDown.finding(summary, next)
        });
        let voters = self.restore_majority().map(|next| {
            let summary = format!(
                "no majority of the metadata voters is available (missing: {}), so members, \
                 buckets and credentials cannot be changed",
                names(&self.missing_voters)
            );
            HealthCode::NoMetadataQuorum.finding(summary, next)
        });
        down.chain(voters).collect()
    }

    /// Returns the recovery procedure for a member whose data is lost.
    fn recovery_of(&self, node: &NodeStatus, loses_data: &dyn Fn(NodeId) -> bool) -> String {
        let is_only_failure =
            self.down.len() == 1 && self.declared_lost.is_empty() && self.rebuilding.is_empty();
        if !is_only_failure || !self.missing_voters.is_empty() {
            return REBUILD_ADVICE.to_owned();
        }
        let command = match node.member {
            MemberState::Leaving => format!("quorate node remove {}", node.name),
            _ => format!("quorate node replace {} NEW", node.name),
        };
        match loses_data(node.node_id) {
            false => format!("{REBUILD_ADVICE}; or run: {command}"),
            true => format!(
                "{REBUILD_ADVICE}; or run: {command} (the node may hold the only replica of some data, \
                 so the command lists the affected buckets and requires --force)"
            ),
        }
    }

    /// Replaces the generic next step of each finding with the step that applies to the current
    /// failures.
    pub(crate) fn adapt_next_steps(&self, findings: &mut [Diagnosis]) {
        let is_reported = |code| findings.iter().any(|it| HealthCode::of(it) == Some(code));
        let is_paused = is_reported(HealthCode::RepairPaused);
        let resume = || is_paused.then(|| "quorate repair resume".to_owned());
        let is_stalled = is_reported(HealthCode::PlanStalled);
        let watch_plan = || {
            let name = &self.declared_lost.first()?.name;
            Some(match is_stalled {
                true => format!(
                    "'quorate transfers' shows what the plan is waiting for; if it is waiting \
                     for {name}, start that node, or start a new node and run: quorate node \
                     replace {name} NEW"
                ),
                false => WATCH_PLAN_ADVICE.to_owned(),
            })
        };
        let blocker = || self.start_members().or_else(resume);
        for finding in findings {
            let next = match HealthCode::of(finding) {
                Some(
                    HealthCode::PartitionUnavailable
                    | HealthCode::UnderReplicated
                    | HealthCode::NoStrongQuorum
                    | HealthCode::NoVote
                    | HealthCode::NotVerified
                    | HealthCode::PlanStalled,
                ) => blocker().or_else(watch_plan),
                Some(HealthCode::Rebuilding) => blocker(),
                Some(HealthCode::PartitionReadOnly) => {
                    self.start_members().map(|start| format!("{}; or {start}", finding.next))
                }
                _ if finding.remedy == Remedy::ChangeLayout => self
                    .restore_majority()
                    .map(|first| format!("first {first}; then {}", finding.next)),
                _ => None,
            };
            if let Some(next) = next {
                finding.next = next;
            }
        }
    }
}

/// Corrects the findings that assume other replicas, for the nodes whose names `is_last_replica`
/// accepts.
pub(crate) fn protect_last_replicas(
    findings: &mut [Diagnosis],
    is_last_replica: &dyn Fn(&str) -> bool,
) {
    for finding in findings {
        let first = match HealthCode::of(finding) {
            Some(HealthCode::DiskStopped) => "check the log and the disk, then restart the node",
            Some(HealthCode::DataDamaged) => "keep all nodes running, and check the disks",
            Some(HealthCode::DiskFailed | HealthCode::DiskMissing) => "",
            _ => continue,
        };
        if !finding.node.as_deref().is_some_and(is_last_replica) {
            continue;
        }
        if first.is_empty() {
            let warning = "; keep the disk, because it may hold the only copy of some data";
            finding.summary = finding.summary.replace(BEING_RESTORED, warning);
        } else {
            finding.next = format!(
                "{first}; erase nothing, because some data may have no other replica; if the fault \
                 remains, stop the node and export its data with 'quorate salvage'"
            );
            finding.remedy = Remedy::Salvage;
        }
    }
}

/// Returns a finding if the running plan makes no progress.
pub(crate) fn stalled_plan(plan: &PlanProgress) -> Option<Finding> {
    let summary = format!(
        "the layout change is stalled at {} of {} partitions: {}",
        plan.done,
        plan.partitions,
        plan.stalled.as_ref()?
    );
    Some(HealthCode::PlanStalled.finding(summary, "quorate transfers"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{
        Diagnosis, FailureState, HealthCode, ISOLATION_ADVICE, Remedy, protect_last_replicas,
    };
    use crate::admin_api::NodeStatus;
    use crate::backend::health::servers::tests::server;
    use quorate_base::types::NodeId;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn nodes(count: u8, down: &[u8]) -> Vec<NodeStatus> {
        let node = |number: u8| {
            let liveness = match down.contains(&number) {
                true => quorate_cluster::membership::Liveness::Down,
                false => quorate_cluster::membership::Liveness::Up,
            };
            let status = serde_json::json!({
                "name": format!("n{number}"), "node_id": id(number), "zone": "a", "address": "?",
                "capacity": 1, "liveness": liveness, "layout_version": 1, "software_version": "?",
            });
            serde_json::from_value(status).unwrap()
        };
        (1..=count).map(node).collect()
    }

    /// Returns the next steps of all findings, starting with a finding that has the given `code`
    /// and `next` step. Every node is a metadata voter.
    fn advice(nodes: &[NodeStatus], lost: &[u8], code: HealthCode, next: &str) -> Vec<String> {
        let voters: Vec<NodeId> = nodes.iter().map(|node| node.node_id).collect();
        let lost: BTreeSet<NodeId> = lost.iter().copied().map(id).collect();
        let failure_state = FailureState::from_voters(nodes, &voters, &lost);
        let mut findings = vec![code.diagnosis("n1", "", next).with_remedy(Remedy::ChangeLayout)];
        findings.extend(failure_state.findings(&|_| false).into_iter().map(Diagnosis::from));
        failure_state.adapt_next_steps(&mut findings);
        findings.into_iter().map(|it| it.finding.next).collect()
    }

    #[test]
    fn replacement_is_advised_only_if_it_can_be_decided_and_can_finish() {
        let advises_replacement = |nodes: &[NodeStatus]| {
            advice(nodes, &[], HealthCode::UnderReplicated, "").concat().contains("node replace")
        };
        let mut one_non_voting = nodes(3, &[3]);
        one_non_voting[1].votes = false;

        assert!(advises_replacement(&nodes(3, &[3])));
        for blocked in [nodes(2, &[2]), nodes(3, &[2, 3]), nodes(5, &[4, 5]), one_non_voting] {
            assert!(!advises_replacement(&blocked), "{blocked:?}");
        }
    }

    #[test]
    fn a_server_that_is_down_is_one_finding() {
        let nodes = nodes(5, &[1, 2]);
        let codes = |states: &[&str]| -> Vec<String> {
            let servers = [server(states)];
            let state = FailureState::from_voters(&nodes, &[id(5)], &BTreeSet::new());
            let findings = state.with_servers(&servers).findings(&|_| false);
            findings.into_iter().map(|finding| finding.code).collect()
        };

        assert_eq!(codes(&["down", "down"]), ["SERVER_DOWN"]);
        assert_eq!(codes(&["missing", "failed", "ok"]), ["DISK_DOWN", "DISK_DOWN"]);
    }

    #[test]
    fn the_last_replica_is_salvaged_and_not_rebuilt() {
        let mut findings = ["n1", "n2"]
            .map(|name| HealthCode::DiskStopped.diagnosis(name, "a write failed", "rebuild"));

        protect_last_replicas(&mut findings, &|name| name == "n1");

        assert!(findings[0].next.ends_with("'quorate salvage'"), "{findings:?}");
        assert_eq!(findings[0].remedy, Remedy::Salvage);
        assert_eq!(findings[1].next, "rebuild");
    }

    #[test]
    fn lost_node_is_requested_only_if_the_majority_needs_it() {
        let waiting = advice(&nodes(3, &[3]), &[3], HealthCode::UnderReplicated, "");
        let stuck = advice(&nodes(3, &[2, 3]), &[3], HealthCode::UnderReplicated, "");

        assert!(
            matches!(&waiting[..], [only] if only.contains("quorate transfers")),
            "{waiting:?}"
        );
        assert!(stuck[0].starts_with(&format!("{ISOLATION_ADVICE}start n2, n3;")), "{stuck:?}");
    }

    #[test]
    fn a_membership_command_comes_after_the_step_that_restores_the_majority() {
        let command = "quorate layout stage set n1";

        assert_eq!(advice(&nodes(3, &[3]), &[], HealthCode::CapacityReached, command)[0], command);
        let blocked = advice(&nodes(3, &[2, 3]), &[], HealthCode::CapacityReached, command);
        assert!(
            blocked[0].starts_with(&format!("first {ISOLATION_ADVICE}start n2, n3;"))
                && blocked[0].ends_with(command)
        );
    }

    #[test]
    fn the_remedy_and_not_its_wording_decides_whether_a_step_needs_the_majority() {
        let nodes = nodes(3, &[2, 3]);
        let state = FailureState::from_voters(&nodes, &[1, 2, 3].map(id), &BTreeSet::new());
        let step = |next| HealthCode::CapacityReached.diagnosis("n1", "", next);
        let mut findings =
            [step("add a node").with_remedy(Remedy::ChangeLayout), step("quorate layout show")];

        state.adapt_next_steps(&mut findings);

        assert!(findings[0].next.starts_with("first "), "{findings:?}");
        assert_eq!(findings[1].next, "quorate layout show");
    }
}
