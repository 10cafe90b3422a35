//! Membership changes that the operator performs concurrently with other faults.

use std::sync::Arc;
use std::time::Duration;

use quorate::env::{Clock, Monotonic, OsClock, Tasks, TokioTasks};
use quorate::topology::{DangerPolicy, LayoutInfo, PlanReport, StagedChange};
use tokio::sync::oneshot;

use super::act::Nemesis;
use super::effect::Effect;
use super::fault::{Fault, Kind};
use super::schedule::Event;
use crate::content::mix;
use crate::operator::{Operator, name_of, who_is_member, who_stays};

/// Minimum number of members, which equals the replication factor.
const MEMBERS_MIN: usize = 3;

const AGAIN: Duration = Duration::from_millis(500);

/// No attempt starts within this time of the fault's end, because a request needs time to complete.
const LAST_CALL: Duration = Duration::from_secs(2);

/// Maximum time in milliseconds that a plan runs before it is cancelled.
const CANCELLED_WITHIN_MS: u64 = 3_000;

/// The plan warnings for a node that is removed while it is down, from current and from older
/// binaries. The node name precedes the text.
const GIVEN_UP: [&str; 2] =
    [" is down; the plan will not wait for it", " is down: what it alone had is lost"];

/// A membership change for the operator to perform.
#[derive(Clone, Copy, Debug)]
pub(super) struct Errand {
    pub(super) kind: Kind,
    /// The node that was killed permanently, if any. No other node may be removed while it is down.
    pub(super) gone: Option<usize>,
    /// The seed that selects the nodes.
    pub(super) seed: u64,
    /// The deadline for starting an attempt.
    pub(super) until: Monotonic,
}

/// The result of a membership change.
#[derive(Debug, Default)]
pub(super) struct Came {
    /// Descriptions of the changes that were committed or cancelled.
    pub(super) done: Vec<String>,
    /// The error of the last attempt, if it failed.
    pub(super) refused: Option<String>,
    /// The newest layout that any node reported at the end.
    pub(super) layout: Option<LayoutInfo>,
}

impl Errand {
    /// Retries the change through randomly chosen members until it succeeds or the deadline passes.
    pub(super) async fn run(mut self, operator: Arc<Operator>, clock: Arc<OsClock>) -> Came {
        let mut came = Came::default();
        while clock.monotonic() < self.until {
            self.seed = mix(self.seed);
            let Some(layout) = operator.layout().await else { continue };
            match self.attempt(&operator, &clock, &layout, &mut came.done).await {
                Ok(()) => {
                    came.refused = None;
                    break;
                }
                Err(reason) => came.refused = Some(reason),
            }
            clock.sleep(AGAIN).await;
        }
        came.layout = operator.layout().await;
        came
    }

    async fn attempt(
        &self,
        operator: &Operator,
        clock: &OsClock,
        layout: &LayoutInfo,
        done: &mut Vec<String>,
    ) -> Result<(), String> {
        let mut through = who_stays(layout);
        through.retain(|node| Some(*node) != self.gone);
        let through = pick(&through, self.seed >> 8).ok_or("no member is available")?;
        if self.kind != Kind::Cancel || !layout.is_moving {
            let wish =
                self.wish(layout, operator.machines()).ok_or("no membership change is possible")?;
            let told = describe(&wish);
            let plan = operator.stage(through, vec![wish]).await?;
            self.check(&plan)?;
            // If a single node acknowledges writes, removing the lost node always requires force.
            let is_expected = |danger: &String| danger.contains("may lose recent writes");
            let is_forced = self.kind == Kind::Lose
                && !plan.dangers.is_empty()
                && plan.dangers.iter().all(is_expected);
            operator
                .commit(
                    through,
                    if is_forced { DangerPolicy::Accepted } else { DangerPolicy::Refused },
                )
                .await
                .map_err(|reason| format!("{told}: {reason}"))?;
            done.push(told);
        }
        if self.kind == Kind::Cancel {
            clock.sleep(Duration::from_millis(self.seed % CANCELLED_WITHIN_MS)).await;
            operator.cancel(through).await?;
            done.push("cancel".to_owned());
        }
        Ok(())
    }

