//! Access to the parts of stored records that depend on a key generation. This module performs no
//! I/O.

use bytes::Bytes;

use crate::encryption::Encryption;
use crate::encryption::key_generation::KeyGeneration;
use crate::error::CatalogError;
use crate::model::row_keys::parse_upload_or_part_key;
use crate::rows::{ObjectRow, UploadKind, UploadRow, UploadState, VersionRow, parse_version_key};
use crate::value_rows::{KvRow, KvValue, RegisterRow};
use quorate_base::codec::{Format, FormatError, decode_format, encode_format};
use quorate_base::types::Key;
use quorate_cluster::tables::{Change, ReplicationError, RowKey, TableId};

/// The tables that hold wrapped keys or encrypted values. A `RowCursor` indexes this list, so
/// only append to it.
pub const TABLES: [TableId; 5] =
    [TableId::Objects, TableId::Versions, TableId::Uploads, TableId::Kv, TableId::Registers];

/// Returns the object key or KV key to which a row belongs.
pub fn client_key(row: &RowKey) -> Option<Key> {
    let key = match row.table {
        TableId::Versions => parse_version_key(&row.sort)?.0,
        TableId::Uploads => parse_upload_or_part_key(&row.sort)?.0,
        _ => row.sort.clone(),
    };
    Key::new(key).ok()
}

/// A part of a record that is encrypted under a master key.
pub enum WrappedPart<'a> {
    /// The key of an object, a version or an upload. The parts of an upload use the upload's key.
    ObjectKey(&'a mut Encryption),
    /// A value of the key-value API, which may also be unencrypted.
    Value(&'a mut KvValue),
}

impl WrappedPart<'_> {
    fn master_key(&self) -> Option<KeyGeneration> {
        match self {
            Self::ObjectKey(encryption) => encryption.kept_by.key_generation(),
            Self::Value(value) => {
                value.master_key().map(|(name, number)| KeyGeneration::of_cluster(name, number))
            }
        }
    }
}

/// A decoded record that contains encrypted data.
pub enum EncryptedRecord {
    /// An object record.
    Object(ObjectRow),
    /// A noncurrent version.
    Version(VersionRow),
    /// An upload.
    Upload(UploadRow),
    /// A key with siblings.
    Siblings(KvRow),
    /// A register.
    Register(RegisterRow),
}

/// Decodes a record only if it may contain encrypted data. A record with its type's first format
/// number contains none.
fn decode_if_encrypted<R: Format>(record: &[u8]) -> Result<Option<R>, FormatError> {
    match record.starts_with(&R::NUMBER.to_le_bytes()) {
        true => Ok(None),
        false => decode_format(record).map(Some),
    }
}

impl EncryptedRecord {
    /// Decodes a record of `table`. Returns `None` if it contains no encrypted data.
    pub fn of(table: TableId, record: &[u8]) -> Result<Option<Self>, FormatError> {
        Ok(match table {
            TableId::Objects => decode_if_encrypted(record)?.map(Self::Object),
            TableId::Versions => decode_if_encrypted(record)?.map(Self::Version),
            TableId::Uploads => decode_if_encrypted(record)?.map(Self::Upload),
            TableId::Kv => decode_if_encrypted(record)?.map(Self::Siblings),
            TableId::Registers => decode_if_encrypted(record)?.map(Self::Register),
            TableId::Buckets | TableId::Credentials | TableId::Extents | TableId::Layouts => None,
        })
    }

    /// Encodes the record.
    pub fn stored_bytes(&self) -> Result<Bytes, CatalogError> {
        let encoded = match self {
            Self::Object(row) => encode_format(row),
            Self::Version(row) => encode_format(row),
            Self::Upload(row) => encode_format(row),
            Self::Siblings(row) => encode_format(row),
            Self::Register(row) => encode_format(row),
        };
        Ok(encoded?.into())
    }

