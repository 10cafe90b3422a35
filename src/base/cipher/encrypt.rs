//! Block-wise encryption of a body.

use bytes::{Bytes, BytesMut};

use super::keys::{BlockNumber, BodyCipher, CannotDecrypt, ObjectKey, Salt};

/// Size of an encrypted block, in bytes. A block has the size of a stored chunk, so encryption does
/// not increase the number of chunks that a range read needs.
pub(super) const BLOCK_BYTES: usize = 256 * 1024;
/// Size of the authentication tag at the end of a block, in bytes.
pub(super) const TAG_BYTES: usize = 16;
/// Plaintext size of every block except the last, in bytes.
pub(super) const PLAINTEXT_BYTES: usize = BLOCK_BYTES - TAG_BYTES;

/// Returns the encrypted size of a plaintext of `plaintext` bytes. An empty plaintext also has one
/// block, so that it can be authenticated.
#[must_use]
pub const fn stored_length(plaintext: u64) -> u64 {
    plaintext.saturating_add(block_count(plaintext).saturating_mul(TAG_BYTES as u64))
}

/// Returns the number of blocks for a plaintext of `plaintext` bytes.
pub(super) const fn block_count(plaintext: u64) -> u64 {
    let blocks = plaintext.div_ceil(PLAINTEXT_BYTES as u64);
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

    /// Consumes up to one block from `plaintext`. An encrypted block is returned only after further
    /// input shows that it is not the last block. Call this method repeatedly until `plaintext` is
    /// empty.
    ///
    /// # Errors
    /// Never fails in practice; see [`Encryptor::new`].
    pub fn push(&mut self, plaintext: &mut Bytes) -> Result<Option<Bytes>, CannotDecrypt> {
        if plaintext.is_empty() {
            return Ok(None);
        }
        let block = match self.pending.len() {
            PLAINTEXT_BYTES => {
                Some(self.encrypt(BlockNumber { number: self.next, is_last: false })?)
            }
            _ => None,
        };
        if self.pending.capacity() == 0 {
            self.pending.reserve(BLOCK_BYTES);
        }
        let capacity = PLAINTEXT_BYTES - self.pending.len();
        self.pending.extend_from_slice(&plaintext.split_to(capacity.min(plaintext.len())));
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
pub fn encrypt_body(key: &ObjectKey, salt: Salt, plaintext: &[u8]) -> Result<Bytes, CannotDecrypt> {
    let cipher = key.body(salt)?;
    let length =
        usize::try_from(stored_length(plaintext.len() as u64)).map_err(|_| CannotDecrypt)?;
    let mut stored = BytesMut::with_capacity(length);
    let (mut rest, mut number) = (plaintext, 0);
    loop {
        let block;
        (block, rest) = rest.split_at(rest.len().min(PLAINTEXT_BYTES));
        let start = stored.len();
        stored.extend_from_slice(block);
        let position = BlockNumber { number, is_last: rest.is_empty() };
        let tag = cipher.encrypt(position, &mut stored[start..])?;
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

    use super::{BLOCK_BYTES, Encryptor, PLAINTEXT_BYTES, encrypt_body, stored_length};
    use crate::cipher::{ObjectKey, Salt};

    /// A failure of this test means that the storage format changed and existing data is
    /// unreadable.
    #[test]
    fn encryption_matches_test_vectors() {
        let (key, salt) = (ObjectKey::new([5; 32]), Salt::new([7; 16]));
        let long: Vec<u8> = (0..PLAINTEXT_BYTES + 3).map(|i| (i % 251) as u8).collect();

        let short = encrypt_body(&key, salt, b"known text").unwrap();
        let long = encrypt_body(&key, salt, &long).unwrap();

        assert_eq!(hex::encode(short), "6dbe5afc4c1495d0f25e907c1e118d659822961e5b14daee2230");
        assert_eq!(
            hex::encode(&long[BLOCK_BYTES - 20..]),
            "5e095d077a1bb8ade28dfb8b5978046d3a883eae55e4bd7b53fb4ec8ffe868e125bde8d704f470"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn streaming_matches_one_shot_encryption(
            length in prop_oneof![0..99_usize, 2 * PLAINTEXT_BYTES - 2..2 * PLAINTEXT_BYTES + 3],
            piece in 50_000..600_000_usize,
        ) {
            let (key, salt) = (ObjectKey::new([5; 32]), Salt::new([7; 16]));
            let plaintext = vec![9; length];

            let mut encryptor = Encryptor::new(&key, salt).unwrap();
            let mut stored = Vec::new();
            for piece in plaintext.chunks(piece) {
                let mut piece = Bytes::copy_from_slice(piece);
                while !piece.is_empty() {
                    stored.extend(encryptor.push(&mut piece).unwrap());
                }
            }
            stored.push(encryptor.finish().unwrap());

            let (last, before) = stored.split_last().unwrap();
            prop_assert!(before.iter().all(|block| block.len() == BLOCK_BYTES));
            prop_assert!(last.len() <= BLOCK_BYTES);
            prop_assert_eq!(stored.concat(), encrypt_body(&key, salt, &plaintext).unwrap());
            prop_assert_eq!(stored.concat().len() as u64, stored_length(length as u64));
        }
    }
}
