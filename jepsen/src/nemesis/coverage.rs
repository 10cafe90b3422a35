//! Repetition of the faults that a mix requests by name.
//!
//! A schedule can end before the turn of a fault, and overlapping faults can prevent each other's
//! effects. Such a fault is injected again, alone, until it takes effect.

use std::time::Duration;

use quorate_base::env::Clock;

use super::effect::Effect;
use super::executor::{Nemesis, NemesisResult};
use super::fault::{Fault, Kind};
use super::schedule::{Event, Schedule};

/// Maximum time for the repetitions of one kind. A change of the layout may have to wait for a plan.
const REPETITION_TIMEOUT: Duration = Duration::from_secs(180);

/// Pause before a repetition, in which restarted nodes rejoin.
const PAUSE: Duration = Duration::from_secs(2);

/// Duration of one repeated wait for a split or a doubling.
const SCALING_WAIT: Duration = Duration::from_secs(4);

impl Nemesis<'_> {
    /// Runs a schedule that was generated from `seed`, and then repeats each kind in `required` that
    /// had no effect. Records a violation for a kind that never takes effect.
    pub(crate) async fn run_requiring(
        mut self,
        schedule: &Schedule,
        required: &[Kind],
        seed: u64,
    ) -> anyhow::Result<NemesisResult> {
        self.run_schedule(schedule).await?;
        let nodes = self.operator.machines();
        let mut events = schedule.events.clone();
        for &kind in required {
            let deadline = self.clock.monotonic() + REPETITION_TIMEOUT;
            // The same seed selects the same victim for the faults that destroy data.
            let candidates = Schedule::draw(&[kind], nodes, REPETITION_TIMEOUT, seed).events;
            for candidate in candidates.into_iter().cycle() {
                if has_occurred(kind, nodes, &events, &self.result.effects) {
                    break;
                }
                if self.clock.monotonic() > deadline {
                    self.context.violation(format!("the requested fault {kind} never took effect"));
                    break;
                }
                println!("  after the schedule    {}", candidate.fault);
                let lasts = if kind.adds_partitions() { SCALING_WAIT } else { candidate.lasts };
                let event = Event { at: PAUSE, lasts, ..candidate };
                events.push(event.clone());
                self.run_schedule(&Schedule { events: vec![event] }).await?;
            }
        }
        Ok(self.result)
    }
}

/// Returns whether one of `events` is of this kind and took effect.
fn has_occurred(kind: Kind, nodes: usize, events: &[Event], effects: &[Effect]) -> bool {
    // Histories use one name for a fault on one, several or all nodes.
    let is_of_kind = |fault: &&Fault| match fault {
        Fault::Kill { nodes: killed } if killed.len() == nodes => kind == Kind::KillAll,
        Fault::Kill { nodes: killed } if killed.len() > 1 => kind == Kind::KillSeveral,
        Fault::Power { nodes: failed } if failed.len() == nodes => kind == Kind::PowerAll,
        _ => fault.name() == kind.to_string(),
    };
    let mut faults = events.iter().map(|event| &event.fault).filter(is_of_kind);
    faults.any(|fault| effects.iter().any(|it| it.took() && it.fault == fault.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Effect, Kind, Schedule, has_occurred};

    #[test]
    fn kind_occurs_only_through_an_effective_fault_of_that_kind() {
        for injected in Kind::all() {
            let events = Schedule::draw(&[injected], 5, Duration::ZERO, 1).events;
            let idle = Effect::of(&events[0].fault);
            let effective = [Effect { count: 1, ..idle.clone() }];

            assert!(!has_occurred(injected, 5, &events, &[idle]), "{injected}");
            for kind in Kind::all() {
                assert_eq!(has_occurred(kind, 5, &events, &effective), kind == injected, "{kind}");
            }
        }
    }
}
