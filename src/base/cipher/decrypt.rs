//! Decryption of a byte range of an object. It maps the plaintext range to stored blocks and
//! decrypts those blocks.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::encrypt::{BLOCK_BYTES, PLAINTEXT_BYTES, block_count, stored_length};
use super::keys::{BlockNumber, BodyCipher, CannotDecrypt, ObjectKey, Salt};

/// One separately encrypted body of an object, such as a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body {
    /// Plaintext size, in bytes.
    pub size: u64,
    /// The salt from which the body's key is derived.
    pub salt: Salt,
}

/// Streaming decryptor for a plaintext range of an object. The object's encrypted bodies are stored
/// consecutively.
pub struct Decryptor {
    key: ObjectKey,
    /// The bodies that follow the current one.
    bodies: std::vec::IntoIter<Body>,
    body: Body,
    cipher: BodyCipher,
    next: u64,
    /// Number of plaintext bytes in the next block that precede the range.
    skip: u64,
    /// Number of bytes of the range that have not been returned yet.
    remaining: u64,
    /// The partially received next block.
    pending: BytesMut,
}

impl Decryptor {
    /// Creates a decryptor for the plaintext `range`. Also returns the range of stored bytes that
    /// the caller must supply.
    ///
    /// # Errors
    /// Returns [`CannotDecrypt`] if the range starts after the end of the last body.
    pub fn new(
        key: ObjectKey,
        bodies: Vec<Body>,
        range: Range<u64>,
    ) -> Result<(Self, Range<u64>), CannotDecrypt> {
        let mut rest = bodies.clone().into_iter();
        let (mut plaintext, mut stored) = (0, 0);
        let body = loop {
            let body = rest.next().ok_or(CannotDecrypt)?;
            if range.start < plaintext + body.size {
                break body;
            }
            plaintext += body.size;
            stored += stored_length(body.size);
        };
        let next = (range.start - plaintext) / PLAINTEXT_BYTES as u64;
        let start = stored + next * BLOCK_BYTES as u64;
        let end = stored_end(&bodies, range.end);
        let cipher = key.body(body.salt)?;
        let skip = (range.start - plaintext) % PLAINTEXT_BYTES as u64;
        let remaining = range.end.saturating_sub(range.start);
        let pending = BytesMut::new();
        Ok((Self { key, bodies: rest, body, cipher, next, skip, remaining, pending }, start..end))
    }

    /// Consumes up to one block from `stored`, and returns the plaintext once the block is
    /// complete. Call it repeatedly until `stored` is empty.
    ///
    /// # Errors
    /// Returns [`CannotDecrypt`] if the key is wrong, or the data is corrupt or misplaced.
    pub fn push(&mut self, stored: &mut Bytes) -> Result<Option<Bytes>, CannotDecrypt> {
        let before = self.next.saturating_mul(BLOCK_BYTES as u64);
        let rest = stored_length(self.body.size).saturating_sub(before);
        let length = usize::try_from(rest).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
        let wanted = length.saturating_sub(self.pending.len());
        let piece = stored.split_to(wanted.min(stored.len()));
        let block = if self.pending.is_empty() && piece.len() == length {
            // Decrypt in place, unless the buffer is shared or borrowed, as it is for cached
            // chunks.
            piece.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]))
        } else {
            if self.pending.capacity() == 0 {
                self.pending.reserve(length);
            }
            self.pending.extend_from_slice(&piece);
            if self.pending.len() < length {
                return Ok(None);
            }
            std::mem::take(&mut self.pending)
        };
        self.decrypt(block).map(Some)
    }

    /// Returns whether the entire range has been returned.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.remaining == 0
    }

    fn decrypt(&mut self, mut block: BytesMut) -> Result<Bytes, CannotDecrypt> {
        let blocks = block_count(self.body.size);
        let number = BlockNumber { number: self.next, is_last: self.next + 1 == blocks };
        let length = self.cipher.decrypt(number, &mut block)? as u64;
        self.next += 1;
        if self.next == blocks
            && let Some(body) = self.bodies.next()
        {
            (self.body, self.next) = (body, 0);
            self.cipher = self.key.body(body.salt)?;
        }
        let start = std::mem::take(&mut self.skip).min(length);
        let end = length.min(start.saturating_add(self.remaining));
        self.remaining -= end - start;
        let at = |byte: u64| usize::try_from(byte).map_err(|_| CannotDecrypt);
        Ok(block.freeze().slice(at(start)?..at(end)?))
    }
}

