//! Sync markers in RocksDB's write-ahead log (WAL). Each marker records the sequence number that
//! was durable when a synced write began.
//!
//! A power failure can leave the last WAL record half written or filled with zeros. RocksDB cannot
//! distinguish such a record from corruption of a record that was acknowledged long ago. Markers
//! make the distinction possible: every row that was synced before a marker was written must still
//! be readable.
//!
//! A marker consists of `0xff`, `synced:`, the sequence number (`u64`), and a CRC-32C over the
//! CRC-32C of the database identity and that number. The log is neither compressed nor recycled.
//! Recycling would make syncs cheaper, but a torn tail would then look like corruption.

use std::io::Read;

use memchr::memmem;

use quorate_base::codec::Crc32c;

/// Size of a WAL block. A record that crosses a block boundary continues after a new header.
const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The prefix of a marker. It is followed by a sequence number and a checksum, both little-endian.
const MARKER_MAGIC: [u8; 8] = *b"\xffsynced:";
const MARKER_BYTES: usize = MARKER_MAGIC.len() + 8 + 4;

/// The encoder and scanner for the sync markers of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WalMarkers {
    pub(super) key: Crc32c,
}

impl WalMarkers {
    /// Creates markers keyed by the database's identity. Clients do not know the identity, so they
    /// cannot store a value that looks like a marker.
    pub(super) fn new(identity: &[u8]) -> Self {
        Self { key: Crc32c::of(identity) }
    }

    /// Encodes a marker which states that all rows up to sequence number `through` are on stable
    /// storage.
    pub(super) fn encode(self, through: u64) -> Vec<u8> {
        let through = through.to_le_bytes();
        let sum = Crc32c::of(&[&self.key.0.to_le_bytes()[..], &through[..]].concat());
        [&MARKER_MAGIC[..], &through[..], &sum.0.to_le_bytes()[..]].concat()
    }

    /// Returns the highest sequence number of any marker in `log`, or 0 if there is none. An intact
    /// marker counts even if the records around it are corrupt.
    pub(super) fn max_synced_sequence(self, mut log: impl Read) -> std::io::Result<u64> {
        let (mut block, mut boundary) = (Vec::<u8>::new(), Vec::<u8>::new());
        let mut highest = 0;
        loop {
            block.clear();
            if log.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? == 0 {
                return Ok(highest);
            }
            boundary.extend(block.iter().skip(HEADER_BYTES).take(MARKER_BYTES - 1));
            highest =
                highest.max(self.max_sequence_in(&boundary)).max(self.max_sequence_in(&block));
            boundary.clear();
            boundary.extend_from_slice(&block[block.len().saturating_sub(MARKER_BYTES - 1)..]);
        }
    }

    fn max_sequence_in(self, bytes: &[u8]) -> u64 {
        let markers = memmem::find_iter(bytes, &MARKER_MAGIC);
        markers.filter_map(|at| self.decode(&bytes[at..])).max().unwrap_or(0)
    }

    /// Decodes the marker at the start of `bytes`. Returns `None` if it is corrupt or belongs to
    /// another database.
    fn decode(self, bytes: &[u8]) -> Option<u64> {
        let through = u64::from_le_bytes(*bytes.get(MARKER_MAGIC.len()..)?.first_chunk()?);
        bytes.starts_with(&self.encode(through)).then_some(through)
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, HEADER_BYTES, MARKER_BYTES, WalMarkers};

    #[test]
    fn marker_is_found_within_and_across_blocks() {
        let markers = WalMarkers::new(b"this database");
        let boundary = usize::try_from(BLOCK_BYTES).unwrap();
        let across = (1..MARKER_BYTES).map(|before| boundary - before);
        let within =
            [0, 100, boundary - MARKER_BYTES, boundary + HEADER_BYTES, 2 * boundary - MARKER_BYTES];

        for start in across.chain(within) {
            let mut log = vec![b'x'; 2 * boundary];
            for (at, byte) in (start..).zip(markers.encode(7)) {
                let is_continued = start < boundary && at >= boundary;
                log[at + if is_continued { HEADER_BYTES } else { 0 }] = byte;
            }
            assert_eq!(
                markers.max_synced_sequence(log.as_slice()).unwrap(),
                7,
                "marker at offset {start}"
            );
        }
    }

    #[test]
    fn highest_intact_marker_of_this_database_is_used() {
        let markers = WalMarkers::new(b"this database");
        let mut torn = markers.encode(80);
        torn[MARKER_BYTES - 1] ^= 1;
        let foreign = WalMarkers::new(b"another database").encode(90);
        let log =
            [markers.encode(3), markers.encode(12), markers.encode(5), torn, foreign].concat();

        assert_eq!(markers.max_synced_sequence(log.as_slice()).unwrap(), 12);
        assert_eq!(markers.max_synced_sequence(&b"no mark"[..]).unwrap(), 0);
    }
}
