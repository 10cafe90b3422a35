//! The executor that injects and heals the faults of a schedule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate_base::env::{Clock, OsClock};
use tokio::sync::oneshot;

use super::corruption::{Corruption, flip_bits, measure, truncate};
use super::effect::Effect;
use super::fault::Fault;
use super::members::ChangeResult;
use super::schedule::{Event, Schedule};
use crate::history::Phase;
use crate::operator::Operator;
use crate::testbed::{PacketStats, Testbed, between};
use crate::workload::WorkloadContext;

/// Counts of the active faults that keep a node down or paused.
#[derive(Clone, Copy, Default)]
struct NodeFaults {
    down: u32,
    paused: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Begin,
    /// Disconnects or reconnects a flapping node.
    Toggle {
        cut: u8,
    },
    End,
}

/// Minimum measured offset in milliseconds that confirms a clock fault. Measurements of correct
/// clocks stay below it.
const MIN_OFFSET_MS: u64 = 100;

/// An active fault.
struct ActiveFault {
    effect: Effect,
    /// The packet counters of the fault's links when the fault started.
    packets: PacketStats,
    /// Receives the operator's result if the fault is a membership change.
    operator_result: Option<oneshot::Receiver<ChangeResult>>,
    /// Receives the effect if the fault is a split or a doubling.
    scaling_effect: Option<oneshot::Receiver<Effect>>,
}

/// The result of a schedule.
#[derive(Clone, Debug, Default)]
pub struct NemesisResult {
    /// The observed effect of each fault.
    pub effects: Vec<Effect>,
    /// One message for each node that exited unexpectedly.
    pub fallen: Vec<String>,
}

/// The executor of a fault schedule.
pub struct Nemesis<'a> {
    pub(super) testbed: &'a mut Testbed,
    pub(super) context: &'a WorkloadContext,
    pub(super) operator: Arc<Operator>,
    pub(super) clock: Arc<OsClock>,
    /// The node that was killed permanently.
    pub(super) lost_node: Option<usize>,
    node_faults: BTreeMap<usize, NodeFaults>,
    active: BTreeMap<usize, ActiveFault>,
    pub(super) result: NemesisResult,
}

impl<'a> Nemesis<'a> {
    /// Creates a nemesis for this testbed.
    #[must_use]
    pub fn new(
        testbed: &'a mut Testbed,
        context: &'a WorkloadContext,
        operator: Arc<Operator>,
        clock: Arc<OsClock>,
    ) -> Self {
        let (node_faults, active, result) = <_>::default();
        Self { testbed, context, operator, clock, lost_node: None, node_faults, active, result }
    }

    /// Injects and heals all faults at their scheduled times.
    ///
    /// # Errors
    /// Returns an error if a fault cannot be injected or healed.
    pub async fn run(mut self, schedule: &Schedule) -> anyhow::Result<NemesisResult> {
        self.run_schedule(schedule).await?;
        Ok(self.result)
    }

