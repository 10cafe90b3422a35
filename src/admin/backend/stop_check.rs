//! The backend of `quorate node ok-to-stop`: whether all data stays available without some members.
//!
//! # Invariants
//! 1. Unknown state is an obstacle.
//! 2. The check is not a lock. Members that are draining or in maintenance therefore count as down.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join3};

use quorate_macros::boxed;

use crate::admin_api::{AdminError, ErrorKind, HintsReport, StopObstacle, StopReport, StopRequest};
use crate::backend::LocalNode;
use crate::backend::published::{ability, is_draining};
use quorate_base::consensus::majority;
use quorate_base::env::Monotonic;
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, SortSmall, counted};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{RepairBacklog, ReplicationError};
use quorate_topology::{MemberSelector, UncountedReplicas};

use super::control::AdminBackend;
use super::health::availability::NodeAbility;
use super::health::node_checks::abbreviated_list;

/// Time for which unauthenticated callers share one result.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The time and the result of the last check of this node.
pub type StopCache = tokio::sync::Mutex<Option<(Monotonic, bool)>>;

pub(super) fn obstacle(code: &str, summary: String, next: &str) -> StopObstacle {
    let (code, next) = (code.to_owned(), next.to_owned());
    StopObstacle { code, summary, next, is_permanent: false, buckets: Vec::new() }
}

impl AdminBackend {
    pub(super) async fn check_stop(&self, request: StopRequest) -> Result<StopReport, AdminError> {
        let layout = self.node.current_layout()?;
        let names = request.nodes.iter().map(|name| MemberSelector::Name(name));
        // The disks of a server stop together.
        let me = self.node.coordinator.context().node;
        let server = layout.member(me).and_then(|member| member.server());
        let own = server.map_or_else(|| me.to_string(), str::to_owned);
        let mut selectors: Vec<_> =
            names.chain(request.zone.as_deref().map(MemberSelector::Zone)).collect();
        if selectors.is_empty() {
            selectors.push(MemberSelector::Name(&own));
        }
        let mut nodes = BTreeSet::new();
        for selector in selectors {
            let selected = self.node.topology.select_members(&layout, selector);
            nodes.extend(selected.map_err(|it| self.topology_error(it).next("quorate node list"))?);
        }
        request.ignored_buckets.iter().try_for_each(|name| self.bucket_record(name).map(drop))?;
        let report = self.node.ok_to_stop(&nodes, &request.ignored_buckets).await;
        report.map_err(|error| AdminError::new(ErrorKind::Unavailable, error.to_string()))
    }

    /// Returns whether this node may stop, and limits the load that anonymous callers can cause.
    #[boxed]
    pub async fn check_own_stop(&self) -> bool {
        let (clock, mut cached) = (&self.node.clock, self.stop_cache.lock().await);
        if let Some((_, is_ok)) = cached.filter(|(at, _)| clock.monotonic().since(*at) < CACHE_TTL)
        {
            return is_ok;
        }
        // A caller that disconnects must not make room for another check.
        *cached = Some((clock.monotonic(), false));
        let is_ok = self.check_stop(StopRequest::default()).await.is_ok_and(|report| report.is_ok);
        *cached = Some((clock.monotonic(), is_ok));
        is_ok
    }
}

impl dyn LocalNode {
    /// Checks whether all buckets except the `ignored` ones stay available if `nodes` stop now.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized, or if local storage fails.
    #[boxed]
    pub async fn ok_to_stop(
        &self,
        nodes: &BTreeSet<NodeId>,
        ignored: &[String],
    ) -> Result<StopReport, ReplicationError> {
        // A member that returns during the queries is not covered by their results.
        let mut absent = self.absent_members(&*self.coordinator.layout()?);
        let queries =
            join3(self.repair.backlog(nodes), self.hints_report(), self.survey_replicas());
        let ((mut backlog, hints, ()), evidence) = join(queries, self.stop_evidence(nodes)).await;
        if let Ok(backlog) = &mut backlog {
            backlog.uncertain.extend(&evidence.silent);
        }
        let layout = self.coordinator.layout()?;
        absent.extend(self.absent_members(&layout));
        let absent = &(&absent - nodes) | &evidence.hung;
        let mut obstacles = self.quorum_obstacles(&layout, nodes, &absent, ignored);
        if obstacles.iter().any(|it| !it.is_permanent) {
            obstacles.extend(self.hung_obstacle(&evidence));
        } else if obstacles.is_empty() {
            obstacles.extend(self.link_obstacle(&layout, (nodes, &absent), &evidence, ignored));
        }
        let rebalance = layout.rebalance();
        if rebalance.goal.is_some()
            || rebalance.reassignments.values().any(|it| rebalance.waits_for(it))
        {
            let summary = "a layout change is moving data between nodes".to_owned();
            obstacles.push(obstacle("REBALANCING", summary, "quorate transfers --watch"));
        }
        obstacles.extend(self.repair_obstacles(&backlog?, &hints, nodes));
        obstacles.extend(self.unchecked_obstacle(&evidence));
        Ok(StopReport { is_ok: obstacles.is_empty(), nodes: self.sorted_names(nodes), obstacles })
    }

