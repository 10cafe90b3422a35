//! Handlers for the requests that coordinators send to this node.

use bytes::Bytes;

use crate::codec::{decode_message, encode_message};
use crate::env::probe;
use crate::net::{HandlerError, Message};
use crate::ring::{Epoch, Partition};
use crate::store::StoreError;
use crate::types::NodeId;

use super::message::{CoordinateReply, CoordinateRequest};
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::digest::digest_of_held;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::keepers::Keepers;
use crate::replication::copy::message::{
    HandedRow, ReplicaReply, ReplicaRequest, ReplicaStanding, ScanRequest, Want,
};
use crate::replication::copy::regime::Regime;
use crate::replication::copy::replica::Written;
use crate::replication::copy::scan::{SliceRows, encode_slices};
use crate::replication::copy::table::{RowKey, TableId, partition_in};
use crate::replication::copy::version::Version;
use crate::replication::copy::votes::acceptor::Voting;
use crate::replication::stamps::plan::ReplicaPlan;

use super::{NewWrite, Stamps};

fn decoded<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, HandlerError> {
    decode_message(body).map_err(|error| HandlerError::Refused(error.to_string()))
}

fn encoded<T: serde::Serialize>(reply: &T, attachment: Bytes) -> Result<Message, HandlerError> {
    let body = encode_message(reply).map_err(|error| HandlerError::Failed(error.to_string()))?;
    Ok(Message { body: body.into(), attachment })
}

