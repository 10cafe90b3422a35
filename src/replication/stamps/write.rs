//! Quorum writes. One replica assigns the version under the row lock, and the record is then sent
//! to all replicas concurrently.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::oneshot;

use crate::causality::HybridTime;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{metrics, probe, timeout_at};
use crate::membership::Liveness;
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::error::{Outcome, ReplicationError};
use crate::replication::copy::message::ReplicaReply;
use crate::replication::copy::message::ReplicaStanding;
use crate::replication::copy::replica::Watched;
use crate::replication::copy::table::RowKey;
use crate::replication::copy::version::Version;
use crate::ring::Epoch;
use crate::store::StoreError;
use crate::types::{FailureCause, NodeId, ReplicaFailures};

use super::Stamps;
use super::forward::Attempt;
use super::level::{Level, Served};
use super::plan::ReplicaPlan;
use super::replicate::{MintedRow, Refusal, Remark, error_of, rebuilding};
use super::spread::{Answered, OwnPart, Spreading};
use super::tally::WriteAnswer;

static WRITES: std::sync::LazyLock<prometheus::IntCounterVec> = std::sync::LazyLock::new(|| {
    metrics::counters(
        "quorate_quorum_writes_total",
        "Number of writes on the quorum path. The outcome label is reached (quorum reached), \
         none (no effect) or unknown.",
        &["outcome"],
    )
});

static REMINTED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_writes_minted_again_total",
        "Number of writes that were assigned a higher version because another replica held a \
         newer write.",
    )
});

static LATE_DROPPED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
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
    pub served: Served,
}

/// A write whose version this node assigns.
#[derive(Clone, Copy)]
struct OwnWrite<'a> {
    plan: &'a ReplicaPlan,
    row: &'a RowKey,
    write: &'a NewWrite,
    /// Whether this node stores the write as a replica or as a fallback node.
    purpose: Purpose,
    /// A version known to exist on another replica, which the write must supersede.
    above: Option<&'a Version>,
}

/// A versioned record that has reached its quorum.
struct Spread {
    record: Bytes,
    served: Served,
    /// The highest version that a replica already held, if it is newer than this write.
    newer: Option<Version>,
}

