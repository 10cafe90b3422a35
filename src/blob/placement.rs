//! The placement of a new extent. An extent's id determines its replicas, so the gateway generates
//! ids until it finds one whose replicas are healthy.

use quorate_base::types::{Code, ExtentId, NodeId, wide_extent};
use quorate_cluster::tables::{Level, ReplicaPlan};

use super::context::BlobContext;
use super::error::BlobError;
use super::extent::BlobWriteParams;

/// Maximum number of ids generated for one extent.
const ID_ATTEMPTS_MAX: usize = 16;

/// A new extent id and its replicas.
pub(super) struct Placement {
    pub(super) id: ExtentId,
    pub(super) plan: ReplicaPlan,
}

impl Placement {
    /// Generates the id with the fewest absent nodes among its replicas, and then with the fewest nodes
    /// that recently failed or were slow. The extent is replicated unless it has a `code`.
    pub(super) fn new(
        context: &BlobContext,
        params: &BlobWriteParams,
        code: Option<Code>,
    ) -> Result<Self, BlobError> {
        // Fragments never go to fallback nodes, because a missing fragment can be rebuilt.
        let (n, level) = code
            .map_or((params.replicas(), params.level), |code| (code.fragments(), Level::Strict));
        let is_wide = code.is_none() && n > params.n;
        let node = context.coordinator.context();
        let now = node.clock.monotonic();
        let mut best: Option<((usize, usize), Self)> = None;
        for _ in 0..ID_ATTEMPTS_MAX {
            let random = node.entropy.next_id();
            let id = params.medium.extent_id(if is_wide {
                wide_extent::mark(random, n)
            } else {
                random
            });
            let plan = context.plan_at(id.as_bytes(), n, level)?;
            let has_choice = plan.replica_set.all().len() > n;
            let absent = plan.owners.iter().filter(|it| is_absent(context, params, **it));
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

    /// Returns how many nodes must store the extent, so that `needed` of them remain after a sole server
    /// has lost [`BlobWriteParams::disks_survived`]. Disks that have already failed are among those.
    pub(super) fn protective_quorum(
        &self,
        context: &BlobContext,
        params: &BlobWriteParams,
        needed: usize,
    ) -> usize {
        let layout = params.awaits_protection().then(|| context.coordinator.request_layout());
        let Some(Ok(layout)) = layout else { return 0 };
        let disks =
            layout.members().iter().filter(|it| it.capacity.owns() || self.plan.is_owner(it.node));
        let failed = disks.filter(|it| context.coordinator.has_failed(it.node)).count();
        (needed + params.disks_survived).min(self.plan.owners.len()).saturating_sub(failed)
    }

    /// Returns the number of replicas that are expected to keep up with the write.
    pub(super) fn usable(&self, context: &BlobContext, params: &BlobWriteParams) -> usize {
        let now = context.clock().monotonic();
        let is_usable =
            |node| !is_absent(context, params, node) && !context.stragglers.is_slow(node, now);
        self.plan.owners.iter().filter(|node| is_usable(**node)).count()
    }
}

/// Returns whether `node` is down or restarting, or is a disk that the write counts as failed.
fn is_absent(context: &BlobContext, params: &BlobWriteParams, node: NodeId) -> bool {
    !context.coordinator.is_live(node)
        || context.coordinator.peers().is_restarting(node)
        || (params.awaits_protection() && context.coordinator.has_failed(node))
}