impl Stamps {
    /// Handles a peer's request to the local replica.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    pub async fn serve_replica(&self, request: Message) -> Result<Message, HandlerError> {
        let Message { body, attachment } = request;
        let (reply, attachment) = self.answer(decoded(&body)?, attachment).await?;
        encoded(&reply, attachment)
    }

    /// Handles a request to the local replica from a peer or from this node.
    pub(super) async fn answer(
        &self,
        request: ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), HandlerError> {
        Ok(match request {
            ReplicaRequest::Write { layout, row, n, purpose, record } => {
                let row = row.key();
                match self.placed(layout, row.table, &row.routing) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok((partition, _)) => {
                        let (record, inline) = (&record, &attachment);
                        let epoch = Some(Epoch(layout));
                        let write =
                            RowWrite { row: &row, partition, n, purpose, record, inline, epoch };
                        (self.take_in(write).await?, Bytes::new())
                    }
                }
            }
            ReplicaRequest::Take { layout, rows } => {
                (self.take(layout, rows, attachment).await, Bytes::new())
            }
            ReplicaRequest::Read { layout, row, want } => {
                let row = row.key();
                match self.placed(layout, row.table, &row.routing) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok((partition, _)) => self.read_reply(&row, partition, want).await,
                }
            }
            ReplicaRequest::Rescue { layout, row } => {
                let row = row.key();
                match self.placed(layout, row.table, &row.routing) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok((partition, _)) => {
                        self.held_reply(&row, partition, Want::RecordAndBytes).await
                    }
                }
            }
            ReplicaRequest::Vote { layout, electorate, row, n, begun, ask } => {
                let row = row.key();
                let (purpose, electorate) = (Purpose::Round { begun }, Some(electorate));
                let epoch = Some(Epoch(layout));
                match self.seated(layout, &row, n) {
                    Err(reply) => (reply, Bytes::new()),
                    Ok(partition) => {
                        let (row, ask, inline) = (&row, &ask, &attachment);
                        let voting =
                            Voting { row, partition, n, purpose, epoch, electorate, ask, inline };
                        self.vote(voting).await?
                    }
                }
            }
            ReplicaRequest::Electorate { ask } => {
                let known = self.replica.electorates().obey(ask).await;
                let known = known.map_err(|error| HandlerError::Failed(error.to_string()))?;
                (ReplicaReply::Electorate { known }, Bytes::new())
            }
            ReplicaRequest::Kept => {
                let owners = self.kept.figures().into_iter().collect();
                (ReplicaReply::Kept { owners }, Bytes::new())
            }
            ReplicaRequest::Scan { layout, scan } => match self.scan_here(layout, scan).await {
                Ok(slices) => (ReplicaReply::Rows, encode_slices(&slices)),
                Err(reply) => (reply, Bytes::new()),
            },
        })
    }

    async fn vote(&self, voting: Voting<'_>) -> Result<(ReplicaReply, Bytes), HandlerError> {
        let (table, partition) = (voting.row.table, voting.partition);
        match self.replica.vote(voting).await {
            Ok(vote) => Ok((ReplicaReply::Voted { answer: Box::new(vote.answer) }, vote.inline)),
            Err(ReplicationError::Moved) => Ok((self.stale(table, partition), Bytes::new())),
            // The outcome of the vote is unknown, for example after a failed sync or because of a
            // corrupt record.
            Err(error) => Err(HandlerError::Failed(error.to_string())),
        }
    }

    /// Merges a record from a `Write` request.
    async fn take_in(&self, write: RowWrite<'_>) -> Result<ReplicaReply, HandlerError> {
        let (table, partition) = (write.row.table, write.partition);
        let written = self.replica.write(write).await;
        // If this replica held data that the write lacked, schedule a repair to spread it. A newer
        // version needs no repair, because the coordinator learns of it and assigns a higher
        // version.
        let alone = |met: &Written| met.knew_more && met.newer.is_none();
        if written.as_ref().is_ok_and(alone) {
            self.parted.note(partition);
        }
        if matches!(written, Err(ReplicationError::Moved)) {
            return Ok(self.stale(table, partition));
        }
        write_reply(written.map(|met| met.newer), self.standing(partition))
    }

    /// Merges a batch of rows that a peer hands off, from hints or from an exchange.
    async fn take(&self, layout: u64, rows: Vec<HandedRow>, mut bytes: Bytes) -> ReplicaReply {
        let mut durable = Vec::with_capacity(rows.len());
        for handed in rows {
            let length = usize::try_from(handed.inline_length).unwrap_or(usize::MAX);
            if length > bytes.len() {
                return ReplicaReply::Refused {
                    reason: "the attachment is shorter than the rows' inline data".into(),
                };
            }
            let (inline, record, n) = (bytes.split_to(length), handed.record, handed.n);
            let row = handed.row.key();
            let (partition, _) = match self.placed(layout, row.table, &row.routing) {
                Err(reply) => return reply,
                Ok(placed) => placed,
            };
            // A write that reaches this replica late may have reached no other replica.
            self.parted.note(partition);
            let counted = !self.is_rebuilding(partition);
            durable.push(async move {
                let (record, inline, purpose) = (&record, &inline, Purpose::Repair);
                let epoch = Some(Epoch(layout));
                let write = RowWrite { row: &row, partition, n, purpose, record, inline, epoch };
                let written = self.replica.write(write).await;
                if let Err(error) = &written {
                    tracing::debug!(%error, "failed to merge a handed-off row");
                }
                // A replica that is being rebuilt must not confirm the row, because the sender may
                // hold the only other copy.
                written.is_ok() && counted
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
        want: Want,
    ) -> (ReplicaReply, Bytes) {
        if self.is_rebuilding(partition) {
            probe::sometimes("a replica that is being rebuilt declines a read");
            return (ReplicaReply::Rebuilding, Bytes::new());
        }
        if let Err(error) = self.trusted_in(row.table, &row.routing).await {
            return (ReplicaReply::Busy { reason: error.to_string() }, Bytes::new());
        }
        self.held_reply(row, partition, want).await
    }

    async fn held_reply(
        &self,
        row: &RowKey,
        partition: Partition,
        want: Want,
    ) -> (ReplicaReply, Bytes) {
        match self.replica.tell(row, partition, want).await {
            Ok(held) if want == Want::Digest => {
                let digest = digest_of_held(held.record.as_ref());
                (ReplicaReply::Digest { digest: digest.map(Into::into) }, Bytes::new())
            }
            Ok(held) => (ReplicaReply::Row { record: held.record }, held.inline),
            Err(error) if error.is_damage() => {
                (ReplicaReply::Damaged { reason: error.to_string() }, Bytes::new())
            }
            // An I/O failure does not mean that the row is corrupt.
            Err(error) => (ReplicaReply::Refused { reason: error.to_string() }, Bytes::new()),
        }
    }

    /// Waits until this node may serve rows that Paxos decides. Its data directory must first be
    /// confirmed as current, because it may have been rolled back to a state before its last
    /// acknowledgement.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Busy`] if the confirmation does not arrive in time.
    async fn trusted_in(&self, table: TableId, routing: &[u8]) -> Result<(), ReplicationError> {
        let electorates = self.replica.electorates();
        let regime = || self.replica.regime(table, routing);
        if electorates.is_trusted()
            || table.is_full_copy()
            || !matches!(regime(), Regime::Unknown | Regime::Rounds(_))
        {
            return Ok(());
        }
        probe::sometimes("a read waits for the data directory to be confirmed as current");
        electorates.trusted(&*self.site.clock).await
    }

    /// Runs [`Stamps::trusted_in`] for every slice of a scan.
    async fn trusted_scan(&self, scan: &ScanRequest) -> Result<(), ReplicationError> {
        for slice in &scan.slices {
            self.trusted_in(scan.table, &slice.routing).await?;
        }
        Ok(())
    }

    /// Scans several ranges of the local replica. On failure, returns the reply to send instead.
    pub(super) async fn scan_here(
        &self,
        epoch: u64,
        scan: ScanRequest,
    ) -> Result<Vec<SliceRows>, ReplicaReply> {
        let mut partitions = Vec::with_capacity(scan.slices.len());
        for slice in &scan.slices {
            let (partition, _) = self.placed(epoch, scan.table, &slice.routing)?;
            if self.is_rebuilding(partition) {
                return Err(ReplicaReply::Rebuilding);
            }
            partitions.push(partition);
        }
        let busy = |error: ReplicationError| ReplicaReply::Busy { reason: error.to_string() };
        self.trusted_scan(&scan).await.map_err(busy)?;
        let scanned = self.replica.scan(partitions, scan).await;
        scanned.map_err(|error| ReplicaReply::Damaged { reason: error.to_string() })
    }

    /// Returns the partition and replica set for a routing key. Fails if the sender's `epoch`
    /// differs from this node's, or if this node may not store the rows.
    pub(super) fn placed(
        &self,
        epoch: u64,
        table: TableId,
        routing: &[u8],
    ) -> Result<(Partition, Keepers), ReplicaReply> {
        let me = self.site.node;
        let layout = self.layout.current().ok_or_else(|| ReplicaReply::Refused {
            reason: "the node has no layout yet".to_owned(),
        })?;
        let partition = partition_in(&layout, table, routing);
        let keepers = Keepers::of_rows(&layout, table, partition);
        if keepers.epoch() != Epoch(epoch) {
            return Err(ReplicaReply::StaleLayout { version: keepers.epoch().0 });
        }
        if !keepers.may_hold(me) {
            let partition = partition.as_u32();
            let reason = format!("the node is not a replica of partition {partition}");
            return Err(ReplicaReply::Refused { reason });
        }
        Ok((partition, keepers))
    }

    /// Returns the reply for a request whose partition was reassigned before it acquired the row
    /// lock.
    fn stale(&self, table: TableId, partition: Partition) -> ReplicaReply {
        let layout = self.layout.current();
        let keepers = layout.map(|layout| Keepers::of_rows(&layout, table, partition));
        let epoch = keepers.map_or(Epoch::FIRST, |keepers| keepers.epoch());
        ReplicaReply::StaleLayout { version: epoch.0 }
    }

    /// Returns the partition of a row if this node is one of its `n` replicas. Only replicas may
    /// vote.
    fn seated(&self, epoch: u64, row: &RowKey, n: u8) -> Result<Partition, ReplicaReply> {
        let (partition, keepers) = self.placed(epoch, row.table, &row.routing)?;
        if keepers.is_owner(self.site.node, usize::from(n)) && row.table.has_rounds() {
            return Ok(partition);
        }
        let reason = "the node is not a voter for this row".to_owned();
        Err(ReplicaReply::Refused { reason })
    }

    /// Coordinates a write that `peer` has forwarded.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    pub async fn serve_coordinate(
        &self,
        peer: NodeId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        let Message { body, attachment } = request;
        let CoordinateRequest { layout, row, record, n, level, begun, sent, patience_millis } =
            decoded(&body)?;
        if self.site.millis_since(peer, sent) > patience_millis {
            let reason = "the forwarded write arrived after its sender had timed out".to_owned();
            return encoded(&CoordinateReply::Refused { reason }, Bytes::new());
        }
        let row = row.key();
        let reply = match self.placed(layout, row.table, &row.routing) {
            Err(ReplicaReply::StaleLayout { version }) => CoordinateReply::StaleLayout { version },
            Err(reply) => CoordinateReply::Refused { reason: reply.reason() },
            Ok((partition, keepers)) => {
                let n = usize::from(n);
                let plan = ReplicaPlan::among(keepers, partition, n, level);
                let me = self.site.node;
                match plan {
                    Ok(plan) if plan.is_owner(me) || plan.fallbacks.contains(&me) => {
                        if let Err(error) = self.site.check_clock() {
                            return encoded(&coordinate_reply(Err(error)), Bytes::new());
                        }
                        let write = NewWrite { record, inline: attachment, n, level, begun };
                        coordinate_reply(self.write_here(&plan, &row, &write).await)
                    }
                    // A write is forwarded at most once. Otherwise two nodes could pass it back and
                    // forth forever.
                    Ok(_) | Err(_) => CoordinateReply::Refused {
                        reason: format!(
                            "{} forwarded the write to a node that is not a replica",
                            self.peers.name_of(peer)
                        ),
                    },
                }
            }
        };
        encoded(&reply, Bytes::new())
    }
}

fn write_reply(
    written: Result<Option<Version>, ReplicationError>,
    standing: ReplicaStanding,
) -> Result<ReplicaReply, HandlerError> {
    match written {
        Ok(newer) => Ok(ReplicaReply::Written { newer: newer.map(Box::new), standing }),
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

fn coordinate_reply(written: Result<super::WriteReceipt, ReplicationError>) -> CoordinateReply {
    match written {
        Ok(receipt) => CoordinateReply::Written { record: receipt.record, served: receipt.served },
        Err(ReplicationError::Unavailable { answered, needed, outcome, reason }) => {
            CoordinateReply::Unavailable { answered, needed, outcome, reason }
        }
        Err(ReplicationError::StaleBucket) => CoordinateReply::StaleBucket,
        Err(ReplicationError::Full(reason)) => CoordinateReply::Full { reason },
        Err(ReplicationError::Busy(reason)) => CoordinateReply::Busy { reason },
        Err(ReplicationError::ClockSkew(reason)) => CoordinateReply::ClockSkew { reason },
        Err(ReplicationError::Rejected(reason)) => CoordinateReply::Rejected { reason },
        Err(ReplicationError::TooLate(reason)) => CoordinateReply::TooLate { reason },
        // All other errors occur before a version is assigned.
        Err(error) => CoordinateReply::Refused { reason: error.to_string() },
    }
}
