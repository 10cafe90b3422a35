//! The encryption of request and response bodies, which MinIO clients apply to every document that
//! may contain a secret. The key is derived from the caller's secret access key.
//!
//! A message consists of a 32-byte salt, a byte that selects the algorithms, an 8-byte nonce prefix,
//! and one or more fragments. A fragment is up to 16 KiB of ciphertext followed by a tag. Its nonce
//! is the prefix followed by its little-endian number, counted from 1. Its associated data is a
//! byte that marks the last fragment, followed by the tag of an empty fragment with number 0.
//!
//! # Invariants
//! 1. A truncated, extended or reordered message is rejected.
//! 2. The cost of a key derivation is fixed, so a client cannot choose it.

use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::pbkdf2;

use quorate_base::env::Entropy;

const SALT_LEN: usize = 32;
const NONCE_PREFIX_LEN: usize = 8;
const TAG_LEN: usize = 16;
const KEY_LEN: usize = 32;
/// Maximum plaintext length of a fragment, in bytes.
const FRAGMENT_LEN: usize = 16 << 10;
/// The first byte of the associated data of the last fragment.
const LAST_FRAGMENT: u8 = 0x80;
/// The memory of one Argon2id derivation, in KiB.
const ARGON2_MEMORY_KIB: u32 = 64 << 10;
const ARGON2_LANES: u32 = 4;
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(8_191);

/// The reason why a message cannot be encrypted or decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The header or the tag is incomplete.
    #[error("the message is too short to be an encrypted document")]
    Truncated,
    /// The type byte names no [`Suite`].
    #[error("the message uses the unknown encryption type {0}")]
    UnknownSuite(u8),
    /// A tag does not match.
    #[error("the message is corrupt or was encrypted with a different secret key")]
    NotAuthentic,
    /// A parameter has the wrong size.
    #[error("the cryptographic library rejected its parameters")]
    Library,
}

/// A key derivation function and a cipher. The discriminant is the type byte of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// Argon2id and AES-256-GCM. Responses use this suite, because every client can decrypt it.
    Argon2Aes = 0,
    /// Argon2id and ChaCha20-Poly1305, which clients use on CPUs without AES instructions.
    Argon2ChaCha = 1,
    /// PBKDF2-SHA256 and AES-256-GCM, which clients use in FIPS mode.
    Pbkdf2Aes = 2,
}

/// Encrypts the body of a request to MinIO's admin API with the caller's secret key.
#[must_use]
pub fn encrypt_request(secret: &str, body: &[u8], entropy: &dyn Entropy) -> Option<Vec<u8>> {
    let header = Header::generate(Suite::Argon2Aes, entropy);
    header.seal(&header.derive_key(secret).ok()?, body).ok()
}

/// Decrypts a complete message, such as a document that MinIO has stored under its root credential.
pub(crate) fn decrypt(secret: &str, message: &[u8]) -> Option<Vec<u8>> {
    let (header, fragments) = Header::parse(message).ok()?;
    header.open(&header.derive_key(secret).ok()?, fragments).ok()
}

/// The unencrypted start of a message.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    salt: [u8; SALT_LEN],
    suite: Suite,
    nonce_prefix: [u8; NONCE_PREFIX_LEN],
}

impl Header {
    /// Generates a header with a random salt and nonce prefix.
    pub fn generate(suite: Suite, entropy: &dyn Entropy) -> Self {
        let mut salt = [0; SALT_LEN];
        salt[..16].copy_from_slice(&entropy.next_id());
        salt[16..].copy_from_slice(&entropy.next_id());
        Self { salt, suite, nonce_prefix: entropy.next_u64().to_le_bytes() }
    }

    /// Returns the header for fragments whose key is not derived from a secret.
    pub(crate) const fn without_salt(suite: Suite, nonce_prefix: [u8; NONCE_PREFIX_LEN]) -> Self {
        Self { salt: [0; SALT_LEN], suite, nonce_prefix }
    }