/// Returns the stored end offset of the block that contains the plaintext byte before `end`.
fn stored_end(bodies: &[Body], end: u64) -> u64 {
    let (mut plaintext, mut stored) = (0, 0);
    for body in bodies {
        if end <= plaintext + body.size {
            let blocks = (end - plaintext).div_ceil(PLAINTEXT_BYTES as u64);
            return stored + stored_length(body.size).min(blocks * BLOCK_BYTES as u64);
        }
        plaintext += body.size;
        stored += stored_length(body.size);
    }
    stored
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{BLOCK_BYTES, Body, Decryptor, PLAINTEXT_BYTES};
    use crate::cipher::{CannotDecrypt, ObjectKey, Salt, encrypt_body};

    fn key() -> ObjectKey {
        ObjectKey::new([5; 32])
    }

    /// Returns bodies of the given sizes, their plaintext and their ciphertext.
    fn stored(sizes: &[usize]) -> (Vec<Body>, Vec<u8>, Vec<u8>) {
        let (mut bodies, mut plaintext, mut stored) = <(Vec<Body>, Vec<u8>, Vec<u8>)>::default();
        for (index, &size) in sizes.iter().enumerate() {
            let salt = Salt::new([index as u8; 16]);
            let own: Vec<u8> = (0..size).map(|at| (at % 251 + index) as u8).collect();
            stored.extend(encrypt_body(&key(), salt, &own).unwrap());
            plaintext.extend(own);
            bodies.push(Body { size: size as u64, salt });
        }
        (bodies, plaintext, stored)
    }

    fn read(
        bodies: Vec<Body>,
        stored: &[u8],
        range: Range<u64>,
        piece: usize,
    ) -> Result<Vec<u8>, CannotDecrypt> {
        let (mut decryptor, wanted) = Decryptor::new(key(), bodies, range)?;
        let mut plaintext = Vec::new();
        for piece in stored[wanted.start as usize..wanted.end as usize].chunks(piece) {
            let mut piece = Bytes::copy_from_slice(piece);
            while !piece.is_empty() {
                plaintext.extend(decryptor.push(&mut piece)?.unwrap_or_default());
            }
        }
        assert!(decryptor.is_done());
        Ok(plaintext)
    }

    fn size() -> impl Strategy<Value = usize> {
        prop_oneof![
            0..40_usize,
            PLAINTEXT_BYTES - 2..PLAINTEXT_BYTES + 3,
            2 * PLAINTEXT_BYTES..2 * PLAINTEXT_BYTES + 9
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_range_round_trips(
            sizes in prop::collection::vec(size(), 1..5),
            from: prop::sample::Index,
            to: prop::sample::Index,
            piece in prop_oneof![Just(BLOCK_BYTES), 50_000..600_000_usize],
        ) {
            let (bodies, plaintext, stored) = stored(&sizes);
            prop_assume!(!plaintext.is_empty());
            let (one, other) = (from.index(plaintext.len()), to.index(plaintext.len()));
            let range = one.min(other)..one.max(other) + 1;

            let found = read(bodies, &stored, range.start as u64..range.end as u64, piece);

            prop_assert!(found.unwrap() == plaintext[range]);
        }
    }

    #[test]
    fn range_reads_only_required_chunks() {
        let (bodies, ..) = stored(&[3 * PLAINTEXT_BYTES, 10]);
        let block = BLOCK_BYTES as u64;
        let wanted = |range| Decryptor::new(key(), bodies.clone(), range).unwrap().1;

        assert_eq!(wanted(0..1), 0..block);
        assert_eq!(wanted(PLAINTEXT_BYTES as u64..PLAINTEXT_BYTES as u64 + 1), block..2 * block);
        assert_eq!(
            wanted(3 * PLAINTEXT_BYTES as u64..3 * PLAINTEXT_BYTES as u64 + 1),
            3 * block..3 * block + 26
        );
    }

    #[test]
    fn blocks_that_are_swapped_repeated_or_missing_do_not_decrypt() {
        let (bodies, plaintext, stored) = stored(&[3 * PLAINTEXT_BYTES + 5]);
        let all = 0..plaintext.len() as u64;
        let blocks: Vec<&[u8]> = stored.chunks(BLOCK_BYTES).collect();

        let swapped = [blocks[1], blocks[0], blocks[2], blocks[3]].concat();
        let repeated = [blocks[0], blocks[0], blocks[2], blocks[3]].concat();
        for corrupt in [swapped, repeated] {
            assert!(read(bodies.clone(), &corrupt, all.clone(), BLOCK_BYTES).is_err());
        }
        // An object record with a truncated size is detected too.
        let truncated = vec![Body { size: 2 * PLAINTEXT_BYTES as u64, ..bodies[0] }];
        assert!(read(truncated, &stored, 0..2 * PLAINTEXT_BYTES as u64, BLOCK_BYTES).is_err());
        assert_eq!(read(bodies, &stored, all, BLOCK_BYTES).unwrap(), plaintext);
    }

    #[test]
    fn wrong_key_fails() {
        let (bodies, _, stored) = stored(&[100]);
        let other = ObjectKey::new([6; 32]);

        let (mut decryptor, _) = Decryptor::new(other, bodies, 0..100).unwrap();

        assert_eq!(decryptor.push(&mut Bytes::from(stored)), Err(CannotDecrypt));
    }
}
