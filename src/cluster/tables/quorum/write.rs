//! Quorum writes. One replica assigns the version under the row lock, and the gateway then sends the
//! record to all replicas concurrently.
//!
//! A row of an upload has no siblings and no history of conflicts, so its version need not build on a
//! local copy. With a strict quorum, any gateway assigns that version itself. A multipart upload then
//! depends on no single replica, just like a Paxos write.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::oneshot;

use crate::membership::Liveness;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::local::CallerWaiting;
use crate::tables::replica::message::QuorumStatus;
use crate::tables::replica::message::ReplicaReply;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use crate::tables::replica::version::Version;
use quorate_base::causality::HybridTime;
use quorate_base::consensus::majority;
use quorate_base::env::{PerNode, deadline_in, metrics, probe, timeout_at};
use quorate_base::ring::Epoch;
use quorate_base::types::{FailureCause, NodeId};
use quorate_store::StoreError;

use super::QuorumCoordinator;
use super::fanout::{Fanout, LocalWrite, WriteResponse};
use super::level::{Level, ServiceLevel};
use super::plan::ReplicaPlan;
use super::read::HeldBy;
use super::replicate::{Rejection, Remark, VersionedRow, quorum_error, rebuilding_remark};
use super::reserve::{Declined, Declines};
use super::response_times::RequestKind;
use super::tally::WriteAnswer;

static WRITES: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_quorum_writes_total",
        "Number of writes on the quorum path. The outcome label is reached (quorum reached), \
         none (no effect) or unknown.",
        &["outcome"],
    )
});

static REVERSIONED_WRITES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_writes_minted_again_total",
        "Number of writes that were assigned a higher version because another replica held a \
         newer write.",
    )
});

static LATE_DROPPED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_late_writes_dropped_total",
        "Number of acknowledged writes that stopped waiting for a slow replica because too many \
         were already waiting.",
    )
});

/// A client write that has not been assigned a version yet.
#[derive(Clone, Debug)]
pub struct NewWrite {
    /// The encoded record.
    pub record: Bytes,
    /// The inline bytes stored with the record.
    pub inline: Bytes,
    /// The replication factor.
    pub n: usize,
    /// The consistency level.
    pub level: Level,
    /// The start time of the client request, taken before any of its bytes were stored.
    pub begun: HybridTime,
}

/// The result of a write that reached its quorum.
#[derive(Clone, Debug)]
pub struct WriteReceipt {
    /// The record with its assigned version.
    pub record: Bytes,
    /// The consistency level achieved, and whether service was degraded.
    pub served: ServiceLevel,
}

/// A write whose version this node assigns.
#[derive(Clone, Copy)]
struct LocalWriteRequest<'a> {
    plan: &'a ReplicaPlan,
    row: &'a RowKey,
    write: &'a NewWrite,
    /// Whether this node stores the write as a replica or as a fallback node.
    purpose: WritePurpose,
    /// A version known to exist on another replica, which the write must supersede.
    above: Option<&'a Version>,
}

/// The origin of a write's version.
#[derive(Clone, Copy)]
enum VersionSource<'a> {
    /// This node, which stores the row as a replica or as a fallback node.
    Local,
    /// This node, although it does not store the row.
    WithoutCopy,
    /// The first of these nodes that [reserves](super::reserve) one.
    Reserved(&'a [NodeId]),
}

/// A versioned record that has reached its quorum.
struct ReplicatedWrite {
    record: Bytes,
    served: ServiceLevel,
    /// The highest version that a replica already held, if it is newer than this write.
    newer: Option<Version>,
    /// The number of other replicas that reported that they stored exactly this record.
    exact: usize,
}