impl Stamps {
    /// Writes a record to the replicas of `row`. At sloppy consistency levels, fallback nodes take
    /// the place of unreachable replicas.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the write may have taken
    /// effect.
    pub(in crate::replication) async fn write(
        &self,
        row: &RowKey,
        write: NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        let mut anew = self.watch_owners();
        let result = loop {
            let plan = ReplicaPlan::for_row(&self.layout, row, write.n, write.level)?;
            let result = self.write_somewhere(&plan, row, &write).await;
            let did_nothing = matches!(
                result,
                Err(ReplicationError::Moved
                    | ReplicationError::Unavailable { outcome: Outcome::None, .. })
            );
            if !did_nothing || !self.may_begin_anew(&mut anew).await {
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

    /// Tries each candidate in turn until one coordinates the write. Only a node that stores the
    /// row, as a replica or as a fallback node, may assign a dot.
    async fn write_somewhere(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        let mut failures = ReplicaFailures::default();
        let mut last = None;
        let mut candidates = plan.candidates(self.site.node, &*self.peers);
        if self.site.check_clock().is_err() || self.site.check_stamps().is_err() {
            // This node's clock is unreliable, so try it last.
            candidates.sort_by_key(|candidate| *candidate == self.site.node);
        }
        while !candidates.is_empty() {
            self.put_living_first(plan, &mut candidates).await;
            let candidate = candidates.remove(0);
            let attempt = if candidate == self.site.node {
                match self.write_here(plan, row, write).await {
                    Ok(receipt) => Attempt::Done(receipt),
                    Err(error) if is_of_one_node(&error) => Attempt::AskAnother(error),
                    Err(error) => return Err(error),
                }
            } else {
                self.forward_to(candidate, plan, row, write).await?
            };
            match attempt {
                Attempt::Done(receipt) => return Ok(receipt),
                Attempt::NotAccepted(cause) => {
                    last = Some(plan.unwritten(0, Outcome::None, &cause));
                    failures.push(candidate, cause);
                }
                Attempt::AskAnother(error) => {
                    failures.push(candidate, FailureCause::Failed(error.to_string()));
                    // A single node may have a higher fence than the others. Report the write as
                    // too late only if every candidate does.
                    let is_too_late = matches!(error, ReplicationError::TooLate(_));
                    last = last.filter(|_| is_too_late).or(Some(error));
                }
            }
        }
        match last {
            Some(
                error @ (ReplicationError::Full(_)
                | ReplicationError::Busy(_)
                | ReplicationError::ClockSkew(_)
                | ReplicationError::TooLate(_)),
            ) => Err(error),
            _ => Err(plan.unwritten(0, Outcome::None, &failures.render(&self.peers.names()))),
        }
    }

    /// Prefixes this node's name to a rejection by the local replica.
    fn with_own_name(&self, error: ReplicationError) -> ReplicationError {
        error.with_node_name(|| self.peers.name_of(self.site.node))
    }

    /// Assigns the version locally, then sends the record to all other replicas concurrently.
    /// Returns when the quorum is reached, and finishes the remaining requests in the background.
    ///
    /// A replica that missed the last write to a key and has a slow clock may assign a version
    /// below that write. The two quorums overlap in a replica that reports the newer version, and
    /// the write is then versioned again above it. Any version that is still newer after that
    /// belongs to a concurrent write and may win.
    pub(super) async fn write_here(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
    ) -> Result<WriteReceipt, ReplicationError> {
        if plan.level.is_sloppy() {
            self.site.check_clock()?;
        }
        // With a single replica, no other node has to accept this node's timestamps.
        if plan.owners.len() > 1 {
            self.site.check_stamps().map_err(|error| self.with_own_name(error))?;
        }
        let mut above: Option<Version> = None;
        loop {
            let first = above.is_none();
            let spread = self.spread_minted(plan, row, write, above.as_ref()).await;
            let Spread { record, served, newer } = match spread {
                Ok(spread) => spread,
                // If the second attempt fails, the outcome is unknown, because some replicas may
                // hold the first attempt.
                Err(error) if first => return Err(error),
                Err(error) => return Err(plan.unwritten(0, Outcome::Unknown, &error)),
            };
            match newer {
                Some(newer) if first && !is_planted(Mutation::NotMintedAgain) => {
                    REMINTED.inc();
                    probe::sometimes("a write is versioned again above a newer write");
                    above = Some(newer);
                }
                _ => return Ok(WriteReceipt { record, served }),
            }
        }
    }

    /// Assigns a version above `above` and replicates the record until the outcome is known.
    async fn spread_minted(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        write: &NewWrite,
        above: Option<&Version>,
    ) -> Result<Spread, ReplicationError> {
        let purpose = self.own_purpose(plan, write.begun);
        let own_write = self.mint_here(OwnWrite { plan, row, write, purpose, above }).await;
        let (record, answer) = own_write.map_err(|error| self.with_own_name(error))?;
        let instead_of = match purpose {
            Purpose::Hinted { owner, .. } => Some(owner),
            _ => None,
        };
        let minted = NewWrite { record: record.clone(), ..write.clone() };
        let cargo = |plan: &ReplicaPlan| MintedRow {
            stamps: self.clone(),
            plan: plan.clone(),
            row: row.clone(),
            write: minted.clone(),
        };
        let own = Some(OwnPart { answer, instead_of });
        let (silent, mut anew) = (self.patience.silent, self.watch_owners());
        let mut may_be_had = false;
        let mut spreading = Spreading::begin_beside(self, plan, cargo(plan), silent, own);
        // Garbage collection asks only the replicas whether a record references an extent, so a
        // fallback node is not enough.
        let is_for_owners =
            above.is_some() && self.replica.schema(row.table)?.facts(&record)?.names_extents;
        loop {
            if is_for_owners {
                spreading.demand_owners();
            }
            if spreading.reached().await {
                break;
            }
            let mut refused = spreading.refused();
            // A replica that stored the write in an earlier attempt still has it.
            may_be_had |= refused.outcome == Outcome::Unknown;
            if may_be_had {
                refused.outcome = Outcome::Unknown;
            }
            if !self.may_begin_anew(&mut anew).await {
                return Err(error_of(plan, &*self.peers, refused));
            }
            // The retry sends the same version, so it is a no-op on replicas that already have it.
            let plan = ReplicaPlan::for_row(&self.layout, row, write.n, write.level)?;
            spreading = Spreading::begin(self, &plan, cargo(&plan), silent);
        }
        let served = Served { level: plan.level, degraded: spreading.is_degraded() };
        let newer = spreading.answers().iter().filter_map(|told| match &told.remark {
            Some(Remark::Newer(newer)) => Some(&**newer),
            _ => None,
        });
        let newer = newer.max_by_key(|newer| newer.order()).cloned();
        if !spreading.go_on_behind(&self.late) {
            LATE_DROPPED.inc();
        }
        probe::crash_point("write reached its quorum, response not sent");
        Ok(Spread { record, served, newer })
    }

    /// Returns whether this node stores a write that it versions as a replica or as a fallback
    /// node.
    fn own_purpose(&self, plan: &ReplicaPlan, begun: HybridTime) -> Purpose {
        if plan.is_owner(self.site.node) {
            return Purpose::Client { begun };
        }
        let away = |owner: &&NodeId| self.peers.liveness(**owner) == Liveness::Down;
        let owner = plan.owners.iter().find(away).or(plan.owners.last());
        match owner {
            Some(&owner) => Purpose::Hinted { owner, begun },
            None => Purpose::Client { begun },
        }
    }

    /// Assigns a version locally. Returns the versioned record immediately, together with a future
    /// for the local commit.
    async fn mint_here(
        &self,
        own: OwnWrite<'_>,
    ) -> Result<(Bytes, BoxFuture<'static, Answered<Remark>>), ReplicationError> {
        let OwnWrite { plan, row, .. } = own;
        match self.placed(plan.keepers.epoch().0, row.table, &row.routing) {
            Ok(_) => {}
            Err(ReplicaReply::StaleLayout { version }) => {
                self.note_stray(Epoch(version));
                return Err(ReplicationError::Moved);
            }
            Err(reply) => return Err(ReplicationError::Busy(reply.reason())),
        }
        let (show, shown) = oneshot::channel();
        let me = self.site.node;
        let standing = self.standing(plan.partition);
        match select(shown, self.local_mint(own, show)).await {
            Either::Left((Ok(record), local)) => {
                let answer = local.map(move |result| local_answer(me, standing, result)).boxed();
                Ok((record, answer))
            }
            // The local replica rejected the write before assigning a version, so nothing was
            // written anywhere.
            Either::Left((Err(_), local)) => Err(not_minted(local.await)),
            // The local commit may have finished first, in which case the record is already in the
            // channel.
            Either::Right((result, mut shown)) => match shown.try_recv() {
                Ok(record) => {
                    let answer = local_answer(me, standing, result);
                    Ok((record, futures_util::future::ready(answer).boxed()))
                }
                Err(_) => Err(not_minted(result)),
            },
        }
    }

    /// Assigns the version and commits in a separate task. A client disconnect drops the request
    /// future, and cancelling a commit after its dot was exposed would retire the actors of all
    /// keys. If the request is dropped before the version is assigned, the write is abandoned,
    /// because the client may have written again.
    fn local_mint(
        &self,
        OwnWrite { plan, row, write, purpose, above }: OwnWrite<'_>,
        show: oneshot::Sender<Bytes>,
    ) -> BoxFuture<'static, Result<(), ReplicationError>> {
        let (stamps, row, partition, n) = (self.clone(), row.clone(), plan.partition, plan.n);
        let (record, inline) = (write.record.clone(), write.inline.clone());
        let (above, epoch) = (above.cloned(), Some(plan.keepers.epoch()));
        let (tell, told) = oneshot::channel();
        let minting = async move {
            let minted = move |record| match show.send(record) {
                Ok(()) => Watched::Yes,
                Err(_) => Watched::No,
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
            let mint = stamps.replica.mint(write, above.as_ref(), minted);
            // Treat a hung local disk like a replica that does not respond.
            let ended = timeout_at(&*stamps.site.clock, stamps.deadline(), mint).await;
            let ended = ended.unwrap_or_else(|| {
                Err(ReplicationError::Unavailable {
                    answered: 0,
                    needed: 1,
                    outcome: Outcome::Unknown,
                    reason: "this node's disk did not respond in time".into(),
                })
            });
            if tell.send(ended).is_err() {
                // The request that would have replicated the write was dropped, so schedule a
                // repair.
                stamps.parted.note(partition);
            }
        };
        self.site.tasks.spawn("minting", minting.boxed()).detach();
        told.map(|ended| ended.unwrap_or_else(|_| Err(StoreError::Stopping.into()))).boxed()
    }
}

/// Returns whether a failure to assign a version is specific to one node, so that another node may
/// succeed. Examples are a disk failure, a wrong clock and a corrupt local row.
const fn is_of_one_node(error: &ReplicationError) -> bool {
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

fn local_answer(
    node: NodeId,
    standing: ReplicaStanding,
    result: Result<(), ReplicationError>,
) -> Answered<Remark> {
    let (answer, remark) = match result {
        Ok(()) if standing == ReplicaStanding::Counted => (WriteAnswer::Durable, None),
        Ok(()) => (WriteAnswer::Uncertain, Some(rebuilding())),
        // The batch was already queued, so after a failed sync the record may or may not be on
        // disk.
        Err(error) => {
            let refusal = Refusal::Other(FailureCause::Failed(error.to_string()));
            (WriteAnswer::Uncertain, Some(Remark::Refusal(refusal)))
        }
    };
    Answered { node, answer, remark }
}

/// Returns the error for a local write that failed before a version was assigned.
fn not_minted(result: Result<(), ReplicationError>) -> ReplicationError {
    match result {
        Ok(()) => {
            ReplicationError::Damaged("a write was stored without being assigned a version".into())
        }
        Err(ReplicationError::Store(StoreError::Full { path })) => {
            ReplicationError::Full(path.display().to_string())
        }
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::is_of_one_node;
    use crate::replication::copy::error::ReplicationError;

    #[test]
    fn another_owner_mints_where_this_one_cannot_read_its_copy() {
        let text = || "a value's bytes do not match their checksum".to_owned();

        assert!(is_of_one_node(&ReplicationError::Damaged(text())));
        // Every replica would return these errors.
        assert!(!is_of_one_node(&ReplicationError::Rejected(text())));
        assert!(!is_of_one_node(&ReplicationError::StaleBucket));
    }
}
