//! Row keys of objects, KV keys, uploads and parts, and the encoding that determines their sort
//! order.

use bytes::Bytes;

use quorate_base::types::{Key, UploadId};
use quorate_blob::ObjectName;
use quorate_cluster::tables::{RowKey, TableId};
use quorate_registry::{BucketRecord, routing_of};

/// The first byte of an upload's sort key. A part's sort key starts with [`PART_PREFIX`].
const UPLOAD_PREFIX: u8 = 0;
pub(crate) const PART_PREFIX: u8 = 1;

/// Returns the row key of an object record.
pub fn object_row(bucket: &BucketRecord, key: &Key) -> RowKey {
    RowKey { table: TableId::Objects, routing: routing_of(bucket, key), sort: key.to_bytes() }
}

/// Returns the name of the object whose record has this row key.
pub(crate) fn object_name(row: &RowKey) -> ObjectName {
    ObjectName { routing: row.routing.clone(), sort: row.sort.clone() }
}

/// Returns the row key of the named object's record.
pub fn object_row_of(object: &ObjectName) -> RowKey {
    let (routing, sort) = (object.routing.clone(), object.sort.clone());
    RowKey { table: TableId::Objects, routing, sort }
}

/// Returns the row key of a KV key with siblings.
pub fn kv_row(bucket: &BucketRecord, key: &Key) -> RowKey {
    RowKey { table: TableId::Kv, routing: routing_of(bucket, key), sort: key.to_bytes() }
}

/// Returns the row key of a KV register.
pub fn register_row(bucket: &BucketRecord, key: &Key) -> RowKey {
    RowKey { table: TableId::Registers, routing: routing_of(bucket, key), sort: key.to_bytes() }
}

/// Appends `key` with its zero bytes escaped. The encoding preserves order and makes the end of the
/// key unambiguous.
pub(crate) fn push_escaped(sort: &mut Vec<u8>, key: &[u8]) {
    for &byte in key {
        sort.push(byte);
        if byte == 0 {
            sort.push(0xff);
        }
    }
}

/// Returns the sort key prefix of all uploads whose object keys start with `prefix`.
pub(crate) fn uploads_prefix(prefix: &[u8]) -> Bytes {
    let mut sort = vec![UPLOAD_PREFIX];
    push_escaped(&mut sort, prefix);
    sort.into()
}

fn upload_sort(kind: u8, key: &[u8], upload: UploadId) -> Vec<u8> {
    let mut sort = vec![kind];
    push_escaped(&mut sort, key);
    sort.extend_from_slice(&[0, 1]);
    sort.extend_from_slice(upload.as_bytes());
    sort
}

/// Returns the row key of an upload. It has the same routing key as its object.
pub fn upload_row(bucket: &BucketRecord, key: &Key, upload: UploadId) -> RowKey {
    RowKey {
        table: TableId::Uploads,
        routing: routing_of(bucket, key),
        sort: upload_sort(UPLOAD_PREFIX, key.as_bytes(), upload).into(),
    }
}

/// Returns the sort key prefix of an upload's parts.
pub(crate) fn parts_prefix(key: &Key, upload: UploadId) -> Bytes {
    upload_sort(PART_PREFIX, key.as_bytes(), upload).into()
}

/// Returns the row key of a part.
pub(crate) fn part_row(bucket: &BucketRecord, key: &Key, upload: UploadId, part: u16) -> RowKey {
    let mut sort = upload_sort(PART_PREFIX, key.as_bytes(), upload);
    sort.extend_from_slice(&part.to_be_bytes());
    RowKey { table: TableId::Uploads, routing: routing_of(bucket, key), sort: sort.into() }
}

/// Extracts the part number from a part's sort key.
pub(crate) fn part_number(sort: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(*sort.last_chunk::<2>()?))
}

/// Returns the first sort key after a part.
pub(crate) fn after_part(key: &Key, upload: UploadId, part: u16) -> Bytes {
    let mut sort = upload_sort(PART_PREFIX, key.as_bytes(), upload);
    sort.extend_from_slice(&part.to_be_bytes());
    sort.push(0);
    sort.into()
}

/// Returns the sort key prefixes of the uploads of `key` and of their parts, in that order.
pub fn uploads_of_key(key: &[u8]) -> [Bytes; 2] {
    [UPLOAD_PREFIX, PART_PREFIX].map(|kind| {
        let mut sort = vec![kind];
        push_escaped(&mut sort, key);
        sort.extend_from_slice(&[0, 1]);
        sort.into()
    })
}

