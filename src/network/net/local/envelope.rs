//! The data that accompanies a message to one of a server's nodes. This module performs no I/O.
//!
//! Between two servers, it precedes the body of an ordinary frame. All integers are little-endian.
//!
//! ```text
//! request:  0xc1 'S' | sender 16 bytes | receiver 16 bytes | layout version u64 | hybrid time u64
//! transfer: the same | class u8
//! response: status u8 | layout version u64 | hybrid time u64
//! ```

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use quorate_base::types::NodeId;

use crate::net::transport::ServiceId;

/// Two bytes with which no message to a node starts.
const MAGIC: [u8; 2] = [0xc1, b'S'];
pub(super) const LABEL_BYTES: usize = 50;
pub(super) const RECEIPT_BYTES: usize = 17;

/// The equivalent of a request's frame header.
pub(super) struct Envelope {
    pub(super) from: NodeId,
    pub(super) service: ServiceId,
    /// The time until the caller's deadline. Each node's clock has its own origin.
    pub(super) timeout: Duration,
    pub(super) metadata: (u64, u64),
    /// The number of nodes that share the limits of the called node.
    pub(super) callers: usize,
}

/// The nodes at both ends of a request between servers, and the frame metadata of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) metadata: (u64, u64),
}

impl Label {
    /// Returns the label followed by `parts`.
    pub(super) fn wrap(self, parts: &[&[u8]]) -> Bytes {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut bytes = BytesMut::with_capacity(LABEL_BYTES + length);
        bytes.put_slice(&MAGIC);
        bytes.put_slice(self.from.as_bytes());
        bytes.put_slice(self.to.as_bytes());
        put_metadata(&mut bytes, self.metadata);
        parts.iter().for_each(|part| bytes.put_slice(part));
        bytes.freeze()
    }

    /// Splits `bytes` into a label and the rest.
    pub(super) fn split(bytes: &Bytes) -> Option<(Self, Bytes)> {
        let (from, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (to, rest) = rest.split_first_chunk()?;
        let (from, to) = (NodeId::from_bytes(*from), NodeId::from_bytes(*to));
        Some((Self { from, to, metadata: read_metadata(rest)? }, bytes.slice(LABEL_BYTES..)))
    }
}

/// The way in which a request to a node of another server has ended. The values are part of the
/// wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Done = 0,
    Refused = 1,
    Failed = 2,
    /// The node does not run, so the request had no effect.
    Absent = 3,
    /// The node stopped while it handled the request.
    Lost = 4,
}

/// The status of a response, and the frame metadata of the called node. The metadata is zero if the
/// request did not reach a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    pub(super) status: Status,
    pub(super) metadata: (u64, u64),
}

impl Receipt {
    /// Returns the receipt followed by `body`.
    pub(super) fn wrap(self, body: &[u8]) -> Bytes {
        let mut bytes = BytesMut::with_capacity(RECEIPT_BYTES + body.len());
        bytes.put_u8(self.status as u8);
        put_metadata(&mut bytes, self.metadata);
        bytes.put_slice(body);
        bytes.freeze()
    }

    /// Splits `bytes` into a receipt and the body.
    pub(super) fn split(bytes: &Bytes) -> Option<(Self, Bytes)> {
        let all = [Status::Done, Status::Refused, Status::Failed, Status::Absent, Status::Lost];
        let (code, rest) = bytes.split_first()?;
        let status = all.into_iter().find(|status| *status as u8 == *code)?;
        Some((Self { status, metadata: read_metadata(rest)? }, bytes.slice(RECEIPT_BYTES..)))
    }
}

fn put_metadata(bytes: &mut BytesMut, (layout_version, hybrid_time): (u64, u64)) {
    bytes.put_u64_le(layout_version);
    bytes.put_u64_le(hybrid_time);
}

fn read_metadata(bytes: &[u8]) -> Option<(u64, u64)> {
    let (layout_version, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*layout_version), u64::from_le_bytes(*rest.first_chunk()?)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::{LABEL_BYTES, Label, NodeId, RECEIPT_BYTES, Receipt, Status};

    proptest! {
        #[test]
        fn label_round_trips_and_a_truncated_one_is_rejected(
            ids: [[u8; 16]; 2], metadata: (u64, u64), body in vec(any::<u8>(), 0..8),
        ) {
            let [from, to] = ids.map(NodeId::from_bytes);
            let label = Label { from, to, metadata };

            let bytes = label.wrap(&[&body]);

            assert_eq!(Label::split(&bytes), Some((label, body.into())));
            assert!((0..LABEL_BYTES).all(|end| Label::split(&bytes.slice(..end)).is_none()));
        }

        #[test]
        fn any_bytes_are_rejected_or_encode_their_receipt(
            code in 0..8_u8, rest in vec(any::<u8>(), 0..2 * RECEIPT_BYTES),
        ) {
            let bytes = Bytes::from([&[code][..], &rest].concat());
            let is_valid = code <= Status::Lost as u8 && bytes.len() >= RECEIPT_BYTES;

            let encoded = Receipt::split(&bytes).map(|(receipt, body)| receipt.wrap(&body));

            assert_eq!(encoded, is_valid.then_some(bytes));
        }
    }
}