    /// Splits `message` into its header and its fragments.
    pub fn parse(message: &[u8]) -> Result<(Self, &[u8]), EncryptionError> {
        let truncated = EncryptionError::Truncated;
        let (&salt, rest) = message.split_first_chunk::<SALT_LEN>().ok_or(truncated)?;
        let (&suite, rest) = rest.split_first().ok_or(truncated)?;
        let (&nonce_prefix, fragments) =
            rest.split_first_chunk::<NONCE_PREFIX_LEN>().ok_or(truncated)?;
        let suite = match suite {
            0 => Suite::Argon2Aes,
            1 => Suite::Argon2ChaCha,
            2 => Suite::Pbkdf2Aes,
            other => return Err(EncryptionError::UnknownSuite(other)),
        };
        if fragments.len() < TAG_LEN {
            return Err(truncated);
        }
        Ok((Self { salt, suite, nonce_prefix }, fragments))
    }

    /// Derives the key of the message. Argon2id needs 64 MiB and blocks the thread.
    pub fn derive_key(&self, secret: &str) -> Result<[u8; KEY_LEN], EncryptionError> {
        let mut key = [0; KEY_LEN];
        if self.suite == Suite::Pbkdf2Aes {
            let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
            pbkdf2::derive(algorithm, PBKDF2_ROUNDS, &self.salt, secret.as_bytes(), &mut key);
            return Ok(key);
        }
        let params = Params::new(ARGON2_MEMORY_KIB, 1, ARGON2_LANES, Some(KEY_LEN))
            .map_err(|_| EncryptionError::Library)?;
        let memory = vec![Block::default(); params.block_count()];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into_with_memory(secret.as_bytes(), &self.salt, &mut key, memory)
            .map_err(|_| EncryptionError::Library)?;
        Ok(key)
    }

    /// Returns the complete message for `plaintext`.
    pub fn seal(&self, key: &[u8; KEY_LEN], plaintext: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let cipher = FragmentCipher::new(self, key)?;
        let mut message = [&self.salt[..], &[self.suite as u8], &self.nonce_prefix[..]].concat();
        // An empty plaintext still has one fragment.
        let count = plaintext.len().div_ceil(FRAGMENT_LEN).max(1);
        let mut chunks = plaintext.chunks(FRAGMENT_LEN);
        for number in 1..=count {
            let mut fragment = chunks.next().unwrap_or_default().to_vec();
            let (nonce, aad) = cipher.parameters(number, count)?;
            cipher
                .key
                .seal_in_place_append_tag(nonce, aad, &mut fragment)
                .map_err(|_| EncryptionError::Library)?;
            message.append(&mut fragment);
        }
        Ok(message)
    }

    /// Decrypts the fragments that [`Self::parse`] returned with this header.
    pub fn open(&self, key: &[u8; KEY_LEN], fragments: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let cipher = FragmentCipher::new(self, key)?;
        let count = fragments.len().div_ceil(FRAGMENT_LEN + TAG_LEN);
        let mut plaintext = Vec::with_capacity(fragments.len());
        for (number, fragment) in (1..).zip(fragments.chunks(FRAGMENT_LEN + TAG_LEN)) {
            let mut fragment = fragment.to_vec();
            let (nonce, aad) = cipher.parameters(number, count)?;
            let opened = cipher.key.open_in_place(nonce, aad, &mut fragment);
            plaintext.extend_from_slice(opened.map_err(|_| EncryptionError::NotAuthentic)?);
        }
        Ok(plaintext)
    }
}

/// The cipher state that all fragments of a message share.
struct FragmentCipher {
    key: LessSafeKey,
    nonce_prefix: [u8; NONCE_PREFIX_LEN],
    /// The tag of the empty fragment with number 0.
    first_tag: Vec<u8>,
}

impl FragmentCipher {
    fn new(header: &Header, key: &[u8; KEY_LEN]) -> Result<Self, EncryptionError> {
        let algorithm = match header.suite {
            Suite::Argon2Aes | Suite::Pbkdf2Aes => &AES_256_GCM,
            Suite::Argon2ChaCha => &CHACHA20_POLY1305,
        };
        let key = UnboundKey::new(algorithm, key).map_err(|_| EncryptionError::Library)?;
        let key = LessSafeKey::new(key);
        let mut first_tag = Vec::new();
        key.seal_in_place_append_tag(nonce(header.nonce_prefix, 0), Aad::empty(), &mut first_tag)
            .map_err(|_| EncryptionError::Library)?;
        Ok(Self { key, nonce_prefix: header.nonce_prefix, first_tag })
    }