/// Extracts the object key and upload ID from the sort key of an upload or a part.
pub fn parse_upload_or_part_key(sort: &[u8]) -> Option<(Bytes, UploadId)> {
    let without_part_number = match *sort.first()? {
        UPLOAD_PREFIX => sort,
        PART_PREFIX => sort.split_last_chunk::<2>()?.0,
        _ => return None,
    };
    let (rest, upload) = without_part_number.split_last_chunk::<16>()?;
    let escaped = rest.get(1..)?.strip_suffix(&[0, 1])?;
    Some((unescaped(escaped).into(), UploadId::from_bytes(*upload)))
}

/// Extracts the object key and upload ID from the sort key of an upload.
pub fn parse_upload_key(sort: &[u8]) -> Option<(Key, UploadId)> {
    let (rest, upload) = sort.split_last_chunk::<16>()?;
    let escaped = rest.strip_prefix(&[UPLOAD_PREFIX])?.strip_suffix(&[0, 1])?;
    Some((Key::new(unescaped(escaped)).ok()?, UploadId::from_bytes(*upload)))
}

pub(crate) fn unescaped(escaped: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(&byte) = bytes.next() {
        key.push(byte);
        if byte == 0 {
            bytes.next();
        }
    }
    key
}

/// Returns the first sort key after `upload`, or after all uploads of `key` if `upload` is `None`.
pub(crate) fn after_upload(key: &[u8], upload: Option<UploadId>) -> Bytes {
    let mut sort = match upload {
        Some(upload) => upload_sort(UPLOAD_PREFIX, key, upload),
        None => {
            let mut sort = vec![UPLOAD_PREFIX];
            push_escaped(&mut sort, key);
            sort.extend_from_slice(&[0, 2]);
            return sort.into();
        }
    };
    sort.push(0);
    sort.into()
}

#[cfg(test)]
mod tests {
    use super::{
        after_upload, parse_upload_key, parse_upload_or_part_key, part_row, upload_row,
        upload_sort, uploads_of_key, uploads_prefix,
    };
    use proptest::prelude::*;
    use quorate_base::types::{Key, UploadId};
    use quorate_cluster::tables::Level;
    use quorate_registry::BucketRecord;

    fn key_strings() -> impl Strategy<Value = String> {
        prop::collection::vec(prop_oneof![Just('\0'), Just('a'), Just('b'), Just('/')], 1..5)
            .prop_map(|chars| chars.into_iter().collect())
    }

    proptest! {
        #[test]
        fn uploads_sort_by_key_then_by_id(a in key_strings(), b in key_strings(), x in 0u8..3, y in 0u8..3) {
            let (first, second) = (UploadId::from_bytes([x; 16]), UploadId::from_bytes([y; 16]));

            let left = upload_sort(0, a.as_bytes(), first);
            let right = upload_sort(0, b.as_bytes(), second);

            prop_assert_eq!(left.cmp(&right), (a.as_bytes(), first).cmp(&(b.as_bytes(), second)));
        }

        #[test]
        fn upload_row_key_round_trips(a in key_strings(), prefix in 0usize..4) {
            let key = Key::new(a.clone().into_bytes()).unwrap();
            let upload = UploadId::from_bytes([7; 16]);

            let row = upload_row(&BucketRecord::example(Level::Quorum), &key, upload);

            prop_assert_eq!(parse_upload_key(&row.sort), Some((key.clone(), upload)));
            let part = part_row(&BucketRecord::example(Level::Quorum), &key, upload, 256);
            for (row, prefix) in [row.clone(), part].iter().zip(uploads_of_key(key.as_bytes())) {
                prop_assert_eq!(parse_upload_or_part_key(&row.sort), Some((key.to_bytes(), upload)));
                prop_assert!(row.sort.starts_with(&prefix));
            }
            let prefix = &a.as_bytes()[..prefix.min(a.len())];
            prop_assert!(row.sort.starts_with(&uploads_prefix(prefix)));
            prop_assert!(row.sort < after_upload(a.as_bytes(), None));
            prop_assert!(row.sort < after_upload(a.as_bytes(), Some(upload)));
        }
    }
}
