//! Test case shrinking: reduces a failing plan to a smaller plan that still fails.

use std::ops::Range;

use crate::faults::PlannedFault;
use crate::scenario::Plan;

/// Searches for a smaller plan for which `fails` returns `true`, and runs at most `budget` plans.
///
/// Faults are removed first, by delta debugging (Zeller and Hildebrandt, 2002). The search tries to
/// remove each half of the schedule, and then smaller and smaller ranges. Clients, keys and power
/// failures are reduced afterwards.
pub fn shrink(plan: &Plan, budget: usize, fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut shrinker = Shrinker { remaining: budget, fails };
    let mut best = plan.clone();
    shrinker.remove_faults(&mut best);
    for smaller in [
        |plan: &Plan| Plan { mains: crate::cluster::PowerMode::Steady, ..plan.clone() },
        |plan: &Plan| Plan { clients: 1, ..plan.clone() },
        |plan: &Plan| Plan { keys: (plan.keys / 4).max(1), ..plan.clone() },
        |plan: &Plan| Plan { keys: (plan.keys / 2).max(1), ..plan.clone() },
        |plan: &Plan| Plan { blocking_millis: 0, ..plan.clone() },
    ] {
        let candidate = smaller(&best);
        if candidate != best && shrinker.fails(&candidate) {
            best = candidate;
        }
    }
    shrinker.remove_faults(&mut best);
    best
}

struct Shrinker<F> {
    remaining: usize,
    fails: F,
}

impl<F: FnMut(&Plan) -> bool> Shrinker<F> {
    fn fails(&mut self, plan: &Plan) -> bool {
        if self.remaining == 0 {
            return false;
        }
        self.remaining -= 1;
        (self.fails)(plan)
    }

    fn remove_faults(&mut self, best: &mut Plan) {
        let mut pieces = 2;
        while !best.faults.is_empty() && self.remaining > 0 {
            let count = best.faults.len();
            pieces = pieces.min(count);
            let size = count.div_ceil(pieces);
            let ranges = (0..pieces).map(|piece| piece * size..((piece + 1) * size).min(count));
            let found = ranges
                .map(|range| Plan { faults: without_range(&best.faults, range), ..best.clone() })
                .find(|candidate| self.fails(candidate));
            match found {
                Some(smaller) => {
                    *best = smaller;
                    pieces = pieces.saturating_sub(1).max(2);
                }
                None if pieces >= count => return,
                None => pieces *= 2,
            }
        }
    }
}

fn without_range(faults: &[PlannedFault], range: Range<usize>) -> Vec<PlannedFault> {
    let remaining = faults.iter().enumerate().filter(|(index, _)| !range.contains(index));
    remaining.map(|(_, fault)| *fault).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::shrink;
    use crate::entropy::Seed;
    use crate::faults::NETWORK;
    use crate::scenario::Plan;

    #[test]
    fn shrinks_to_the_two_faults_that_cause_the_failure() {
        let plan = Plan::sized(Seed(1), 3).with_swarm(Seed(1), Duration::from_secs(60), &[NETWORK]);
        assert!(plan.faults.len() > 20, "{}", plan.faults.len());
        let needed = [plan.faults[3], plan.faults[17]];

        let small = shrink(&plan, 1_000, |plan| {
            plan.keys >= 2 && needed.iter().all(|fault| plan.faults.contains(fault))
        });

        assert_eq!(small.faults, needed);
        assert!(small.clients == 1 && small.keys < plan.keys);
    }

    #[test]
    fn plan_is_unchanged_if_no_smaller_plan_fails() {
        let plan = Plan::sized(Seed(2), 3).with_swarm(Seed(2), Duration::from_secs(20), &[NETWORK]);

        assert_eq!(shrink(&plan, 50, |_| false), plan);
    }
}
