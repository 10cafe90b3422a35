//! Membership changes that the operator performs concurrently with other faults.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{Clock, Monotonic, OsClock, Tasks, TokioTasks};
use quorate_topology::{DangerPolicy, LayoutInfo, PlanReport, StagedChange};
use tokio::sync::oneshot;

use super::effect::Effect;
use super::executor::Nemesis;
use super::fault::{Fault, Kind};
use super::schedule::Event;
use crate::content::mix;
use crate::operator::{Operator, all_members, node_name, remaining_members};

/// Minimum number of members, which equals the replication factor.
const MEMBERS_MIN: usize = 3;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The time before the end of the fault in which no new attempt starts, because a request needs
/// time to complete.
const DEADLINE_MARGIN: Duration = Duration::from_secs(2);

/// Maximum time in milliseconds that a plan runs before it is cancelled.
const CANCELLED_WITHIN_MS: u64 = 3_000;

/// The warning that a layout plan shows if it removes a node that is down, as worded by current and
/// by older binaries. The node name precedes the text.
const ABANDONED_WARNINGS: [&str; 2] =
    [" is down; the plan will not wait for it", " is down: what it alone had is lost"];

/// A membership change for the operator to perform.
#[derive(Clone, Copy, Debug)]
pub(super) struct MembershipChange {
    pub(super) kind: Kind,
    /// The node that was killed permanently, if any. No other node may be removed while it is down.
    pub(super) lost_node: Option<usize>,
    /// The seed that selects the nodes.
    pub(super) seed: u64,
    /// The deadline for starting an attempt.
    pub(super) deadline: Monotonic,
}

/// The result of a membership change.
#[derive(Debug, Default)]
pub(super) struct ChangeResult {
    /// Descriptions of the changes that were committed or cancelled.
    pub(super) done: Vec<String>,
    /// The error of the last attempt, if it failed.
    pub(super) error: Option<String>,
    /// The newest layout that any node reported at the end.
    pub(super) layout: Option<LayoutInfo>,
}

impl MembershipChange {
    /// Retries the change through randomly chosen members until it succeeds or the deadline passes.
    pub(super) async fn run(
        mut self,
        operator: Arc<Operator>,
        clock: Arc<OsClock>,
    ) -> ChangeResult {
        let mut result = ChangeResult::default();
        while clock.monotonic() < self.deadline {
            self.seed = mix(self.seed);
            let Some(layout) = operator.layout().await else { continue };
            match self.attempt(&operator, &clock, &layout, &mut result.done).await {
                Ok(()) => {
                    result.error = None;
                    break;
                }
                Err(reason) => result.error = Some(reason),
            }
            clock.sleep(RETRY_DELAY).await;
        }
        result.layout = operator.layout().await;
        result
    }

    async fn attempt(
        &self,
        operator: &Operator,
        clock: &OsClock,
        layout: &LayoutInfo,
        done: &mut Vec<String>,
    ) -> Result<(), String> {
        let mut gateway = remaining_members(layout);
        gateway.retain(|node| Some(*node) != self.lost_node);
        let gateway = pick(&gateway, self.seed >> 8).ok_or("no member is available")?;
        if self.kind != Kind::Cancel || !layout.is_moving {
            let change = self
                .choose_change(layout, operator.machines())
                .ok_or("no membership change is possible")?;
            let description = describe(&change);
            let _staging = operator.reserve_staging().await;
            let plan = operator.stage(gateway, vec![change]).await?;
            self.check(&plan)?;
            // If a single node acknowledges writes, removing the lost node always requires force.
            let is_expected = |danger: &String| danger.contains("may lose recent writes");
            let is_forced = self.kind == Kind::Lose
                && !plan.dangers.is_empty()
                && plan.dangers.iter().all(is_expected);
            operator
                .commit(
                    gateway,
                    if is_forced { DangerPolicy::Accepted } else { DangerPolicy::Refused },
                )
                .await
                .map_err(|reason| format!("{description}: {reason}"))?;
            done.push(description);
        }
        if self.kind == Kind::Cancel {
            clock.sleep(Duration::from_millis(self.seed % CANCELLED_WITHIN_MS)).await;
            operator.cancel(gateway).await?;
            done.push("cancel".to_owned());
        }
        Ok(())
    }

