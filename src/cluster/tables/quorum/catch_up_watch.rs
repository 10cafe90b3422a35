//! The watch on replicas that have rejected a request because they had not caught up with a
//! reassignment. Such a replica is joining, or it uses another partition epoch.
//!
//! A request normally gets its quorum from the other replicas, or fails and is [retried](super::retry).
//! If one of the others hangs, the request would wait for it, although the rejecting replica can soon
//! complete the quorum. The watch tells the request when to start again.
//!
//! # Invariants
//! 1. A watch sends nothing until the request has waited longer than a healthy replica needs.
//! 2. A watch ends only on evidence that another attempt gets further, so a request does not abandon
//!    a slow replica on which it depends.
//! 3. A probe never counts toward a quorum.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::RowKey;
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::plan::ReplicaPlan;
use super::read::ReadResponse;

/// The results of [`QuorumCoordinator::catch_up_of`] for one attempt.
#[derive(Default)]
pub(in crate::tables) struct CatchUpWatch(Vec<BoxFuture<'static, ()>>);

impl CatchUpWatch {
    pub(in crate::tables) fn add(&mut self, catch_up: BoxFuture<'static, ()>) {
        self.0.push(catch_up);
    }

    /// Returns the result of `work`, or `None` if a replica catches up first.
    pub(in crate::tables) fn interrupt<F: Future + Unpin>(
        &mut self,
        mut work: F,
    ) -> impl Future<Output = Option<F::Output>> {
        poll_fn(move |context| {
            if let Poll::Ready(output) = work.poll_unpin(context) {
                return Poll::Ready(Some(output));
            }
            let watched = self.0.len();
            self.0.retain_mut(|catch_up| catch_up.poll_unpin(context).is_pending());
            if self.0.len() < watched { Poll::Ready(None) } else { Poll::Pending }
        })
    }
}

impl QuorumCoordinator {
    /// Returns a future that completes once `replica` serves `row` in the epoch of `plan`, or once this
    /// node knows a later epoch. A request that then fails is retried.
    pub(in crate::tables) fn catch_up_of(
        &self,
        replica: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
    ) -> BoxFuture<'static, ()> {
        let (coordinator, plan, row) = (self.clone(), plan.clone(), row.clone());
        Box::pin(async move {
            loop {
                coordinator.context.clock.sleep(coordinator.timeouts.silent).await;
                if coordinator.is_outdated(&plan, &row) {
                    break;
                }
                let probe = coordinator.read_replica(replica, &plan, &row, ReadDetail::Digest);
                if let (_, ReadResponse::Digest(_)) = probe.await {
                    break;
                }
            }
            coordinator.record_reassignment();
        })
    }

    /// Returns whether a new request for `row` would use another epoch than `plan`.
    pub(in crate::tables) fn is_outdated(&self, plan: &ReplicaPlan, row: &RowKey) -> bool {
        let current = ReplicaPlan::for_row(&self.layout, row, usize::from(plan.n), plan.level);
        current.is_ok_and(|current| current.replica_set.epoch() != plan.replica_set.epoch())
    }
}