    /// Rejects a plan that would abandon a node that another fault has taken down temporarily. For
    /// `Kind::Lose`, also rejects the plan until the lost node is detected as down.
    fn check(&self, plan: &PlanReport) -> Result<(), String> {
        let given_up = plan
            .warnings
            .iter()
            .filter_map(|line| GIVEN_UP.iter().find_map(|text| line.split_once(*text)));
        let given_up: Vec<&str> = given_up.map(|(name, _)| name).collect();
        let gone = self.gone.map(name_of);
        match given_up.iter().find(|name| gone.as_deref() != Some(**name)) {
            Some(other) => Err(format!("{other} is reported as down")),
            None if self.kind == Kind::Lose && given_up.is_empty() => {
                Err(format!("{} is still reported as up", gone.unwrap_or_default()))
            }
            None => Ok(()),
        }
    }

    /// Chooses the change to stage for this layout and number of machines.
    fn wish(&self, layout: &LayoutInfo, machines: usize) -> Option<StagedChange> {
        let members = who_stays(layout);
        let is_free = |node: &usize| !members.contains(node) && Some(*node) != self.gone;
        let free: Vec<usize> = (1..=machines).filter(is_free).collect();
        let new = pick(&free, self.seed >> 16).map(name_of);
        let may_go = members.len() > MEMBERS_MIN;
        let old = match self.kind {
            Kind::Lose => self.gone.filter(|gone| members.contains(gone)),
            _ => pick(&members, self.seed >> 24),
        };
        let node = name_of(old?);
        let kind = match self.kind {
            Kind::Cancel => pick(&[Kind::Add, Kind::Remove, Kind::Replace], self.seed >> 32)?,
            Kind::Lose => Kind::Replace,
            kind => kind,
        };
        match (kind, new) {
            (Kind::Add, Some(node)) => Some(StagedChange::Add { node }),
            (Kind::Remove, _) | (_, None) if may_go => Some(StagedChange::Remove { node }),
            (_, Some(by)) => Some(StagedChange::Replace { node, by }),
            (_, None) => None,
        }
    }
}

impl Nemesis<'_> {
    /// Starts the operator in the background if the fault is a membership change. Other faults
    /// continue in the meantime.
    pub(super) fn send_operator(
        &mut self,
        event: &Event,
    ) -> anyhow::Result<Option<oneshot::Receiver<Came>>> {
        let Fault::Members { kind, lost, seed } = event.fault else { return Ok(None) };
        if let Some(node) = lost {
            if self.gone.is_some() || !self.arena.cluster().members().contains(&node) {
                return Ok(None);
            }
            self.kill(&[node])?;
            self.gone = Some(node);
        }
        let until = self.clock.monotonic() + event.lasts.saturating_sub(LAST_CALL);
        let errand = Errand { kind, gone: self.gone, seed, until };
        let (operator, clock) = (Arc::clone(&self.operator), Arc::clone(&self.clock));
        let (sender, came) = oneshot::channel();
        let work = async move {
            // The receiver is gone if the run was aborted.
            let _ = sender.send(errand.run(operator, clock).await);
        };
        TokioTasks::current().spawn("operator", Box::pin(work)).detach();
        Ok(Some(came))
    }

    /// Records the operator's result and directs clients to all members. Leaving members receive
    /// requests until the next call, which tests that a removed node rejects them.
    pub(super) fn hear_operator(&mut self, came: Came, effect: &mut Effect) -> anyhow::Result<()> {
        effect.count = came.done.len() as u64;
        effect.note("done", came.done.join(", "));
        if let Some(reason) = came.refused {
            effect.note("refused", reason);
        }
        let Some(layout) = came.layout else { return Ok(()) };
        let members = who_is_member(&layout);
        if let Some(gone) = self.gone {
            let stays = who_stays(&layout).contains(&gone);
            if !members.contains(&gone) {
                // Wipe the machine so that it restarts as a new node.
                self.arena.wipe(gone)?;
            }
            if stays || !members.contains(&gone) {
                self.gone = None;
                self.start(gone)?;
            }
        }
        self.ground.ask(members.clone());
        self.arena.cluster_mut().note_members(members);
        Ok(())
    }
}

