//! Encoding of peer messages. Messages are MessagePack maps with named fields, so that releases N
//! and N+1 can interoperate.
//!
//! A new field must have `#[serde(default)]`. Decoders skip unknown fields.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::reader::Reader;

/// Initial buffer capacity. Typical object records and messages fit without reallocation.
const INITIAL_CAPACITY: usize = 512;

/// Error from encoding a value as MessagePack. It indicates a bug in the type, not invalid input.
#[derive(Debug, thiserror::Error)]
#[error("cannot encode {type_name}: {source}")]
pub struct EncodeError {
    /// The Rust type being encoded.
    pub type_name: &'static str,
    /// The error from the serializer.
    #[source]
    pub source: rmp_serde::encode::Error,
}

/// Error from decoding a MessagePack value.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The input is not a valid encoding of the type.
    #[error("cannot decode {type_name} from {length}-byte input: {source}")]
    Malformed {
        /// The expected Rust type.
        type_name: &'static str,
        /// Length of the input, in bytes.
        length: usize,
        /// The error from the deserializer.
        #[source]
        source: rmp_serde::decode::Error,
    },
    /// The input continues after a complete value.
    #[error("unexpected data after {type_name} (trailing bytes: {trailing})")]
    Trailing {
        /// The expected Rust type.
        type_name: &'static str,
        /// Number of trailing bytes.
        trailing: usize,
    },
}

/// Encodes `value` as a MessagePack map with named fields.
///
/// # Errors
/// Returns an error if the type cannot be represented in MessagePack.
pub fn encode_message<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodeError> {
    encode_with_prefix(&[], value)
}

/// Encodes `value` like [`encode_message`], prefixed with `prefix`.
pub(super) fn encode_with_prefix<T: Serialize>(
    prefix: &[u8],
    value: &T,
) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    bytes.extend_from_slice(prefix);
    rmp_serde::encode::write_named(&mut bytes, value)
        .map_err(|source| EncodeError { type_name: std::any::type_name::<T>(), source })?;
    Ok(bytes)
}

/// Decodes exactly one value from `bytes`.
///
/// # Errors
/// Returns [`DecodeError`] if the input is malformed or has trailing bytes.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (type_name, mut reader) = (std::any::type_name::<T>(), Reader::new(bytes));
    match T::deserialize(&mut reader) {
        Ok(value) if reader.rest.is_empty() => Ok(value),
        Ok(_) => Err(DecodeError::Trailing { type_name, trailing: reader.rest.len() }),
        Err(source) => Err(DecodeError::Malformed { type_name, length: bytes.len(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::{DecodeError, decode_message, encode_message};
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        name: String,
        #[serde(default)]
        zone: Option<String>,
    }

    #[test]
    fn adjacent_releases_are_compatible() {
        let old = encode_message(&Old { name: "n1".into() }).unwrap();
        let new = encode_message(&New { name: "n1".into(), zone: Some("a".into()) }).unwrap();

        assert_eq!(decode_message::<New>(&old).unwrap().zone, None);
        assert_eq!(decode_message::<Old>(&new).unwrap().name, "n1");
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        // An integer, an array without its single element, and an invalid marker.
        for trailing in [0, 0x91, 0xc1] {
            let mut bytes = encode_message(&Old { name: "n1".into() }).unwrap();
            bytes.push(trailing);

            let error = decode_message::<Old>(&bytes).unwrap_err();

            assert!(matches!(error, DecodeError::Trailing { trailing: 1, .. }), "{trailing:#x}");
        }
    }
}
