//! Inspection of the record that each replica of a row holds.

use bytes::Bytes;

use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::Want;
use crate::replication::copy::table::RowKey;
use crate::replication::stamps::level::Level;
use crate::replication::stamps::plan::ReplicaPlan;
use crate::types::NodeId;

use super::Stamps;
use super::read::Told;

impl Stamps {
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
        let asked =
            plan.owners.iter().map(|&owner| self.ask_owner(owner, &plan, row, Want::Record));
        let told = futures_util::future::join_all(asked).await;
        Ok(told
            .into_iter()
            .map(|(owner, told)| match told {
                Told::Whole(held) => (owner, Ok(held.record)),
                Told::Digest(_) => (owner, Err("the replica sent only a digest".into())),
                Told::Damaged(cause) | Told::Failed(cause) => (owner, Err(cause.to_string())),
            })
            .collect())
    }
}
