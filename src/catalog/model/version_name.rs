//! Version names, version IDs, and the row keys of noncurrent versions.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::row_keys::{push_escaped, unescaped};
use quorate_blob::ObjectName;
use quorate_cluster::tables::{RowKey, TableId};

/// The unique internal name of a version. A greater name denotes a newer version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionName {
    /// The position among the key's versions.
    #[serde(rename = "o")]
    pub(crate) order: u64,
    /// A random number chosen by the writer.
    #[serde(rename = "s")]
    pub(crate) salt: u64,
}

impl VersionName {
    /// The name of the object that existed before versioning was enabled.
    pub(crate) const FIRST: Self = Self { order: 0, salt: 0 };

    /// Encodes the name as 16 bytes that sort in listing order, newest first.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (!((u128::from(self.order) << 64) | u128::from(self.salt))).to_be_bytes()
    }

    /// Decodes the result of [`VersionName::to_bytes`].
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = !u128::from_be_bytes(bytes);
        // The casts select the two halves of the 128-bit number.
        Self { order: (both >> 64) as u64, salt: both as u64 }
    }

    /// Returns a lower bound on the HLC time at which the version was written.
    pub(crate) const fn not_before(self) -> u64 {
        self.order
    }
}

/// The version ID that clients use (`x-amz-version-id`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionId {
    /// The `null` version, written while versioning was disabled or suspended. A key has at most
    /// one.
    Null,
    /// A version written while versioning was enabled.
    Named(VersionName),
}

/// The error for a string that is not a valid version ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{given}' is not a valid version ID")]
pub struct InvalidVersionId {
    /// The invalid string.
    pub given: String,
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Named(VersionName { order, salt }) => write!(f, "{order:016x}{salt:016x}"),
        }
    }
}

impl FromStr for VersionId {
    type Err = InvalidVersionId;

    fn from_str(text: &str) -> Result<Self, InvalidVersionId> {
        if text == "null" {
            return Ok(Self::Null);
        }
        let invalid = || InvalidVersionId { given: text.to_owned() };
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if text.len() != 32 || !text.bytes().all(is_digit) {
            return Err(invalid());
        }
        let both = u128::from_str_radix(text, 16).map_err(|_| invalid())?;
        Ok(Self::Named(VersionName::from_bytes((!both).to_be_bytes())))
    }
}

/// Returns the sort key prefix of all versions of a key.
pub(crate) fn versions_of_key(key: &[u8]) -> Bytes {
    let mut sort = versions_prefix(key).to_vec();
    sort.extend_from_slice(&[0, 1]);
    sort.into()
}

/// Returns the sort key prefix of all versions of the keys that start with `prefix`.
pub(crate) fn versions_prefix(prefix: &[u8]) -> Bytes {
    let mut sort = Vec::with_capacity(prefix.len() + 18);
    push_escaped(&mut sort, prefix);
    sort.into()
}

/// Returns the row key of a noncurrent version. It has the same routing key as its object.
pub fn version_row_of(object: &ObjectName, name: VersionName) -> RowKey {
    let sort = [&versions_of_key(&object.sort)[..], &name.to_bytes()].concat().into();
    RowKey { table: TableId::Versions, routing: object.routing.clone(), sort }
}

/// Extracts the object key and the version name from a sort key.
pub fn parse_version_key(sort: &[u8]) -> Option<(Bytes, VersionName)> {
    let (rest, name) = sort.split_last_chunk::<16>()?;
    let escaped = rest.strip_suffix(&[0, 1])?;
    Some((unescaped(escaped).into(), VersionName::from_bytes(*name)))
}

#[cfg(test)]
mod tests {
    use super::{VersionId, VersionName, parse_version_key, version_row_of, versions_of_key};
    use proptest::prelude::*;
    use quorate_blob::ObjectName;

    fn keys() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![Just(0_u8), Just(1), Just(b'a'), Just(b'/'), Just(0xff)];
        prop::collection::vec(byte, 1..4)
    }

    proptest! {
        #[test]
        fn versions_sort_by_key_and_then_newest_first(
            a in keys(), b in keys(), one in (0_u64..3, 0_u64..3), other in (0_u64..3, 0_u64..3),
        ) {
            let name = |(order, salt)| VersionName { order, salt };
            let sort = |key: &[u8], name| {
                let (routing, sort) = (bytes::Bytes::new(), bytes::Bytes::copy_from_slice(key));
                version_row_of(&ObjectName { routing, sort }, name).sort
            };

            let (left, right) = (sort(&a, name(one)), sort(&b, name(other)));

            prop_assert_eq!(left.cmp(&right), (&a, name(other)).cmp(&(&b, name(one))));
            prop_assert_eq!(left.starts_with(&versions_of_key(&b)), a == b);
            prop_assert_eq!(parse_version_key(&left), Some((a.into(), name(one))));
        }

        #[test]
        fn version_id_round_trips(order: u64, salt: u64) {
            let id = VersionId::Named(VersionName { order, salt });

            prop_assert_eq!(id.to_string().parse::<VersionId>(), Ok(id));
        }

        #[test]
        fn only_canonical_version_ids_parse(text in "[0-9a-fA-F+-]{30,34}|.{0,8}") {
            if let Ok(id) = text.parse::<VersionId>() {
                prop_assert_eq!(id.to_string(), text);
            }
        }
    }
}
