//! Record layer, which encrypts the data on a bulk TCP connection. The module performs no I/O.
//!
//! ```text
//! length (u32, little-endian) | ciphertext (length bytes) | tag (16 bytes)
//! ```
//! As in TLS 1.3 (RFC 8446 §5.2, §5.3), the cipher is AES-128-GCM, and the nonce is a secret value
//! XORed with the record sequence number. The additional authenticated data is the header and the
//! stream id. Records are larger than TLS records, so that an entire chunk can be decrypted in the
//! buffer that it was read into.
//!
//! TLS itself would limit records to 16 KiB, and rustls would copy each record several times.

use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Size of a record header, in bytes.
pub(super) const HEADER_BYTES: usize = 4;
/// Size of an authentication tag, in bytes.
pub(super) const TAG_BYTES: usize = 16;
/// Extra buffer capacity after a record's data, in bytes. It holds the record's tag and the next
/// header, which are received in the same read as the data.
pub(in crate::net) const SPARE_BYTES: usize = TAG_BYTES + HEADER_BYTES;
/// Maximum plaintext size of a record, in bytes.
pub(super) const PLAINTEXT_BYTES_MAX: usize = 256 << 10;

/// Maximum number of bytes encrypted with one key. RFC 8446 §5.5 allows 2^24.5 records of 2^14
/// bytes.
const KEY_USAGE_BYTES_MAX: u64 = 1 << 38;
/// Number of encrypted bytes after which a key is not used for new streams.
const KEY_RETIREMENT_BYTES: u64 = KEY_USAGE_BYTES_MAX / 4;

/// Key material of one TCP connection.
pub(super) struct KeyMaterial {
    pub(super) key: [u8; 16],
    pub(super) nonce: [u8; NONCE_LEN],
}

/// Error from encrypting or decrypting a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::net) enum RecordError {
    /// The record exceeds the size limit.
    #[error("record of {0} bytes exceeds the limit of {PLAINTEXT_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The record was modified, or belongs to a different position, stream or connection.
    #[error("record authentication failed")]
    AuthenticationFailed,
    /// The key has reached its usage limit.
    #[error("the encryption key has reached its usage limit")]
    KeyExhausted,
}

/// Cipher state of one endpoint of a TCP connection. An endpoint either only encrypts or only
/// decrypts.
pub(super) struct RecordCipher {
    key: LessSafeKey,
    first_nonce: [u8; NONCE_LEN],
    stream: u64,
    count: u64,
    bytes: u64,
}

impl RecordCipher {
    /// Creates the state for the handshake record, which belongs to no stream.
    pub(super) fn new(secret: &KeyMaterial) -> Result<Self, RecordError> {
        let key =
            UnboundKey::new(&AES_128_GCM, &secret.key).map_err(|_| RecordError::KeyExhausted)?;
        let (key, first_nonce) = (LessSafeKey::new(key), secret.nonce);
        Ok(Self { key, first_nonce, stream: u64::MAX, count: 0, bytes: 0 })
    }

    /// Binds subsequent records to the given stream id.
    pub(super) const fn begin_stream(&mut self, stream: u64) {
        self.stream = stream;
    }

    /// Returns whether the key is too close to its usage limit for a new stream.
    pub(super) const fn is_key_retired(&self) -> bool {
        self.bytes >= KEY_RETIREMENT_BYTES
    }

    /// Encrypts the next record and appends it to `ciphertext`.
    pub(super) fn encrypt(
        &mut self,
        plaintext: &[u8],
        ciphertext: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        let header = encode_header(plaintext.len())?;
        let nonce = self.next_nonce(plaintext.len())?;
        ciphertext.extend_from_slice(&header);
        let start = ciphertext.len();
        ciphertext.extend_from_slice(plaintext);
        let tag = self.key.seal_in_place_separate_tag(
            nonce,
            self.additional_data(header),
            &mut ciphertext[start..],
        );
        ciphertext
            .extend_from_slice(tag.map_err(|_| RecordError::TooLong(plaintext.len()))?.as_ref());
        Ok(())
    }

    /// Decrypts the next record in place. On entry, `ciphertext` holds the ciphertext and tag. On
    /// return, it starts with the plaintext.
    pub(super) fn decrypt(&mut self, ciphertext: &mut [u8]) -> Result<(), RecordError> {
        let length =
            ciphertext.len().checked_sub(TAG_BYTES).ok_or(RecordError::AuthenticationFailed)?;
        let (header, nonce) = (encode_header(length)?, self.next_nonce(length)?);
        let opened = self.key.open_in_place(nonce, self.additional_data(header), ciphertext);
        opened.map(drop).map_err(|_| RecordError::AuthenticationFailed)
    }

