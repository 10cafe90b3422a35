//! Inspection of the record that each replica of a row holds.

use bytes::Bytes;

use quorate_macros::boxed;

use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::RowKey;
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::read::ReadResponse;

/// The copies of a row that is corrupt on at least one replica.
#[derive(Debug, Default)]
pub struct RowCopies {
    /// The records that passed their checksums. They may be stale.
    pub intact: Vec<Bytes>,
    /// The number of replicas that did not respond.
    pub unknown: usize,
}

impl QuorumCoordinator {
    /// Verifies `row` on its replicas, and returns `None` if no copy is corrupt. Sends no request
    /// unless a replica reports corrupt rows.
    #[boxed]
    pub async fn copies_if_corrupt(&self, row: &RowKey, n: usize) -> Option<RowCopies> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::All).ok()?;
        let (suspects, others): (Vec<NodeId>, Vec<NodeId>) =
            plan.owners.iter().partition(|it| self.peers.has_corrupt_rows(**it));
        let (mut copies, mut is_corrupt) = (RowCopies::default(), false);
        for replicas in [suspects, others] {
            for replica in replicas {
                if !self.is_live(replica) {
                    copies.unknown += 1;
                    continue;
                }
                match self.read_replica(replica, &plan, row, ReadDetail::RecordAndBytes).await.1 {
                    ReadResponse::Full(contents) => copies.intact.extend(contents.record),
                    ReadResponse::Corrupt(_) => is_corrupt = true,
                    ReadResponse::Digest(_) | ReadResponse::Failed(_) => copies.unknown += 1,
                }
            }
            if !is_corrupt {
                return None;
            }
        }
        Some(copies)
    }

    /// Returns the record that each replica holds for `row`, in preference order. This is intended
    /// for operators.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    #[boxed]
    pub async fn holdings(
        &self,
        row: &RowKey,
        n: usize,
    ) -> Result<Vec<(NodeId, Result<Option<Bytes>, String>)>, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::All)?;
        let requests = plan
            .owners
            .iter()
            .map(|&replica| self.read_replica(replica, &plan, row, ReadDetail::Record));
        let responses = futures_util::future::join_all(requests).await;
        Ok(responses
            .into_iter()
            .map(|(replica, response)| match response {
                ReadResponse::Full(contents) => (replica, Ok(contents.record)),
                ReadResponse::Digest(_) => (replica, Err("the replica sent only a digest".into())),
                ReadResponse::Corrupt(cause) | ReadResponse::Failed(cause) => {
                    (replica, Err(cause.to_string()))
                }
            })
            .collect())
    }
}
