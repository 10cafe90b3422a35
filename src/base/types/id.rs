//! Random 128-bit ids, with a distinct type for each kind of entity.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Error for an id that is not 32 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a valid {kind}: expected 32 hexadecimal digits")]
pub struct ParseIdError {
    /// The expected kind of id, such as "node id".
    pub kind: &'static str,
    /// The rejected input.
    pub text: String,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// Creates an id from its bytes.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(bytes)
            }

            /// Returns the bytes of the id, which sort in the same order as the id.
            #[must_use]
            pub const fn as_bytes(&self) -> &[u8; 16] {
                &self.0
            }

            /// Returns the first eight hexadecimal digits, for display.
            #[must_use]
            pub fn short(&self) -> String {
                hex::encode(&self.0[..4])
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), hex::encode(self.0))
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let mut bytes = [0; 16];
                hex::decode_to_slice(text, &mut bytes).map_err(|_| ParseIdError {
                    kind: $kind,
                    text: text.to_owned(),
                })?;
                Ok(Self(bytes))
            }
        }

        // Ids are hexadecimal in JSON and TOML, and 16 raw bytes on the wire and on disk.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    let text = String::deserialize(deserializer)?;
                    text.parse().map_err(serde::de::Error::custom)
                } else {
                    serde_bytes::ByteArray::<16>::deserialize(deserializer)
                        .map(|bytes| Self(bytes.into_array()))
                }
            }
        }
    };
}

id! {
    /// Id of a node, stored in its identity file. A node with a wiped data directory gets a new id,
    /// unless it rejoins as an existing member and is rebuilt.
    NodeId, "node id"
}
id! {
    /// Id of a cluster, generated when its first layout is written.
    ClusterId, "cluster id"
}
id! {
    /// Id of a data directory. A wiped or replaced disk gets a new id.
    DiskId, "disk id"
}
id! {
    /// Id of a bucket. A bucket that is deleted and recreated gets a new id, so rows of the old
    /// bucket are never mistaken for rows of the new one.
    BucketId, "bucket id"
}
id! {
    /// Id of an extent, which holds up to 64 MiB of immutable data of one object.
    ExtentId, "extent id"
}
id! {
    /// Id of an S3 multipart upload.
    UploadId, "upload id"
}
id! {
    /// Id of a client operation, which stays the same across retries. It lets a coordinator
    /// determine whether a write with an unknown outcome took effect.
    OperationId, "operation id"
}

#[cfg(test)]
mod tests {
    use super::NodeId;
    use crate::codec::{decode_message, encode_message};

    #[test]
    fn id_is_hex_in_json_and_bytes_on_wire() {
        let id = NodeId::from_bytes([0xab; 16]);

        let json = serde_json::to_string(&id).unwrap();
        let wire = encode_message(&id).unwrap();

        assert_eq!(json, format!("\"{}\"", "ab".repeat(16)));
        assert_eq!(serde_json::from_str::<NodeId>(&json).unwrap(), id);
        assert_eq!(wire.len(), 18);
        assert_eq!(decode_message::<NodeId>(&wire).unwrap(), id);
    }

    #[test]
    fn parse_error_contains_input() {
        let error = "xyz".parse::<NodeId>().unwrap_err();

        assert_eq!(
            error.to_string(),
            "'xyz' is not a valid node id: expected 32 hexadecimal digits"
        );
    }
}