    fn additional_data(&self, header: [u8; HEADER_BYTES]) -> Aad<[u8; 12]> {
        let mut bytes = [0; 12];
        bytes[..HEADER_BYTES].copy_from_slice(&header);
        bytes[HEADER_BYTES..].copy_from_slice(&self.stream.to_le_bytes());
        Aad::from(bytes)
    }

    fn next_nonce(&mut self, length: usize) -> Result<Nonce, RecordError> {
        self.bytes += (length + SPARE_BYTES) as u64;
        if self.bytes > KEY_USAGE_BYTES_MAX {
            return Err(RecordError::KeyExhausted);
        }
        let mut nonce = self.first_nonce;
        nonce
            .iter_mut()
            .rev()
            .zip(self.count.to_le_bytes())
            .for_each(|(byte, count)| *byte ^= count);
        self.count += 1;
        Ok(Nonce::assume_unique_for_key(nonce))
    }
}

/// Returns the plaintext length in a header. Oversized records are rejected before any allocation.
pub(super) fn decode_length(header: [u8; HEADER_BYTES]) -> Result<usize, RecordError> {
    let length = u32::from_le_bytes(header) as usize;
    encode_header(length).map(|_| length)
}

fn encode_header(length: usize) -> Result<[u8; HEADER_BYTES], RecordError> {
    let fitting = u32::try_from(length).ok().filter(|_| length <= PLAINTEXT_BYTES_MAX);
    fitting.map(u32::to_le_bytes).ok_or(RecordError::TooLong(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::net::tcp::fuzz::{decrypt_all, encrypt_all, test_cipher};

    proptest! {
        #[test]
        fn decryption_stops_at_flipped_bit(
            plaintexts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..80), 1..5),
            position in any::<prop::sample::Index>(),
            bit in 0..8_u8,
        ) {
            let mut bytes = encrypt_all(1, &plaintexts);
            prop_assert_eq!(&decrypt_all(test_cipher(1), &bytes), &plaintexts);

            let position = position.index(bytes.len());
            bytes[position] ^= 1_u8 << bit;

            let intact = (1..=plaintexts.len()).filter(|count| encrypt_all(1, &plaintexts[..*count]).len() <= position);
            prop_assert_eq!(decrypt_all(test_cipher(1), &bytes), &plaintexts[..intact.count()]);
        }
    }

    #[test]
    fn record_is_bound_to_position_connection_and_stream() {
        let plaintext = b"the same text".to_vec();
        let two = encrypt_all(1, &[plaintext.clone(), plaintext.clone()]);
        let (first, second) = two.split_at(two.len() / 2);

        assert!(!two.windows(plaintext.len()).any(|window| window == plaintext));
        assert_eq!(decrypt_all(test_cipher(1), &[first, first].concat()), [plaintext], "repeated");
        assert!(
            decrypt_all(test_cipher(1), second).is_empty(),
            "a skipped record must be detected"
        );
        assert!(
            decrypt_all(test_cipher(2), &two).is_empty(),
            "a record from another connection must be rejected"
        );
        let mut later = test_cipher(1);
        later.begin_stream(4);
        assert!(
            decrypt_all(later, &two).is_empty(),
            "a record from another stream must be rejected"
        );
    }

    #[test]
    fn oversized_record_is_rejected() {
        assert_eq!(decode_length((256_u32 << 10).to_le_bytes()), Ok(PLAINTEXT_BYTES_MAX));
        assert_eq!(decode_length([1, 0, 4, 0]), Err(RecordError::TooLong(PLAINTEXT_BYTES_MAX + 1)));
    }

    #[test]
    fn key_is_retired_before_usage_limit() {
        let after = |bytes| RecordCipher { bytes, ..test_cipher(1) };

        assert!(
            !after(KEY_RETIREMENT_BYTES - 1).is_key_retired()
                && after(KEY_RETIREMENT_BYTES).is_key_retired()
        );
        assert_eq!(after(KEY_RETIREMENT_BYTES).encrypt(b"x", &mut Vec::new()), Ok(()));
        assert_eq!(
            after(KEY_USAGE_BYTES_MAX).encrypt(b"x", &mut Vec::new()),
            Err(RecordError::KeyExhausted)
        );
    }
}
