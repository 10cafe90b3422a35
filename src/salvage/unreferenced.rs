//! The pass over extents that no readable record refers to. A seal names the bucket and the key of
//! its extent, but neither the position in the object nor the data key, so the bytes stay as stored.

use std::ops::Range;

use bytes::Bytes;

use quorate_base::codec::decode_format;
use quorate_blob::{ExtentRecord, ExtentRef, ObjectName};
use quorate_maintenance::PackIndex;
use quorate_store::{KeyRange, next_prefix};

use super::destination::Place;
use super::index::{Index, Mark};
use super::ledger::{Item, Kind};
use super::salvager::Salvager;

const DOUBT: &str =
    "no metadata refers to these bytes, which may be deleted, partial, compressed or encrypted";

/// The bytes that an extent holds of one key.
struct Piece {
    key: Bytes,
    range: Range<u64>,
}

fn members_of_pack(index: &Index, pack: ExtentRef) -> Option<Vec<Piece>> {
    let mut end = PackIndex::header_length(&index.load(pack, 0..4).ok()?)?;
    let entries = PackIndex::parse(&index.load(pack, 0..end).ok()?)?.entries;
    let members = entries.into_iter().map(|entry| {
        let start = end;
        end = start.saturating_add(entry.length);
        Piece { key: entry.key, range: start..end }
    });
    Some(members.collect())
}

impl Salvager<'_> {
    /// Reads the sealed extents and the members of packs that the other passes did not reach.
    pub(super) fn read_unreferenced(&mut self) -> anyhow::Result<()> {
        self.ledger.begin("Searching extents for unreferenced data", None);
        let mut next = Some(Vec::new());
        while let Some(start) = next {
            let found = self.index.first_extent(&KeyRange { start, end: None })?;
            let Some(id) = found.first().map(|chunks| chunks.extent) else { break };
            next = next_prefix(id.as_bytes());
            self.ledger.advance();
            if let Some(record) =
                found.iter().find_map(|it| decode_format::<ExtentRecord>(&it.record).ok())
            {
                let code = record.coded.as_ref().map(|coded| coded.code);
                self.read_pieces(ExtentRef { id, length: record.length, code }, record)?;
            }
        }
        Ok(())
    }

    fn read_pieces(&mut self, extent: ExtentRef, record: ExtentRecord) -> anyhow::Result<()> {
        let nameless = || ObjectName { routing: Bytes::from_static(&[0; 16]), sort: Bytes::new() };
        let (index, object) = (self.index, record.origin.map_or_else(nameless, |it| it.object));
        let members = object.is_pack().then(|| members_of_pack(index, extent)).flatten();
        let whole = Piece { key: object.sort, range: 0..extent.length };
        for Piece { key, range } in members.unwrap_or_else(|| vec![whole]) {
            let Some(bucket) = self.buckets.select(&object.routing, &key) else { continue };
            if index.has(Mark::Referenced(extent.id, range.start))? {
                continue;
            }
            let mut item = Item::new(Kind::Unreferenced, &bucket.name, &key);
            (item.size, item.modified) = (range.end - range.start, record.begun.millis());
            item.current = false;
            item.doubt(Some(DOUBT.to_owned()));
            let name = format!("{}@{}", item.key, extent.id);
            let place = Place { area: "unreferenced", name, is_reserved: false };
            self.deliver(&mut item, place, |sink| index.read_range(extent, range, sink))?;
            self.ledger.record(&item)?;
        }
        Ok(())
    }
}
