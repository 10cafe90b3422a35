//! Block-wise encryption of a body.

use bytes::{Bytes, BytesMut};

use super::keys::{BlockNumber, BodyCipher, CannotDecrypt, ObjectKey, Salt};

/// Size of an encrypted block, in bytes. It equals the chunk size, so a range read needs no more
/// chunks than it would without encryption.
pub(super) const BLOCK_BYTES: usize = 256 * 1024;
/// Size of the authentication tag at the end of a block, in bytes.
pub(super) const TAG_BYTES: usize = 16;
/// Plaintext size of every block except the last, in bytes.
pub(super) const TEXT_BYTES: usize = BLOCK_BYTES - TAG_BYTES;

/// Returns the encrypted size of a plaintext of `text` bytes. An empty plaintext also has one
/// block, so that it can be authenticated.
#[must_use]
pub const fn stored_length(text: u64) -> u64 {
    text.saturating_add(blocks_of(text).saturating_mul(TAG_BYTES as u64))
}

/// Returns the size of the longest plaintext whose encrypted form fits in `stored` bytes.
#[must_use]
pub const fn text_room(stored: u64) -> u64 {
    let rest = (stored % BLOCK_BYTES as u64).saturating_sub(TAG_BYTES as u64);
    stored / BLOCK_BYTES as u64 * TEXT_BYTES as u64 + rest
}

/// Returns the number of blocks for a plaintext of `text` bytes.
pub(super) const fn blocks_of(text: u64) -> u64 {
    let blocks = text.div_ceil(TEXT_BYTES as u64);
    if blocks == 0 { 1 } else { blocks }
}

/// Streaming encryptor for one body.
pub struct Encryptor {
    cipher: BodyCipher,
    next: u64,
    /// Buffered plaintext, which may turn out to be the last block.
    pending: BytesMut,
}

impl Encryptor {
    /// Creates an encryptor. `salt` must be unique to this body.
    ///
    /// # Errors
    /// Never fails in practice, because all lengths are fixed. The crypto library's API is
    /// fallible.
    pub fn new(key: &ObjectKey, salt: Salt) -> Result<Self, CannotDecrypt> {
        Ok(Self { cipher: key.body(salt)?, next: 0, pending: BytesMut::new() })
    }

    /// Consumes up to one block from `text`. Returns an encrypted block once more input shows that
    /// it is not the last one. Call it repeatedly until `text` is empty.
    ///
    /// # Errors
    /// Never fails in practice; see [`Encryptor::new`].
    pub fn push(&mut self, text: &mut Bytes) -> Result<Option<Bytes>, CannotDecrypt> {
        if text.is_empty() {
            return Ok(None);
        }
        let block = match self.pending.len() {
            TEXT_BYTES => Some(self.encrypt(BlockNumber { number: self.next, is_last: false })?),
            _ => None,
        };
        if self.pending.capacity() == 0 {
            self.pending.reserve(BLOCK_BYTES);
        }
        let room = TEXT_BYTES - self.pending.len();
        self.pending.extend_from_slice(&text.split_to(room.min(text.len())));
        Ok(block)
    }

    /// Encrypts and returns the last block.
    ///
    /// # Errors
    /// Never fails in practice; see [`Encryptor::new`].
    pub fn finish(mut self) -> Result<Bytes, CannotDecrypt> {
        self.encrypt(BlockNumber { number: self.next, is_last: true })
    }

    fn encrypt(&mut self, number: BlockNumber) -> Result<Bytes, CannotDecrypt> {
        let mut block = std::mem::take(&mut self.pending);
        let tag = self.cipher.encrypt(number, &mut block)?;
        block.extend_from_slice(tag.as_ref());
        self.next += 1;
        Ok(block.freeze())
    }
}

/// Encrypts a body that is entirely in memory.
///
/// # Errors
/// Never fails in practice; see [`Encryptor::new`].
pub fn encrypt_whole(key: &ObjectKey, salt: Salt, text: &[u8]) -> Result<Bytes, CannotDecrypt> {
    let cipher = key.body(salt)?;
    let length = usize::try_from(stored_length(text.len() as u64)).map_err(|_| CannotDecrypt)?;
    let mut stored = BytesMut::with_capacity(length);
    let (mut rest, mut number) = (text, 0);
    loop {
        let block;
        (block, rest) = rest.split_at(rest.len().min(TEXT_BYTES));
        let start = stored.len();
        stored.extend_from_slice(block);
        let place = BlockNumber { number, is_last: rest.is_empty() };
        let tag = cipher.encrypt(place, &mut stored[start..])?;
        stored.extend_from_slice(tag.as_ref());
        number += 1;
        if rest.is_empty() {
            return Ok(stored.freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{BLOCK_BYTES, Encryptor, TEXT_BYTES, encrypt_whole, stored_length, text_room};
    use crate::cipher::{ObjectKey, Salt};

    /// A failure of this test means that the storage format changed and existing data is
    /// unreadable.
    #[test]
    fn bodies_are_encrypted_as_their_vectors_say() {
        let (key, salt) = (ObjectKey::new([5; 32]), Salt::new([7; 16]));
        let long: Vec<u8> = (0..TEXT_BYTES + 3).map(|i| (i % 251) as u8).collect();

        let short = encrypt_whole(&key, salt, b"known text").unwrap();
        let long = encrypt_whole(&key, salt, &long).unwrap();

        assert_eq!(hex::encode(short), "6dbe5afc4c1495d0f25e907c1e118d659822961e5b14daee2230");
        assert_eq!(
            hex::encode(&long[BLOCK_BYTES - 20..]),
            "5e095d077a1bb8ade28dfb8b5978046d3a883eae55e4bd7b53fb4ec8ffe868e125bde8d704f470"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_body_is_encrypted_alike_whole_and_in_pieces(
            length in prop_oneof![0..99_usize, 2 * TEXT_BYTES - 2..2 * TEXT_BYTES + 3],
            piece in 50_000..600_000_usize,
        ) {
            let (key, salt) = (ObjectKey::new([5; 32]), Salt::new([7; 16]));
            let text = vec![9; length];

            let mut encryptor = Encryptor::new(&key, salt).unwrap();
            let mut stored = Vec::new();
            for piece in text.chunks(piece) {
                let mut piece = Bytes::copy_from_slice(piece);
                while !piece.is_empty() {
                    stored.extend(encryptor.push(&mut piece).unwrap());
                }
            }
            stored.push(encryptor.finish().unwrap());

            let (last, before) = stored.split_last().unwrap();
            prop_assert!(before.iter().all(|block| block.len() == BLOCK_BYTES));
            prop_assert!(last.len() <= BLOCK_BYTES);
            prop_assert_eq!(stored.concat(), encrypt_whole(&key, salt, &text).unwrap());
            prop_assert_eq!(stored.concat().len() as u64, stored_length(length as u64));
        }

        #[test]
        fn the_longest_text_for_some_room_fits_and_no_longer_one(stored in 16..9_000_000_u64) {
            let text = text_room(stored);

            prop_assert!(stored_length(text) <= stored);
            prop_assert!(stored_length(text + 1) > stored);
        }
    }
}