    pub(super) async fn run_schedule(&mut self, schedule: &Schedule) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        for (at, index, step) in steps(schedule) {
            self.clock.sleep_until(began + at).await;
            let event = &schedule.events[index];
            let step_result = self.run_step(index, event, step).await;
            step_result.with_context(|| format!("cannot inject or heal fault {}", event.fault))?;
            self.restart_exited()?;
        }
        Ok(())
    }

    async fn run_step(&mut self, index: usize, event: &Event, step: Step) -> anyhow::Result<()> {
        let fault = &event.fault;
        match step {
            Step::Begin => {
                let (name, node, details) = (fault.name(), fault.node(), fault.detail());
                self.context.history().fault(&name, Phase::Begin, node, details);
                let packets = self.packets(fault);
                let mut effect = Effect::of(fault);
                self.begin(fault, &mut effect)?;
                let operator_result = self.start_operator(event)?;
                let scaling_effect = self.start_scaling(event);
                let active = ActiveFault { effect, packets, operator_result, scaling_effect };
                self.active.insert(index, active);
            }
            Step::Toggle { cut } => {
                let links = self.links(fault);
                match cut {
                    0 => self.testbed.switch().mend(&links),
                    _ => self.testbed.switch().cut(&links),
                }
            }
            Step::End => {
                let Some(active) = self.active.remove(&index) else { return Ok(()) };
                let mut effect = match active.scaling_effect {
                    Some(scaling_effect) => scaling_effect.await?,
                    None => active.effect,
                };
                self.observe(fault, active.packets, &mut effect).await?;
                self.end(fault, &mut effect)?;
                if let Some(operator_result) = active.operator_result {
                    self.record_operator_result(operator_result.await?, &mut effect)?;
                }
                self.context.history().fault(
                    &fault.name(),
                    Phase::End,
                    fault.node(),
                    effect.detail(),
                );
                self.result.effects.push(effect);
            }
        }
        Ok(())
    }

    /// Returns the links that a fault affects.
    fn links(&self, fault: &Fault) -> Vec<(usize, usize)> {
        match fault {
            Fault::Cut { links, .. } | Fault::Links { links, .. } => links.clone(),
            Fault::Flap { node, .. } => between(&[*node], &self.nodes()),
            _ => Vec::new(),
        }
    }

    fn packets(&self, fault: &Fault) -> PacketStats {
        self.testbed.switch().figures_of(&self.links(fault))
    }

    fn begin(&mut self, fault: &Fault, effect: &mut Effect) -> anyhow::Result<()> {
        match fault {
            Fault::Cut { links, .. } => self.testbed.switch().cut(links),
            Fault::Links { links, quality, .. } => {
                self.testbed.switch().set_quality(links, *quality)
            }
            // Nothing happens here, because `Toggle` steps perform a flap and background tasks
            // perform the changes to the layout.
            Fault::Flap { .. } | Fault::Members { .. } | Fault::Split | Fault::Double => {}
            Fault::Kill { nodes } => effect.count = self.kill(nodes)?,
            Fault::Out { node } => self.kill(&[*node]).map(drop)?,
            Fault::Pause { nodes } => nodes.iter().try_for_each(|node| self.pause(*node))?,
            Fault::Power { nodes } => self.power_off(nodes, effect)?,
            Fault::Clock { node, offset_ms, rate_percent } => {
                self.testbed.set_clock(*node, *offset_ms, *rate_percent)?;
            }
            Fault::BitFlips { node, flips, seed } => {
                self.kill(&[*node])?;
                record_corruption(
                    effect,
                    flip_bits(&self.testbed.segments(*node)?, *flips, *seed)?,
                );
                self.start(*node)?;
            }
            Fault::Truncate { node, seed } => {
                self.kill(&[*node])?;
                record_corruption(effect, truncate(&self.testbed.segments(*node)?, *seed)?);
                self.start(*node)?;
            }
            Fault::FullDisk { node } => {
                self.disk(*node)?.fill()?;
                effect.count += u64::from(self.disk(*node)?.is_full()?);
            }
            Fault::Wipe { node } => {
                self.kill(&[*node])?;
                let (bytes, files) = measure(&self.testbed.data(*node)?)?;
                let (segments, _) = measure(&self.testbed.segments(*node)?)?;
                self.testbed.wipe(*node)?;
                effect.count = bytes;
                effect.note("files", files);
                effect.note("bytes of segments", segments);
            }
        }
        Ok(())
    }

    /// Pauses all `nodes` first so that they stop together, then discards their unsynced data and
    /// kills them.
    fn power_off(&mut self, nodes: &[usize], effect: &mut Effect) -> anyhow::Result<()> {
        for node in nodes {
            if self.node_faults(*node).down == 0 {
                self.testbed.cluster_mut().pause(*node)?;
            }
        }
        let mut rejecting = 0;
        for node in nodes {
            rejecting += u64::from(self.disk(*node)?.power_off()?);
        }
        effect.note("disks that refuse to write", rejecting);
        self.kill(nodes)?;
        Ok(())
    }

    /// Measures the effect of a fault while it is still active.
    async fn observe(
        &mut self,
        fault: &Fault,
        before: PacketStats,
        effect: &mut Effect,
    ) -> anyhow::Result<()> {
        let packets = self.packets(fault).since(before);
        match fault {
            Fault::Cut { .. } | Fault::Flap { .. } => {
                effect.count = packets.cut;
                effect.note("packets", packets.packets);
            }
            Fault::Links { .. } => {
                effect.count = packets.lost + packets.doubled + packets.held + packets.damaged;
                for (name, count) in [
                    ("packets", packets.packets),
                    ("lost", packets.lost),
                    ("doubled", packets.doubled),
                    ("held", packets.held),
                    ("damaged", packets.damaged),
                ] {
                    effect.note(name, count);
                }
            }
            Fault::Pause { nodes } => {
                for node in nodes {
                    effect.count += u64::from(self.testbed.cluster_mut().is_stopped(*node)?);
                }
            }
            Fault::Clock { node, offset_ms, rate_percent } => {
                let readings = self.testbed.clock_readings(*node).await;
                let expected = (*rate_percent == 100).then_some(*offset_ms);
                effect.note("readings", readings.clone());
                effect.count = confirmed_offset(&readings, expected);
            }
            Fault::FullDisk { node } => {
                effect.count += u64::from(self.disk(*node)?.is_full()?);
            }
            Fault::Out { node } => {
                effect.count = u64::from(self.operator.out_members().await.contains(node));
            }
            Fault::Kill { .. }
            | Fault::Power { .. }
            | Fault::BitFlips { .. }
            | Fault::Truncate { .. }
            | Fault::Wipe { .. }
            | Fault::Split
            | Fault::Double
            | Fault::Members { .. } => {}
        }
        Ok(())
    }

    fn end(&mut self, fault: &Fault, effect: &mut Effect) -> anyhow::Result<()> {
        match fault {
            Fault::Cut { links, .. } => self.testbed.switch().mend(links),
            Fault::Links { links, .. } => self.testbed.switch().clear_quality(links),
            Fault::Flap { .. }
            | Fault::BitFlips { .. }
            | Fault::Truncate { .. }
            | Fault::Split
            | Fault::Double
            | Fault::Members { .. } => {}
            Fault::Kill { nodes } => nodes.iter().try_for_each(|node| self.start(*node))?,
            Fault::Pause { nodes } => nodes.iter().try_for_each(|node| self.resume(*node))?,
            Fault::Power { nodes } => {
                for node in nodes {
                    effect.count += u64::from(self.disk(*node)?.power_on()?);
                    self.start(*node)?;
                }
            }
            Fault::Clock { node, .. } => self.testbed.set_clock(*node, 0, 100)?,
            Fault::FullDisk { node } => self.disk(*node)?.empty_ballast()?,
            Fault::Wipe { node } | Fault::Out { node } => self.start(*node)?,
        }
        Ok(())
    }

    fn nodes(&self) -> Vec<usize> {
        (1..=self.testbed.cluster().places().len()).collect()
    }

    fn node_faults(&self, node: usize) -> NodeFaults {
        self.node_faults.get(&node).copied().unwrap_or_default()
    }

    fn disk(&self, node: usize) -> anyhow::Result<&crate::testbed::Disk> {
        self.testbed.disk(node).with_context(|| format!("node {node} has no virtual disk"))
    }

    /// Kills `nodes` as close to simultaneously as possible, and returns the number of processes
    /// killed.
    pub(super) fn kill(&mut self, nodes: &[usize]) -> anyhow::Result<u64> {
        for node in nodes {
            self.node_faults.entry(*node).or_default().down += 1;
        }
        Ok(self.testbed.cluster_mut().kill_several(nodes)? as u64)
    }

    /// Starts a node unless another fault keeps it down.
    pub(super) fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let node_faults = self.node_faults.entry(node).or_default();
        node_faults.down = node_faults.down.saturating_sub(1);
        if node_faults.down == 0 { self.testbed.cluster_mut().start_node(node) } else { Ok(()) }
    }

    fn pause(&mut self, node: usize) -> anyhow::Result<()> {
        self.node_faults.entry(node).or_default().paused += 1;
        if self.node_faults(node).down == 0 {
            self.testbed.cluster_mut().pause(node)
        } else {
            Ok(())
        }
    }

    fn resume(&mut self, node: usize) -> anyhow::Result<()> {
        let node_faults = self.node_faults.entry(node).or_default();
        node_faults.paused = node_faults.paused.saturating_sub(1);
        let free = node_faults.paused == 0 && node_faults.down == 0;
        if free { self.testbed.cluster_mut().resume(node) } else { Ok(()) }
    }

    /// Records and restarts the nodes that exited unexpectedly.
    fn restart_exited(&mut self) -> anyhow::Result<()> {
        let unexpected_exits = self.testbed.cluster_mut().take_fallen();
        for (node, message) in unexpected_exits {
            self.result.fallen.push(message);
            self.testbed.cluster_mut().start_node(node)?;
        }
        Ok(())
    }
}