    pub(super) fn sorted_names(&self, nodes: &BTreeSet<NodeId>) -> Vec<String> {
        let known = self.names();
        let mut names: Vec<_> =
            nodes.iter().map(|it| quorate_base::types::name_of(&known, *it)).collect();
        names.sort_small();
        names
    }

    /// Returns the members on which a quorum cannot rely.
    fn absent_members(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let mut peers = self.peers();
        peers.retain(|peer| !is_draining(peer));
        let mut members = self.topology.healing_report(layout).members;
        members.retain(|it| {
            it.maintenance_seconds.is_some() || ability(&peers, it.node_id) != NodeAbility::Up
        });
        members.iter().map(|member| member.node_id).collect()
    }

    /// Returns the quorums that `nodes` break by themselves, and those that they break together
    /// with the `absent` members.
    pub(super) fn quorum_obstacles(
        &self,
        layout: &Layout,
        nodes: &BTreeSet<NodeId>,
        absent: &BTreeSet<NodeId>,
        ignored: &[String],
    ) -> Vec<StopObstacle> {
        let mut buckets = self.registry.buckets();
        buckets.retain(|bucket| !ignored.contains(&bucket.name.to_string()));
        let (voters, mut has_majority) = (layout.voters().nodes, true);
        let alone = self.topology.view_without(layout, nodes.clone(), UncountedReplicas::new());
        let now =
            self.topology.view_without(layout, nodes | absent, self.topology.uncounted(layout));
        let wait = match absent.is_empty() {
            true => "wait until the joining and rebuilding replicas have caught up".to_owned(),
            false => format!(
                "wait for {} to be up, writable, voting and out of maintenance; see 'quorate status'",
                abbreviated_list(&self.sorted_names(absent))
            ),
        };
        let mut obstacles = Vec::new();
        for (view, is_permanent) in [(alone, true), (now, false)] {
            let next = |remedy| if is_permanent { remedy } else { wait.as_str() };
            let left = voters.iter().filter(|node| !view.down.contains(*node)).count();
            if has_majority && left < majority(voters.len()) {
                has_majority = false;
                let summary =
                    format!("only {left} of {} metadata voters would remain", voters.len());
                let next = next("stop fewer nodes at a time, or add nodes");
                obstacles.push(StopObstacle {
                    is_permanent,
                    ..obstacle("NO_METADATA_QUORUM", summary, next)
                });
            }
            let mut names = view.take_unavailable(&mut buckets);
            let uncopied = buckets.extract_if(.., |bucket| {
                self.importer().is_some_and(|it| it.has_uncopied_only_on(bucket, &view.down))
            });
            names.extend(uncopied.map(|bucket| bucket.name.to_string()));
            if !names.is_empty() {
                let count = counted(names.len() as u64, "bucket");
                let summary =
                    format!("requests would fail in {count}: {}", abbreviated_list(&names));
                let next = next(
                    "stop fewer nodes at a time, or accept a bucket's outage with --ignore-bucket NAME",
                );
                let found = obstacle("BUCKETS_UNAVAILABLE", summary, next);
                obstacles.push(StopObstacle { is_permanent, buckets: names, ..found });
            }
        }
        obstacles
    }

    /// Returns the reasons why the remaining replicas may lack data.
    fn repair_obstacles(
        &self,
        backlog: &RepairBacklog,
        hints: &HintsReport,
        nodes: &BTreeSet<NodeId>,
    ) -> Vec<StopObstacle> {
        let list = |nodes: &BTreeSet<NodeId>| abbreviated_list(&self.sorted_names(nodes));
        let (mut obstacles, mut uncertain) = (Vec::new(), backlog.uncertain.clone());
        let unheard = self.names().into_iter().filter(|(_, name)| hints.unheard.contains(name));
        uncertain.extend(unheard.map(|(node, _)| node).filter(|it| self.coordinator.is_live(*it)));
        if !uncertain.is_empty() {
            let summary =
                format!("{} did not respond, or reported other members as down", list(&uncertain));
            let next = "try again; if this persists, check the network between the nodes";
            obstacles.push(obstacle("STATE_UNKNOWN", summary, next));
        }
        if backlog.unverified > 0 {
            let partitions = counted(backlog.unverified, "partition");
            let summary = format!("repair has not verified {partitions} since a replica returned");
            let next = match backlog.is_paused {
                true => "quorate repair resume",
                false => "wait for repair; 'quorate repair status' shows the progress",
            };
            obstacles.push(obstacle("NOT_VERIFIED", summary, next));
        }
        if !backlog.lacking_data.is_empty() {
            let summary =
                format!("object data is still missing on {}", list(&backlog.lacking_data));
            let next =
                "wait for repair; if 'quorate status' reports lost objects, replace or delete them";
            obstacles.push(obstacle("BYTES_MISSING", summary, next));
        }
        let stopping = self.sorted_names(nodes);
        let awaited = hints
            .hints
            .iter()
            .filter(|it| it.liveness == Liveness::Up && !stopping.contains(&it.kept_for));
        let rows: u64 = awaited.map(|it| it.rows).sum();
        if rows > 0 {
            let summary =
                format!("the remaining replicas still wait for {}", counted(rows, "hinted write"));
            obstacles.push(obstacle(
                "HINTS_PENDING",
                summary,
                "wait; 'quorate hints' shows the progress",
            ));
        }
        obstacles
    }
}
