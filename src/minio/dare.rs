//! DARE 2.0, the format in which MinIO encrypts objects, keys and ETags.
//!
//! A package has a header of 16 bytes, up to 64 KiB of ciphertext and a tag. The header holds the
//! version, the cipher, the length and a nonce, whose first bit marks the last package.

use crate::body::{Input, Pieces};
use crate::error::{DriveError, damaged};
use crate::kms::{Cipher, Key};

/// The plaintext size of a full package, in bytes.
pub(crate) const PAYLOAD_BYTES: u64 = 64 << 10;
/// The stored size of a full package, in bytes.
pub(crate) const PACKAGE_BYTES: u64 = PAYLOAD_BYTES + 32;
const VERSION: u8 = 0x20;
const TAG_BYTES: usize = 16;

/// Returns the plaintext size of a stream of `stored` bytes.
pub(crate) const fn plain_size(stored: u64) -> u64 {
    stored.saturating_sub(stored.div_ceil(PACKAGE_BYTES) * (PACKAGE_BYTES - PAYLOAD_BYTES))
}

/// Decrypts a complete stream.
pub(crate) fn decrypt(key: Key, stream: &[u8]) -> Option<Vec<u8>> {
    let (mut packages, mut plaintext) = (Decrypted::new(Some(stream.to_vec()), key, 0), Vec::new());
    while let Some(piece) = packages.next_piece().ok()? {
        plaintext.extend(piece);
    }
    Some(plaintext)
}

/// A stream of decrypted packages.
pub(crate) struct Decrypted {
    input: Input,
    key: Key,
    /// The number of the next package, or `None` after the last one.
    number: Option<u64>,
}

impl Decrypted {
    /// Starts to decrypt a stream at the package `number`.
    pub(crate) fn new(stream: impl Pieces + 'static, key: Key, number: u64) -> Self {
        Self { input: Input::new(stream), key, number: Some(number) }
    }
}

impl Pieces for Decrypted {
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError> {
        let Some(number) = self.number else { return Ok(None) };
        let mut header = self.input.take(16)?;
        let cipher = match header[..2] {
            [VERSION, 0] => Cipher::Aes,
            [VERSION, 1] => Cipher::ChaCha,
            _ => return Err(damaged("an encrypted package has an unknown header")),
        };
        let length = usize::from(u16::from_le_bytes([header[2], header[3]])) + 1;
        let sealed = self.input.take(length + TAG_BYTES)?;
        self.number = (header[4] & 0x80 == 0).then_some(number + 1);
        header[12..].iter_mut().zip(number.to_le_bytes()).for_each(|(byte, mask)| *byte ^= mask);
        let opened = cipher.open(&self.key, &header[4..], &header[..4], sealed);
        opened.map(Some).ok_or_else(|| damaged("an encrypted package is not authentic"))
    }
}