impl QuorumCoordinator {
    /// Writes a record to the replicas of `row`. At sloppy consistency levels, fallback nodes take
    /// the place of unreachable replicas. Also returns who is known to have stored exactly that record.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the write may have taken
    /// effect.
    pub(in crate::tables) async fn write(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<(WriteReceipt, HeldBy), ReplicationError> {
        let mut retry = self.new_retry_state();
        let result = loop {
            let plan = ReplicaPlan::for_row(&self.layout, row, write.n, write.level)?;
            let result = self.write_via_candidates(&plan, row, &write).await;
            let had_no_effect = matches!(
                result,
                Err(ReplicationError::Moved
                    | ReplicationError::Unavailable { outcome: Outcome::None, .. })
            );
            if !had_no_effect || !self.should_retry(&mut retry).await {
                break result;
            }
        };
        let outcome = match &result {
            Ok(_) => "reached",
            Err(ReplicationError::Unavailable { outcome: Outcome::Unknown, .. }) => "unknown",
            Err(_) => "none",
        };
        WRITES.with_label_values(&[outcome]).inc();
        result
    }

    /// Versions the write on this node if it can, and otherwise on a peer. Except for uploads, only a
    /// node that stores the row, as a replica or as a fallback node, may assign a dot.
    async fn write_via_candidates(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
    ) -> Result<(WriteReceipt, HeldBy), ReplicationError> {
        self.context.check_clock()?;
        let (me, has_valid_clock) =
            (self.context.node, self.context.check_own_timestamps().is_ok());
        let needs_no_copy = row.table == TableId::Uploads && !plan.level.is_sloppy();
        if needs_no_copy && !plan.is_owner(me) && has_valid_clock {
            let source = VersionSource::WithoutCopy;
            return Box::pin(self.coordinate_write(plan, row, write, source)).await;
        }
        let mut candidates = self.ranked_candidates(plan, RequestKind::Write);
        if !has_valid_clock {
            candidates.sort_by_key(|candidate| *candidate == me);
        }
        if candidates.first() == Some(&me) {
            candidates.remove(0);
            match self.coordinate_write(plan, row, write, VersionSource::Local).await {
                Err(error) if is_node_specific(&error) && candidates.is_empty() => {
                    let mut declines = Declines::default();
                    declines.push(me, Declined::Failed(error));
                    return Err(declines.into_error(self, plan));
                }
                Err(error) if is_node_specific(&error) => {}
                result => return result,
            }
        }
        let source = VersionSource::Reserved(&candidates);
        Box::pin(self.coordinate_write(plan, row, write, source)).await
    }

    /// Prefixes this node's name to a rejection by the local replica.
    fn with_own_name(&self, error: ReplicationError) -> ReplicationError {
        error.with_node_name(|| self.peers.name_of(self.context.node))
    }

    /// Obtains the version from `source`, then sends the record to all replicas concurrently.
    /// Returns when the quorum is reached, and finishes the remaining requests in the background.
    ///
    /// A replica with a slow clock may have missed the previous write to a key, and may then assign
    /// the new write a lower version. The quorums of the two writes overlap in a replica, which
    /// reports the higher version. The new write is then assigned another version above the
    /// reported one. Any version that is still newer after that belongs to a concurrent write and
    /// may win.
    async fn coordinate_write(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
        source: VersionSource<'_>,
    ) -> Result<(WriteReceipt, HeldBy), ReplicationError> {
        // With a single replica, no other node has to accept this node's timestamps.
        if plan.owners.len() > 1 && matches!(source, VersionSource::Local) {
            self.context.check_own_timestamps().map_err(|error| self.with_own_name(error))?;
        }
        let mut above: Option<Version> = None;
        loop {
            let first = above.is_none();
            let replicated =
                self.version_and_replicate(plan, row, write, (source, above.as_ref())).await;
            let ReplicatedWrite { record, served, newer, exact } = match replicated {
                Ok(replicated) => replicated,
                // If the second attempt fails, the outcome is unknown, because some replicas may
                // hold the first attempt.
                Err(error) if first => return Err(error),
                Err(error) => return Err(plan.write_error(0, Outcome::Unknown, &error)),
            };
            match newer {
                Some(mut newer) if first => {
                    REVERSIONED_WRITES.inc();
                    probe::sometimes("a write is versioned again above a newer write");
                    // The node that assigns the next version may not have stored this attempt.
                    let attempt = self.replica.schema(row.table)?.version_of(&record);
                    if let (VersionSource::Reserved(_), Some(attempt)) = (source, &attempt) {
                        newer.absorb(attempt);
                    }
                    newer.repeats = attempt.map(|attempt| attempt.dot);
                    above = Some(newer);
                }
                _ if row.table == TableId::Uploads && !plan.level.is_sloppy() => {
                    let held_by = Box::pin(self.held_by(plan, row, &record, exact)).await;
                    return Ok((WriteReceipt { record, served }, held_by));
                }
                _ => return Ok((WriteReceipt { record, served }, HeldBy::Minority)),
            }
        }
    }

    /// Returns whether a majority has stored exactly `record`, given that `others` of the peers have.
    async fn held_by(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        record: &Bytes,
        others: usize,
    ) -> HeldBy {
        let is_majority = match majority(plan.owners.len()).saturating_sub(others) {
            0 => true,
            1 => {
                let (clock, read) = (&*self.context.clock, self.own_copy(row, usize::from(plan.n)));
                let own = timeout_at(clock, deadline_in(clock, self.timeouts.hedge), read).await;
                own.flatten().is_some_and(|own| own.record.as_ref() == Some(record))
            }
            _ => false,
        };
        if is_majority { HeldBy::Quorum } else { HeldBy::Minority }
    }

    /// Assigns a version above `above` and replicates the record until the outcome is known.
    async fn version_and_replicate(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
        (source, above): (VersionSource<'_>, Option<&Version>),
    ) -> Result<ReplicatedWrite, ReplicationError> {
        let (record, local_write) = match source {
            VersionSource::WithoutCopy => (self.version_without_copy(row, write, above)?, None),
            VersionSource::Reserved(candidates) => {
                (self.obtain_version((plan, row), write, above, candidates).await?, None)
            }
            VersionSource::Local => {
                let purpose = self.local_purpose(plan, write.begun);
                let request = LocalWriteRequest { plan, row, write, purpose, above };
                let (record, answer) = self
                    .assign_version_locally(request)
                    .await
                    .map_err(|error| self.with_own_name(error))?;
                let instead_of = match purpose {
                    WritePurpose::Hinted { owner: replica, .. } => Some(replica),
                    _ => None,
                };
                (record, Some(LocalWrite { answer, instead_of }))
            }
        };
        let versioned = NewWrite { record: record.clone(), ..write.clone() };
        let payload = |plan: &ReplicaPlan| VersionedRow {
            coordinator: self.clone(),
            plan: plan.clone(),
            row: row.clone(),
            write: versioned.clone(),
        };
        let (fallback_delay, mut retry) = (self.timeouts.silent, self.new_retry_state());
        let mut may_be_stored = false;
        let mut fanout =
            Fanout::begin_with_local(self, plan, payload(plan), fallback_delay, local_write);
        // Garbage collection asks only the replicas whether a record references an extent, so a
        // fallback node is not enough.
        let requires_replicas =
            above.is_some() && self.replica.schema(row.table)?.record_info(&record)?.names_extents;
        loop {
            if requires_replicas {
                fanout.require_replica_majority();
            }
            if fanout.reached().await {
                break;
            }
            let mut failure = fanout.refused();
            // A replica that stored the write in an earlier attempt still has it.
            may_be_stored |= failure.outcome == Outcome::Unknown;
            if may_be_stored {
                failure.outcome = Outcome::Unknown;
            }
            if !self.should_retry(&mut retry).await {
                return Err(quorum_error(plan, &*self.peers, failure));
            }
            // The retry sends the same version, so it is a no-op on replicas that already have it.
            let plan = ReplicaPlan::for_row(&self.layout, row, write.n, write.level)?;
            fanout = Fanout::begin(self, &plan, payload(&plan), fallback_delay);
        }
        let served = ServiceLevel { level: plan.level, degraded: fanout.is_degraded() };
        let newer = fanout.responses().iter().filter_map(|response| match &response.remark {
            Some(Remark::Newer(newer)) => Some(&**newer),
            _ => None,
        });
        let newer = newer.max_by_key(|newer| newer.order()).cloned();
        let exact = fanout.responses().iter().filter(|it| {
            let is_peer = it.node != self.context.node && plan.is_owner(it.node);
            is_peer && matches!(it.remark, Some(Remark::Exact))
        });
        let exact = exact.count();
        if !fanout.continue_in_background(&self.background_permits) {
            LATE_DROPPED.inc();
        }
        probe::crash_point("write reached its quorum, response not sent");
        Ok(ReplicatedWrite { record, served, newer, exact })
    }

    /// Returns the record with a version above `above`. Without a local copy, the version gets a new
    /// actor, so its dot is unique although this node stores nothing.
    fn version_without_copy(
        &self,
        row: &RowKey,
        write: &NewWrite,
        above: Option<&Version>,
    ) -> Result<Bytes, ReplicationError> {
        let schema = self.replica.schema(row.table)?;
        let era = schema.record_info(&write.record)?.ballot.era;
        let mut assign =
            |_: Option<&Version>| self.context.assign_version((row.table, 0), None, above, era).0;
        Ok(schema.mint(None, &write.record, &mut assign)?.record)
    }

    /// Returns the role in which this node stores a write that it coordinates: replica or fallback
    /// node.
    fn local_purpose(&self, plan: &ReplicaPlan, begun: HybridTime) -> WritePurpose {
        if plan.is_owner(self.context.node) {
            return WritePurpose::Client { begun };
        }
        let is_down = |replica: &&NodeId| self.peers.liveness(**replica) == Liveness::Down;
        let replica = plan.owners.iter().find(is_down).or(plan.owners.last());
        match replica {
            Some(&replica) => WritePurpose::Hinted { owner: replica, begun },
            None => WritePurpose::Client { begun },
        }
    }

    /// Assigns a version locally. Returns the versioned record immediately, together with a future
    /// for the local commit.
    async fn assign_version_locally(
        &self,
        local_write: LocalWriteRequest<'_>,
    ) -> Result<(Bytes, BoxFuture<'static, WriteResponse<Remark>>), ReplicationError> {
        let LocalWriteRequest { plan, row, .. } = local_write;
        // The reads that precede the commit could hang on a stopped disk.
        self.replica.rows.stopped().map_or(Ok(()), Err)?;
        match self.locate(plan.replica_set.epoch().0, row) {
            Ok(_) => {}
            Err(ReplicaReply::StaleLayout { version }) => {
                self.record_epoch_mismatch(Epoch(version));
                return Err(ReplicationError::Moved);
            }
            Err(reply) => return Err(ReplicationError::Busy(reply.reason())),
        }
        let (record_sender, record_receiver) = oneshot::channel();
        let me = self.context.node;
        let quorum_status = self.quorum_status(plan.partition);
        match select(record_receiver, self.spawn_local_write(local_write, record_sender)).await {
            Either::Left((Ok(record), local)) => {
                let answer =
                    local.map(move |result| local_response(me, quorum_status, result)).boxed();
                Ok((record, answer))
            }
            // The local replica rejected the write before assigning a version, so nothing was
            // written anywhere.
            Either::Left((Err(_), local)) => Err(versioning_error(local.await)),
            // The local commit may have finished first, in which case the record is already in the
            // channel.
            Either::Right((result, mut record_receiver)) => match record_receiver.try_recv() {
                Ok(record) => {
                    let answer = local_response(me, quorum_status, result);
                    Ok((record, futures_util::future::ready(answer).boxed()))
                }
                Err(_) => Err(versioning_error(result)),
            },
        }
    }

    /// Assigns the version and commits in a separate task. A client disconnect drops the request
    /// future, and must not cancel the commit. If a commit were cancelled after its dot (the
    /// write's unique ID) was exposed, this node would have to retire its version vector actors for
    /// all keys. If the request is dropped before the version is assigned, the write is abandoned,
    /// because the client may have written again.
    fn spawn_local_write(
        &self,
        LocalWriteRequest { plan, row, write, purpose, above }: LocalWriteRequest<'_>,
        record_sender: oneshot::Sender<Bytes>,
    ) -> BoxFuture<'static, Result<(), ReplicationError>> {
        let (coordinator, row, partition, n) = (self.clone(), row.clone(), plan.partition, plan.n);
        let (record, inline) = (write.record.clone(), write.inline.clone());
        let (above, epoch) = (above.cloned(), Some(plan.replica_set.epoch()));
        let (result_sender, result_receiver) = oneshot::channel();
        let task = async move {
            let on_versioned = move |record| match record_sender.send(record) {
                Ok(()) => CallerWaiting::Yes,
                Err(_) => CallerWaiting::No,
            };
            let write = RowWrite {
                row: &row,
                partition,
                n,
                purpose,
                record: &record,
                inline: &inline,
                epoch,
            };
            let local_write =
                coordinator.replica.write_new_version(write, above.as_ref(), on_versioned);
            // Treat a hung local disk like a replica that does not respond.
            let result =
                timeout_at(&*coordinator.context.clock, coordinator.deadline(), local_write).await;
            let result = result.unwrap_or_else(|| {
                Err(ReplicationError::Unavailable {
                    answered: 0,
                    needed: 1,
                    outcome: Outcome::Unknown,
                    reason: "this node's disk did not respond in time".into(),
                })
            });
            // If the request was dropped, anti-entropy replicates the write.
            drop(result_sender.send(result));
        };
        self.context.tasks.spawn("minting", task.boxed()).detach();
        result_receiver
            .map(|result| result.unwrap_or_else(|_| Err(StoreError::Stopping.into())))
            .boxed()
    }
}

/// Returns whether a failure to assign a version is specific to one node, so that another node may
/// succeed. Examples are a disk failure, a wrong clock and a corrupt local row.
const fn is_node_specific(error: &ReplicationError) -> bool {
    matches!(
        error,
        ReplicationError::Full(_)
            | ReplicationError::Busy(_)
            | ReplicationError::Moved
            | ReplicationError::ClockSkew(_)
            | ReplicationError::TooLate(_)
            | ReplicationError::Store(_)
            | ReplicationError::Damaged(_)
    )
}

fn local_response(
    node: NodeId,
    quorum_status: QuorumStatus,
    result: Result<(), ReplicationError>,
) -> WriteResponse<Remark> {
    let (answer, remark) = match result {
        Ok(()) if quorum_status == QuorumStatus::Counted => (WriteAnswer::Durable, None),
        Ok(()) => (WriteAnswer::Uncertain, Some(rebuilding_remark())),
        // The batch was already queued, so after a failed sync the record may or may not be on
        // disk.
        Err(error) => {
            let rejection = Rejection::Other(FailureCause::Failed(error.to_string()));
            (WriteAnswer::Uncertain, Some(Remark::Rejection(rejection)))
        }
    };
    WriteResponse { node, answer, remark }
}

/// Returns the error for a local write that failed before a version was assigned.
fn versioning_error(result: Result<(), ReplicationError>) -> ReplicationError {
    match result {
        Ok(()) => {
            ReplicationError::Damaged("a write was stored without being assigned a version".into())
        }
        Err(ReplicationError::Store(StoreError::Full { path })) => {
            ReplicationError::Full(path.display().to_string())
        }
        // The disk hangs. A write without a version has no effect, so another replica may take over.
        Err(ReplicationError::Unavailable { reason, .. }) => ReplicationError::Busy(reason),
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::{is_node_specific, versioning_error};
    use crate::tables::replica::error::{Outcome, ReplicationError};

    #[test]
    fn hung_disk_lets_another_replica_assign_the_version() {
        let (outcome, reason) = (Outcome::Unknown, String::new());
        let timeout = ReplicationError::Unavailable { answered: 0, needed: 1, outcome, reason };

        assert!(is_node_specific(&versioning_error(Err(timeout))));
    }

    #[test]
    fn corrupt_local_row_lets_another_replica_assign_the_version() {
        let text = || "a value's bytes do not match their checksum".to_owned();

        assert!(is_node_specific(&ReplicationError::Damaged(text())));
        // Every replica would return these errors.
        assert!(!is_node_specific(&ReplicationError::Rejected(text())));
        assert!(!is_node_specific(&ReplicationError::StaleBucket));
    }
}
