//! The timers with which one node measures how long members have been down or back. This module
//! performs no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::Monotonic;
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, SortedMap};

use super::guards::{on_stopped_servers, widespread_outage};

const TICK_MIN: Duration = Duration::from_millis(250);
const TICK_MAX: Duration = Duration::from_secs(5);

/// The most time that one observation adds to a timer. A longer gap means that this process was
/// suspended and observed nothing.
const GAP_MAX: Duration = Duration::from_secs(15);

/// The delays of self-healing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingSettings {
    /// The time for which a member must be down before it is marked out. Zero means never.
    pub out_after: Duration,
    /// The time for which a member that is out must be up before it is taken back in. Zero means
    /// never.
    pub in_after: Duration,
}

impl HealingSettings {
    /// The settings with which no member is marked out or taken back in.
    pub const DISABLED: Self = Self { out_after: Duration::ZERO, in_after: Duration::ZERO };

    /// Returns the interval between observations.
    pub(super) fn tick(self) -> Duration {
        let delays = [self.out_after, self.in_after].into_iter().filter(|it| !it.is_zero());
        delays.min().map_or(TICK_MAX, |delay| (delay / 10).clamp(TICK_MIN, TICK_MAX))
    }
}

impl Default for HealingSettings {
    fn default() -> Self {
        Self { out_after: Duration::from_secs(30 * 60), in_after: Duration::from_secs(60 * 60) }
    }
}

/// One metadata voter's view of the members, by its own clock and its own settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterView {
    /// The members that the voter cannot reach.
    pub(super) down: BTreeSet<NodeId>,
    /// The time until the voter agrees to mark each of these members out.
    pub(super) until_out: SortedMap<NodeId, Duration>,
    /// The time until the voter agrees to take each returned member back in.
    pub(super) until_in: SortedMap<NodeId, Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Downtime {
    total: Duration,
    /// The part of `total` that was not during a zone outage or a network partition. Without this
    /// distinction, the last node to return after such an outage would be marked out at once.
    isolated: Duration,
}

/// The timers of one node. They are not stored, so they restart with the node.
#[derive(Debug, Default)]
pub(super) struct Timers {
    observed_at: Option<Monotonic>,
    down: SortedMap<NodeId, Downtime>,
    /// The members whose whole server was down at the last observation.
    stopped: BTreeSet<NodeId>,
    /// The uptime of each member that is out.
    returned: SortedMap<NodeId, Duration>,
}

impl Timers {
    /// Records that exactly the members in `down` are unreachable at the time `now`.
    pub(super) fn observe(&mut self, now: Monotonic, layout: &Layout, down: &BTreeSet<NodeId>) {
        let gap = self.observed_at.replace(now).map_or(Duration::ZERO, |last| now.since(last));
        let gap = gap.min(GAP_MAX);
        let is_isolated = widespread_outage(layout, down).is_none();
        let stopped = on_stopped_servers(layout, down);
        for node in self.starting(layout, &stopped) {
            self.down.entry(node).or_default().isolated = Duration::ZERO;
        }
        self.stopped = stopped;
        let advance = |time: &Downtime| Downtime {
            total: time.total + gap,
            isolated: time.isolated + if is_isolated { gap } else { Duration::ZERO },
        };
        let downtime =
            |node: &NodeId| (*node, self.down.get(node).map(advance).unwrap_or_default());
        self.down = down.iter().map(downtime).collect();
        let uptime =
            |node: &NodeId| (*node, self.returned.get(node).map_or(Duration::ZERO, |it| *it + gap));
        let out = layout.rebalance().healing.out.keys();
        self.returned = out.filter(|node| !down.contains(node)).map(uptime).collect();
    }

    /// Returns the disks whose server has just returned. Their timers restart, because the last disk
    /// to start would otherwise be marked out at once.
    fn starting(&self, layout: &Layout, stopped: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let is_disk = |node: &NodeId| layout.member(*node).is_some_and(|it| it.server().is_some());
        self.stopped.difference(stopped).copied().filter(is_disk).collect()
    }

    /// Returns the time for which this node has found `node` down.
    pub(super) fn downtime(&self, node: NodeId) -> Option<Duration> {
        self.down.get(&node).map(|time| time.total)
    }

    /// Returns this node's view. `down` is the current set of unreachable members, which may be
    /// newer than the last observation.
    pub(super) fn view(
        &self,
        settings: HealingSettings,
        layout: &Layout,
        down: BTreeSet<NodeId>,
    ) -> VoterView {
        let starting = self.starting(layout, &on_stopped_servers(layout, &down));
        let until_out = down.iter().filter(|_| !settings.out_after.is_zero()).map(|node| {
            let downtime = self.down.get(node).filter(|_| !starting.contains(node));
            let elapsed = downtime.map_or(Duration::ZERO, |time| time.isolated);
            (*node, settings.out_after.saturating_sub(elapsed))
        });
        let out = layout.rebalance().healing.out.keys();
        let returned = out.filter(|node| !settings.in_after.is_zero() && !down.contains(node));
        let until_in = returned.map(|node| {
            let elapsed = self.returned.get(node).copied().unwrap_or_default();
            (*node, settings.in_after.saturating_sub(elapsed))
        });
        VoterView { until_out: until_out.collect(), until_in: until_in.collect(), down }
    }
}
