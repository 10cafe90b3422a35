//! Object keys, and the wrapping keys that encrypt them.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{self, HKDF_SHA256, KeyType};
use serde::{Deserialize, Serialize};

/// Size of a salt, in bytes.
pub const SALT_BYTES: usize = 16;
/// Size of a key, in bytes.
const KEY_BYTES: usize = 32;

/// Number of bytes that wrapping adds to a plaintext.
pub const WRAPPING_BYTES: u32 = (SALT_BYTES + super::encrypt::TAG_BYTES) as u32;

/// HKDF labels. Keys derived for different purposes are independent.
const WRAPPING_LABEL: &[u8] = b"quorate wrapping 1";
const BODY_LABEL: &[u8] = b"quorate body 1";
const TAG_LABEL: &[u8] = b"quorate tag 1";
const CONTEXT_LABEL: &[u8] = b"quorate context 1";
const UPLOAD_LABEL: &[u8] = b"quorate upload 1";

/// Error for a failed decryption, caused by a wrong key or corrupt data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("decryption failed: the key is wrong or the data is corrupt")]
pub struct CannotDecrypt;

/// Random input for deriving the key of one body or one wrapped value.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Salt(#[serde(with = "serde_bytes")] [u8; SALT_BYTES]);

impl Salt {
    /// Creates a salt. The bytes must be random and must not be reused.
    #[must_use]
    pub const fn new(random: [u8; SALT_BYTES]) -> Self {
        Self(random)
    }

    /// Returns the salt that [`WrappingKey::wrap`] used for `wrapped`. The salt may be reused to
    /// wrap the same plaintext with another key. This is safe because each derived key still
    /// encrypts only one plaintext, and it lets all replicas compute the same bytes.
    ///
    /// # Errors
    /// Returns [`CannotDecrypt`] if `wrapped` is too short.
    pub fn of_wrapped(wrapped: &[u8]) -> Result<Self, CannotDecrypt> {
        wrapped.first_chunk().copied().map(Self).ok_or(CannotDecrypt)
    }
}

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Output length for HKDF, in bytes.
struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn derive<L: KeyType>(
    secret: &[u8; KEY_BYTES],
    salt: Salt,
    purpose: &[&[u8]],
    length: L,
    out: &mut [u8],
) -> Result<(), CannotDecrypt> {
    let material = hkdf::Salt::new(HKDF_SHA256, &salt.0).extract(secret);
    material.expand(purpose, length).and_then(|okm| okm.fill(out)).map_err(|_| CannotDecrypt)
}

fn cipher(
    secret: &[u8; KEY_BYTES],
    salt: Salt,
    purpose: &[u8],
) -> Result<LessSafeKey, CannotDecrypt> {
    let mut key = [0; KEY_BYTES];
    derive(secret, salt, &[purpose], Length(KEY_BYTES), &mut key)?;
    UnboundKey::new(&AES_256_GCM, &key).map(LessSafeKey::new).map_err(|_| CannotDecrypt)
}

/// The random data key of one object.
#[derive(Clone, PartialEq, Eq)]
pub struct ObjectKey([u8; KEY_BYTES]);

impl ObjectKey {
    /// Creates a key from random bytes.
    #[must_use]
    pub const fn new(random: [u8; KEY_BYTES]) -> Self {
        Self(random)
    }

    /// Derives the cipher for the body with this salt.
    pub(super) fn body(&self, salt: Salt) -> Result<BodyCipher, CannotDecrypt> {
        cipher(&self.0, salt, BODY_LABEL).map(BodyCipher)
    }

    /// Derives a substitute for the MD5 of a body, for use where the MD5 must stay secret. The
    /// substitute cannot be computed without the key. It is deterministic, so a part that is
    /// uploaded twice gets the same value.
    ///
    /// # Errors
    /// Never fails in practice, because all lengths are fixed. The crypto library's API is
    /// fallible.
    pub fn tag(&self, md5: &[u8; 16]) -> Result<[u8; 16], CannotDecrypt> {
        let mut tag = [0; 16];
        derive(&self.0, Salt([0; SALT_BYTES]), &[TAG_LABEL, md5], Length(tag.len()), &mut tag)?;
        Ok(tag)
    }

