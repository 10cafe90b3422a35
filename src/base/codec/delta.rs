//! Byte-level deltas: a compact description of one byte string (the target) in terms of a similar
//! one (the base).
//!
//! A delta is the target's length, followed by instructions. All numbers are LEB128 varints. An
//! instruction starts with `2 * length + kind`. Kind 0 is followed by `length` literal bytes. Kind
//! 1 is followed by the offset in the base from which `length` bytes are copied.
//!
//! The encoder indexes the aligned blocks of the base, and looks for them at every offset of the
//! target with a rolling hash, as rsync does.
//!
//! # Invariants
//! 1. `apply_delta(base, &encode_delta(base, target), target.len())` returns `target`.
//! 2. Encoding takes time linear in the lengths of the base and the target. A delta is at most 20
//!    bytes longer than its target.
//! 3. Applying any input allocates no more than the caller's limit.
//! 4. A delta has no checksum and does not identify its base. The caller must verify the result.

/// The length of an indexed block of the base, in bytes.
const BLOCK_BYTES: usize = 32;

/// The length of the shortest copy, in bytes. It exceeds the size of the copy's instruction plus
/// the header of the preceding literal, so a copy never makes a delta longer.
const COPY_BYTES_MIN: usize = 16;

/// The odd multiplier of the polynomial rolling hash.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The weight of a byte at the moment when it leaves the hashed window.
const OUTGOING_WEIGHT: u64 = MULTIPLIER.wrapping_pow(BLOCK_BYTES as u32);

/// The instruction kinds.
const LITERAL: u64 = 0;
const COPY: u64 = 1;

/// Error from applying a delta.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// The delta is truncated, or its instructions do not add up to its declared length.
    #[error("cannot apply a delta: its instructions are malformed")]
    Malformed,
    /// The delta was computed from a different base.
    #[error("cannot apply a delta: it copies bytes from beyond the end of its base")]
    OutsideBase,
    /// The result would exceed the caller's limit.
    #[error("cannot apply a delta: its result has {length} bytes, but the limit is {limit}")]
    TooLong {
        /// The declared length of the result, in bytes.
        length: usize,
        /// The caller's limit, in bytes.
        limit: usize,
    },
}

/// Computes the delta that turns `base` into `target`.
#[must_use]
pub fn encode_delta(base: &[u8], target: &[u8]) -> Vec<u8> {
    let index = BlockIndex::new(base);
    let mut delta = Vec::new();
    put_varint(&mut delta, target.len() as u64);
    let mut encoded = 0;
    while let Some(copy) = index.next_match(target, encoded) {
        put_literal(&mut delta, &target[encoded..copy.target_offset]);
        put_varint(&mut delta, (copy.length as u64) << 1 | COPY);
        put_varint(&mut delta, copy.base_offset as u64);
        encoded = copy.target_offset + copy.length;
    }
    put_literal(&mut delta, &target[encoded..]);
    delta
}

/// Reconstructs the target of `delta` from `base`.
///
/// # Errors
/// Returns [`DeltaError`] if the delta is malformed, does not fit `base`, or describes more than
/// `limit` bytes.
pub fn apply_delta(base: &[u8], mut delta: &[u8], limit: usize) -> Result<Vec<u8>, DeltaError> {
    let length = take_varint(&mut delta)?;
    if length > limit {
        return Err(DeltaError::TooLong { length, limit });
    }
    let mut target = Vec::with_capacity(length);
    while !delta.is_empty() {
        let header = take_varint(&mut delta)?;
        let count = header >> 1;
        if count == 0 || count > length - target.len() {
            return Err(DeltaError::Malformed);
        }
        let bytes = if header as u64 & 1 == COPY {
            let from_offset = base.get(take_varint(&mut delta)?..);
            from_offset.and_then(|rest| rest.get(..count)).ok_or(DeltaError::OutsideBase)?
        } else {
            delta.split_off(..count).ok_or(DeltaError::Malformed)?
        };
        target.extend_from_slice(bytes);
    }
    if target.len() == length { Ok(target) } else { Err(DeltaError::Malformed) }
}