fn record_corruption(effect: &mut Effect, corruption: Corruption) {
    effect.count = corruption.count;
    effect.note("files", corruption.files);
    effect.note("bytes of all files", corruption.total_bytes);
}

/// Returns the largest measured offset that confirms a clock fault, or 0. For a jump, a reading
/// must be close to `expected_ms`. For drift, any reading of at least [`MIN_OFFSET_MS`] counts.
fn confirmed_offset(readings: &[i64], expected_ms: Option<i64>) -> u64 {
    let confirms_fault = |reading: &i64| match expected_ms {
        Some(expected) => reading.abs_diff(expected) <= expected.unsigned_abs() / 2,
        None => reading.unsigned_abs() >= MIN_OFFSET_MS,
    };
    readings.iter().copied().filter(confirms_fault).map(i64::unsigned_abs).max().unwrap_or_default()
}

fn steps(schedule: &Schedule) -> Vec<(Duration, usize, Step)> {
    let mut steps = Vec::new();
    for (index, event) in schedule.events.iter().enumerate() {
        let end = event.at + event.lasts;
        steps.push((event.at, index, Step::Begin));
        if let Fault::Flap { period, .. } = &event.fault {
            let mut at = event.at;
            while at + *period * 2 <= end {
                steps.push((at, index, Step::Toggle { cut: 1 }));
                steps.push((at + *period, index, Step::Toggle { cut: 0 }));
                at += *period * 2;
            }
        }
        steps.push((end, index, Step::End));
    }
    // The sort is stable, so simultaneous steps stay in creation order.
    steps.sort_by_key(|(at, _, _)| *at);
    steps
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Fault, Schedule, Step, confirmed_offset, steps};
    use crate::nemesis::Event;

    #[test]
    fn flapping_node_ends_connected_and_each_fault_ends_once() {
        let ms = Duration::from_millis;
        let flap = Fault::Flap { node: 2, period: ms(300) };
        let kill = Fault::Kill { nodes: vec![1] };
        let schedule = Schedule {
            events: vec![
                Event { at: ms(1_000), lasts: ms(2_000), fault: flap },
                Event { at: ms(1_100), lasts: ms(500), fault: kill },
            ],
        };

        let steps = steps(&schedule);

        assert!(steps.is_sorted_by_key(|(at, _, _)| *at));
        let mut cut = 0;
        for (_, event, step) in &steps {
            if let Step::Toggle { cut: now } = step {
                assert_ne!(*now, cut);
                assert_eq!(*event, 0);
                cut = *now;
            }
        }
        assert_eq!(cut, 0);
        let ends = steps.iter().filter(|(_, _, step)| *step == Step::End).count();
        assert_eq!(ends, 2);
        assert_eq!(steps.iter().filter(|(_, event, _)| *event == 0).count(), 8);
    }

    #[test]
    fn clock_fault_is_confirmed_by_a_matching_reading() {
        assert_eq!(confirmed_offset(&[0, 3, -2], Some(-900)), 0);
        assert_eq!(confirmed_offset(&[0, -870, -2], Some(-900)), 870);
        assert_eq!(confirmed_offset(&[0, 870], Some(-900)), 0);
        assert_eq!(confirmed_offset(&[20, -30], None), 0);
        assert_eq!(confirmed_offset(&[20, -3_000], None), 3_000);
        assert_eq!(confirmed_offset(&[], None), 0);
    }
}
