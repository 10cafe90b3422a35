//! The cluster secret, which all nodes share, and key derivation from it.

use std::fmt;

use ring::{digest, hkdf};

/// Minimum length of a cluster secret, in bytes.
pub const SECRET_BYTES_MIN: usize = 16;

/// Error for a cluster secret that is too short.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster secret is too short (length {length}, minimum {SECRET_BYTES_MIN} bytes); \
     generate one with `openssl rand -hex 32` and configure it on every node"
)]
pub struct WeakSecret {
    /// Length of the rejected secret, in bytes.
    pub length: usize,
}

/// The cluster secret. Any process that knows it can authenticate as a node. It is never printed,
/// not even by `Debug`.
#[derive(Clone)]
pub struct ClusterSecret {
    key: [u8; 32],
}

impl ClusterSecret {
    /// Parses a secret. A string of 64 hexadecimal digits is used directly as the key, and any
    /// other string is passed through HKDF. Surrounding whitespace is trimmed, so a secret file may
    /// end with a newline.
    ///
    /// # Errors
    /// Returns [`WeakSecret`] if the text is shorter than [`SECRET_BYTES_MIN`].
    pub fn parse(text: &str) -> Result<Self, WeakSecret> {
        let text = text.trim();
        if text.len() < SECRET_BYTES_MIN {
            return Err(WeakSecret { length: text.len() });
        }
        let mut key = [0; 32];
        if hex::decode_to_slice(text, &mut key).is_err() {
            key = expand(b"quorate cluster secret", text.as_bytes(), "key");
        }
        Ok(Self { key })
    }

    /// Derives the key for the purpose named by `label`. All nodes derive the same key. A derived
    /// key reveals nothing about the secret or about other derived keys.
    #[must_use]
    pub fn derive(&self, label: &str) -> [u8; 32] {
        expand(b"quorate derived key", &self.key, label)
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(redacted)")
    }
}

/// Derives one block with HKDF-SHA256 (RFC 5869).
fn expand(salt: &[u8], secret: &[u8], label: &str) -> [u8; 32] {
    let pseudorandom = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
    let info = [label.as_bytes()];
    let mut key = [0; 32];
    let filled =
        pseudorandom.expand(&info, hkdf::HKDF_SHA256).and_then(|output| output.fill(&mut key));
    // One block is always within HKDF's limit of 255 blocks.
    assert!(
        filled.is_ok() && key.len() == digest::SHA256_OUTPUT_LEN,
        "HKDF failed to derive a single block"
    );
    key
}

#[cfg(test)]
mod tests {
    use super::{ClusterSecret, WeakSecret};

    #[test]
    fn debug_output_is_redacted() {
        let secret = ClusterSecret::parse("correct horse battery staple").unwrap();

        assert_eq!(format!("{secret:?}"), "ClusterSecret(redacted)");
    }

    #[test]
    fn short_secret_is_rejected() {
        let error = ClusterSecret::parse(" hunter2\n").unwrap_err();

        assert_eq!(error, WeakSecret { length: 7 });
    }

    #[test]
    fn keys_depend_on_label_and_secret_but_not_trailing_newline() {
        let digits = "0123456789abcdef".repeat(4);
        let first = ClusterSecret::parse(&digits).unwrap();
        let again = ClusterSecret::parse(&format!("{digits}\n")).unwrap();
        let other = ClusterSecret::parse(&"fedcba9876543210".repeat(4)).unwrap();

        assert_eq!(first.derive("a"), again.derive("a"));
        assert_ne!(first.derive("a"), first.derive("b"));
        assert_ne!(first.derive("a"), other.derive("a"));
    }
}