/// A run of bytes that occurs in both the base and the target.
struct Match {
    base_offset: usize,
    target_offset: usize,
    length: usize,
}

/// A hash table of the aligned blocks of a base. Each slot keeps only its first block, so a lookup
/// takes constant time. A collision merely makes the delta longer.
struct BlockIndex<'a> {
    base: &'a [u8],
    /// The block numbers. [`u32::MAX`] marks an empty slot.
    slots: Vec<u32>,
    /// The number of hash bits that are not part of a slot number.
    shift: u32,
}

impl<'a> BlockIndex<'a> {
    fn new(base: &'a [u8]) -> Self {
        let (blocks, _) = base.as_chunks::<BLOCK_BYTES>();
        let slot_count = (blocks.len().max(1) * 2).next_power_of_two();
        let shift = u64::BITS - slot_count.ilog2();
        let mut index = Self { base, slots: vec![u32::MAX; slot_count], shift };
        for (number, block) in (0..u32::MAX).zip(blocks) {
            let slot = index.slot_of(hash_of(block));
            index.slots[slot] = index.slots[slot].min(number);
        }
        index
    }

    fn slot_of(&self, hash: u64) -> usize {
        // The multiplication carries the window's last byte into the high bits.
        (hash.wrapping_mul(MULTIPLIER) >> self.shift) as usize
    }

    /// Returns the first match that is worth copying in `target[from..]`.
    fn next_match(&self, target: &[u8], from: usize) -> Option<Match> {
        // The first windows overlap the previous match. In a list of similar records, the byte that
        // ended that match is often part of the only block that identifies the next record.
        let mut window = from.saturating_sub(BLOCK_BYTES - 1);
        let mut hash = hash_of(target.get(window..window + BLOCK_BYTES)?);
        loop {
            let block = self.slots[self.slot_of(hash)];
            if block != u32::MAX
                && let Some(found) = self.extend(block as usize * BLOCK_BYTES, target, window, from)
            {
                return Some(found);
            }
            let (incoming, outgoing) = (*target.get(window + BLOCK_BYTES)?, target[window]);
            hash = push_byte(hash, incoming)
                .wrapping_sub(u64::from(outgoing).wrapping_mul(OUTGOING_WEIGHT));
            window += 1;
        }
    }

    /// Compares the block at offset `block` with the target's window at offset `window`. If they are
    /// equal, extends the match in both directions, and returns the part from offset `from` on.
    fn extend(&self, block: usize, target: &[u8], window: usize, from: usize) -> Option<Match> {
        let forward = common_prefix(&self.base[block..], &target[window..]);
        if forward < BLOCK_BYTES {
            return None;
        }
        let earlier = target[from.min(window)..window].iter().rev();
        let pairs = earlier.zip(self.base[..block].iter().rev());
        let backward = pairs.take_while(|(one, other)| one == other).count();
        let target_offset = (window - backward).max(from);
        let length = window + forward - target_offset;
        let base_offset = block + forward - length;
        (length >= COPY_BYTES_MIN).then_some(Match { base_offset, target_offset, length })
    }
}

const fn push_byte(hash: u64, byte: u8) -> u64 {
    hash.wrapping_mul(MULTIPLIER).wrapping_add(byte as u64)
}

fn hash_of(window: &[u8]) -> u64 {
    window.iter().fold(0, |hash, byte| push_byte(hash, *byte))
}

/// Returns the length of the longest common prefix.
fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.as_chunks::<BLOCK_BYTES>().0.iter().zip(other.as_chunks::<BLOCK_BYTES>().0);
    let equal = blocks.take_while(|(one, other)| one == other).count() * BLOCK_BYTES;
    let bytes = one[equal..].iter().zip(&other[equal..]);
    equal + bytes.take_while(|(one, other)| one == other).count()
}

