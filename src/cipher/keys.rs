//! Keys of objects, and the keys under which these are wrapped.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{self, HKDF_SHA256, KeyType};
use serde::{Deserialize, Serialize};

/// Bytes of a salt.
pub const SALT_BYTES: usize = 16;
/// Bytes of a key.
const KEY_BYTES: usize = 32;

/// By how many bytes what is wrapped is longer than its text.
pub const WRAPPING_BYTES: u32 = (SALT_BYTES + super::blocks::TAG_BYTES) as u32;

/// What a key is derived for: keys for one purpose tell nothing of those for another.
const FOR_WRAPPING: &[u8] = b"quorate wrapping 1";
const FOR_A_BODY: &[u8] = b"quorate body 1";
const FOR_A_TAG: &[u8] = b"quorate tag 1";
const FOR_A_CONTEXT: &[u8] = b"quorate context 1";
const FOR_AN_UPLOAD: &[u8] = b"quorate upload 1";

/// Bytes that do not decrypt: under another key, or because they are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bytes do not decrypt: the key is another, or they are damaged")]
pub struct CannotDecrypt;

/// Random bits from which the key of one body, or of one wrapped text, is derived.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Salt(#[serde(with = "serde_bytes")] [u8; SALT_BYTES]);

impl Salt {
    /// A salt of these bytes, which must be random and never used again.
    #[must_use]
    pub const fn new(random: [u8; SALT_BYTES]) -> Self {
        Self(random)
    }

    /// The salt with which [`WrappingKey::wrap`] produced `wrapped`. Wrapping the same plaintext under another key may
    /// reuse it: no derived key then encrypts two plaintexts, and all replicas compute the same bytes.
    ///
    /// # Errors
    /// [`CannotDecrypt`] if `wrapped` is too short.
    pub fn of_wrapped(wrapped: &[u8]) -> Result<Self, CannotDecrypt> {
        wrapped.first_chunk().copied().map(Self).ok_or(CannotDecrypt)
    }
}

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A length that HKDF is to give.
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

/// The key of one object, drawn for it.
#[derive(Clone, PartialEq, Eq)]
pub struct ObjectKey([u8; KEY_BYTES]);

impl ObjectKey {
    /// A key of these random bytes.
    #[must_use]
    pub const fn new(random: [u8; KEY_BYTES]) -> Self {
        Self(random)
    }

    /// The cipher of the body that has this salt.
    pub(super) fn body(&self, salt: Salt) -> Result<BodyCipher, CannotDecrypt> {
        cipher(&self.0, salt, FOR_A_BODY).map(BodyCipher)
    }

    /// What stands for the MD5 of a body where that must not be told: nobody without the key can compute it. A part
    /// that is sent twice has the same both times.
    ///
    /// # Errors
    /// Never for the fixed lengths used here; the library's signature allows it.
    pub fn tag(&self, md5: &[u8; 16]) -> Result<[u8; 16], CannotDecrypt> {
        let mut tag = [0; 16];
        derive(&self.0, Salt([0; SALT_BYTES]), &[FOR_A_TAG, md5], Length(tag.len()), &mut tag)?;
        Ok(tag)
    }

    /// Computes the MAC that binds an encryption context to this key.
    ///
    /// # Errors
    /// As [`ObjectKey::tag`].
    pub fn context_mac(&self, context: &[u8]) -> Result<[u8; 16], CannotDecrypt> {
        let mut mac = [0; 16];
        let purpose = [FOR_A_CONTEXT, context];
        derive(&self.0, Salt([0; SALT_BYTES]), &purpose, Length(mac.len()), &mut mac)?;
        Ok(mac)
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey(..)")
    }
}

/// A key under which others are wrapped.
#[derive(Clone, PartialEq, Eq)]
pub struct WrappingKey([u8; KEY_BYTES]);

impl fmt::Debug for WrappingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrappingKey(..)")
    }
}

impl WrappingKey {
    /// A key of these bytes, which must be as good as random.
    #[must_use]
    pub const fn new(secret: [u8; KEY_BYTES]) -> Self {
        Self(secret)
    }