    /// Computes the MAC that binds an encryption context to this key.
    ///
    /// # Errors
    /// Never fails in practice; see [`ObjectKey::tag`].
    pub fn context_mac(&self, context: &[u8]) -> Result<[u8; 16], CannotDecrypt> {
        let mut mac = [0; 16];
        let purpose = [CONTEXT_LABEL, context];
        derive(&self.0, Salt([0; SALT_BYTES]), &purpose, Length(mac.len()), &mut mac)?;
        Ok(mac)
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey(..)")
    }
}

/// A key encryption key, which wraps other keys.
#[derive(Clone, PartialEq, Eq)]
pub struct WrappingKey([u8; KEY_BYTES]);

impl fmt::Debug for WrappingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrappingKey(..)")
    }
}

impl WrappingKey {
    /// Creates a key. The bytes must be indistinguishable from random.
    #[must_use]
    pub const fn new(secret: [u8; KEY_BYTES]) -> Self {
        Self(secret)
    }

    /// Encrypts a short plaintext. The result can be decrypted only with the same `subject`, so a
    /// value wrapped for one object cannot be used with another.
    ///
    /// # Errors
    /// Returns an error if the plaintext exceeds the cipher's limit of 64 GiB.
    pub fn wrap(
        &self,
        plaintext: &[u8],
        subject: &[u8],
        salt: Salt,
    ) -> Result<Vec<u8>, CannotDecrypt> {
        let mut wrapped = Vec::with_capacity(plaintext.len() + super::encrypt::TAG_BYTES);
        wrapped.extend_from_slice(plaintext);
        cipher(&self.0, salt, WRAPPING_LABEL)?
            .seal_in_place_append_tag(single_use_nonce(), Aad::from(subject), &mut wrapped)
            .map_err(|_| CannotDecrypt)?;
        Ok([&salt.0[..], &wrapped].concat())
    }

    /// Decrypts the output of [`WrappingKey::wrap`].
    ///
    /// # Errors
    /// Returns [`CannotDecrypt`] if the key or subject is wrong, or the data is corrupt.
    pub fn unwrap(&self, wrapped: &[u8], subject: &[u8]) -> Result<Vec<u8>, CannotDecrypt> {
        let (salt, wrapped) = wrapped.split_first_chunk::<SALT_BYTES>().ok_or(CannotDecrypt)?;
        let mut plaintext = wrapped.to_vec();
        let length = cipher(&self.0, Salt(*salt), WRAPPING_LABEL)?
            .open_in_place(single_use_nonce(), Aad::from(subject), &mut plaintext)
            .map_err(|_| CannotDecrypt)?
            .len();
        plaintext.truncate(length);
        Ok(plaintext)
    }

    /// Derives an object key from a seed. Nodes that use the same seed and subject get the same
    /// key.
    ///
    /// # Errors
    /// Never fails in practice; see [`ObjectKey::tag`].
    pub fn derive_key(&self, seed: Salt, subject: &[u8]) -> Result<ObjectKey, CannotDecrypt> {
        let mut key = [0; KEY_BYTES];
        derive(&self.0, seed, &[UPLOAD_LABEL, subject], Length(KEY_BYTES), &mut key)?;
        Ok(ObjectKey(key))
    }

    /// Wraps an object key.
    ///
    /// # Errors
    /// Returns the same errors as [`WrappingKey::wrap`].
    pub fn wrap_key(
        &self,
        key: &ObjectKey,
        subject: &[u8],
        salt: Salt,
    ) -> Result<Vec<u8>, CannotDecrypt> {
        self.wrap(&key.0, subject, salt)
    }

