//! The temporary index of a run, which is on disk because it grows with the data. It locates the
//! chunks of each extent, and holds the marks that one pass leaves for another.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::Path;

use bytes::Bytes;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::types::{BucketId, ByteCount, ExtentId};
use quorate_blob::{ExtentRef, OfflineExtent};
use quorate_store::{
    Batch, Durability, Family, FoundChunks, KeyRange, MetaOptions, MetaStore as _, OfflineSegments,
    RocksMeta, StoreError, Visit,
};

use super::inputs::Inputs;
use super::ledger::Ledger;

/// The number of cached readers. Neighbouring keys alternate between the packs of their shard.
const READERS_MAX: usize = 8;

/// A fact that one pass records for a later one.
#[derive(Clone, Copy)]
pub(super) enum Mark<'a> {
    /// A key of the bucket starts with this name and a slash.
    Directory(BucketId, &'a str),
    /// An object refers to the data at this offset of the extent.
    Referenced(ExtentId, u64),
}

impl Mark<'_> {
    fn key(self) -> Vec<u8> {
        match self {
            Self::Directory(bucket, name) => [&bucket.as_bytes()[..], name.as_bytes()].concat(),
            Self::Referenced(extent, offset) => {
                [&extent.as_bytes()[..], &offset.to_be_bytes()].concat()
            }
        }
    }
}

pub(super) struct Index {
    store: RocksMeta,
    /// The most recently used readers, latest first.
    readers: RefCell<VecDeque<OfflineExtent>>,
}

impl Index {
    /// Scans all segments into a new index in `scratch`.
    pub(super) fn build(
        inputs: &Inputs,
        scratch: &Path,
        ledger: &mut Ledger,
    ) -> anyhow::Result<Self> {
        let options = MetaOptions { block_cache: ByteCount::mib(16), ..MetaOptions::default() };
        let (store, mut serial) = (RocksMeta::open(&scratch.join("index"), options)?, 0_u64);
        let total = inputs.segments.iter().map(|it| it.files.len() as u64).sum();
        ledger.begin("Scanning segments", Some(total));
        for input in &inputs.segments {
            let mut segments = OfflineSegments { directory: input.path.clone(), disk: input.disk };
            for name in &input.files {
                let found = segments.scan(name).inspect_err(|error| ledger.warn(error.to_string()));
                let mut batch = Batch::new();
                for chunks in found.unwrap_or_default() {
                    serial += 1;
                    let key = [&chunks.extent.as_bytes()[..], &serial.to_be_bytes()].concat();
                    batch.put(Family::Chunks, key, encode_message(&chunks)?);
                }
                store.write(&[batch], Durability::Derived)?;
                ledger.advance();
            }
        }
        Ok(Self { store, readers: RefCell::default() })
    }

    /// Returns everything that was found of the first extent whose ID is in `range`.
    pub(super) fn first_extent(&self, range: &KeyRange) -> Result<Vec<FoundChunks>, StoreError> {
        let mut found = Vec::<FoundChunks>::new();
        self.store.scan(Family::Chunks, range, &mut |key, value| {
            if found.first().is_some_and(|first| !key.starts_with(first.extent.as_bytes())) {
                return Visit::Stop;
            }
            found.extend(decode_message::<FoundChunks>(value).ok());
            Visit::Next
        })?;
        Ok(found)
    }

    /// Returns a verified chunk of an extent, or `None` if the chunk is lost.
    pub(super) fn chunk(
        &self,
        extent: ExtentRef,
        number: u32,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut readers = self.readers.borrow_mut();
        let position = readers.iter().position(|reader| reader.extent() == extent);
        let mut reader = match position.and_then(|position| readers.remove(position)) {
            Some(reader) => reader,
            None => OfflineExtent::new(
                extent,
                self.first_extent(&KeyRange::prefix(*extent.id.as_bytes()))?,
            ),
        };
        let chunk = reader.chunk(number);
        readers.push_front(reader);
        readers.truncate(READERS_MAX);
        Ok(chunk)
    }

    pub(super) fn set(&self, mark: Mark<'_>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, mark.key(), Bytes::new());
        self.store.write(&[batch], Durability::Derived)
    }

    /// Stores a line of the report at its position in the sorted indexes.
    pub(super) fn add_line(&self, position: Vec<u8>, line: Vec<u8>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Family::Inline, position, line);
        self.store.write(&[batch], Durability::Derived)
    }

    /// Visits the lines whose positions start with `prefix`, in order.
    pub(super) fn lines(
        &self,
        prefix: Vec<u8>,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        self.store.scan(Family::Inline, &KeyRange::prefix(prefix), &mut |_, line| {
            visit(line);
            Visit::Next
        })
    }

    pub(super) fn has(&self, mark: Mark<'_>) -> Result<bool, StoreError> {
        Ok(self.store.get(Family::Local, &mark.key())?.is_some())
    }
}
