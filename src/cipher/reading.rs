//! A range of an object on its way out: which encrypted bytes hold it, and what it says.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::blocks::{BLOCK_BYTES, TEXT_BYTES, blocks_of, stored_length};
use super::keys::{BlockNumber, BodyCipher, CannotDecrypt, ObjectKey, Salt};

/// One of the bodies that an object consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body {
    /// The bytes of its text.
    pub size: u64,
    /// Its salt.
    pub salt: Salt,
}

/// Decrypts a range of the text of an object whose encrypted bodies lie one behind the other.
pub struct Decryptor {
    key: ObjectKey,
    /// The bodies of which blocks are still to come, the first one being decrypted.
    bodies: std::vec::IntoIter<Body>,
    body: Body,
    cipher: BodyCipher,
    next: u64,
    /// Bytes of text before the range, of the next block.
    skip: u64,
    /// Bytes of the range that are still to come.
    left: u64,
    /// The beginning of the next block.
    pending: BytesMut,
}

impl Decryptor {
    /// Decrypts `range` of the text. What is to be read for it are these stored bytes.
    ///
    /// # Errors
    /// [`CannotDecrypt`] if the bodies end before the range begins.
    pub fn new(
        key: ObjectKey,
        bodies: Vec<Body>,
        range: Range<u64>,
    ) -> Result<(Self, Range<u64>), CannotDecrypt> {
        let mut rest = bodies.clone().into_iter();
        let (mut text, mut stored) = (0, 0);
        let body = loop {
            let body = rest.next().ok_or(CannotDecrypt)?;
            if range.start < text + body.size {
                break body;
            }
            text += body.size;
            stored += stored_length(body.size);
        };
        let next = (range.start - text) / TEXT_BYTES as u64;
        let start = stored + next * BLOCK_BYTES as u64;
        let end = stored_end(&bodies, range.end);
        let cipher = key.body(body.salt)?;
        let skip = (range.start - text) % TEXT_BYTES as u64;
        let left = range.end.saturating_sub(range.start);
        let pending = BytesMut::new();
        Ok((Self { key, bodies: rest, body, cipher, next, skip, left, pending }, start..end))
    }