fn put_literal(delta: &mut Vec<u8>, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_varint(delta, (bytes.len() as u64) << 1 | LITERAL);
        delta.extend_from_slice(bytes);
    }
}

fn put_varint(delta: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        delta.push(number as u8 | 0x80);
        number >>= 7;
    }
    delta.push(number as u8);
}

/// Removes a varint of at most 63 bits from the start of `delta`.
fn take_varint(delta: &mut &[u8]) -> Result<usize, DeltaError> {
    let mut number = 0_u64;
    for shift in (0..63).step_by(7) {
        let byte = *delta.split_off_first().ok_or(DeltaError::Malformed)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return usize::try_from(number).map_err(|_| DeltaError::Malformed);
        }
    }
    Err(DeltaError::Malformed)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::{DeltaError, apply_delta, encode_delta};
    use crate::codec::murmur128;

    /// Returns bytes in which no block repeats.
    fn noise(length: usize) -> Vec<u8> {
        (0_u32..).flat_map(|at| murmur128(&at.to_le_bytes()).to_le_bytes()).take(length).collect()
    }

    /// Checks invariants 1 and 2, and returns the length of the delta.
    fn round_trip(base: &[u8], target: &[u8]) -> usize {
        let delta = encode_delta(base, target);
        assert_eq!(apply_delta(base, &delta, target.len()).as_deref(), Ok(target));
        assert!(delta.len() <= target.len() + 20);
        delta.len()
    }

    #[test]
    fn equal_inputs_need_one_instruction() {
        assert_eq!(round_trip(&noise(10_000), &noise(10_000)), 6);
        assert_eq!(round_trip(&[0; 10_000], &[0; 10_000]), 6);
        assert_eq!(round_trip(&[], &[]), 1);
    }

    #[test]
    fn moved_section_is_copied() {
        let base = noise(10_000);
        let target = [&base[7_001..], &base[..7_001]].concat();

        assert!(round_trip(&base, &target) < 16);
    }

    #[test]
    fn invalid_deltas_are_rejected() {
        let apply = |delta: &[u8]| apply_delta(b"abcd", delta, 8);

        assert_eq!(apply(&[3, 5, 2, 2, b'x']).unwrap(), b"cdx");
        assert_eq!(apply(&[9]), Err(DeltaError::TooLong { length: 9, limit: 8 }));
        assert_eq!(apply(&[2, 5, 3]), Err(DeltaError::OutsideBase));
        // An empty delta, a short result, a long result, a short literal, an empty instruction,
        // and an overlong varint.
        let malformed: [&[u8]; 6] =
            [&[], &[3, 5, 2], &[1, 5, 2], &[2, 4, b'x'], &[0, 0], &[0x80; 12]];
        for delta in malformed {
            assert_eq!(apply(delta), Err(DeltaError::Malformed), "{delta:?}");
        }
    }

    proptest! {
        /// A two-letter alphabet in long runs produces many false and overlapping matches.
        #[test]
        fn repetitive_inputs_round_trip(
            base in vec((0..2_u8, 1..70_usize), 0..30),
            target in vec((0..2_u8, 1..70_usize), 0..30),
        ) {
            let expand = |runs: Vec<(u8, usize)>| -> Vec<u8> {
                runs.into_iter().flat_map(|(byte, count)| vec![byte; count]).collect()
            };

            round_trip(&expand(base), &expand(target));
        }

        #[test]
        fn delta_size_depends_on_the_edits_and_not_on_the_base(
            edits in vec((any::<Index>(), 0..200_usize, vec(any::<u8>(), 0..40)), 0..6),
        ) {
            let base = noise(20_000);
            let (mut target, mut allowance) = (base.clone(), 10);
            for (at, removed, inserted) in edits {
                let start = at.index(target.len());
                // An edit can also cut off a few blocks that lost their slots to collisions.
                allowance += inserted.len() + 400;
                target.splice(start..target.len().min(start + removed), inserted);
            }

            prop_assert!(round_trip(&base, &target) <= allowance);
        }
    }
}