    /// Encrypts a short text. It decrypts only for the same `subject`: what is wrapped for one object is worth
    /// nothing beside another.
    ///
    /// # Errors
    /// Only if the text is longer than the cipher allows (64 GiB).
    pub fn wrap(&self, text: &[u8], subject: &[u8], salt: Salt) -> Result<Vec<u8>, CannotDecrypt> {
        let mut wrapped = Vec::with_capacity(text.len() + super::blocks::TAG_BYTES);
        wrapped.extend_from_slice(text);
        cipher(&self.0, salt, FOR_WRAPPING)?
            .seal_in_place_append_tag(only_nonce(), Aad::from(subject), &mut wrapped)
            .map_err(|_| CannotDecrypt)?;
        Ok([&salt.0[..], &wrapped].concat())
    }

    /// The text that [`WrappingKey::wrap`] made this of.
    ///
    /// # Errors
    /// [`CannotDecrypt`] if the key, the subject or the bytes are others.
    pub fn unwrap(&self, wrapped: &[u8], subject: &[u8]) -> Result<Vec<u8>, CannotDecrypt> {
        let (salt, wrapped) = wrapped.split_first_chunk::<SALT_BYTES>().ok_or(CannotDecrypt)?;
        let mut text = wrapped.to_vec();
        let length = cipher(&self.0, Salt(*salt), FOR_WRAPPING)?
            .open_in_place(only_nonce(), Aad::from(subject), &mut text)
            .map_err(|_| CannotDecrypt)?
            .len();
        text.truncate(length);
        Ok(text)
    }

    /// Derives an object key from a seed. Nodes that use the same seed and subject get the same key.
    ///
    /// # Errors
    /// As [`ObjectKey::tag`].
    pub fn derive_key(&self, seed: Salt, subject: &[u8]) -> Result<ObjectKey, CannotDecrypt> {
        let mut key = [0; KEY_BYTES];
        derive(&self.0, seed, &[FOR_AN_UPLOAD, subject], Length(KEY_BYTES), &mut key)?;
        Ok(ObjectKey(key))
    }

    /// Wraps the key of an object.
    ///
    /// # Errors
    /// As [`WrappingKey::wrap`].
    pub fn wrap_key(
        &self,
        key: &ObjectKey,
        subject: &[u8],
        salt: Salt,
    ) -> Result<Vec<u8>, CannotDecrypt> {
        self.wrap(&key.0, subject, salt)
    }

    /// The key of an object that was wrapped.
    ///
    /// # Errors
    /// As [`WrappingKey::unwrap`].
    pub fn unwrap_key(&self, wrapped: &[u8], subject: &[u8]) -> Result<ObjectKey, CannotDecrypt> {
        let key = self.unwrap(wrapped, subject)?;
        key.try_into().map(ObjectKey).map_err(|_| CannotDecrypt)
    }
}

/// The nonce of a key that encrypts one text only.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Encrypts and decrypts the blocks of one body.
pub(super) struct BodyCipher(LessSafeKey);

impl BodyCipher {
    /// Encrypts a block where it is, and gives its tag.
    pub(super) fn encrypt(
        &self,
        block: BlockNumber,
        text: &mut [u8],
    ) -> Result<impl AsRef<[u8]> + use<>, CannotDecrypt> {
        self.0
            .seal_in_place_separate_tag(block.nonce(), Aad::empty(), text)
            .map_err(|_| CannotDecrypt)
    }

    /// Decrypts a block with its tag where it is, and gives the length of its text.
    pub(super) fn decrypt(
        &self,
        block: BlockNumber,
        bytes: &mut [u8],
    ) -> Result<usize, CannotDecrypt> {
        let text = self.0.open_in_place(block.nonce(), Aad::empty(), bytes);
        text.map(|text| text.len()).map_err(|_| CannotDecrypt)
    }
}

/// The place of a block in its body.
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

    /// A failure here is a change of a stored format: what was stored before could not be read.
    #[test]
    fn keys_are_wrapped_as_their_vector_says() {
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
    fn what_is_wrapped_opens_under_its_key_and_for_its_subject_only() {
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
    fn keys_show_nothing_of_themselves() {
        let text = format!("{:?} {:?}", ObjectKey::new([65; 32]), WrappingKey::new([65; 32]));

        assert!(!text.contains("65") && !text.contains('A'), "{text}");
    }
}
