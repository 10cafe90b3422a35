//! The rows that a node stores for one object.
//!
//! The templates are the records that a node wrote for a PUT from boto3. Timestamps, counters, ids,
//! ETags and checksums vary between objects as they do in real rows, so the rows compress equally
//! well. Every row is a function of the object's number, so a later run can find and verify it.

use anyhow::Context;
use bytes::Bytes;
use quorate_store::{Batch, Family};

/// The default `store.inline_max`. A larger body is stored as an extent.
const INLINE_MAX: usize = 16 << 10;
const INDEX_SHARDS: u64 = 16;
const BUCKET_ID: &[u8; 16] = b"\x3a\x66\x02\x14\x00\x96\x5a\xa5\x75\xab\xd3\x98\x51\x98\x89\x24";
/// The size in bytes of the random data from which bodies and other random fields are copied.
const NOISE_BYTES: usize = 16 << 20;

// In a template, a run of `?` becomes random bytes, a run of `#` random hexadecimal digits, a run
// of `%` a counter, a run of `@` the extent id, and a run of `$` the object key.
const VERSION: &[u8] = b"\xa1v\x85\xa1e\x01\xa1s\x82\xa1t\xcf\x01\xa2%%%%\0\0\xa1n\xc4\x10\
    node-identifier1\xa1d\x82\xa1a\x83\xa1n\xc4\x10node-identifier1\xa1b\x01\xa1s\0\xa1c\xce%%%%\xa1v\x90";
const OBJECT: &[u8] =
    b"\xa1l\x83\xa1o\x91\xc4\x10????????????????\xa1t\x91\xcf\x01\xa2%%%%\0\0\xa1f\0\
    \xa1k\xc4\x10bucket-identity1\xa1q\x01\xa1o\x87\xa1zd\xa1e\xd9 ################################\
    \xa1h\x91\x92\xaccontent-type\xaaimage/jpeg\xa1c\x91\x83\xa9algorithm\xa5CRC32\xa4kind\
    \xabFULL_OBJECT\xa5value\xa8??????==\xa1p\x90\xa1b\x81";
const INLINE_BODY: &[u8] = b"\xa1i\x82\xa3crc\xce????\xa6lengthd\xa1u\xc0";
const EXTENT_BODY: &[u8] =
    b"\xa1x\x91\x82\xa1i\xc4\x10@@@@@@@@@@@@@@@@\xa1l\xce\0\x01\0\0\xa1u\xc0";
const EXTENT: &[u8] =
    b"\xa1l\xce\0\x01\0\0\xa1n\x03\xa1b\xcf\x01\xa2%%%%\0\0\xa1o\x82\xa1r\xc4\x12\
    bucket-identity1\0\x02\xa1s\xc4\x1f$$$$$$$$$$$$$$$$$$$$$$$$$$$$$$$";
const SEAL: &[u8] =
    b"\x01\0\x85\xa1r\xc4\x10@@@@@@@@@@@@@@@@\xa1o\x82\xa1w\xc4\x10node-identifier1";
const CLOCK_ENTRY: &[u8] = b"\x92\x83\xa1n\xc4\x10node-identifier1\xa1b\0\xa1s\0\x01\xa1s\xa1l";
const CHUNKS: &[u8] = b"\x01\0\0\0\x01\0\0\0??\0\0????\0\0\0\0\x01\0\0\0\0\0\x01\0";
const FLAGS_AND_FORMAT: &[u8] = b"\x18\x01\0\x84";

/// The order in which clients write object keys.
#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum KeyOrder {
    /// Each key sorts after the previous one, as dated or numbered names do.
    Ascending,
    /// Keys arrive in random order, as names with hashes or UUIDs do.
    Random,
}

/// A record with the positions of its variable fields.
struct Template {
    bytes: Vec<u8>,
    /// The placeholder, offset and length of each field.
    fields: Vec<(u8, usize, usize)>,
}

impl Template {
    fn new(parts: &[&[u8]]) -> Self {
        let bytes = parts.concat();
        let (mut fields, mut offset) = (Vec::new(), 0);
        for run in bytes.chunk_by(|left, right| left == right) {
            if b"?#%@$".contains(&run[0]) {
                fields.push((run[0], offset, run.len()));
            }
            offset += run.len();
        }
        Self { bytes, fields }
    }
}

/// Generates and locates the rows of numbered objects.
pub(crate) struct Objects {
    size: usize,
    order: KeyOrder,
    noise: Bytes,
    digits: Vec<u8>,
    record: Template,
    extent_row: Template,
    seal: Template,
    chunks: Template,
}

impl Objects {
    /// Prepares objects with bodies of `size` bytes.
    pub(crate) fn new(size: usize, order: KeyOrder) -> Self {
        let mut noise = Vec::with_capacity(NOISE_BYTES + INLINE_MAX);
        for word in 0..(NOISE_BYTES + INLINE_MAX) / 8 {
            noise.extend_from_slice(&mix(word as u64).to_le_bytes());
        }
        let body = if size <= INLINE_MAX { INLINE_BODY } else { EXTENT_BODY };
        Self {
            size,
            order,
            digits: hex::encode(&noise[..1 << 16]).into_bytes(),
            noise: noise.into(),
            record: Template::new(&[FLAGS_AND_FORMAT, VERSION, OBJECT, body]),
            extent_row: Template::new(&[FLAGS_AND_FORMAT, VERSION, CLOCK_ENTRY, EXTENT]),
            seal: Template::new(&[SEAL, EXTENT]),
            chunks: Template::new(&[CHUNKS]),
        }
    }

