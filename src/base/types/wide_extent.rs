//! Wide extents, which have more replicas than the replication factor of their bucket.
//!
//! Bytes 10 to 13 of such an extent's id hold a marker and the number of replicas. Every path that
//! places an extent knows its id, so no message or record needs another field. One in two billion other
//! ids has the marker by chance. Such an extent is only looked for on more nodes than store it.

use std::ops::RangeInclusive;

/// The numbers of replicas that a wide extent can have. No code has more than four parity fragments.
pub const REPLICAS: RangeInclusive<u8> = 4..=5;
const MARKER: [u8; 3] = [0xc0, 0x91, 0xe5];

/// Turns random bytes into the id of an extent with this many replicas.
#[must_use]
pub fn mark(mut random: [u8; 16], replicas: usize) -> [u8; 16] {
    random[10..13].copy_from_slice(&MARKER);
    random[13] = u8::try_from(replicas).unwrap_or(0);
    random
}

/// Returns the number of replicas in an extent's id, or zero if the extent is not wide.
#[must_use]
pub fn replicas(id: &[u8]) -> u8 {
    let is_wide = id.len() == 16 && id[10..13] == MARKER && REPLICAS.contains(&id[13]);
    if is_wide { id[13] } else { 0 }
}
