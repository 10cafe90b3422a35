//! Versioned storage formats. Each value starts with a format number, and every older format has an
//! upgrade path.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::message::{DecodeError, EncodeError, decode_message, encode_with_prefix};

/// A type that is stored on disk and must remain readable by all later releases.
///
/// The first two bytes are [`Format::NUMBER`] in little-endian order, followed by a MessagePack map
/// with named fields. Adding a field with `#[serde(default)]` does not change the number. Any other
/// change needs a new number and a case in [`Format::decode_older`]. `tests/formats.rs` checks a
/// fixture for each format.
pub trait Format: Serialize + DeserializeOwned {
    /// Name of the type in error messages.
    const NAME: &'static str;
    /// Format number that this release writes, unless [`Format::number`] overrides it.
    const NUMBER: u16;
    /// Highest format number that this release writes. All numbers from [`Format::NUMBER`] to this
    /// one share a decoder.
    const NEWEST: u16 = Self::NUMBER;

    /// Returns the format number for this value. A type returns a higher number to make older
    /// releases reject a value. That is necessary when a new field changes the meaning of the other
    /// fields.
    fn number(&self) -> u16 {
        Self::NUMBER
    }

    /// Decodes a payload that was written in the older format `number`.
    ///
    /// # Errors
    /// Returns [`FormatError::Unknown`] if this release does not support that format.
    fn decode_older(number: u16, _payload: &[u8]) -> Result<Self, FormatError> {
        Err(FormatError::Unknown { name: Self::NAME, number, newest: Self::NUMBER })
    }
}

/// Error from reading or writing a stored value.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The value is shorter than a format number.
    #[error("stored {name} is too short to contain a format number (length {length})")]
    Short {
        /// The type name, from [`Format::NAME`].
        name: &'static str,
        /// Length of the value, in bytes.
        length: usize,
    },
    /// The value was written by a newer release or by another program.
    #[error(
        "stored {name} has format {number}, but this release supports formats up to {newest}; \
         upgrade this node"
    )]
    Unknown {
        /// The type name, from [`Format::NAME`].
        name: &'static str,
        /// The format number in the value.
        number: u16,
        /// The highest format number that this release supports.
        newest: u16,
    },
    /// The value could not be encoded, which indicates a bug in its type.
    #[error("cannot encode {name} for storage: {reason}")]
    Unwritable {
        /// The type name, from [`Format::NAME`].
        name: &'static str,
        /// The error message from the encoder.
        reason: String,
    },
    /// The value was decoded, but its inline data failed checksum verification.
    #[error("checksum mismatch in the data of a stored {name}")]
    Rotten {
        /// The type name, from [`Format::NAME`].
        name: &'static str,
    },
    /// The payload is corrupt.
    #[error("stored {name} is corrupt: {source}")]
    Damaged {
        /// The type name, from [`Format::NAME`].
        name: &'static str,
        /// The error from the decoder.
        #[source]
        source: DecodeError,
    },
}

/// Encodes `value`, prefixed with its format number.
///
/// # Errors
/// Returns an error if the type cannot be represented in MessagePack.
pub fn encode_format<T: Format>(value: &T) -> Result<Vec<u8>, EncodeError> {
    encode_with_prefix(&value.number().to_le_bytes(), value)
}

/// Returns the payload after the format number of a stored `T`, or `None` if this release does not
/// write that format.
#[must_use]
pub fn payload_of<T: Format>(stored: &[u8]) -> Option<&[u8]> {
    let (number, payload) = stored.split_first_chunk::<2>()?;
    (T::NUMBER..=T::NEWEST).contains(&u16::from_le_bytes(*number)).then_some(payload)
}

/// Decodes a stored value in the current format or an older one.
///
/// # Errors
/// Returns [`FormatError`] if the value is truncated, corrupt or in an unknown format.
pub fn decode_format<T: Format>(bytes: &[u8]) -> Result<T, FormatError> {
    if let Some(payload) = payload_of::<T>(bytes) {
        return decode_message(payload)
            .map_err(|source| FormatError::Damaged { name: T::NAME, source });
    }
    let Some((number, payload)) = bytes.split_first_chunk::<2>() else {
        return Err(FormatError::Short { name: T::NAME, length: bytes.len() });
    };
    let number = u16::from_le_bytes(*number);
    if number > T::NEWEST {
        return Err(FormatError::Unknown { name: T::NAME, number, newest: T::NEWEST });
    }
    T::decode_older(number, payload)
}

#[cfg(test)]
mod tests {
    use super::{Format, FormatError, decode_format, encode_format};
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        count: u64,
    }

    impl Format for Sample {
        const NAME: &'static str = "sample";
        const NUMBER: u16 = 3;
    }

    #[test]
    fn value_round_trips() {
        let bytes = encode_format(&Sample { count: 7 }).unwrap();

        assert_eq!(&bytes[..2], &[3, 0]);
        assert_eq!(decode_format::<Sample>(&bytes).unwrap(), Sample { count: 7 });
    }

    #[test]
    fn newer_format_error_names_type() {
        let mut bytes = encode_format(&Sample { count: 7 }).unwrap();
        bytes[0] = 4;

        let error = decode_format::<Sample>(&bytes).unwrap_err();

        assert!(matches!(error, FormatError::Unknown { number: 4, newest: 3, .. }));
        assert!(error.to_string().contains("sample"));
    }

    #[test]
    fn truncated_value_returns_error() {
        let bytes = encode_format(&Sample { count: 7 }).unwrap();

        for length in 0..bytes.len() {
            assert!(decode_format::<Sample>(&bytes[..length]).is_err());
        }
    }
}
