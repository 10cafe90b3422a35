//! Handlers for the requests that coordinators send to this node.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{log, probe};
use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::ring::{Epoch, Layout, Partition};
use quorate_network::net::{HandlerError, Message};
use quorate_store::StoreError;

use crate::tables::replica::digest::optional_digest;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::key_intervals::end_of_scan_range;
use crate::tables::replica::message::{
    HandoffRow, ReadDetail, ReplicaReply, ReplicaRequest, ScanRequest,
};
use crate::tables::replica::mode::ReplicationMode;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::scan_codec::{SliceRows, encode_slices};
use crate::tables::replica::slice_scan::SliceLocation;
use crate::tables::replica::table::TableId;
use crate::tables::replica::votes::acceptor::VoteRequest;

use super::QuorumCoordinator;

fn decode_request<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, HandlerError> {
    decode_message(body).map_err(|error| HandlerError::Refused(error.to_string()))
}

fn encode_reply<T: serde::Serialize>(
    reply: &T,
    attachment: Bytes,
) -> Result<Message, HandlerError> {
    let body = encode_message(reply).map_err(|error| HandlerError::Failed(error.to_string()))?;
    Ok(Message { body: body.into(), attachment })
}

impl QuorumCoordinator {
    /// Handles a peer's request to the local replica.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    pub async fn serve_replica(&self, request: Message) -> Result<Message, HandlerError> {
        let Message { body, attachment } = request;
        let (reply, attachment) = self.handle_request(decode_request(&body)?, attachment).await?;
        encode_reply(&reply, attachment)
    }

    /// Handles a request to the local replica from a peer or from this node. The larger futures are
    /// boxed, so that a read does not allocate and copy their state.
    pub(super) async fn handle_request(
        &self,
        request: ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), HandlerError> {
        Ok(match request {
            ReplicaRequest::Write { layout, row, n, purpose, record } => {
                let row = row.key();
                match self.locate_write(layout, &row, purpose) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok((partition, epoch)) => {
                        let (record, inline) = (&record, &attachment);
                        let write =
                            RowWrite { row: &row, partition, n, purpose, record, inline, epoch };
                        (Box::pin(self.handle_write(write)).await?, Bytes::new())
                    }
                }
            }
            ReplicaRequest::Reserve(request) => {
                (self.serve_reservation(*request).await, Bytes::new())
            }
            ReplicaRequest::Release { row, ticket } => {
                (self.serve_release(&row.key(), ticket), Bytes::new())
            }
            ReplicaRequest::Take { layout, rows } => {
                (Box::pin(self.handle_handoff(layout, rows, attachment)).await, Bytes::new())
            }
            ReplicaRequest::Batch { rows, action } => {
                (Box::pin(self.serve_batch(rows, action)).await, Bytes::new())
            }
            ReplicaRequest::Read { layout, row, want } => {
                let row = row.key();
                match self.locate(layout, &row) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok((partition, _)) => self.read_reply(&row, partition, want).await,
                }
            }
            ReplicaRequest::Rescue { layout, row } => {
                Box::pin(self.rescue(layout, row.key())).await
            }
            ReplicaRequest::Refill { layout, row, record } => {
                (Box::pin(self.refill(layout, row.key(), record, attachment)).await, Bytes::new())
            }
            ReplicaRequest::Vote { layout, electorate, row, n, begun, ask } => {
                let row = row.key();
                let (purpose, electorate) = (WritePurpose::Round { begun }, Some(electorate));
                let epoch = Some(Epoch(layout));
                let partition = match self.locate_as_voter(layout, &row, n) {
                    Err(reply) => return Ok((reply, Bytes::new())),
                    Ok(partition) => partition,
                };
                let (row, ask, inline) = (&row, &ask, &attachment);
                let vote =
                    VoteRequest { row, partition, n, purpose, epoch, electorate, ask, inline };
                Box::pin(self.vote(vote)).await?
            }
            ReplicaRequest::Electorate { ask } => {
                let known = Box::pin(self.replica.voter_state().handle_request(ask)).await;
                let known = known.map_err(|error| HandlerError::Failed(error.to_string()))?;
                (ReplicaReply::Electorate { known }, Bytes::new())
            }
            ReplicaRequest::HintStats => {
                let owners = self.hint_ledger.stats().into_iter().collect();
                (ReplicaReply::HintStats { owners }, Bytes::new())
            }
            ReplicaRequest::Scan { layout, scan } => {
                match Box::pin(self.scan_local(layout, scan)).await {
                    Ok(slices) => (ReplicaReply::Rows, encode_slices(&slices)),
                    Err(reply) => (reply, Bytes::new()),
                }
            }
        })
    }

    async fn rescue(&self, layout: u64, row: RowKey) -> (ReplicaReply, Bytes) {
        match self.locate(layout, &row) {
            Err(reply) => (reply, Bytes::new()),
            Ok((partition, _)) => {
                self.local_row_reply(&row, partition, ReadDetail::RecordAndBytes).await
            }
        }
    }

    async fn refill(&self, layout: u64, row: RowKey, record: Bytes, inline: Bytes) -> ReplicaReply {
        let partition = match self.locate(layout, &row) {
            Err(reply) => return reply,
            Ok((partition, _)) => partition,
        };
        if self.replica.fetch(&row, partition, ReadDetail::RecordAndBytes).await.is_ok() {
            return ReplicaReply::Refused { reason: "the row is intact".to_owned() };
        }
        let restored = match row.table.has_bytes_within() {
            true => self.replica.restore_embedded(&row, partition, &inline).await,
            false => self.replica.restore_inline(&row, partition, &record, &inline).await,
        };
        match restored {
            Ok(()) => ReplicaReply::Row { record: Some(record) },
            Err(error) => ReplicaReply::Refused { reason: error.to_string() },
        }
    }

    async fn vote(
        &self,
        vote_request: VoteRequest<'_>,
    ) -> Result<(ReplicaReply, Bytes), HandlerError> {
        // A rejection tells the proposer that this replica has stored nothing, and a failure does not.
        if let Some(error) = self.replica.rows.stopped() {
            return Ok((ReplicaReply::Refused { reason: error.to_string() }, Bytes::new()));
        }
        let (table, partition) = (vote_request.row.table, vote_request.partition);
        match self.replica.vote(vote_request).await {
            Ok(vote) => {
                let unobserved = self.replica.observers.unobserved_attempt(vote_request.ask);
                let (answer, unobserved) = (Box::new(vote.answer), unobserved.map(Box::new));
                Ok((ReplicaReply::Voted { answer, unobserved }, vote.inline))
            }
            Err(ReplicationError::Moved) => {
                Ok((self.stale_layout_reply(table, partition), Bytes::new()))
            }
            // The outcome of the vote is unknown, for example after a failed sync or because of a
            // corrupt record.
            Err(error) => Err(HandlerError::Failed(error.to_string())),
        }
    }

    /// Merges a record from a `Write` request.
    async fn handle_write(&self, write: RowWrite<'_>) -> Result<ReplicaReply, HandlerError> {
        let (table, partition) = (write.row.table, write.partition);
        let written = self.replica.write(write).await;
        if matches!(written, Err(ReplicationError::Moved)) {
            return Ok(self.stale_layout_reply(table, partition));
        }
        write_reply(written.map(|result| ReplicaReply::Written {
            // The coordinator relies on this field as it would on a read.
            exact: table == TableId::Uploads
                && !result.knew_more
                && self.replica.voter_state().is_trusted(),
            newer: result.newer.map(Box::new),
            quorum_status: self.quorum_status(partition),
        }))
    }

    /// Merges a batch of rows that a peer hands off, from hints or from an exchange.
    async fn handle_handoff(
        &self,
        layout: u64,
        rows: Vec<HandoffRow>,
        mut bytes: Bytes,
    ) -> ReplicaReply {
        let mut durable = Vec::with_capacity(rows.len());
        for handoff_row in rows {
            let length = usize::try_from(handoff_row.inline_length).unwrap_or(usize::MAX);
            if length > bytes.len() {
                return ReplicaReply::Refused {
                    reason: "the attachment is shorter than the rows' inline data".into(),
                };
            }
            let (inline, record, n) = (bytes.split_to(length), handoff_row.record, handoff_row.n);
            let row = handoff_row.row.key();
            let (partition, _) = match self.locate(layout, &row) {
                Err(reply) => return reply,
                Ok(location) => location,
            };
            let counted = !self.is_rebuilding(partition);
            durable.push(async move {
                let (record, inline, purpose) = (&record, &inline, WritePurpose::Repair);
                let epoch = Some(Epoch(layout));
                let write = RowWrite { row: &row, partition, n, purpose, record, inline, epoch };
                let written = self.replica.write(write).await;
                if let Err(error) = &written {
                    log::debug!(%error, "failed to merge a handed-off row");
                }
                // A replica that is being rebuilt, or is about to be discarded, must not confirm the
                // row, because the sender may hold the only other copy.
                let is_kept = self.replica.voter_state().check_copies_count().is_ok();
                written.is_ok() && counted && is_kept
            });
        }
        // Write the rows concurrently, so that they share one sync.
        let durable = futures_util::future::join_all(durable).await;
        ReplicaReply::Taken { durable, pause_millis: self.replica.pause_millis() }
    }

    async fn read_reply(
        &self,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> (ReplicaReply, Bytes) {
        if self.is_rebuilding(partition) {
            probe::sometimes("a replica that is being rebuilt declines a read");
            return (ReplicaReply::Rebuilding, Bytes::new());
        }
        if let Err(error) = self.wait_until_trusted(row.table, &row.routing).await {
            return (ReplicaReply::Busy { reason: error.to_string() }, Bytes::new());
        }
        self.local_row_reply(row, partition, want).await
    }

    async fn local_row_reply(
        &self,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> (ReplicaReply, Bytes) {
        let _observation = self.replica.observers.observe(&row.sort);
        match self.replica.fetch_verified(row, partition, want).await {
            Ok(contents) if want == ReadDetail::Digest => {
                let digest = optional_digest(contents.record.as_ref());
                (ReplicaReply::Digest { digest: digest.map(Into::into) }, Bytes::new())
            }
            Ok(contents) => (ReplicaReply::Row { record: contents.record }, contents.inline),
            Err(error) if error.is_corruption() => {
                (ReplicaReply::Damaged { reason: error.to_string() }, Bytes::new())
            }
            // An I/O failure does not mean that the row is corrupt.
            Err(error) => (ReplicaReply::Refused { reason: error.to_string() }, Bytes::new()),
        }
    }

    /// Waits until this node may serve rows that Paxos decides. Its data directory must first be
    /// confirmed as current, because it may have been rolled back to a state before its last
    /// acknowledgement. Other rows wait only until the reachable members have been asked.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Busy`] if the confirmation does not arrive in time.
    pub(super) async fn wait_until_trusted(
        &self,
        table: TableId,
        routing: &[u8],
    ) -> Result<(), ReplicationError> {
        let voter_state = self.replica.voter_state();
        let mode = || self.replica.replication_mode(table, routing);
        if voter_state.is_trusted() || table.is_full_copy() {
            return Ok(());
        }
        if !matches!(mode(), ReplicationMode::Unknown | ReplicationMode::Rounds(_)) {
            return voter_state.undisputed().await;
        }
        probe::sometimes("a read waits for the data directory to be confirmed as current");
        voter_state.trusted(&*self.context.clock).await
    }

    /// Runs [`QuorumCoordinator::wait_until_trusted`] for every slice of a scan.
    async fn wait_until_scan_trusted(&self, scan: &ScanRequest) -> Result<(), ReplicationError> {
        for slice in &scan.slices {
            self.wait_until_trusted(scan.table, &slice.routing).await?;
        }
        Ok(())
    }

    /// Scans several ranges of the local replica. On failure, returns the reply to send instead.
    pub(super) async fn scan_local(
        &self,
        epoch: u64,
        scan: ScanRequest,
    ) -> Result<Vec<SliceRows>, ReplicaReply> {
        let layout = self.layout_or_refusal()?;
        let mut locations = Vec::with_capacity(scan.slices.len());
        for slice in &scan.slices {
            let (routing, sort) = (slice.routing.clone(), (&slice.from).max(&scan.prefix).clone());
            let first = RowKey { table: scan.table, routing, sort };
            let (partition, _) = self.locate_in(&layout, epoch, &first)?;
            if self.is_rebuilding(partition) {
                return Err(ReplicaReply::Rebuilding);
            }
            let end = end_of_scan_range(&layout, scan.table, &first.routing, &first.sort);
            locations.push(SliceLocation { partition, end });
        }
        let busy = |error: ReplicationError| ReplicaReply::Busy { reason: error.to_string() };
        self.wait_until_scan_trusted(&scan).await.map_err(busy)?;
        let _observations = self.replica.observers.observe_scan(&scan);
        let scanned = self.replica.scan(locations, scan).await;
        scanned.map_err(|error| ReplicaReply::Damaged { reason: error.to_string() })
    }

    /// Returns the partition and replica set of a row. Fails if the sender's `epoch`
    /// differs from this node's, or if this node may not store the rows.
    pub(super) fn locate(
        &self,
        epoch: u64,
        row: &RowKey,
    ) -> Result<(Partition, ReplicaSet), ReplicaReply> {
        self.locate_in(&*self.layout_or_refusal()?, epoch, row)
    }

    /// Returns the partition of a write, and the epoch that the partition must still have.
    ///
    /// A decided registry row is valid under any set of metadata voters. A member that rejected it
    /// during a voter change would keep serving requests without an acknowledged bucket or
    /// revocation.
    fn locate_write(
        &self,
        epoch: u64,
        row: &RowKey,
        purpose: WritePurpose,
    ) -> Result<(Partition, Option<Epoch>), ReplicaReply> {
        let is_decision = row.table.is_full_copy() && purpose == WritePurpose::Repair;
        if is_decision {
            return Ok((row.partition(&*self.layout_or_refusal()?), None));
        }
        Ok((self.locate(epoch, row)?.0, Some(Epoch(epoch))))
    }

    fn layout_or_refusal(&self) -> Result<Arc<Layout>, ReplicaReply> {
        let refusal = || ReplicaReply::Refused { reason: "the node has no layout yet".to_owned() };
        self.layout.current().ok_or_else(refusal)
    }

    fn locate_in(
        &self,
        layout: &Layout,
        epoch: u64,
        row: &RowKey,
    ) -> Result<(Partition, ReplicaSet), ReplicaReply> {
        let (me, partition) = (self.context.node, row.partition(layout));
        let replica_set = ReplicaSet::of_rows(layout, row.table, partition);
        if replica_set.epoch() != Epoch(epoch) {
            return Err(ReplicaReply::StaleLayout { version: replica_set.epoch().0 });
        }
        if !replica_set.may_hold(me) {
            let partition = partition.as_u32();
            let reason = format!("the node is not a replica of partition {partition}");
            return Err(ReplicaReply::Refused { reason });
        }
        Ok((partition, replica_set))
    }

    /// Returns the reply for a request whose partition was reassigned before it acquired the row
    /// lock.
    pub(super) fn stale_layout_reply(&self, table: TableId, partition: Partition) -> ReplicaReply {
        let layout = self.layout.current();
        let replica_set = layout.map(|layout| ReplicaSet::of_rows(&layout, table, partition));
        let epoch = replica_set.map_or(Epoch::FIRST, |replica_set| replica_set.epoch());
        ReplicaReply::StaleLayout { version: epoch.0 }
    }

    /// Returns the partition of a row if this node is one of its `n` replicas. While a replica joins,
    /// the replica that it replaces also votes, but only the joining replica asks for that vote
    /// ([`ReplicaAssignments::previous_voters`]).
    fn locate_as_voter(&self, epoch: u64, row: &RowKey, n: u8) -> Result<Partition, ReplicaReply> {
        let (layout, me) = (self.layout_or_refusal()?, self.context.node);
        let partition = row.partition(&layout);
        let replica_set = ReplicaSet::of_rows(&layout, row.table, partition);
        if replica_set.epoch() != Epoch(epoch) {
            return Err(ReplicaReply::StaleLayout { version: replica_set.epoch().0 });
        }
        let is_leaving = || {
            let previous = ReplicaAssignments::of(&layout, partition, n.into()).before;
            row.table.is_index() && previous.iter().any(|assignment| assignment.node == me)
        };
        if row.table.has_rounds() && (replica_set.is_owner(me, n.into()) || is_leaving()) {
            return Ok(partition);
        }
        let reason = "the node is not a voter for this row".to_owned();
        Err(ReplicaReply::Refused { reason })
    }
}

fn write_reply(
    written: Result<ReplicaReply, ReplicationError>,
) -> Result<ReplicaReply, HandlerError> {
    match written {
        Ok(reply) => Ok(reply),
        Err(ReplicationError::Busy(reason)) => Ok(ReplicaReply::Busy { reason }),
        Err(ReplicationError::ClockSkew(reason)) => Ok(ReplicaReply::ClockSkew { reason }),
        Err(ReplicationError::Rejected(reason) | ReplicationError::TooLate(reason)) => {
            Ok(ReplicaReply::Refused { reason })
        }
        Err(ReplicationError::StaleBucket) => Ok(ReplicaReply::StaleBucket),
        Err(ReplicationError::Full(reason)) => Ok(ReplicaReply::Full { reason }),
        Err(ReplicationError::Store(StoreError::Full { path })) => {
            Ok(ReplicaReply::Full { reason: path.display().to_string() })
        }
        Err(error @ (ReplicationError::Damaged(_) | ReplicationError::Contested)) => {
            Ok(ReplicaReply::Refused { reason: error.to_string() })
        }
        // After a failed sync, the record may or may not be on disk.
        Err(error) => Err(HandlerError::Failed(error.to_string())),
    }
}
