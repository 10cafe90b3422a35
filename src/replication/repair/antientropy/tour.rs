//! A repair round for one partition. The round raises the fence, runs an exchange for every pair of
//! replicas, records the verification, and purges old tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::causality::HybridTime;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::probe;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::site::CLOCK_DRIFT_MAX;
use crate::ring::{Partition, Reassignment};
use crate::types::NodeId;

use super::agenda::Outcome;
use super::figures;
use super::local;
use super::message::{Ask, PairReport, RepairReply};
use super::proof::{Proof, agreeing, all_met};
use super::service::{Repair, Scope, unavailable, unexpected};

/// The timeout for an exchange between two other replicas. After it, the round continues without
/// that exchange, and the rows already transferred are retained.
const MEETING: Duration = Duration::from_secs(300);

/// The combined results of a round's exchanges.
#[derive(Default)]
struct Exchanges {
    complete: BTreeSet<(NodeId, NodeId)>,
    missing: BTreeMap<NodeId, u64>,
    failed: bool,
}

impl Exchanges {
    fn note(
        &mut self,
        partition: Partition,
        (one, other): (NodeId, NodeId),
        met: Result<PairReport, ReplicationError>,
    ) {
        let report = match met {
            Ok(report) => report,
            Err(error) => {
                tracing::debug!(%partition, %one, %other, %error, "exchange failed");
                self.failed = true;
                return;
            }
        };
        self.missing.insert(one, report.missing_here);
        self.missing.insert(other, report.missing_there);
        if report.complete {
            self.complete.insert((one, other));
        }
    }
}

impl Repair {
    /// Returns whether `time` is in the future, which means that it came from a clock that was
    /// ahead. Always returns false unless this node's clock is known to be correct.
    pub(super) fn is_to_come(&self, time: HybridTime) -> bool {
        let ahead = time.millis().saturating_sub(self.site().clock.wall().0);
        u128::from(ahead) > CLOCK_DRIFT_MAX.as_millis() && self.site().has_right_time()
    }

    /// Returns the current time for verifications and fences. The HLC stays ahead after a fast wall
    /// clock is corrected, and a verification with such a time would look recent for hours, so the
    /// wall clock is used in that case.
    pub fn present(&self) -> HybridTime {
        let now = self.site().now();
        match self.is_to_come(now) {
            true => HybridTime::from_millis(self.site().clock.wall().0),
            false => now,
        }
    }

    /// Runs a repair round among the live replicas of a partition. If all replicas are up, also
    /// purges old tombstones.
    pub(super) async fn prove(&self, partition: Partition) -> Result<Outcome, ReplicationError> {
        let scope = self.scope(partition)?;
        let mut owners = self.owners(&scope);
        if is_planted(Mutation::FallbackInProof) {
            let keepers = scope.keepers();
            let up = keepers.all().iter().copied().filter(|node| self.is_up(*node));
            owners = up.take(owners.len()).collect();
        }
        let living: Vec<NodeId> =
            owners.iter().copied().filter(|owner| self.is_up(*owner)).collect();
        let by_age = is_planted(Mutation::PurgeByAge);
        let fence = match by_age {
            true => self.wanted_fence(partition).await?,
            false => self.fence_if_met(&scope, &living, owners.len()).await?,
        };
        probe::crash_point("fence raised, partition not verified yet");
        // All writes admitted below the fences are durable, and every exchange starts after this
        // point.
        let asked = self.started.lock().unwrap_or_default();
        // The verification must not predate the operator's request, regardless of clock skew.
        let at = self.present().max(asked);
        let exchanges = self.exchange_pairs(&scope, &living).await?;
        let copies = agreeing(&living, &exchanges.complete, &exchanges.missing);
        let proof = Proof {
            at,
            copies,
            owners: owners.iter().copied().collect(),
            missing: exchanges.missing.values().sum(),
        };
        let (full, agreed) = (proof.is_full(), proof.copies.len() == living.len());
        self.tell(&scope, proof).await?;
        probe::crash_point("partition verified, tombstones not purged yet");
        // A purge requires equal rows but not complete object data. Some data may be permanently
        // lost, and orphaned extents are freed only when the watermark rises.
        let may_purge =
            all_met(&living, &exchanges.complete) && scope.may_purge(owners.len(), &living);
        if let (true, Some(fence)) = (may_purge || by_age, fence) {
            self.purge_all(&scope, &owners, fence).await;
        }
        let outcome =
            if agreed && !exchanges.failed { Outcome::Proven } else { Outcome::LeftUndone };
        let label = match (outcome, full) {
            (Outcome::Proven, true) => "proven",
            (Outcome::Proven, false) => "owners away",
            (Outcome::LeftUndone, _) => "left undone",
        };
        figures::TOURS.with_label_values(&[label]).inc();
        Ok(outcome)
    }

