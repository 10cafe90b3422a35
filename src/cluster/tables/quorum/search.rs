//! The search for a row that a client knows to exist, but that a sloppy read has missed.
//!
//! # Invariant
//! The search reports a row as absent only if the nodes that did not respond are too few to have
//! acknowledged its write.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};

use quorate_macros::boxed;

use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::RowKey;
use quorate_base::types::{NodeId, ReplicaFailures};

use super::QuorumCoordinator;
use super::level::Level;
use super::plan::ReplicaPlan;
use super::read::ReadResponse;

impl QuorumCoordinator {
    /// Asks all replicas and fallback nodes for a row that was written at `level`. Returns the first
    /// record that satisfies `is_wanted`, or `None` if no such write was acknowledged.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if only unreachable nodes may have the record.
    #[boxed]
    pub async fn search(
        &self,
        row: &RowKey,
        (n, level): (usize, Level),
        is_wanted: &(dyn Fn(&Bytes) -> bool + Sync),
    ) -> Result<Option<Bytes>, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, level)?;
        let all = [&plan.owners[..], &plan.fallbacks[..]].concat();
        let (mut unknown, mut reasons) = (BTreeSet::<NodeId>::new(), ReplicaFailures::default());
        // A hint may move to its replica between their responses, so the replicas are asked again.
        let again = if plan.fallbacks.is_empty() { Vec::new() } else { plan.owners.clone() };
        for nodes in [&all, &again] {
            let mut requests = FuturesUnordered::new();
            for &node in nodes {
                unknown.insert(node);
                requests.push(self.read_replica(node, &plan, row, ReadDetail::Record));
            }
            while unknown.len() >= plan.writes() {
                match requests.next().await {
                    Some((_, ReadResponse::Full(it)))
                        if it.record.as_ref().is_some_and(is_wanted) =>
                    {
                        return Ok(it.record);
                    }
                    Some((node, ReadResponse::Full(_))) => {
                        unknown.remove(&node);
                    }
                    Some((node, ReadResponse::Corrupt(cause) | ReadResponse::Failed(cause))) => {
                        reasons.push(node, cause);
                    }
                    Some((_, ReadResponse::Digest(_))) => {}
                    None => {
                        return Err(ReplicationError::Unavailable {
                            answered: all.len() - unknown.len(),
                            needed: all.len() + 1 - plan.writes(),
                            outcome: Outcome::None,
                            reason: reasons.render(&self.peers.names()),
                        });
                    }
                }
            }
        }
        Ok(None)
    }
}
