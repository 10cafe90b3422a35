//! The stored bytes of a part, which are decoded from the shards of the drives.
//!
//! A part is a sequence of stripes. Each drive stores one block of every stripe, after the
//! HighwayHash of that block.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use highway::{HighwayHash as _, HighwayHasher, Key};
use reed_solomon_erasure::galois_8::ReedSolomon;

use crate::body::Pieces;
use crate::error::{DriveError, damaged};
use crate::quorum::Version;
use crate::xl_meta::{FILE_NAME, Layout, Part, uuid};

const HASH_BYTES: usize = 32;
/// The fixed key of the hash, as little-endian words.
const HASH_KEY: [u64; 4] =
    [0xcd8a_238e_fa34_e74b, 0x5285_96bb_e683_3e26, 0x1444_9fa3_5d93_0f04, 0xa036_de22_139d_e097];

pub(crate) fn bit_rot_hash(block: &[u8]) -> Vec<u8> {
    let words = HighwayHasher::new(Key(HASH_KEY)).hash256(block);
    words.into_iter().flat_map(u64::to_le_bytes).collect()
}

/// A shard's file, and the position of its first block.
pub(crate) struct ShardFile {
    pub(crate) file: File,
    pub(crate) start: u64,
}

impl ShardFile {
    /// Returns a block that matches its hash.
    fn block(&self, offset: u64, length: usize) -> Option<Vec<u8>> {
        let mut framed = vec![0; HASH_BYTES + length];
        self.file.read_exact_at(&mut framed, self.start + offset).ok()?;
        let hash: Vec<u8> = framed.drain(..HASH_BYTES).collect();
        (hash == bit_rot_hash(&framed)).then_some(framed)
    }
}

/// A reader of stripes.
pub(crate) struct Stripes {
    /// The files by shard number.
    files: Vec<Option<ShardFile>>,
    data_shards: usize,
    block_size: u64,
    stored_size: u64,
    /// The position of the next byte in the part.
    position: u64,
    /// The decoder, which is created for the first stripe that lacks a data block.
    decoder: Option<ReedSolomon>,
}

impl Stripes {
    /// Opens the shards of `part` for reading from `position`.
    pub(crate) fn open(version: &Version, layout: &Layout, part: &Part, position: u64) -> Self {
        let open = |number: usize| {
            let shard = version.shards.iter().find(|it| it.number == number)?;
            let name = format!("{}/part.{}", uuid(layout.directory), part.number);
            let own = || {
                Some(ShardFile { file: File::open(shard.directory.join(&name)).ok()?, start: 0 })
            };
            let inline = || {
                let start = shard.inline.as_ref().filter(|_| layout.parts.len() == 1)?.start;
                Some(ShardFile { file: File::open(shard.directory.join(FILE_NAME)).ok()?, start })
            };
            match version.record.value("x-minio-internal-inline-data") {
                Some(_) => inline().or_else(own),
                None => own().or_else(inline),
            }
        };
        let files = (0..layout.data_shards + layout.parity_shards).map(open).collect();
        Self::new(files, layout, part.stored_size, position)
    }

    pub(crate) const fn new(
        files: Vec<Option<ShardFile>>,
        layout: &Layout,
        stored_size: u64,
        position: u64,
    ) -> Self {
        let (data_shards, block_size) = (layout.data_shards, layout.block_size);
        Self { files, data_shards, block_size, stored_size, position, decoder: None }
    }

    /// Returns the data blocks of a stripe of `length` bytes.
    fn blocks(&mut self, stripe: u64, length: u64) -> Result<Vec<Option<Vec<u8>>>, DriveError> {
        let (needed, count) = (self.data_shards, self.data_shards as u64);
        let offset = stripe.saturating_mul(HASH_BYTES as u64 + self.block_size.div_ceil(count));
        let (length, mut found) = (length.div_ceil(count) as usize, 0);
        let read = |file: &Option<ShardFile>| {
            let block = file.as_ref().filter(|_| found < needed)?.block(offset, length)?;
            found += 1;
            Some(block)
        };
        let mut blocks: Vec<Option<Vec<u8>>> = self.files.iter().map(read).collect();
        if found < needed {
            return Err(DriveError::Damaged(format!(
                "a stripe has {found} intact blocks, but needs {needed}"
            )));
        }
        if blocks.iter().take(needed).any(Option::is_none) {
            let created = || ReedSolomon::new(needed, blocks.len() - needed).ok();
            self.decoder = self.decoder.take().or_else(created);
            let decoded =
                self.decoder.as_ref().and_then(|it| it.reconstruct_data(&mut blocks).ok());
            decoded.ok_or_else(|| damaged("a stripe cannot be decoded"))?;
        }
        blocks.truncate(needed);
        Ok(blocks)
    }
}

impl Pieces for Stripes {
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError> {
        if self.position >= self.stored_size {
            return Ok(None);
        }
        let (stripe, skipped) = (self.position / self.block_size, self.position % self.block_size);
        let length = self.block_size.min(self.stored_size - stripe * self.block_size);
        let blocks = self.blocks(stripe, length)?.into_iter().flatten();
        let join = |mut data: Vec<u8>, block: Vec<u8>| {
            data.extend_from_slice(&block);
            data
        };
        let mut data = blocks.reduce(join).unwrap_or_default();
        data.truncate(length as usize);
        data.drain(..skipped as usize);
        self.position += length - skipped;
        Ok(Some(data))
    }
}