    /// Returns the nonce and the associated data of fragment `number` in a message of `count`
    /// fragments.
    fn parameters(
        &self,
        number: usize,
        count: usize,
    ) -> Result<(Nonce, Aad<Vec<u8>>), EncryptionError> {
        let mut aad = vec![if number == count { LAST_FRAGMENT } else { 0 }];
        aad.extend_from_slice(&self.first_tag);
        let number = u32::try_from(number).map_err(|_| EncryptionError::Library)?;
        Ok((nonce(self.nonce_prefix, number), Aad::from(aad)))
    }
}

fn nonce(prefix: [u8; NONCE_PREFIX_LEN], number: u32) -> Nonce {
    let mut nonce = [0; NONCE_PREFIX_LEN + 4];
    nonce[..NONCE_PREFIX_LEN].copy_from_slice(&prefix);
    nonce[NONCE_PREFIX_LEN..].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::{EncryptionError, FRAGMENT_LEN, Header, Suite, TAG_LEN};
    use quorate_base::env::OsEntropy;

    const KEY: [u8; 32] = [7; 32];

    fn open(message: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let (header, fragments) = Header::parse(message)?;
        header.open(&KEY, fragments)
    }

    /// The messages were produced by Python's `argon2-cffi`, `hashlib` and `pycryptodome`, with
    /// minio-py's framing.
    #[test]
    fn messages_of_another_implementation_are_decrypted_and_reproduced() {
        for message in [
            "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\
             006465666768696a6b38067d30662c642e3a8f42d134d11aed05d2",
            "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\
             016465666768696a6bdfa5f498502f1ce261fc73ea462920b3e3ca",
            "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\
             026465666768696a6b789eb30a2fafc997a3db844564c2925fb00a",
        ] {
            let message = hex::decode(message).unwrap();
            let (header, fragments) = Header::parse(&message).unwrap();
            let key = header.derive_key("a secret key").unwrap();

            assert_eq!(header.open(&key, fragments).unwrap(), b"{}");
            assert_eq!(header.seal(&key, b"{}").unwrap(), message);
        }
    }

    #[test]
    fn plaintexts_around_the_fragment_length_are_restored() {
        let header = Header::generate(Suite::Argon2ChaCha, &OsEntropy::new());
        for length in [0, 1, FRAGMENT_LEN - 1, FRAGMENT_LEN, FRAGMENT_LEN + 1, 2 * FRAGMENT_LEN] {
            let plaintext: Vec<u8> = (0..251).cycle().take(length).collect();

            assert_eq!(open(&header.seal(&KEY, &plaintext).unwrap()).unwrap(), plaintext);
        }
    }

    #[test]
    fn changed_messages_are_rejected() {
        let header = Header::generate(Suite::Argon2Aes, &OsEntropy::new());
        let message = header.seal(&KEY, &vec![1; 3 * FRAGMENT_LEN]).unwrap();
        let (start, fragments) = message.split_at(41);
        let parts: Vec<&[u8]> = fragments.chunks(FRAGMENT_LEN + TAG_LEN).collect();
        let mut unknown = message.clone();
        unknown[32] = 3;

        for order in [&[0, 1][..], &[1, 0, 2], &[0, 1, 2, 2]] {
            let mut changed = start.to_vec();
            changed.extend(order.iter().flat_map(|&index| parts[index]));
            assert_eq!(open(&changed), Err(EncryptionError::NotAuthentic), "{order:?}");
        }
        assert_eq!(open(start), Err(EncryptionError::Truncated));
        assert_eq!(open(&unknown), Err(EncryptionError::UnknownSuite(3)));
        assert_eq!(header.open(&[8; 32], fragments), Err(EncryptionError::NotAuthentic));
    }
}
