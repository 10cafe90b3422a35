//! Deterministic generation of fault schedules from a seed.

use std::fmt;
use std::time::Duration;

use super::fault::{Fault, Kind};
use crate::content::mix;
use crate::testbed::LinkQuality;

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// The start time, relative to the start of the run.
    pub at: Duration,
    /// The duration of the fault.
    pub lasts: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

/// The fault schedule of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Schedule {
    /// The faults, ordered by start time.
    pub events: Vec<Event>,
}

/// Delay before the first fault.
const INITIAL_DELAY: Duration = Duration::from_secs(2);

/// Minimum number of initial members. Destructive faults target one of these members, because only
/// members store data.
const INITIAL_MEMBERS_MIN: usize = 3;

/// Duration of a fault and of the pause between two faults in a lane, which is a sequence of faults
/// that do not overlap. Each pair holds the minimum and the maximum random addition, in
/// milliseconds.
const FAULT_MS: (u64, u64) = (4_000, 6_000);
const PAUSE_MS: (u64, u64) = (1_500, 3_000);

/// Duration of a membership change, in the same form. It is longer because failure detection takes
/// several seconds.
const CHANGE_MS: (u64, u64) = (9_000, 5_000);

/// Duration of an outage that gets a node marked out, in the same form. The node returns either
/// during the plan that re-replicates its data, or after that plan.
const OUT_MS: (u64, u64) = (9_000, 12_000);

impl Schedule {
    /// Generates a schedule of length `duration` with faults of these kinds. Faults run in up to
    /// three overlapping lanes: network faults, node faults and membership changes. Splits and a
    /// doubling each have one event that spans all lanes, because they wait for each other's plans.
    #[must_use]
    pub fn draw(kinds: &[Kind], nodes: usize, duration: Duration, seed: u64) -> Self {
        let victim = 1 + random_index(mix(seed ^ 0x51_c7), nodes.min(INITIAL_MEMBERS_MIN));
        let mut events = Vec::new();
        for lane in 1..=3 {
            let kinds: Vec<Kind> =
                kinds.iter().copied().filter(|kind| lane_of(*kind) == lane).collect();
            let rng_state = mix(seed ^ mix(lane));
            let mut lane = Lane { nodes, victim, rng_state };
            events.extend(lane.generate(&kinds, duration));
        }
        let last_end = events.iter().map(|event| event.at + event.lasts).max();
        let lasts = last_end.unwrap_or(duration).saturating_sub(INITIAL_DELAY);
        for (kind, fault) in [(Kind::Split, Fault::Split), (Kind::Double, Fault::Double)] {
            if kinds.contains(&kind) {
                events.push(Event { at: INITIAL_DELAY, lasts, fault });
            }
        }
        events.sort_by_key(|event| event.at);
        Self { events }
    }
}

/// Returns the lane of a fault kind: 1 for the network, 2 for nodes, and 3 for membership changes.
/// Splits and doublings belong to no lane, which is expressed as 0.
const fn lane_of(kind: Kind) -> u64 {
    match kind {
        Kind::Halves
        | Kind::Ring
        | Kind::Bridge
        | Kind::OneWay
        | Kind::Flap
        | Kind::Loss
        | Kind::Delay
        | Kind::TcpBlackhole => 1,
        _ if kind.changes_members() => 3,
        _ if kind.adds_partitions() => 0,
        _ => 2,
    }
}

fn random_index(random: u64, count: usize) -> usize {
    usize::try_from(random % count.max(1) as u64).unwrap_or_default()
}

struct Lane {
    nodes: usize,
    /// The only node whose data is ever destroyed.
    victim: usize,
    rng_state: u64,
}

impl Lane {
    fn generate(&mut self, kinds: &[Kind], span: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        if kinds.is_empty() {
            return events;
        }
        let mut at = INITIAL_DELAY;
        // Every kind is used once, in random order, before any kind repeats.
        let mut pending_kinds = Vec::new();
        loop {
            if pending_kinds.is_empty() {
                pending_kinds = kinds.to_vec();
            }
            let kind = pending_kinds.swap_remove(random_index(self.next(), pending_kinds.len()));
            let duration = self.millis(match kind {
                Kind::Out => OUT_MS,
                _ if kind.changes_members() => CHANGE_MS,
                _ => FAULT_MS,
            });
            if at + duration > span && !events.is_empty() {
                return events;
            }
            let fault = self.fault(kind);
            events.push(Event { at, lasts: duration, fault });
            at += duration + self.millis(PAUSE_MS);
        }
    }

    const fn next(&mut self) -> u64 {
        self.rng_state = mix(self.rng_state);
        self.rng_state
    }

    fn millis(&mut self, (min, spread): (u64, u64)) -> Duration {
        Duration::from_millis(min + self.next() % spread)
    }

    fn node(&mut self) -> usize {
        1 + random_index(self.next(), self.nodes)
    }