    /// Takes from `stored` as much as belongs to the next block, and gives the text of that once it is whole. To be
    /// called until nothing is left of `stored`.
    ///
    /// # Errors
    /// [`CannotDecrypt`] if the key is another, or the bytes are not those that were stored there.
    pub fn push(&mut self, stored: &mut Bytes) -> Result<Option<Bytes>, CannotDecrypt> {
        let before = self.next.saturating_mul(BLOCK_BYTES as u64);
        let rest = stored_length(self.body.size).saturating_sub(before);
        let length = usize::try_from(rest).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
        let wanted = length.saturating_sub(self.pending.len());
        let piece = stored.split_to(wanted.min(stored.len()));
        let block = if self.pending.is_empty() && piece.len() == length {
            // It is decrypted where it is, unless its memory is shared, or lent as that of cached chunks is.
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

    /// Whether the whole range was given.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.left == 0
    }

    fn decrypt(&mut self, mut block: BytesMut) -> Result<Bytes, CannotDecrypt> {
        let blocks = blocks_of(self.body.size);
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
        let end = length.min(start.saturating_add(self.left));
        self.left -= end - start;
        let at = |byte: u64| usize::try_from(byte).map_err(|_| CannotDecrypt);
        Ok(block.freeze().slice(at(start)?..at(end)?))
    }
}

/// Where the stored block ends that holds the text before byte `end`.
fn stored_end(bodies: &[Body], end: u64) -> u64 {
    let (mut text, mut stored) = (0, 0);
    for body in bodies {
        if end <= text + body.size {
            let blocks = (end - text).div_ceil(TEXT_BYTES as u64);
            return stored + stored_length(body.size).min(blocks * BLOCK_BYTES as u64);
        }
        text += body.size;
        stored += stored_length(body.size);
    }
    stored
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{BLOCK_BYTES, Body, Decryptor, TEXT_BYTES};
    use crate::cipher::{CannotDecrypt, ObjectKey, Salt, encrypt_whole};

    fn key() -> ObjectKey {
        ObjectKey::new([5; 32])
    }

    /// Bodies of these sizes, their text, and how they are stored.
    fn stored(sizes: &[usize]) -> (Vec<Body>, Vec<u8>, Vec<u8>) {
        let (mut bodies, mut text, mut stored) = <(Vec<Body>, Vec<u8>, Vec<u8>)>::default();
        for (index, &size) in sizes.iter().enumerate() {
            let salt = Salt::new([index as u8; 16]);
            let own: Vec<u8> = (0..size).map(|at| (at % 251 + index) as u8).collect();
            stored.extend(encrypt_whole(&key(), salt, &own).unwrap());
            text.extend(own);
            bodies.push(Body { size: size as u64, salt });
        }
        (bodies, text, stored)
    }

    fn read(
        bodies: Vec<Body>,
        stored: &[u8],
        range: Range<u64>,
        piece: usize,
    ) -> Result<Vec<u8>, CannotDecrypt> {
        let (mut decryptor, wanted) = Decryptor::new(key(), bodies, range)?;
        let mut text = Vec::new();
        for piece in stored[wanted.start as usize..wanted.end as usize].chunks(piece) {
            let mut piece = Bytes::copy_from_slice(piece);
            while !piece.is_empty() {
                text.extend(decryptor.push(&mut piece)?.unwrap_or_default());
            }
        }
        assert!(decryptor.is_done());
        Ok(text)
    }

    fn size() -> impl Strategy<Value = usize> {
        prop_oneof![0..40_usize, TEXT_BYTES - 2..TEXT_BYTES + 3, 2 * TEXT_BYTES..2 * TEXT_BYTES + 9]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_range_of_any_parts_is_read_as_it_was_written(
            sizes in prop::collection::vec(size(), 1..5),
            from: prop::sample::Index,
            to: prop::sample::Index,
            piece in prop_oneof![Just(BLOCK_BYTES), 50_000..600_000_usize],
        ) {
            let (bodies, text, stored) = stored(&sizes);
            prop_assume!(!text.is_empty());
            let (one, other) = (from.index(text.len()), to.index(text.len()));
            let range = one.min(other)..one.max(other) + 1;

            let found = read(bodies, &stored, range.start as u64..range.end as u64, piece);

            prop_assert!(found.unwrap() == text[range]);
        }
    }

    #[test]
    fn a_range_reads_no_more_chunks_than_hold_it() {
        let (bodies, ..) = stored(&[3 * TEXT_BYTES, 10]);
        let block = BLOCK_BYTES as u64;
        let wanted = |range| Decryptor::new(key(), bodies.clone(), range).unwrap().1;

        assert_eq!(wanted(0..1), 0..block);
        assert_eq!(wanted(TEXT_BYTES as u64..TEXT_BYTES as u64 + 1), block..2 * block);
        assert_eq!(
            wanted(3 * TEXT_BYTES as u64..3 * TEXT_BYTES as u64 + 1),
            3 * block..3 * block + 26
        );
    }

    #[test]
    fn blocks_that_are_swapped_repeated_or_missing_do_not_decrypt() {
        let (bodies, text, stored) = stored(&[3 * TEXT_BYTES + 5]);
        let all = 0..text.len() as u64;
        let blocks: Vec<&[u8]> = stored.chunks(BLOCK_BYTES).collect();

        let swapped = [blocks[1], blocks[0], blocks[2], blocks[3]].concat();
        let repeated = [blocks[0], blocks[0], blocks[2], blocks[3]].concat();
        for damaged in [swapped, repeated] {
            assert!(read(bodies.clone(), &damaged, all.clone(), BLOCK_BYTES).is_err());
        }
        // A head that says that the body ends earlier is not believed either.
        let cut = vec![Body { size: 2 * TEXT_BYTES as u64, ..bodies[0] }];
        assert!(read(cut, &stored, 0..2 * TEXT_BYTES as u64, BLOCK_BYTES).is_err());
        assert_eq!(read(bodies, &stored, all, BLOCK_BYTES).unwrap(), text);
    }

    #[test]
    fn another_key_reads_nothing() {
        let (bodies, _, stored) = stored(&[100]);
        let other = ObjectKey::new([6; 32]);

        let (mut decryptor, _) = Decryptor::new(other, bodies, 0..100).unwrap();

        assert_eq!(decryptor.push(&mut Bytes::from(stored)), Err(CannotDecrypt));
    }
}
