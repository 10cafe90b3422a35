//! Retransmission buffer for a redirected stream. It holds the records that the peer's kernel has
//! not acknowledged, so that the sender can resend them over QUIC if TCP fails. The module performs
//! no I/O.

use std::collections::VecDeque;

use bytes::Bytes;

use super::record::SPARE_BYTES;

/// Plaintext of the unacknowledged records. It shares memory with the caller's chunks, and the
/// socket buffers bound its size.
#[derive(Default)]
pub(super) struct Backlog {
    records: VecDeque<Bytes>,
    /// Plaintext offset of the first record.
    offset: u64,
    /// Wire offset of the first record, including record headers and tags.
    wire_offset: u64,
}

impl Backlog {
    /// Appends the plaintext of the next record.
    pub(super) fn push(&mut self, record: Bytes) {
        self.records.push_back(record);
    }

    /// Drops the records that end within the first `wire_bytes` bytes on the wire.
    pub(super) fn acknowledge(&mut self, wire_bytes: u64) {
        while let Some(first) = self.records.front() {
            let end = self.wire_offset + (first.len() + SPARE_BYTES) as u64;
            if end > wire_bytes {
                return;
            }
            self.offset += first.len() as u64;
            self.wire_offset = end;
            self.records.pop_front();
        }
    }

    /// Returns the plaintext offset of the first record. The peer's kernel has received all earlier
    /// bytes.
    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the plaintext that starts at [`Backlog::offset`].
    pub(super) fn into_records(self) -> impl Iterator<Item = Bytes> {
        self.records.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, SPARE_BYTES};

    #[test]
    fn a_record_is_retained_until_its_last_byte_is_acknowledged() {
        let mut backlog = Backlog::default();
        backlog.push("first".into());
        backlog.push("second".into());
        let first_end = (5 + SPARE_BYTES) as u64;

        backlog.acknowledge(first_end - 1);
        assert_eq!(backlog.offset(), 0);
        backlog.acknowledge(first_end);

        assert_eq!(backlog.offset(), 5);
        assert_eq!(backlog.into_records().collect::<Vec<_>>(), ["second"]);
    }
}