    /// Returns all nodes in random order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut rest: Vec<usize> = (1..=self.nodes).collect();
        let mut order = Vec::new();
        while !rest.is_empty() {
            order.push(rest.swap_remove(random_index(self.next(), rest.len())));
        }
        order
    }

    fn random_nodes(&mut self, min: usize, max: usize) -> Vec<usize> {
        let count = min + random_index(self.next(), max.saturating_sub(min) + 1);
        let mut nodes = self.shuffled();
        nodes.truncate(count);
        nodes.sort_unstable();
        nodes
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        let all: Vec<usize> = (1..=self.nodes).collect();
        let minority = (self.nodes - 1) / 2;
        match kind {
            Kind::Halves | Kind::Ring | Kind::Bridge | Kind::OneWay => {
                let order = self.shuffled();
                Fault::Cut { kind, links: cut(kind, &order) }
            }
            Kind::Flap => {
                let period = Duration::from_millis(100 + self.next() % 700);
                Fault::Flap { node: self.node(), period }
            }
            Kind::Loss | Kind::Delay => {
                let links = self.degraded_links();
                let quality = self.quality(kind);
                Fault::Links { kind, links, quality }
            }
            Kind::TcpBlackhole => {
                let quality = LinkQuality { drops_tcp: true, ..LinkQuality::default() };
                Fault::Links { kind, links: self.degraded_links(), quality }
            }
            Kind::Kill => Fault::Kill { nodes: vec![self.node()] },
            Kind::KillSeveral => {
                Fault::Kill { nodes: self.random_nodes(2.min(self.nodes), minority + 1) }
            }
            Kind::KillAll => Fault::Kill { nodes: all },
            Kind::Pause => Fault::Pause { nodes: self.random_nodes(1, 2) },
            Kind::Power => Fault::Power { nodes: vec![self.node()] },
            Kind::PowerAll => Fault::Power { nodes: all },
            Kind::Clock => self.clock(),
            Kind::BitFlips => {
                let flips = 1 + u32::try_from(self.next() % 40).unwrap_or_default();
                Fault::BitFlips { node: self.victim, flips, seed: self.next() }
            }
            Kind::Truncate => Fault::Truncate { node: self.victim, seed: self.next() },
            Kind::FullDisk => Fault::FullDisk { node: self.node() },
            Kind::Wipe => Fault::Wipe { node: self.victim },
            Kind::Out => Fault::Out { node: self.node() },
            Kind::Split => Fault::Split,
            Kind::Double => Fault::Double,
            Kind::Add | Kind::Remove | Kind::Replace | Kind::Cancel => {
                Fault::Members { kind, lost: None, seed: self.next() }
            }
            Kind::Lose => Fault::Members { kind, lost: Some(self.victim), seed: self.next() },
        }
    }

    /// Generates clock drift, or a jump in either direction. A jump has one of three sizes: within
    /// the offset that nodes tolerate, beyond that offset, or several minutes.
    fn clock(&mut self) -> Fault {
        let node = self.node();
        let sign = if self.next().is_multiple_of(2) { 1 } else { -1 };
        let size = match self.next() % 4 {
            0 => 400 + self.next() % 3_600,
            1 => 6_000 + self.next() % 54_000,
            2 => 60_000 + self.next() % 540_000,
            _ => 0,
        };
        let size = i64::try_from(size).unwrap_or_default();
        let rate_percent =
            if size == 0 { [90, 105, 150][random_index(self.next(), 3)] } else { 100 };
        Fault::Clock { node, offset_ms: sign * size, rate_percent }
    }

    /// Selects either all links or the links of one node.
    fn degraded_links(&mut self) -> Vec<(usize, usize)> {
        let node = self.node();
        let everywhere = self.next().is_multiple_of(2);
        let all = pairs(self.nodes);
        all.into_iter().filter(|(from, to)| everywhere || *from == node || *to == node).collect()
    }

    fn quality(&mut self, kind: Kind) -> LinkQuality {
        if kind == Kind::Loss {
            return LinkQuality {
                loss: 10 + self.next() % 190,
                drops_tcp: false,
                duplicates: self.next() % 100,
                reorder: self.next() % 200,
                damage: self.next() % 30,
                delay: Duration::ZERO,
                jitter: Duration::from_millis(self.next() % 3),
            };
        }
        LinkQuality {
            delay: Duration::from_millis(5 + self.next() % 195),
            jitter: Duration::from_millis(self.next() % 100),
            ..LinkQuality::default()
        }
    }
}

fn pairs(nodes: usize) -> Vec<(usize, usize)> {
    let all = (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to).collect()
}

