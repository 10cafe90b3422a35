//! The placement of a new extent. An extent's id determines its replicas, so the gateway generates
//! ids until it finds one whose replicas are healthy.

use quorate_base::consensus::majority;
use quorate_base::ring::{DomainLevel, Member};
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

    /// Returns how many fragments must be stored, so that the extent is readable without
    /// [`BlobWriteParams::disks_survived`]. Its own disks that have already failed are among those.
    pub(super) fn protective_fragments(
        &self,
        context: &BlobContext,
        params: &BlobWriteParams,
        code: Code,
    ) -> usize {
        if !params.awaits_protection() {
            return 0;
        }
        let failed = self.plan.owners.iter().filter(|it| context.coordinator.has_failed(**it));
        code.fragments().min(code.data() + params.disks_survived).saturating_sub(failed.count())
    }

    /// Makes a replicated extent wait for all the copies that protect it (I21). It gets a sloppy quorum at
    /// every level, so that another disk can take the place of a failed, slow or full one. An extent
    /// never changes, so that quorum does not weaken consistency.
    pub(super) fn protected(
        self,
        context: &BlobContext,
        params: &BlobWriteParams,
    ) -> Result<Self, BlobError> {
        if !params.awaits_protection() || params.level == Level::All {
            return Ok(self);
        }
        let nodes = self.plan.replica_set.all();
        let mut copies = protective_copies(params.disks_survived, nodes.len());
        if params.level.is_sloppy() {
            copies =
                copies.min(nodes.iter().filter(|it| !is_absent(context, params, **it)).count());
        }
        let w = u8::try_from(copies.max(self.plan.writes())).unwrap_or(u8::MAX);
        let mut plan =
            context.plan_at(self.id.as_bytes(), params.replicas(), Level::Numbers { r: 1, w })?;
        plan.fallbacks.retain(|it| !context.coordinator.has_failed(*it));
        Ok(Self { plan, ..self })
    }

    /// Returns the number of replicas that are expected to keep up with the write.
    pub(super) fn usable(&self, context: &BlobContext, params: &BlobWriteParams) -> usize {
        let now = context.clock().monotonic();
        let is_usable =
            |node| !is_absent(context, params, node) && !context.stragglers.is_slow(node, now);
        self.plan.owners.iter().filter(|node| is_usable(**node)).count()
    }
}

/// Returns the number of copies that an acknowledgement on servers needs, if `nodes` can store them.
/// A cluster that is still growing promises more than its lists allow.
#[must_use]
pub fn protective_copies(disks_survived: usize, nodes: usize) -> usize {
    (disks_survived + 1).min(majority(nodes))
}

/// Returns whether the copies on `stored` would be lost with one server or zone, although the replicas
/// of `plan` span three. A gateway that is cut off finds all its fallback nodes on its own server.
pub(super) fn is_in_one_domain(
    context: &BlobContext,
    plan: &ReplicaPlan,
    stored: &[NodeId],
) -> bool {
    let Ok(layout) = context.coordinator.request_layout() else { return false };
    let domains = |level: DomainLevel, nodes: &[NodeId]| {
        level.loads(nodes.iter().filter_map(|it| layout.member(*it))).len()
    };
    !stored.iter().all(|it| plan.is_owner(*it))
        && [DomainLevel::Zone, DomainLevel::Server]
            .into_iter()
            .any(|level| domains(level, &plan.owners) >= 3 && domains(level, stored) < 2)
}

/// Returns the nodes of `plan` that would probably fail a stream, which has a fallback node only if it
/// fails early. Two disks that have just failed stand for their whole server, unless it is the only one.
pub(super) fn doubtful_nodes(
    context: &BlobContext,
    params: &BlobWriteParams,
    plan: &ReplicaPlan,
) -> Vec<NodeId> {
    let Ok(layout) = context.coordinator.request_layout() else { return Vec::new() };
    let (nodes, now) = (plan.replica_set.all(), context.clock().monotonic());
    let is_avoided = |node: &NodeId| {
        context.stragglers.avoids(*node, now) || context.coordinator.transport().is_silent(*node)
    };
    let server = |node: &NodeId| layout.member(*node).map(Member::machine);
    let avoided: Vec<NodeId> = nodes.iter().copied().filter(is_avoided).collect();
    let is_doubtful = |node: &NodeId| {
        let is_sibling = |other: &&NodeId| server(other) == server(node);
        is_absent(context, params, *node)
            || avoided.contains(node)
            || (avoided.iter().filter(is_sibling).count() > 1 && !layout.is_sole_server())
    };
    nodes.iter().copied().filter(is_doubtful).collect()
}

/// Returns whether `node` is down or restarting, or is a disk that the write counts as failed.
fn is_absent(context: &BlobContext, params: &BlobWriteParams, node: NodeId) -> bool {
    !context.coordinator.is_live(node)
        || context.coordinator.peers().is_restarting(node)
        || (params.awaits_protection() && context.coordinator.has_failed(node))
}