    /// Raises the fence if a purge is due, which is the first step of the purge. The replicas are
    /// synchronized first, so that a replica that was down for longer than the purge lag catches
    /// up. Once a strong row is below the fence, repairing it requires a Paxos round of its own.
    async fn fence_if_met(
        &self,
        scope: &Scope,
        living: &[NodeId],
        owners: usize,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        if living.len() == owners && self.wanted_fence(scope.partition).await?.is_some() {
            let exchanges = self.exchange_pairs(scope, living).await?;
            if !all_met(living, &exchanges.complete) {
                probe::sometimes("diverged replicas delay the fence");
                return Ok(None);
            }
        }
        Ok(self.fence_all(scope).await)
    }

    async fn exchange_pairs(
        &self,
        scope: &Scope,
        living: &[NodeId],
    ) -> Result<Exchanges, ReplicationError> {
        let me = self.me();
        let mut exchanges = Exchanges::default();
        for (place, &one) in living.iter().enumerate() {
            for &other in &living[place + 1..] {
                let met = match (one == me, other == me) {
                    (true, _) => self.exchange(scope, other).await,
                    (_, true) => self.exchange(scope, one).await.map(turned),
                    _ => self.let_meet(scope, one, other).await,
                };
                exchanges.note(scope.partition, (one, other), met);
                self.pause_for(Duration::ZERO).await;
            }
        }
        if living.contains(&me) {
            exchanges.missing.insert(me, self.missing_rows(scope.partition).await?);
        }
        Ok(exchanges)
    }

    async fn let_meet(
        &self,
        scope: &Scope,
        one: NodeId,
        other: NodeId,
    ) -> Result<PairReport, ReplicationError> {
        let ask = Ask::Meet { peer: other };
        let (reply, _) = self.ask_for(scope, one, ask, Bytes::new(), MEETING).await?;
        match reply {
            RepairReply::Met { report } => Ok(report),
            other => Err(unexpected(&other)),
        }
    }

    /// Stores a verification locally and on the other live replicas. Remote failures are ignored,
    /// because a later round sends a new verification.
    async fn tell(&self, scope: &Scope, proof: Proof) -> Result<(), ReplicationError> {
        let others = proof.owners.iter().copied().filter(|owner| *owner != self.me());
        let others: Vec<NodeId> = others.filter(|owner| self.is_up(*owner)).collect();
        let telling = others.into_iter().map(|owner| {
            self.ask(scope, owner, Ask::Proven { proof: proof.clone() }, Bytes::new())
        });
        let told = futures_util::future::join_all(telling);
        let (noted, _) =
            futures_util::future::join(self.proofs.note(scope.partition, proof.clone()), told)
                .await;
        noted
    }

    /// Raises the local fence. Returns the start time of the oldest hinted write in the partition.
    pub(super) async fn fence(
        &self,
        partition: Partition,
        fence: HybridTime,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        self.standings().floors.raise_fence(partition, fence).await?;
        self.hints.oldest(partition).await
    }

    /// Raises the fence on every member, which is the first step of a purge. Returns `None` if
    /// there is nothing to purge, if a member is down, or if a member has a hint older than the
    /// fence.
    async fn fence_all(&self, scope: &Scope) -> Option<HybridTime> {
        match self.try_fence_all(scope).await {
            Ok(fence) => {
                if fence.is_some() {
                    figures::BLOCKED.set(0);
                    *self.blocked.lock() = None;
                }
                fence
            }
            Err(error) => {
                figures::BLOCKED.set(1);
                *self.blocked.lock() = Some(error.to_string());
                None
            }
        }
    }