/// Returns the links to cut for a partition shape. `order` assigns the nodes to positions in the
/// shape.
fn cut(kind: Kind, order: &[usize]) -> Vec<(usize, usize)> {
    let nodes = order.len();
    let half = nodes / 2;
    let side = |position: usize| usize::from(position >= half);
    // In a ring, each node reaches enough neighbors on each side to form a majority.
    let reach = (nodes / 2).div_ceil(2);
    let is_cut = |from: usize, to: usize| match kind {
        Kind::Halves => side(from) != side(to),
        Kind::OneWay => side(from) == 0 && side(to) == 1,
        // The last node belongs to both sides.
        Kind::Bridge => from != nodes - 1 && to != nodes - 1 && side(from) != side(to),
        Kind::Ring => {
            let distance = from.abs_diff(to);
            distance.min(nodes - distance) > reach
        }
        _ => false,
    };
    pairs(nodes)
        .into_iter()
        .map(|(from, to)| (from - 1, to - 1))
        .filter(|(from, to)| is_cut(*from, *to))
        .map(|(from, to)| (order[from], order[to]))
        .collect()
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in &self.events {
            let (from, to) = (event.at.as_secs_f64(), (event.at + event.lasts).as_secs_f64());
            writeln!(f, "  {from:6.1} s to {to:6.1} s  {}", event.fault)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::{Fault, Kind, Schedule, cut};

    const SPAN: Duration = Duration::from_secs(120);

    fn reachable(links: &[(usize, usize)], node: usize, nodes: usize) -> BTreeSet<usize> {
        (1..=nodes).filter(|from| !links.contains(&(*from, node))).collect()
    }

    #[test]
    fn schedule_is_determined_by_its_seed() {
        let kinds = Kind::all();

        assert_eq!(Schedule::draw(&kinds, 5, SPAN, 7), Schedule::draw(&kinds, 5, SPAN, 7));
        assert_ne!(Schedule::draw(&kinds, 5, SPAN, 7), Schedule::draw(&kinds, 5, SPAN, 8));
    }

    #[test]
    fn every_kind_is_scheduled_and_ends_in_time() {
        for kind in Kind::all().into_iter().filter(|kind| !kind.adds_partitions()) {
            let schedule = Schedule::draw(&[kind], 5, SPAN, 3);

            assert!(schedule.events.len() > if kind == Kind::Out { 3 } else { 5 }, "{kind}");
            assert!(schedule.events.iter().all(|event| event.at + event.lasts <= SPAN));
        }
    }

    #[test]
    fn splits_and_doubling_span_the_other_faults_and_leave_them_unchanged() {
        let plain = Schedule::draw(&[Kind::Halves, Kind::Kill], 5, SPAN, 3).events;
        let kinds = [Kind::Halves, Kind::Kill, Kind::Split, Kind::Double];

        let (scaling, others): (Vec<_>, Vec<_>) = Schedule::draw(&kinds, 5, SPAN, 3)
            .events
            .into_iter()
            .partition(|event| matches!(event.fault, Fault::Split | Fault::Double));

        assert_eq!((scaling.len(), &others), (2, &plain));
        let end = plain.iter().map(|event| event.at + event.lasts).max().unwrap();
        assert!(scaling.iter().all(|it| (it.at, it.at + it.lasts) == (plain[0].at, end)));
    }

    #[test]
    fn even_a_short_run_has_a_fault() {
        let schedule = Schedule::draw(&[Kind::Halves], 3, Duration::from_secs(1), 3);

        assert_eq!(schedule.events.len(), 1);
    }

    #[test]
    fn data_is_destroyed_at_one_node_only() {
        for seed in 0..50 {
            let schedule = Schedule::draw(&Kind::all(), 5, SPAN * 4, seed);
            let targets = schedule.events.iter().filter_map(|event| match &event.fault {
                Fault::BitFlips { node, .. } | Fault::Truncate { node, .. } => Some(*node),
                Fault::Wipe { node } => Some(*node),
                Fault::Members { lost, .. } => *lost,
                _ => None,
            });
            assert!(targets.collect::<BTreeSet<_>>().len() <= 1);
        }
    }

    #[test]
    fn halves_are_isolated_from_each_other() {
        let links = cut(Kind::Halves, &[1, 2, 3, 4, 5]);

        assert_eq!(reachable(&links, 1, 5), [1, 2].into());
        assert_eq!(reachable(&links, 4, 5), [3, 4, 5].into());
    }

    #[test]
    fn ring_gives_each_node_a_different_majority() {
        for nodes in [4, 5, 6, 7] {
            let order: Vec<usize> = (1..=nodes).collect();
            let links = cut(Kind::Ring, &order);

            let reachable_sets: BTreeSet<BTreeSet<usize>> =
                order.iter().map(|node| reachable(&links, *node, nodes)).collect();

            assert!(
                reachable_sets.iter().all(|set| set.len() > nodes / 2),
                "{nodes}: {reachable_sets:?}"
            );
            assert!(nodes == 4 || reachable_sets.len() == nodes, "{nodes}: {reachable_sets:?}");
        }
    }

    #[test]
    fn bridge_node_reaches_both_halves() {
        let links = cut(Kind::Bridge, &[1, 2, 3, 4, 5]);

        assert_eq!(reachable(&links, 5, 5).len(), 5);
        assert_eq!(reachable(&links, 1, 5), [1, 2, 5].into());
        assert_eq!(reachable(&links, 3, 5), [3, 4, 5].into());
    }

    #[test]
    fn one_way_is_cut_in_one_direction() {
        let links = cut(Kind::OneWay, &[1, 2, 3]);

        assert_eq!(links, [(1, 2), (1, 3)]);
    }
}