    /// Rejects a plan that would abandon a node while that node is only temporarily down because of
    /// another fault. For `Kind::Lose`, also rejects the plan until the lost node is detected as
    /// down.
    fn check(&self, plan: &PlanReport) -> Result<(), String> {
        let abandoned = plan
            .warnings
            .iter()
            .filter_map(|line| ABANDONED_WARNINGS.iter().find_map(|text| line.split_once(*text)));
        let abandoned: Vec<&str> = abandoned.map(|(name, _)| name).collect();
        let lost_node = self.lost_node.map(node_name);
        match abandoned.iter().find(|name| lost_node.as_deref() != Some(**name)) {
            Some(other) => Err(format!("{other} is reported as down")),
            None if self.kind == Kind::Lose && abandoned.is_empty() => {
                Err(format!("{} is still reported as up", lost_node.unwrap_or_default()))
            }
            None => Ok(()),
        }
    }

    /// Chooses the change to stage for this layout and number of machines.
    fn choose_change(&self, layout: &LayoutInfo, machines: usize) -> Option<StagedChange> {
        let members = remaining_members(layout);
        let is_free = |node: &usize| !members.contains(node) && Some(*node) != self.lost_node;
        let free: Vec<usize> = (1..=machines).filter(is_free).collect();
        let new = pick(&free, self.seed >> 16).map(node_name);
        let can_shrink = members.len() > MEMBERS_MIN;
        let old = match self.kind {
            Kind::Lose => self.lost_node.filter(|lost_node| members.contains(lost_node)),
            _ => pick(&members, self.seed >> 24),
        };
        let node = node_name(old?);
        let kind = match self.kind {
            Kind::Cancel => pick(&[Kind::Add, Kind::Remove, Kind::Replace], self.seed >> 32)?,
            Kind::Lose => Kind::Replace,
            kind => kind,
        };
        match (kind, new) {
            (Kind::Add, Some(node)) => Some(StagedChange::Add { node }),
            (Kind::Remove, _) | (_, None) if can_shrink => Some(StagedChange::Remove { node }),
            (_, Some(by)) => Some(StagedChange::Replace { node, by }),
            (_, None) => None,
        }
    }
}

impl Nemesis<'_> {
    /// Starts the operator in the background if the fault is a membership change. Other faults
    /// continue in the meantime.
    pub(super) fn start_operator(
        &mut self,
        event: &Event,
    ) -> anyhow::Result<Option<oneshot::Receiver<ChangeResult>>> {
        let Fault::Members { kind, lost, seed } = event.fault else { return Ok(None) };
        if let Some(node) = lost {
            if self.lost_node.is_some() || !self.testbed.cluster().members().contains(&node) {
                return Ok(None);
            }
            self.kill(&[node])?;
            self.lost_node = Some(node);
        }
        let deadline = self.clock.monotonic() + event.lasts.saturating_sub(DEADLINE_MARGIN);
        let task = MembershipChange { kind, lost_node: self.lost_node, seed, deadline };
        let (operator, clock) = (Arc::clone(&self.operator), Arc::clone(&self.clock));
        let (sender, result) = oneshot::channel();
        let work = async move {
            // The receiver is gone if the run was aborted.
            let _ = sender.send(task.run(operator, clock).await);
        };
        TokioTasks::current().spawn("operator", Box::pin(work)).detach();
        Ok(Some(result))
    }

    /// Records the operator's result and directs clients to all members. Leaving members keep
    /// receiving requests until the next call of this method. This tests that a removed node
    /// rejects requests.
    pub(super) fn record_operator_result(
        &mut self,
        result: ChangeResult,
        effect: &mut Effect,
    ) -> anyhow::Result<()> {
        // The plans that were committed only to be cancelled do not prove a cancellation.
        let cancel = Kind::Cancel.to_string();
        let done = result.done.iter().filter(|change| effect.name != cancel || **change == cancel);
        effect.count = done.count() as u64;
        effect.note("done", result.done.join(", "));
        if let Some(reason) = result.error {
            effect.note("refused", reason);
        }
        let Some(layout) = result.layout else { return Ok(()) };
        let members = all_members(&layout);
        if let Some(lost_node) = self.lost_node {
            let stays = remaining_members(&layout).contains(&lost_node);
            if !stays && effect.name == Kind::Lose.to_string() {
                // A commit can take effect although its request failed.
                effect.count = 1;
            }
            if !members.contains(&lost_node) {
                // Wipe the machine so that it restarts as a new node.
                self.testbed.wipe(lost_node)?;
            }
            if stays || !members.contains(&lost_node) {
                self.lost_node = None;
                self.start(lost_node)?;
            }
        }
        self.context.ask(members.clone());
        self.testbed.cluster_mut().note_members(members);
        Ok(())
    }
}