    /// Returns the parts of the record that may still need to be decrypted.
    pub fn wrapped_parts(&mut self) -> Vec<WrappedPart<'_>> {
        let encryption = match self {
            Self::Object(row) => row.object.as_mut().map(|object| &mut object.encryption),
            Self::Version(row) => {
                let object = row.stored.as_mut().and_then(|version| version.object.as_mut());
                object.map(|object| &mut object.encryption)
            }
            Self::Upload(row) => match &mut row.kind {
                UploadKind::Upload { object, state: UploadState::Open, .. } => {
                    Some(&mut object.encryption)
                }
                UploadKind::Upload { state: UploadState::Completing { metadata, .. }, .. } => {
                    Some(&mut metadata.encryption)
                }
                // A closed upload only supplies the response to a repeated request.
                UploadKind::Upload { .. } | UploadKind::Part { .. } | UploadKind::Tombstone => None,
            },
            Self::Siblings(row) => {
                let values = row.siblings.iter_mut().filter_map(|sibling| sibling.value.as_mut());
                return values.map(WrappedPart::Value).collect();
            }
            Self::Register(row) => return row.value.iter_mut().map(WrappedPart::Value).collect(),
        };
        encryption.and_then(Option::as_deref_mut).map(WrappedPart::ObjectKey).into_iter().collect()
    }
}

/// Returns the generations that a record depends on, with one entry per wrapped key or value.
pub fn references(table: TableId, record: &[u8]) -> Result<Vec<KeyGeneration>, FormatError> {
    let Some(mut record) = EncryptedRecord::of(table, record)? else { return Ok(Vec::new()) };
    Ok(record.wrapped_parts().iter().filter_map(WrappedPart::master_key).collect())
}

/// Rejects a change that makes a row depend on a fenced generation. A row that already depends on
/// the generation may change, because the count finds that row in either case.
///
/// # Errors
/// Returns [`ReplicationError::Busy`], so that the client retries and its gateway uses the current
/// generation.
pub(crate) fn check_key_fences(
    fenced: &[KeyGeneration],
    change: &Change<'_>,
) -> Result<(), ReplicationError> {
    if fenced.is_empty() {
        return Ok(());
    }
    let table = change.row.table;
    let is_new = |key: &KeyGeneration| {
        let before = change.before.and_then(|before| references(table, before).ok());
        before.is_none_or(|before| !before.contains(key))
    };
    let after = references(table, change.after)?;
    match after.iter().find(|key| fenced.contains(key) && is_new(key)) {
        Some(key) => {
            Err(ReplicationError::Busy(format!("{key} is being retired; retry the write")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::check_key_fences;
    use crate::encryption::key_generation::KeyGeneration;
    use crate::value_rows::{KvValue, RegisterRow};
    use quorate_base::codec::encode_format;
    use quorate_base::ring::Partition;
    use quorate_base::types::BucketId;
    use quorate_cluster::tables::{Change, RowKey, TableId};
    use quorate_registry::KeyName;

    fn register(generation: Option<u32>) -> Vec<u8> {
        let value = KvValue { generation, ..KvValue::new(Bytes::from_static(b"value")) };
        encode_format(&RegisterRow::from_request((BucketId::from_bytes([1; 16]), 1), Some(value)))
            .unwrap()
    }

    fn is_accepted(before: Option<&[u8]>, after: &[u8]) -> bool {
        let row = RowKey { table: TableId::Registers, routing: Bytes::new(), sort: Bytes::new() };
        let change =
            Change { row: &row, partition: Partition(0), n: 3, before, incoming: after, after };
        check_key_fences(&[KeyGeneration::of_cluster(KeyName::default_key(), 1)], &change).is_ok()
    }

    #[test]
    fn a_fence_rejects_only_new_references_to_its_generation() {
        let [fenced, current, plain] = [Some(1), Some(2), None].map(register);

        assert!(!is_accepted(None, &fenced));
        assert!(!is_accepted(Some(&current), &fenced));
        assert!(is_accepted(Some(&fenced), &fenced));
        assert!(is_accepted(Some(&fenced), &current));
        assert!(is_accepted(None, &plain));
    }
}
