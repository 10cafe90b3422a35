//! What this node has of a coded extent, for itself and for its peers.

use std::ops::Range;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::blob::extent::ExtentRecord;
use crate::blob::lane::STALL_MAX;
use crate::blob::service::{BLOB_SERVICE, Blobs, SHARE};
use crate::blob::wire::{BlobReply, BlobRequest, FragmentHeader, PieceHeader, Rival};
use crate::codec::{decode_message, encode_message};
use crate::env::deadline_in;
use crate::net::{BulkStream, HandlerError, Message};
use crate::store::StoreError;
use crate::types::{ExtentId, NodeId};

use super::gathering::{Sent, Unsent};
use super::stripes::{Coded, Stripes};

/// The most stripes that are asked for at once.
const STRIPES_MAX: u32 = 64;

impl Blobs {
    /// The record of the fragment that this node has.
    pub(in crate::blob) fn own_coded(&self, extent: ExtentId) -> Option<(ExtentRecord, Coded)> {
        let record = self.sealed_record(extent).ok()??;
        let coded = record.coded.clone()?;
        Some((record, coded))
    }

    /// What this node has of some stripes.
    pub(super) async fn own_fragment(
        &self,
        extent: ExtentId,
        stripes: Range<u32>,
    ) -> Result<Sent, Unsent> {
        let Some((record, coded)) = self.own_coded(extent) else {
            self.missed(extent, &Bytes::copy_from_slice(extent.as_bytes()));
            return Err(Unsent::Absent);
        };
        let all = Stripes::new(coded.code, record.length);
        let end = stripes.end.min(stripes.start.saturating_add(STRIPES_MAX));
        let end = end.min(all.chunks(record.fragment));
        let mut chunks = Vec::new();
        let mut next = stripes.start;
        while next < end {
            let read = self.segments.read_many(extent, SHARE, next..end).await;
            let read = match read {
                Ok(Some(read)) if !read.is_empty() => read,
                Ok(_) => return Err(Unsent::Absent),
                Err(error) => vec![Err(error)],
            };
            for chunk in read {
                let chunk = chunk.map_err(|error| self.unserved(extent, next, &error))?;
                chunks.push(chunk);
                next += 1;
            }
        }
        let data = u32::try_from(coded.code.data()).unwrap_or(u32::MAX);
        let of_data = stripes.start.saturating_mul(data)..stripes.end.saturating_mul(data);
        let checksums = of_data.map_while(|chunk| coded.checksum(chunk)).collect();
        Ok(Sent { fragment: record.fragment, checksums, chunks })
    }

    fn unserved(&self, extent: ExtentId, chunk: u32, error: &StoreError) -> Unsent {
        self.note_unserved(extent, chunk, error);
        match error {
            StoreError::Damaged { .. } => Unsent::Damaged,
            error => Unsent::Failed(error.to_string()),
        }
    }

    /// Sends a peer what this node has of some stripes.
    pub(in crate::blob) async fn serve_fragment(
        &self,
        extent: ExtentId,
        (first, end): (u32, u32),
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |error: &dyn std::fmt::Display| HandlerError::Failed(error.to_string());
        let sent = match self.own_fragment(extent, first..end).await {
            Ok(sent) => sent,
            Err(Unsent::Absent) => Sent { fragment: 0, checksums: Vec::new(), chunks: Vec::new() },
            Err(Unsent::Damaged) => {
                let damaged = PieceHeader::Damaged.encode();
                stream.sender.send(damaged).await.map_err(|error| failed(&error))?;
                return stream.sender.finish().await.map_err(|error| failed(&error));
            }
            Err(Unsent::Failed(reason)) => return Err(HandlerError::Failed(reason)),
        };
        let Sent { fragment, checksums, chunks } = sent;
        let header = encode_message(&FragmentHeader { fragment, checksums });
        let header = header.map_err(|error| failed(&error))?;
        stream.sender.send(header.into()).await.map_err(|error| failed(&error))?;
        for (number, (crc, chunk)) in (first..).zip(chunks) {
            let header = PieceHeader::Chunk { number, crc }.encode();
            stream.sender.send_both(header, chunk).await.map_err(|error| failed(&error))?;
        }
        stream.sender.finish().await.map_err(|error| failed(&error))
    }

    /// Which fragment this node has. If it is a rival's who comes before this node, it gives way; to a rival nothing is
    /// said of a fragment that is damaged.
    pub(in crate::blob) fn tell_which(&self, extent: ExtentId, rival: Option<Rival>) -> Option<u8> {
        let (record, _) = self.own_coded(extent)?;
        if rival.is_some() && self.companion.is_doubted(extent) {
            return None;
        }
        if rival.is_some_and(|it| it.fragment == record.fragment && self.is_behind(extent, it.node))
        {
            let blobs = self.clone();
            let work = async move { blobs.give_way(extent).await };
            self.coordinator.site().tasks.spawn("fragment held twice", work.boxed()).detach();
        }
        Some(record.fragment)
    }

    /// Which fragment a node has, if it has one. It may give way if that is the rival's.
    pub(in crate::blob) async fn ask_which(
        &self,
        node: NodeId,
        extent: ExtentId,
        rival: Option<Rival>,
    ) -> Result<Option<u8>, String> {
        if node == self.me() {
            return Ok(self.tell_which(extent, None));
        }
        let request = encode_message(&BlobRequest::Which { extent, rival });
        let request = Message::from(request.map_err(|error| error.to_string())?);
        let deadline = deadline_in(&*self.coordinator.site().clock, STALL_MAX);
        let transport = self.coordinator.transport();
        let answer = transport.call(node, BLOB_SERVICE, request, deadline).await;
        let answer = answer.map_err(|error| error.to_string())?;
        match decode_message(&answer.body).map_err(|error| error.to_string())? {
            BlobReply::Keeps { fragment } => Ok(Some(fragment)),
            BlobReply::NotHeld => Ok(None),
            other => Err(format!("unexpected answer {other:?}")),
        }
    }
}