fn pick<T: Copy>(from: &[T], random: u64) -> Option<T> {
    let index = random.checked_rem(from.len() as u64)?;
    from.get(usize::try_from(index).ok()?).copied()
}

fn describe(change: &StagedChange) -> String {
    match change {
        StagedChange::Add { node } => format!("add {node}"),
        StagedChange::Remove { node } => format!("remove {node}"),
        StagedChange::Replace { node, by } => format!("replace {node} by {by}"),
        StagedChange::Set { node, .. } => format!("set {node}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_base::env::Monotonic;
    use quorate_base::types::{ByteCount, NodeId, Zone};
    use quorate_topology::{LayoutInfo, MemberInfo, PlanReport, StagedChange};

    use super::{Kind, MembershipChange, describe, mix};

    fn layout(members: &[(usize, bool)]) -> LayoutInfo {
        let member = |(number, leaves): &(usize, bool)| MemberInfo {
            name: format!("n{number}"),
            node_id: NodeId::from_bytes([1; 16]),
            zone: Zone::new("a"),
            capacity: ByteCount(1 << 30),
            partitions: 1,
            decides: true,
            leaves: *leaves,
        };
        LayoutInfo {
            version: 7,
            partitions: 64,
            members: members.iter().map(member).collect(),
            is_moving: false,
            partitions_left: 0,
            staged: Vec::new(),
            history: Vec::new(),
        }
    }

    fn changes(kind: Kind, lost_node: Option<usize>, members: &[(usize, bool)]) -> Vec<String> {
        let choose_change = |seed| {
            let task = MembershipChange {
                kind,
                lost_node,
                seed: mix(seed),
                deadline: Monotonic(Duration::ZERO),
            };
            task.choose_change(&layout(members), 5)
        };
        let mut changes: Vec<String> = (0..100)
            .filter_map(choose_change)
            .map(|change: StagedChange| describe(&change))
            .collect();
        changes.sort_unstable();
        changes.dedup();
        changes
    }

    #[test]
    fn members_never_drop_below_the_replication_factor() {
        let three = [(1, false), (2, false), (3, false)];
        let four = [&three[..], &[(4, false)]].concat();

        assert_eq!(changes(Kind::Add, None, &three), ["add n4", "add n5"]);
        assert!(
            changes(Kind::Remove, None, &three)
                .iter()
                .all(|description| description.starts_with("replace"))
        );
        assert_eq!(changes(Kind::Remove, None, &four).len(), 4);
        assert_eq!(changes(Kind::Replace, None, &four).len(), 4);
        assert_eq!(changes(Kind::Replace, Some(5), &four).len(), 4);
        assert_eq!(changes(Kind::Replace, Some(5), &four)[0], "remove n1");
    }

    #[test]
    fn lost_node_is_replaced_and_never_added() {
        let members = [(1, false), (2, false), (3, false), (4, false)];

        assert_eq!(changes(Kind::Lose, Some(2), &members), ["replace n2 by n5"]);
        let leaving = [(1, false), (2, true), (3, false), (4, false)];
        assert!(changes(Kind::Lose, Some(2), &leaving).is_empty());
        assert_eq!(changes(Kind::Add, Some(2), &leaving), ["add n5"]);
    }

    #[test]
    fn plan_never_abandons_a_temporarily_down_node() {
        let plan = |warnings: &[&str]| PlanReport {
            staged: Vec::new(),
            members: Vec::new(),
            moved: 0,
            minimum: 0,
            bytes: None,
            least_seconds: None,
            warnings: warnings.iter().map(|line| (*line).to_owned()).collect(),
            dangers: Vec::new(),
        };
        let task = |kind| MembershipChange {
            kind,
            lost_node: Some(2),
            seed: 1,
            deadline: Monotonic(Duration::ZERO),
        };
        let two = "n2 is down; the plan will not wait for it";
        let four = "n4 is down: what it alone had is lost, and nothing is awaited of it";

        assert!(task(Kind::Lose).check(&plan(&[two])).is_ok());
        assert!(task(Kind::Add).check(&plan(&[two])).is_ok());
        assert!(task(Kind::Remove).check(&plan(&[two, four])).is_err());
        assert!(task(Kind::Lose).check(&plan(&[])).is_err());
    }
}
