//! The row keys of noncurrent versions.

use bytes::Bytes;

use super::row_keys::{push_escaped, unescaped};
pub use quorate_base::types::{InvalidVersionId, VersionId, VersionName};
use quorate_blob::ObjectName;
use quorate_cluster::tables::{RowKey, TableId};

/// Returns the sort key prefix of all versions of a key.
pub(crate) fn versions_of_key(key: &[u8]) -> Bytes {
    let mut sort = versions_prefix(key).to_vec();
    sort.extend_from_slice(&[0, 1]);
    sort.into()
}

/// Returns the sort key prefix of all versions of the keys that start with `prefix`.
pub fn versions_prefix(prefix: &[u8]) -> Bytes {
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
    use super::{VersionName, parse_version_key, version_row_of, versions_of_key};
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
            let name = |(order, salt)| VersionName::new(order, salt);
            let sort = |key: &[u8], name| {
                let (routing, sort) = (bytes::Bytes::new(), bytes::Bytes::copy_from_slice(key));
                version_row_of(&ObjectName { routing, sort }, name).sort
            };

            let (left, right) = (sort(&a, name(one)), sort(&b, name(other)));

            prop_assert_eq!(left.cmp(&right), (&a, name(other)).cmp(&(&b, name(one))));
            prop_assert_eq!(left.starts_with(&versions_of_key(&b)), a == b);
            prop_assert_eq!(parse_version_key(&left), Some((a.into(), name(one))));
        }
    }
}