    /// Returns the number of rows that each object has, without the shared Merkle leaves.
    pub(crate) const fn rows_each(&self) -> u64 {
        if self.size <= INLINE_MAX { 2 } else { 4 }
    }

    /// Returns the stored key of an object's record.
    pub(crate) fn key(&self, number: u64) -> Bytes {
        let shard = mix(number) % INDEX_SHARDS;
        let name = match self.order {
            KeyOrder::Ascending => number,
            KeyOrder::Random => mix(!number),
        };
        let mut key = Vec::with_capacity(53);
        key.extend_from_slice(&(shard as u32 * 61).to_be_bytes());
        key.extend_from_slice(BUCKET_ID);
        key.extend_from_slice(&(shard as u16).to_be_bytes());
        key.extend_from_slice(format!("photos/all/{name:016x}.jpg").as_bytes());
        key.into()
    }

    /// Adds the changes of one PUT to `batch`. `time` makes an overwrite differ from the first write.
    pub(crate) fn put(&self, batch: &mut Batch, number: u64, time: u64) {
        let key = self.key(number);
        batch.add(Family::Leaves, leaf_key(1, &key, number), u128::from(mix(time)) << 64 | 1);
        batch.put(Family::Objects, key.clone(), self.fill(&self.record, &key, number, time));
        if self.size <= INLINE_MAX {
            batch.put(Family::Inline, key, self.body(number));
            return;
        }
        let (row, extent, chunks) =
            (extent_row_key(number), extent_key(number), chunks_key(number));
        batch.put(Family::Chunks, chunks, self.fill(&self.chunks, &key, number, time));
        batch.put(Family::Extents, extent.clone(), self.fill(&self.seal, &key, number, time));
        batch.put(Family::Fresh, extent.clone(), Bytes::new());
        batch.add(Family::Leaves, leaf_key(6, &row, number), u128::from(mix(time)) << 64 | 1);
        batch.put(Family::ExtentRows, row, self.fill(&self.extent_row, &key, number, time));
        batch.delete(Family::Fresh, extent);
        batch.delete(Family::Inline, key);
    }

    /// Adds the removal of an object's rows to `batch`, as after a DELETE and a tombstone purge.
    pub(crate) fn delete(&self, batch: &mut Batch, number: u64) {
        let key = self.key(number);
        batch.delete(Family::Objects, key.clone());
        batch.delete(Family::Inline, key);
        if self.size > INLINE_MAX {
            batch.delete(Family::ExtentRows, extent_row_key(number));
            batch.delete(Family::Extents, extent_key(number));
            batch.delete(Family::Chunks, chunks_key(number));
        }
    }

    /// Reads the rows that a GET reads, through `read`. Fails if one is missing or wrong.
    pub(crate) fn get(
        &self,
        number: u64,
        mut read: impl FnMut(Family, &[u8]) -> anyhow::Result<Option<Bytes>>,
    ) -> anyhow::Result<()> {
        let mut require = |family: Family, key: &[u8]| {
            read(family, key)?.with_context(|| {
                format!(
                    "object {number} has no row in '{}'; pass the same --objects, --size and \
                     --order as when the store was filled",
                    family.name()
                )
            })
        };
        let key = self.key(number);
        require(Family::Objects, &key)?;
        if self.size <= INLINE_MAX {
            let body = require(Family::Inline, &key)?;
            anyhow::ensure!(body == self.body(number), "object {number} has the wrong body");
        } else {
            require(Family::Extents, &extent_key(number))?;
            require(Family::Chunks, &chunks_key(number))?;
        }
        Ok(())
    }

    fn body(&self, number: u64) -> Bytes {
        let start = mix(number) as usize % NOISE_BYTES;
        self.noise.slice(start..start + self.size)
    }

    fn fill(&self, template: &Template, key: &[u8], number: u64, time: u64) -> Vec<u8> {
        let mut bytes = template.bytes.clone();
        let (counter, random) = ((time as u32).to_be_bytes(), mix(time) as usize);
        for &(placeholder, offset, length) in &template.fields {
            let source = match placeholder {
                b'?' => &self.noise[random % NOISE_BYTES + offset..],
                b'#' => &self.digits[random % (self.digits.len() - length)..],
                b'%' => &counter[..],
                b'@' => &extent_id(number)[..],
                _ => &key[key.len() - length..],
            };
            bytes[offset..offset + length].copy_from_slice(&source[..length]);
        }
        bytes
    }
}

fn extent_id(number: u64) -> [u8; 16] {
    (u128::from(mix(number ^ (1 << 62))) << 64 | u128::from(mix(number))).to_be_bytes()
}

fn extent_row_key(number: u64) -> Vec<u8> {
    let (partition, id) = ((mix(number) >> 54) as u32, extent_id(number));
    [&partition.to_be_bytes()[..], &id, &id].concat()
}

fn extent_key(number: u64) -> Vec<u8> {
    [&extent_id(number)[..], &[0]].concat()
}

fn chunks_key(number: u64) -> Vec<u8> {
    [&extent_id(number)[..], b"\0disk-identifier1"].concat()
}

/// Returns the key of one of the 1,024 Merkle leaves in the partition of `row`.
fn leaf_key(table: u8, row: &[u8], number: u64) -> Vec<u8> {
    let leaf = ((mix(number) >> 8) as u16 % 1_024).to_be_bytes();
    vec![table, 3, row[0], row[1], row[2], row[3], leaf[0], leaf[1]]
}

/// The SplitMix64 finalizer, a bijection whose results look random.
pub(crate) const fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