    async fn try_fence_all(&self, scope: &Scope) -> Result<Option<HybridTime>, ReplicationError> {
        let Some(fence) = self.wanted_fence(scope.partition).await? else { return Ok(None) };
        if self.coordinator.is_rebuilding(scope.partition) {
            return Err(unavailable("this node is being rebuilt".to_owned()));
        }
        let members = scope.layout.members().iter().map(|member| member.node);
        let members: Vec<NodeId> = members.collect();
        if let Some(away) = members.iter().find(|member| !self.is_up(**member)) {
            return Err(unavailable(format!(
                "node {} is down",
                self.coordinator.peers().name_of(*away)
            )));
        }
        let margin = u64::try_from(CLOCK_DRIFT_MAX.as_millis()).unwrap_or(u64::MAX);
        let safe = HybridTime::from_millis(fence.millis().saturating_add(margin));
        // Fence the member with the slowest clock first and this node last. If some clocks are
        // ahead, the first member rejects the fence. No member then ends up with a fence in the
        // future, which would make it reject all writes.
        let me = self.me();
        let (mut others, own): (Vec<NodeId>, Vec<NodeId>) =
            members.into_iter().partition(|member| *member != me);
        others.sort_by_key(|member| self.site().ahead_here(*member));
        let rest = others.split_off(others.len().min(1));
        for group in [others, rest, own] {
            let fencing = group.iter().map(|member| self.fence_at(scope, *member, fence));
            let fenced = futures_util::future::join_all(fencing).await;
            for (member, oldest) in group.iter().zip(fenced) {
                let named = |what: String| {
                    let name = self.coordinator.peers().name_of(*member);
                    unavailable(format!("cannot fence node {name}: {what}"))
                };
                let oldest = oldest.map_err(|error| named(error.to_string()))?;
                if oldest.is_some_and(|oldest| oldest <= safe) {
                    let why = "it still holds an older hint for a replica that was down";
                    return Err(named(why.to_owned()));
                }
            }
        }
        Ok(Some(fence))
    }

    async fn fence_at(
        &self,
        scope: &Scope,
        member: NodeId,
        fence: HybridTime,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        if member == self.me() {
            return self.fence(scope.partition, fence).await;
        }
        match self.ask(scope, member, Ask::Fence { fence }, Bytes::new()).await? {
            (RepairReply::Fenced { oldest }, _) => Ok(oldest),
            (other, _) => Err(unexpected(&other)),
        }
    }

    /// Returns the fence for a purge if one is worthwhile now. That is the case if there are
    /// tombstones, or if the watermark is so old that orphaned extents may be waiting for it.
    async fn wanted_fence(
        &self,
        partition: Partition,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let is_moving = !layout.shift(partition).is_none_or(Reassignment::is_over);
        if is_moving {
            // An outgoing or incoming replica may not have received the deletes.
            return Ok(None);
        }
        let lag = u64::try_from(self.settings.purge_lag.as_millis()).unwrap_or(u64::MAX);
        let now = self.present().millis().min(self.site().clock.wall().0);
        let fence = HybridTime::from_millis(now.saturating_sub(lag));
        let floor = self.standings().of(partition).ground;
        // Do not delay the first verification with a purge.
        let first = self.proofs.look(partition, |proven| proven.is_none());
        if first || fence <= floor.purged || fence <= floor.fence {
            return Ok(None);
        }
        let old = fence.millis().saturating_sub(floor.purged.millis()) > lag;
        let trees = self.rows().scan_with(move |meta| local::read_trees(meta, partition));
        Ok((old || trees.await?.gone > 0).then_some(fence))
    }

    /// Makes every replica raise its watermark and erase the tombstones below it, which is the last
    /// step of a purge. A replica that fails adopts the watermark in its next exchange.
    async fn purge_all(&self, scope: &Scope, owners: &[NodeId], floor: HybridTime) {
        let purging = owners.iter().map(|owner| async move {
            if *owner == self.me() {
                return self.purge(scope.partition, floor).await.map(drop);
            }
            self.ask(scope, *owner, Ask::Purge { purge: floor }, Bytes::new()).await.map(drop)
        });
        for purged in futures_util::future::join_all(purging).await {
            if let Err(error) = purged {
                let partition = scope.partition;
                tracing::warn!(
                    %partition,
                    %error,
                    "purge failed on a replica; it will catch up in its next exchange"
                );
            }
        }
    }
}

/// Returns the report from the other replica's point of view.
fn turned(report: PairReport) -> PairReport {
    PairReport { missing_here: report.missing_there, missing_there: report.missing_here, ..report }
}