fn pick<T: Copy>(from: &[T], draw: u64) -> Option<T> {
    let place = draw.checked_rem(from.len() as u64)?;
    from.get(usize::try_from(place).ok()?).copied()
}

fn describe(wish: &StagedChange) -> String {
    match wish {
        StagedChange::Add { node } => format!("add {node}"),
        StagedChange::Remove { node } => format!("remove {node}"),
        StagedChange::Replace { node, by } => format!("replace {node} by {by}"),
        StagedChange::Set { node, .. } => format!("set {node}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate::env::Monotonic;
    use quorate::topology::{LayoutInfo, MemberInfo, PlanReport, StagedChange};
    use quorate::types::{ByteCount, NodeId, Zone};

    use super::{Errand, Kind, describe, mix};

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

    fn wishes(kind: Kind, gone: Option<usize>, members: &[(usize, bool)]) -> Vec<String> {
        let wish = |seed| {
            let errand = Errand { kind, gone, seed: mix(seed), until: Monotonic(Duration::ZERO) };
            errand.wish(&layout(members), 5)
        };
        let mut wishes: Vec<String> =
            (0..100).filter_map(wish).map(|wish: StagedChange| describe(&wish)).collect();
        wishes.sort_unstable();
        wishes.dedup();
        wishes
    }

    #[test]
    fn as_many_members_stay_as_there_are_copies() {
        let three = [(1, false), (2, false), (3, false)];
        let four = [&three[..], &[(4, false)]].concat();

        assert_eq!(wishes(Kind::Add, None, &three), ["add n4", "add n5"]);
        assert!(wishes(Kind::Remove, None, &three).iter().all(|told| told.starts_with("replace")));
        assert_eq!(wishes(Kind::Remove, None, &four).len(), 4);
        assert_eq!(wishes(Kind::Replace, None, &four).len(), 4);
        assert_eq!(wishes(Kind::Replace, Some(5), &four).len(), 4);
        assert_eq!(wishes(Kind::Replace, Some(5), &four)[0], "remove n1");
    }

    #[test]
    fn who_was_killed_for_good_is_given_up_and_joins_nothing() {
        let members = [(1, false), (2, false), (3, false), (4, false)];

        assert_eq!(wishes(Kind::Lose, Some(2), &members), ["replace n2 by n5"]);
        let leaving = [(1, false), (2, true), (3, false), (4, false)];
        assert!(wishes(Kind::Lose, Some(2), &leaving).is_empty());
        assert_eq!(wishes(Kind::Add, Some(2), &leaving), ["add n5"]);
    }

    #[test]
    fn no_plan_gives_up_a_node_that_is_down_for_a_while() {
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
        let errand =
            |kind| Errand { kind, gone: Some(2), seed: 1, until: Monotonic(Duration::ZERO) };
        let two = "n2 is down; the plan will not wait for it";
        let four = "n4 is down: what it alone had is lost, and nothing is awaited of it";

        assert!(errand(Kind::Lose).check(&plan(&[two])).is_ok());
        assert!(errand(Kind::Add).check(&plan(&[two])).is_ok());
        assert!(errand(Kind::Remove).check(&plan(&[two, four])).is_err());
        assert!(errand(Kind::Lose).check(&plan(&[])).is_err());
    }
}
