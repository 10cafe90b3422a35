//! The versions and entries of a bucket in this cluster, in the terms of an archive. A backup and a restore
//! both compare them with items.
//!
//! Only [`read`] decides on an item. A [`page`] has no data, and can show a row that clients do not see.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;

use quorate_base::codec::{decode_format, encode_message};
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::operations::{ReplicationParams, version_row};
use quorate_catalog::stored::{
    KeyRecord, ObjectRow, StoredObject, VersionContents, VersionLocation, VersionRow, VersionState,
    object_row, parse_version_key, versions_prefix,
};
use quorate_catalog::{ByteStream, Catalog, CatalogError, Position, VersionName};
use quorate_cluster::tables::{Level, ReadDetail, ScanEntry, ScanQuery, ScanVisibility, TableId};
use quorate_delivery::SourceObject;
use quorate_macros::boxed;
use quorate_registry::settings::{KvMode, Purpose};
use quorate_registry::{BucketRecord, shards};
use quorate_store::next_prefix;
use quorate_values::Values as _;

use super::cipher::{ArchiveKey, Mac};
use super::item::{Facts, SavedVersion};

const PAGE_ROWS: usize = 1_000;

enum Data {
    Object(Box<StoredObject>, Bytes),
    Buffered(Bytes),
}

/// A version or an entry, with access to its data.
pub(crate) struct Live {
    pub(crate) facts: Facts,
    key: Key,
    data: Data,
}

/// The data of an item, which is read in pieces of any size.
pub(crate) struct Pieces {
    stream: ByteStream,
    rest: Bytes,
}

impl Pieces {
    /// Returns the next `length` bytes, or fewer at the end.
    #[boxed]
    pub(crate) async fn take(&mut self, length: usize) -> Result<Bytes, CatalogError> {
        let mut pieces: Vec<Bytes> = Vec::new();
        let mut missing = length;
        while missing > 0 {
            if self.rest.is_empty() {
                let Some(next) = self.stream.next().await else { break };
                self.rest = next?;
            }
            pieces.push(self.rest.split_to(missing.min(self.rest.len())));
            missing -= pieces.last().map_or(0, Bytes::len);
        }
        if pieces.len() == 1 {
            return Ok(pieces.remove(0));
        }
        let mut joined = BytesMut::with_capacity(length - missing);
        pieces.iter().for_each(|piece| joined.extend_from_slice(piece));
        Ok(joined.freeze())
    }
}

impl Live {
    fn object(&self) -> Option<&SourceObject> {
        self.facts.version()?.object.as_ref()
    }

    /// Returns the length of the data, in bytes.
    pub(crate) fn length(&self) -> u64 {
        match &self.data {
            Data::Buffered(bytes) => bytes.len() as u64,
            Data::Object(..) => self.object().map_or(0, SourceObject::data_length),
        }
    }

    /// Opens the data from the byte `from` on.
    #[boxed]
    pub(crate) async fn open(
        &self,
        catalog: &Catalog,
        bucket: &BucketRecord,
        from: u64,
    ) -> Result<Pieces, CatalogError> {
        let nothing = futures_util::stream::empty().boxed();
        Ok(match (&self.data, self.object()) {
            (Data::Object(stored, inline), Some(object)) => {
                let reader = object
                    .open(catalog, (bucket, &self.key), (**stored).clone(), inline.clone())
                    .await?;
                Pieces { stream: reader.read(from..self.length()), rest: Bytes::new() }
            }
            (Data::Buffered(bytes), _) => Pieces { stream: nothing, rest: bytes.clone() },
            (Data::Object(..), None) => Pieces { stream: nothing, rest: Bytes::new() },
        })
    }
}

/// Returns parameters with which a read meets a majority. A sloppy write may be on one replica only, so a read
/// of one asks all replicas first.
fn majority(bucket: &BucketRecord) -> ReplicationParams {
    let level = if bucket.level == Level::Strong { Level::Strong } else { Level::Strict };
    ReplicationParams { level, ..ReplicationParams::of(bucket) }
}

fn version_facts(
    (bucket, key): (&BucketRecord, &Key),
    name: VersionName,
    contents: &VersionContents,
) -> SavedVersion {
    let mut object =
        contents.object.as_ref().map(|it| SourceObject::of(it, key, bucket, Purpose::Site));
    object.iter_mut().for_each(|it| it.settings.written = None);
    let (name, modified) = (name.with_tail(contents.tail), UnixMillis(contents.written.millis()));
    SavedVersion { name, is_null: contents.is_null, modified, object, is_above_current: false }
}

