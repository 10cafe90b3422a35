//! Client-supplied keys of objects and values.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};

/// Maximum length of a key in bytes, as in the S3 API.
pub const KEY_BYTES_MAX: usize = 1024;

/// A key of 1 to 1,024 bytes of UTF-8. Any character is allowed, and `a/b` can coexist with
/// `a/b/c`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Key(Bytes);

/// Error from validating a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The key is empty.
    #[error("a key must not be empty")]
    Empty,
    /// The key is longer than [`KEY_BYTES_MAX`].
    #[error("the key is {length} bytes long, but the maximum is {KEY_BYTES_MAX}")]
    TooLong {
        /// Length of the key, in bytes.
        length: usize,
    },
    /// The key is not valid UTF-8, which the S3 API requires.
    #[error("the key is not valid UTF-8")]
    NotUtf8,
}

impl Key {
    /// Validates `bytes` as a key.
    ///
    /// # Errors
    /// Returns [`InvalidKey`] if the key is empty, too long, or not valid UTF-8.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, InvalidKey> {
        let bytes = bytes.into();
        if bytes.is_empty() {
            return Err(InvalidKey::Empty);
        }
        if bytes.len() > KEY_BYTES_MAX {
            return Err(InvalidKey::TooLong { length: bytes.len() });
        }
        if std::str::from_utf8(&bytes).is_err() {
            return Err(InvalidKey::NotUtf8);
        }
        Ok(Self(bytes))
    }

    /// Returns the bytes of the key. Listings are sorted by these bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the key as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        // `new` is the only constructor, and it validates UTF-8.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns the bytes of the key without copying them.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Bytes::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?})", self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::{InvalidKey, Key};

    #[test]
    fn the_longest_legal_key_is_1024_bytes() {
        assert!(Key::new(vec![b'a'; 1024]).is_ok());
        assert_eq!(Key::new(vec![b'a'; 1025]), Err(InvalidKey::TooLong { length: 1025 }));
        assert_eq!(Key::new(Vec::new()), Err(InvalidKey::Empty));
        assert_eq!(Key::new(vec![0xff]), Err(InvalidKey::NotUtf8));
    }
}
