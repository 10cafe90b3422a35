//! Encryption of stored secrets with AES-256-GCM, using a key derived from the cluster secret.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};

use quorate_base::env::Entropy;

/// Cipher for the secrets of credentials. During a rotation, it holds the keys of two cluster
/// secrets.
pub struct SecretBox {
    current: DerivedKey,
    previous: Option<DerivedKey>,
}

/// One of the two cluster secrets of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecretRole {
    /// `cluster.secret`.
    Current,
    /// `cluster.previous_secret`.
    Previous,
}

struct DerivedKey {
    key: LessSafeKey,
    /// The secret from which the key of each session token is derived.
    root: Prk,
    /// Fingerprint that identifies the cluster secret to operators without revealing it.
    fingerprint: String,
}

/// Error for a secret that cannot be decrypted, because it was encrypted with another cluster
/// secret or is corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt a stored secret: it was encrypted with a different cluster secret")]
pub struct SecretDecryptionError;

impl SecretBox {
    /// Creates a cipher whose key is derived from `cluster_secret`.
    ///
    /// # Errors
    /// Key derivation is fallible in the library's API, but cannot fail for the fixed lengths used
    /// here.
    pub fn new(cluster_secret: &[u8]) -> Result<Self, SecretDecryptionError> {
        Ok(Self { current: DerivedKey::derive(cluster_secret)?, previous: None })
    }

    /// Adds the ability to decrypt secrets that were encrypted with `previous_secret`.
    ///
    /// # Errors
    /// See [`SecretBox::new`].
    pub fn with_previous(self, previous_secret: &[u8]) -> Result<Self, SecretDecryptionError> {
        Ok(Self { previous: Some(DerivedKey::derive(previous_secret)?), ..self })
    }

    fn key(&self, role: SecretRole) -> Option<&DerivedKey> {
        match role {
            SecretRole::Current => Some(&self.current),
            SecretRole::Previous => self.previous.as_ref(),
        }
    }

    /// Returns the fingerprint of the current or previous secret, if that secret is configured.
    pub(super) fn fingerprint(&self, role: SecretRole) -> Option<String> {
        self.key(role).map(|key| key.fingerprint.clone())
    }

    /// Returns the cluster secret that decrypts `sealed`, if either does.
    pub(super) fn role_of(&self, id: &str, sealed: &[u8]) -> Option<SecretRole> {
        let decrypts =
            |role: &SecretRole| self.key(*role).is_some_and(|key| key.open(id, sealed).is_ok());
        [SecretRole::Current, SecretRole::Previous].into_iter().find(decrypts)
    }