    /// Unwraps an object key.
    ///
    /// # Errors
    /// Returns the same errors as [`WrappingKey::unwrap`].
    pub fn unwrap_key(&self, wrapped: &[u8], subject: &[u8]) -> Result<ObjectKey, CannotDecrypt> {
        let key = self.unwrap(wrapped, subject)?;
        key.try_into().map(ObjectKey).map_err(|_| CannotDecrypt)
    }
}

/// Returns the fixed nonce for a key that encrypts only one plaintext.
fn single_use_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Cipher for the blocks of one body.
pub(super) struct BodyCipher(LessSafeKey);

impl BodyCipher {
    /// Encrypts a block in place and returns its tag.
    pub(super) fn encrypt(
        &self,
        block: BlockNumber,
        plaintext: &mut [u8],
    ) -> Result<impl AsRef<[u8]> + use<>, CannotDecrypt> {
        self.0
            .seal_in_place_separate_tag(block.nonce(), Aad::empty(), plaintext)
            .map_err(|_| CannotDecrypt)
    }

    /// Decrypts a block, including its tag, in place and returns the plaintext length.
    pub(super) fn decrypt(
        &self,
        block: BlockNumber,
        bytes: &mut [u8],
    ) -> Result<usize, CannotDecrypt> {
        let plaintext = self.0.open_in_place(block.nonce(), Aad::empty(), bytes);
        plaintext.map(|plaintext| plaintext.len()).map_err(|_| CannotDecrypt)
    }
}

/// Position of a block in its body.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockNumber {
    pub(super) number: u64,
    pub(super) is_last: bool,
}

impl BlockNumber {
    fn nonce(self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[0] = u8::from(self.is_last);
        nonce[NONCE_LEN - 8..].copy_from_slice(&self.number.to_be_bytes());
        Nonce::assume_unique_for_key(nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::{CannotDecrypt, ObjectKey, Salt, WrappingKey};

    /// A failure of this test means that the storage format changed and existing data is
    /// unreadable.
    #[test]
    fn wrapping_matches_test_vector() {
        let wrapping = WrappingKey::new([1; 32]);
        let key = ObjectKey::new(std::array::from_fn(|i| i as u8));

        let wrapped = wrapping.wrap_key(&key, b"subject", Salt::new([7; 16])).unwrap();

        assert_eq!(
            hex::encode(&wrapped),
            "07070707070707070707070707070707c5664930e7b41b255ff3310a98819f6ed144e0f7b0fc5b268b9b2ba6d50fb7baa1379e5bdd1d9646dda302e9f4f1231c"
        );
        assert_eq!(wrapping.unwrap_key(&wrapped, b"subject"), Ok(key.clone()));
        let tag = key.tag(&[3; 16]).unwrap();
        assert_eq!(hex::encode(tag), "0d0577abed8e4131298b5c3fd2fe6afd");
    }

    #[test]
    fn unwrap_requires_same_key_and_subject() {
        let wrapping = WrappingKey::new([1; 32]);
        let wrapped = wrapping.wrap(b"text", b"subject", Salt::new([7; 16])).unwrap();

        assert_eq!(wrapping.unwrap(&wrapped, b"subject").unwrap(), b"text");
        assert_eq!(wrapping.unwrap(&wrapped, b"another"), Err(CannotDecrypt));
        assert_eq!(WrappingKey::new([2; 32]).unwrap(&wrapped, b"subject"), Err(CannotDecrypt));
        for length in 0..wrapped.len() {
            assert_eq!(wrapping.unwrap(&wrapped[..length], b"subject"), Err(CannotDecrypt));
        }
    }

    #[test]
    fn debug_output_is_redacted() {
        let text = format!("{:?} {:?}", ObjectKey::new([65; 32]), WrappingKey::new([65; 32]));

        assert!(!text.contains("65") && !text.contains('A'), "{text}");
    }
}