/// Describes an entry. Its expired values count until they are removed.
fn entry_facts(record: &KeyRecord, digest: Mac) -> Option<Facts> {
    let summary = record.summary(UnixMillis(0))?;
    let (tag, modified) = (summary.tag.0.to_be_bytes(), UnixMillis(summary.stamp.time.millis()));
    Some(Facts::Entry {
        tag,
        content: digest,
        size: summary.bytes,
        modified,
        expires: summary.expires,
    })
}

/// Reads a version of `key`, or its current one.
#[boxed]
pub(crate) async fn read_version(
    catalog: &Catalog,
    (bucket, key): (&BucketRecord, &Key),
    name: Option<VersionName>,
) -> Result<Option<Live>, CatalogError> {
    let row = object_row(bucket, key);
    let at = |params| catalog.read::<ObjectRow>(&row, params, ReadDetail::RecordAndBytes);
    let mut widest = None;
    if bucket.level.is_sloppy() {
        widest = at(ReplicationParams { level: Level::All, ..majority(bucket) }).await.ok();
    }
    let read = match widest {
        Some(read) => read,
        None => at(majority(bucket)).await?,
    };
    let Some((record, state)) = read.row.as_ref().and_then(|it| Some((it, VersionState::of(it)?)))
    else {
        return Ok(None);
    };
    let (name, mut is_above_current) = (name.unwrap_or(state.name), false);
    let contents = if name == state.name && state.location == VersionLocation::ObjectRecord {
        VersionContents::of(record, &state, read.inline)
    } else {
        // A row above the current version is either withdrawn, or about to be linked.
        let row = catalog.read_row_of_version(bucket, &version_row(bucket, key, name)).await?;
        is_above_current =
            name > state.name && row.as_ref().is_some_and(|it| it.withdrawal().is_some());
        match row.and_then(|it| it.stored).filter(|it| state.is_valid_row(name, it)) {
            Some(contents) => contents,
            None => return Ok(None),
        }
    };
    let version =
        SavedVersion { is_above_current, ..version_facts((bucket, key), name, &contents) };
    let data = match contents.object {
        Some(object) => Data::Object(Box::new(object), contents.inline),
        None => Data::Buffered(Bytes::new()),
    };
    Ok(Some(Live { facts: Facts::Version(Box::new(version)), key: key.clone(), data }))
}

/// Reads the item at `position`.
#[boxed]
pub(crate) async fn read(
    catalog: &Catalog,
    archive_key: &ArchiveKey,
    bucket: &BucketRecord,
    position: &Position,
) -> Result<Option<Live>, CatalogError> {
    let key = match position {
        Position::Version(key, name) => {
            return read_version(catalog, (bucket, key), Some(*name)).await;
        }
        Position::Entry(key) => key,
    };
    let at = |level| Box::pin(catalog.kv().read_snapshot_at((bucket, key), level));
    let record = match at(Level::All).await {
        Err(_) if bucket.settings.kv == KvMode::Siblings => at(Level::Strict).await?.record,
        read => read?.record,
    };
    let saved = catalog.kv().saved_entry((bucket, key), record.clone())?;
    let data = Data::Buffered(encode_message(&saved)?.into());
    let facts = entry_facts(&record, archive_key.mac(&saved.content()));
    Ok(facts.map(|facts| Live { facts, key: key.clone(), data }))
}

/// The items in a range of positions.
pub(crate) struct Page {
    pub(crate) items: BTreeMap<Bytes, Facts>,
    /// The first position that the page does not cover, unless it is the last page.
    pub(crate) end: Option<Bytes>,
}

/// The part of a bucket that a listing covers.
#[derive(Clone, Copy)]
pub(crate) struct Listing<'a> {
    pub(crate) bucket: &'a BucketRecord,
    /// The prefix of the keys.
    pub(crate) prefix: &'a [u8],
    /// Whether only current objects count. Each is then listed under the name [`VersionName::FIRST`].
    pub(crate) is_current: bool,
}

/// Returns the least key that can have a version at or after the encoded position `from`.
fn first_key(from: &[u8]) -> Bytes {
    let (mut key, mut bytes) = (Vec::new(), from.iter().skip(1));
    while let Some(&byte) = bytes.next().filter(|it| **it != 0 || bytes.next() == Some(&0xff)) {
        key.push(byte);
    }
    key.into()
}

async fn scan(
    catalog: &Catalog,
    bucket: &BucketRecord,
    table: TableId,
    (prefix, from): (Bytes, Bytes),
) -> Result<(Vec<(Bytes, Bytes)>, Option<Bytes>), CatalogError> {
    let level = match table {
        TableId::Registers => Level::Strong,
        TableId::Kv => Level::Strict,
        _ => majority(bucket).level,
    };
    let shown =
        if table == TableId::Objects { ScanVisibility::All } else { ScanVisibility::Ordinary };
    let (slices, from, n) = (shards(bucket), from.max(prefix.clone()), bucket.n.into());
    let query =
        ScanQuery { table, slices, prefix, delimiter: None, from, max: PAGE_ROWS, n, level, shown };
    let page = catalog.coordinator().scan(&query).await?;
    let rows = page.entries.into_iter().filter_map(|entry| match entry {
        ScanEntry::Row { sort, record } => Some((sort, record)),
        ScanEntry::Prefix(_) => None,
    });
    Ok((rows.collect(), page.next))
}

