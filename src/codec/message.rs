//! Messages between nodes: named MessagePack maps, so that releases N and N+1 can talk.
//!
//! A field added later carries `#[serde(default)]`; a field unknown to the reader is skipped.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::encoded::behind_first;

/// Heads and the messages about them are shorter, so their buffers need not grow.
const USUAL_BYTES_MAX: usize = 512;

/// A value could not be written as MessagePack: a bug in the type, never in the input.
#[derive(Debug, thiserror::Error)]
#[error("cannot encode {type_name}: {source}")]
pub struct EncodeError {
    /// The Rust type that was to be encoded.
    pub type_name: &'static str,
    /// What the serializer said.
    #[source]
    pub source: rmp_serde::encode::Error,
}

/// Bytes that are not a value of the wanted type.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not MessagePack of this type.
    #[error("cannot decode {type_name} from {length} bytes: {source}")]
    Malformed {
        /// The Rust type that was expected.
        type_name: &'static str,
        /// How many bytes there were.
        length: usize,
        /// What the deserializer said.
        #[source]
        source: rmp_serde::decode::Error,
    },
    /// A value was decoded, and bytes were left over.
    #[error("{trailing} bytes follow a complete {type_name}")]
    Trailing {
        /// The Rust type that was expected.
        type_name: &'static str,
        /// How many bytes were left.
        trailing: usize,
    },
}

/// Encodes `value` as a named MessagePack map.
///
/// # Errors
/// Only if the type cannot be represented.
pub fn encode_message<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodeError> {
    encode_behind(&[], value)
}

/// As [`encode_message`], with `front` before it.
pub(super) fn encode_behind<T: Serialize>(front: &[u8], value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES_MAX);
    bytes.extend_from_slice(front);
    rmp_serde::encode::write_named(&mut bytes, value)
        .map_err(|source| EncodeError { type_name: std::any::type_name::<T>(), source })?;
    Ok(bytes)
}

/// Decodes exactly one value from `bytes`.
///
/// # Errors
/// [`DecodeError`] if the bytes are malformed or longer than the value.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    // Read in place: rmp-serde's reader of streams copies every string, names of fields too.
    let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
    let value = T::deserialize(&mut reader).map_err(|source| DecodeError::Malformed {
        type_name: std::any::type_name::<T>(),
        length: bytes.len(),
        source,
    })?;
    // rmp-serde accepts trailing bytes in silence. Only at the end does no next value begin.
    match u8::deserialize(&mut reader) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(value),
        _ => Err(DecodeError::Trailing {
            type_name: std::any::type_name::<T>(),
            trailing: behind_first(bytes).map_or(0, <[u8]>::len),
        }),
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
    fn releases_side_by_side_understand_each_other() {
        let old = encode_message(&Old { name: "n1".into() }).unwrap();
        let new = encode_message(&New { name: "n1".into(), zone: Some("a".into()) }).unwrap();

        assert_eq!(decode_message::<New>(&old).unwrap().zone, None);
        assert_eq!(decode_message::<Old>(&new).unwrap().name, "n1");
    }

    #[test]
    fn trailing_bytes_are_refused() {
        // A number, a list that lacks its one element, and a byte that begins nothing.
        for trailing in [0, 0x91, 0xc1] {
            let mut bytes = encode_message(&Old { name: "n1".into() }).unwrap();
            bytes.push(trailing);

            let error = decode_message::<Old>(&bytes).unwrap_err();

            assert!(matches!(error, DecodeError::Trailing { trailing: 1, .. }), "{trailing:#x}");
        }
    }
}
