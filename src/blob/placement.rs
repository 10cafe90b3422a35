//! The placement of a new extent. An extent's id determines its replicas, so the gateway generates
//! ids until it finds one whose replicas are healthy.

use quorate_base::types::{ExtentId, Medium, NodeId};
use quorate_cluster::tables::{Level, ReplicaPlan};

use super::context::BlobContext;
use super::error::BlobError;

/// Maximum number of ids generated for one extent.
const ID_ATTEMPTS_MAX: usize = 16;

/// A new extent id and its replicas.
pub(super) struct Placement {
    pub(super) id: ExtentId,
    pub(super) plan: ReplicaPlan,
}

impl Placement {
    /// Generates the id with the fewest absent nodes among its `n` replicas, and then with the fewest
    /// nodes that recently failed or were slow.
    pub(super) fn new(
        context: &BlobContext,
        n: usize,
        level: Level,
        medium: Medium,
    ) -> Result<Self, BlobError> {
        let node = context.coordinator.context();
        let now = node.clock.monotonic();
        let mut best: Option<((usize, usize), Self)> = None;
        for _ in 0..ID_ATTEMPTS_MAX {
            let id = medium.extent_id(node.entropy.next_id());
            let plan = context.plan_at(id.as_bytes(), n, level)?;
            let has_choice = plan.keepers.all().len() > n;
            let absent = plan.owners.iter().filter(|it| is_absent(context, **it));
            let avoided =
                plan.owners.iter().filter(|it| has_choice && context.stragglers.avoids(**it, now));
            let faults = (absent.count(), avoided.count());
            if best.as_ref().is_none_or(|(fewest, _)| faults < *fewest) {
                best = Some((faults, Self { id, plan }));
            }
            if faults == (0, 0) {
                break;
            }
        }
        best.map(|it| it.1)
            .ok_or_else(|| BlobError::Full("no replica set could be selected".into()))
    }

    /// Returns the number of replicas that are expected to keep up with the write.
    pub(super) fn usable(&self, context: &BlobContext) -> usize {
        let now = context.clock().monotonic();
        let is_usable = |node| !is_absent(context, node) && !context.stragglers.is_slow(node, now);
        self.plan.owners.iter().filter(|node| is_usable(**node)).count()
    }
}

/// Returns whether `node` is down or restarting.
fn is_absent(context: &BlobContext, node: NodeId) -> bool {
    !context.coordinator.is_live(node) || context.coordinator.peers().is_restarting(node)
}
