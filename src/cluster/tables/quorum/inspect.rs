//! Inspection of the record that each replica of a row holds.

use bytes::Bytes;

use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::RowKey;
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::read::ReadResponse;

impl QuorumCoordinator {
    /// Returns the record that each replica holds for `row`, in preference order. This is intended
    /// for operators.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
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
