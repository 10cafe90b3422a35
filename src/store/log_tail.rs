//! Sync markers in RocksDB's write-ahead log (WAL). Each marker records the sequence number that
//! was durable when a synced write began.
//!
//! A power failure can leave the last WAL record half written or filled with zeros. RocksDB cannot
//! distinguish that from corruption of a record that was acknowledged long ago. Markers make the
//! distinction possible: every row that was synced before a marker was written must still be
//! readable.

use std::io::Read;

use memchr::memmem;

use crate::codec::Crc32c;

/// Size of a WAL block. A record that crosses a block boundary continues after a new header.
const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The prefix of a marker. It is followed by a sequence number and a checksum, both little-endian.
const SIGN: [u8; 8] = *b"\xffsynced:";
const MARK_BYTES: usize = SIGN.len() + 8 + 4;

/// The encoder and scanner for the sync markers of one database.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogMarks {
    key: Crc32c,
}

impl LogMarks {
    /// Creates markers keyed by the database's identity. Clients do not know the identity, so they
    /// cannot store a value that looks like a marker.
    pub(super) fn new(identity: &[u8]) -> Self {
        Self { key: Crc32c::of(identity) }
    }

    /// Encodes a marker which states that all rows up to sequence number `through` are on stable
    /// storage.
    pub(super) fn mark(self, through: u64) -> Vec<u8> {
        let through = through.to_le_bytes();
        let sum = Crc32c::of(&[&self.key.0.to_le_bytes()[..], &through[..]].concat());
        [&SIGN[..], &through[..], &sum.0.to_le_bytes()[..]].concat()
    }

    /// Returns the highest sequence number of any marker in `log`, or 0 if there is none. An intact
    /// marker counts even if the records around it are corrupt.
    pub(super) fn greatest(self, mut log: impl Read) -> std::io::Result<u64> {
        let (mut block, mut edge) = (Vec::<u8>::new(), Vec::<u8>::new());
        let mut greatest = 0;
        loop {
            block.clear();
            if log.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? == 0 {
                return Ok(greatest);
            }
            edge.extend(block.iter().skip(HEADER_BYTES).take(MARK_BYTES - 1));
            greatest = greatest.max(self.greatest_in(&edge)).max(self.greatest_in(&block));
            edge.clear();
            edge.extend_from_slice(&block[block.len().saturating_sub(MARK_BYTES - 1)..]);
        }
    }

    fn greatest_in(self, bytes: &[u8]) -> u64 {
        let marks = memmem::find_iter(bytes, &SIGN);
        marks.filter_map(|at| self.read(&bytes[at..])).max().unwrap_or(0)
    }

    /// Decodes the marker at the start of `bytes`. Returns `None` if it is corrupt or belongs to
    /// another database.
    fn read(self, bytes: &[u8]) -> Option<u64> {
        let through = u64::from_le_bytes(*bytes.get(SIGN.len()..)?.first_chunk()?);
        bytes.starts_with(&self.mark(through)).then_some(through)
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, HEADER_BYTES, LogMarks, MARK_BYTES};

    #[test]
    fn a_mark_is_found_in_a_block_and_across_an_edge() {
        let marks = LogMarks::new(b"this database");
        let edge = usize::try_from(BLOCK_BYTES).unwrap();
        let across = (1..MARK_BYTES).map(|before| edge - before);
        let within = [0, 100, edge - MARK_BYTES, edge + HEADER_BYTES, 2 * edge - MARK_BYTES];

        for start in across.chain(within) {
            let mut log = vec![b'x'; 2 * edge];
            for (at, byte) in (start..).zip(marks.mark(7)) {
                let goes_on = start < edge && at >= edge;
                log[at + if goes_on { HEADER_BYTES } else { 0 }] = byte;
            }
            assert_eq!(marks.greatest(log.as_slice()).unwrap(), 7, "marker at offset {start}");
        }
    }

    #[test]
    fn the_greatest_whole_mark_of_this_database_counts() {
        let marks = LogMarks::new(b"this database");
        let mut torn = marks.mark(80);
        torn[MARK_BYTES - 1] ^= 1;
        let foreign = LogMarks::new(b"another database").mark(90);
        let log = [marks.mark(3), marks.mark(12), marks.mark(5), torn, foreign].concat();

        assert_eq!(marks.greatest(log.as_slice()).unwrap(), 12);
        assert_eq!(marks.greatest(&b"no mark"[..]).unwrap(), 0);
    }
}