fn prefixed(kind: u8, rest: &[u8]) -> Bytes {
    [&[kind], rest].concat().into()
}

async fn entry_page(
    catalog: &Catalog,
    listing: Listing<'_>,
    from: &Bytes,
) -> Result<Page, CatalogError> {
    let Listing { bucket, prefix, .. } = listing;
    let table = if bucket.settings.kv == KvMode::Strong { TableId::Registers } else { TableId::Kv };
    let (rows, next) =
        scan(catalog, bucket, table, (Bytes::copy_from_slice(prefix), from.slice(1..))).await?;
    let mut items = BTreeMap::new();
    for (key, record) in rows {
        let facts = entry_facts(&KeyRecord::decode(table, &record)?, Mac::default());
        items.extend(facts.map(|it| (prefixed(Position::ENTRIES, &key), it)));
    }
    Ok(Page { items, end: next.map(|it| prefixed(Position::ENTRIES, &it)) })
}

async fn version_page(
    catalog: &Catalog,
    listing: Listing<'_>,
    from: &Bytes,
) -> Result<Page, CatalogError> {
    let Listing { bucket, prefix, is_current } = listing;
    let invalid = || CatalogError::Internal { reason: "a row has an invalid key".to_owned() };
    let range = (Bytes::copy_from_slice(prefix), first_key(from));
    let (records, next) = scan(catalog, bucket, TableId::Objects, range).await?;
    let mut end = next.map(|it| prefixed(Position::VERSIONS, &versions_prefix(&it)));
    let mut items = BTreeMap::new();
    // A version moves from the record to its row, so the rows are read second.
    if bucket.is_versioned() && !is_current {
        let range = (versions_prefix(prefix), from.slice(1..));
        let (rows, next) = scan(catalog, bucket, TableId::Versions, range).await?;
        end = end.into_iter().chain(next.map(|it| prefixed(Position::VERSIONS, &it))).min();
        for (sort, row) in rows {
            let Some(contents) = decode_format::<VersionRow>(&row)?.stored else { continue };
            let (key, name) = parse_version_key(&sort).ok_or_else(invalid)?;
            let facts =
                version_facts((bucket, &Key::new(key).map_err(|_| invalid())?), name, &contents);
            items.insert(prefixed(Position::VERSIONS, &sort), Facts::Version(Box::new(facts)));
        }
    }
    for (key, record) in records {
        let (key, record) =
            (Key::new(key).map_err(|_| invalid())?, decode_format::<ObjectRow>(&record)?);
        let is_listed = |state: &VersionState| match is_current {
            true => record.object.is_some(),
            false => state.location == VersionLocation::ObjectRecord,
        };
        let Some(state) = VersionState::of(&record).filter(is_listed) else { continue };
        let facts = version_facts(
            (bucket, &key),
            state.name,
            &VersionContents::of(&record, &state, Bytes::new()),
        );
        let name = if is_current { VersionName::FIRST } else { state.name };
        items.insert(Position::of_version(key.as_bytes(), name), Facts::Version(Box::new(facts)));
    }
    items.retain(|position, _| position >= from && end.as_ref().is_none_or(|end| position < end));
    Ok(Page { items, end })
}

/// Lists items from the position `from` on. The entries come first, and an empty position is the start.
#[boxed]
pub(crate) async fn page(
    catalog: &Catalog,
    listing: Listing<'_>,
    from: &Bytes,
) -> Result<Page, CatalogError> {
    let [entries, versions] = Position::of_prefix(listing.prefix);
    if next_prefix(&entries).is_some_and(|end| *from >= end) {
        return version_page(catalog, listing, from.max(&versions)).await;
    }
    let page = entry_page(catalog, listing, from.max(&entries)).await?;
    Ok(Page { end: page.end.or(Some(versions)), ..page })
}

#[cfg(test)]
mod tests {
    use super::{Position, VersionName, first_key};

    #[test]
    fn a_position_and_its_prefix_lead_back_to_the_key() {
        for key in [&b"a"[..], b"a\0", b"\0\0b", b"a\0\x01"] {
            let [_, prefix] = Position::of_prefix(key);

            assert_eq!(first_key(&prefix), key);
            assert_eq!(first_key(&Position::of_version(key, VersionName::new(0, 255))), key);
        }
    }
}
