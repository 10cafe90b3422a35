//! Recovery of voting rights for a node that lost its data directory. The node starts a new voter
//! configuration. No node has voted in that configuration yet, so the node cannot have forgotten
//! any vote in it (rule 9).
//!
//! # Failure handling
//! - *The node picks a configuration number and notifies one member, and then both lose their
//!   data.* No node votes in a configuration until all members know its number, and a node queries
//!   all members before it picks a number.
//! - *Two nodes pick the same configuration number.* They share one configuration, which is safe
//!   because neither has voted in it.
//! - *A member is down.* No configuration is started, and this node continues without a vote. The
//!   other replicas make progress as long as they form a majority of all replicas.
//! - *A round in the old configuration is still running.* Replicas that vote in the new
//!   configuration reject the round, and its coordinator retries in the new configuration.

use bytes::Bytes;
use futures_util::future::try_join_all;

use quorate_macros::boxed;

use super::Coordinator;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::message::{ReplicaReply, ReplicaRequest};
use crate::tables::replica::votes::message::VoterConfigRequest;
use quorate_base::consensus::VoterConfigNumber;
use quorate_base::types::NodeId;

impl Coordinator {
    /// Starts a new voter configuration on all members. After this returns, no member votes in an
    /// earlier configuration.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a member does not respond. The caller should
    /// retry.
    #[boxed]
    pub async fn begin_voter_config(&self) -> Result<VoterConfigNumber, ReplicationError> {
        let highest = self.highest_voter_config().await?;
        self.enter_voter_config(VoterConfigNumber(highest.0.saturating_add(1))).await
    }

    /// Returns the highest configuration number that any member knows. This node cannot have voted in
    /// a later configuration.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a member does not respond.
    #[boxed]
    pub async fn highest_voter_config(&self) -> Result<VoterConfigNumber, ReplicationError> {
        let known = self.send_to_members(VoterConfigRequest::Query).await?;
        Ok(known.into_iter().max().unwrap_or(VoterConfigNumber(1)))
    }

    /// Makes all members vote in a configuration later than `last_voted`. An existing one is reused, so
    /// that nodes which are rebuilt together do not cancel each other's recovery.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a member does not respond.
    #[boxed]
    pub async fn enter_voter_config_after(
        &self,
        last_voted: VoterConfigNumber,
    ) -> Result<VoterConfigNumber, ReplicationError> {
        let next = VoterConfigNumber(last_voted.0.saturating_add(1));
        self.enter_voter_config(self.highest_voter_config().await?.max(next)).await
    }

    async fn enter_voter_config(
        &self,
        number: VoterConfigNumber,
    ) -> Result<VoterConfigNumber, ReplicationError> {
        self.send_to_members(VoterConfigRequest::Learn(number)).await?;
        self.send_to_members(VoterConfigRequest::Follow(number)).await?;
        Ok(number)
    }

    /// Sends a request to all members, starting with this node.
    async fn send_to_members(
        &self,
        request: VoterConfigRequest,
    ) -> Result<Vec<VoterConfigNumber>, ReplicationError> {
        let me = self.context.node;
        let layout = self.layout()?;
        let own = self.replica.voter_state().handle_request(request).await?;
        let others = layout.members().iter().map(|member| member.node).filter(|node| *node != me);
        let mut known = try_join_all(others.map(|peer| self.send_to_member(peer, request))).await?;
        known.push(own);
        Ok(known)
    }

    async fn send_to_member(
        &self,
        peer: NodeId,
        request: VoterConfigRequest,
    ) -> Result<VoterConfigNumber, ReplicationError> {
        let reason = match self
            .call_replica(peer, &ReplicaRequest::Electorate { ask: request }, Bytes::new())
            .await
        {
            Ok((ReplicaReply::Electorate { known }, _)) => return Ok(known),
            Ok((other, _)) => other.reason(),
            Err(error) => error.to_string(),
        };
        let reason = format!("{}: {reason}", self.peers.name_of(peer));
        let (answered, needed, outcome) = (0, 1, Outcome::Unknown);
        Err(ReplicationError::Unavailable { answered, needed, outcome, reason })
    }
}