    /// Encrypts `secret` for the credential `id` with the current cluster secret. The result starts
    /// with a random nonce.
    ///
    /// # Errors
    /// Returns an error only if the secret exceeds the cipher's limit of 64 GiB.
    pub fn seal(
        &self,
        id: &str,
        secret: &str,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>, SecretDecryptionError> {
        self.encrypt_with(SecretRole::Current, id, secret, entropy)
    }

    /// Works like [`SecretBox::seal`], but uses the cluster secret that `role` selects.
    pub(super) fn encrypt_with(
        &self,
        role: SecretRole,
        id: &str,
        secret: &str,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>, SecretDecryptionError> {
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&entropy.next_id()[..NONCE_LEN]);
        let mut sealed = secret.as_bytes().to_vec();
        self.key(role)
            .ok_or(SecretDecryptionError)?
            .key
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(id.as_bytes()),
                &mut sealed,
            )
            .map_err(|_| SecretDecryptionError)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Decrypts the output of [`SecretBox::seal`] for the same `id`.
    ///
    /// # Errors
    /// Returns [`SecretDecryptionError`] if the key or the ID is wrong, or if the ciphertext was
    /// modified.
    pub fn open(&self, id: &str, sealed: &[u8]) -> Result<String, SecretDecryptionError> {
        let previous =
            |error: SecretDecryptionError| self.previous.as_ref().ok_or(error)?.open(id, sealed);
        self.current.open(id, sealed).or_else(previous)
    }
}

/// The length of the random value that selects the key of a session token.
const TOKEN_SALT_BYTES: usize = 16;

/// Session tokens. Clients decide how many tokens are issued, which is too many for random nonces
/// under one key. Each token therefore has its own key, and the nonce is constant.
impl SecretBox {
    /// Encrypts the token of the session with the access key `id`. The result starts with its salt.
    pub(super) fn seal_token(
        &self,
        role: SecretRole,
        id: &str,
        plaintext: &[u8],
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>, SecretDecryptionError> {
        let (salt, mut sealed) = (entropy.next_id(), plaintext.to_vec());
        let key = self.key(role).ok_or(SecretDecryptionError)?.token_key(&salt)?;
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        key.seal_in_place_append_tag(nonce, Aad::from(id.as_bytes()), &mut sealed)
            .map_err(|_| SecretDecryptionError)?;
        Ok([&salt[..], &sealed].concat())
    }

    /// Decrypts the output of [`SecretBox::seal_token`] with either cluster secret.
    pub(super) fn open_token(
        &self,
        id: &str,
        token: &[u8],
    ) -> Result<Vec<u8>, SecretDecryptionError> {
        let (salt, sealed) = token.split_first_chunk().ok_or(SecretDecryptionError)?;
        let open = |secret: &DerivedKey| {
            let (nonce, mut bytes) =
                (Nonce::assume_unique_for_key([0; NONCE_LEN]), sealed.to_vec());
            let key = secret.token_key(salt).ok()?;
            key.open_in_place(nonce, Aad::from(id.as_bytes()), &mut bytes)
                .ok()
                .map(|it| it.to_vec())
        };
        std::iter::once(&self.current)
            .chain(&self.previous)
            .find_map(open)
            .ok_or(SecretDecryptionError)
    }
}

impl DerivedKey {
    fn token_key(
        &self,
        salt: &[u8; TOKEN_SALT_BYTES],
    ) -> Result<LessSafeKey, SecretDecryptionError> {
        let info: [&[u8]; 2] = [b"session token v1", salt];
        let material = self.root.expand(&info, &AES_256_GCM).map_err(|_| SecretDecryptionError)?;
        Ok(LessSafeKey::new(UnboundKey::from(material)))
    }

    fn derive(cluster_secret: &[u8]) -> Result<Self, SecretDecryptionError> {
        let extracted = Salt::new(HKDF_SHA256, b"quorate").extract(cluster_secret);
        let material = extracted
            .expand(&[b"credential secrets v1"], &AES_256_GCM)
            .map_err(|_| SecretDecryptionError)?;
        let key = LessSafeKey::new(UnboundKey::from(material));
        let mut digest = [0; 32];
        let filled =
            extracted.expand(&[b"fingerprint"], HKDF_SHA256).and_then(|it| it.fill(&mut digest));
        filled.map_err(|_| SecretDecryptionError)?;
        Ok(Self { key, root: extracted, fingerprint: hex::encode(&digest[..6]) })
    }

    fn open(&self, id: &str, sealed: &[u8]) -> Result<String, SecretDecryptionError> {
        let (nonce, sealed) =
            sealed.split_first_chunk::<NONCE_LEN>().ok_or(SecretDecryptionError)?;
        let mut bytes = sealed.to_vec();
        let plaintext = self
            .key
            .open_in_place(
                Nonce::assume_unique_for_key(*nonce),
                Aad::from(id.as_bytes()),
                &mut bytes,
            )
            .map_err(|_| SecretDecryptionError)?;
        String::from_utf8(plaintext.to_vec()).map_err(|_| SecretDecryptionError)
    }
}

#[cfg(test)]
mod tests {
    use super::SecretBox;
    use quorate_base::env::OsEntropy;

    #[test]
    fn decryption_requires_the_same_cluster_secret_and_id() {
        let ours = SecretBox::new(b"one secret").unwrap();
        let theirs = SecretBox::new(b"another secret").unwrap();

        let sealed = ours.seal("QK1", "hush", &OsEntropy::new()).unwrap();

        assert_eq!(ours.open("QK1", &sealed).as_deref(), Ok("hush"));
        assert!(ours.open("QK2", &sealed).is_err());
        assert!(theirs.open("QK1", &sealed).is_err());
        assert!(ours.open("QK1", &sealed[..5]).is_err());
    }
}
