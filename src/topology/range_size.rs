//! Measurement of the local rows of a scan range, and the choice of the keys at which to split
//! it. The functions that read rows block.

use bytes::Bytes;

use quorate_base::ring::{Partition, ScanRange, is_valid_boundary};
use quorate_base::types::SortSmall;
use quorate_cluster::tables::{KeyIntervals, TableId, scan_ranges};
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit};

/// The column families that make up the size of a scan range, with the table whose keys they use.
/// Uploads are omitted, because their rows are temporary.
const MEASURED: [(Family, TableId); 5] = [
    (Family::Objects, TableId::Objects),
    (Family::Inline, TableId::Objects),
    (Family::Versions, TableId::Versions),
    (Family::Kv, TableId::Kv),
    (Family::Registers, TableId::Registers),
];

/// The number of samples per column family at which neighboring samples are merged.
const SAMPLES_MAX: usize = 1_024;

/// The maximum number of parts into which one split divides a scan range.
const PARTS_MAX: u64 = 64;

/// Returns the store's estimate of a scan range's size in bytes, without reading its rows.
pub(super) fn estimate(meta: &dyn MetaStore, scan_range: &ScanRange) -> u64 {
    let of_family = |(family, table): &(Family, TableId)| -> u64 {
        let ranges = KeyIntervals::of_scan_range(scan_range, *table).stored_ranges(b"");
        ranges.iter().map(|range| meta.approximate_bytes(*family, range)).sum()
    };
    MEASURED.iter().map(of_family).sum()
}

/// Works like [`estimate`] for all shards of a home.
pub(super) fn estimate_home(meta: &dyn MetaStore, home: Partition) -> u64 {
    let range = KeyRange::prefix(home.to_be_bytes());
    MEASURED.iter().map(|(family, _)| meta.approximate_bytes(*family, &range)).sum()
}

/// Returns whether this node stores no row of a scan range, not even a tombstone.
pub(super) fn is_empty(meta: &dyn MetaStore, scan_range: &ScanRange) -> Result<bool, StoreError> {
    let mut is_empty = true;
    for table in TableId::SHARDED {
        let ranges = KeyIntervals::of_scan_range(scan_range, table).stored_ranges(b"");
        scan_ranges(meta, table.family(), &ranges, &mut |_, _| {
            is_empty = false;
            Visit::Stop
        })?;
    }
    Ok(is_empty)
}

/// Reads all rows of a scan range and returns how their bytes are distributed over the keys.
pub(super) fn measure(
    meta: &dyn MetaStore,
    scan_range: &ScanRange,
) -> Result<KeyDistribution, StoreError> {
    let sort_offset = size_of::<u32>() + scan_range.routing.len();
    let mut samples = Vec::new();
    for (family, table) in MEASURED {
        let ranges = KeyIntervals::of_scan_range(scan_range, table).stored_ranges(b"");
        let mut sampler = Sampler::default();
        scan_ranges(meta, family, &ranges, &mut |key, value| {
            let sort = key.get(sort_offset..).unwrap_or_default();
            sampler.add(sort, (key.len() + value.len()) as u64);
            Visit::Next
        })?;
        samples.append(&mut sampler.samples);
    }
    samples.sort_small();
    Ok(KeyDistribution { samples })
}

/// A run of consecutive rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Sample {
    /// The first row's sort key up to its first zero byte, which is a prefix of its object key.
    first: Vec<u8>,
    bytes: u64,
}

/// A bounded summary of rows that arrive in key order.
#[derive(Default)]
struct Sampler {
    samples: Vec<Sample>,
    /// The size at which a sample is complete, in bytes.
    stride: u64,
}

impl Sampler {
    fn add(&mut self, sort: &[u8], bytes: u64) {
        if let Some(last) = self.samples.last_mut().filter(|last| last.bytes < self.stride) {
            last.bytes += bytes;
            return;
        }
        if self.samples.len() == SAMPLES_MAX {
            let merge = |pair: &[Sample]| Sample {
                first: pair[0].first.clone(),
                bytes: pair.iter().map(|sample| sample.bytes).sum(),
            };
            self.samples = self.samples.chunks(2).map(merge).collect();
            let total: u64 = self.samples.iter().map(|sample| sample.bytes).sum();
            self.stride = total / self.samples.len() as u64;
        }
        let first = sort.split(|byte| *byte == 0).next().unwrap_or_default().to_vec();
        self.samples.push(Sample { first, bytes });
    }
}

/// The distribution of a scan range's bytes over its object keys.
pub(super) struct KeyDistribution {
    /// The samples in key order.
    samples: Vec<Sample>,
}

impl KeyDistribution {
    /// Returns the size of the scan range in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.samples.iter().map(|sample| sample.bytes).sum()
    }

    /// Returns the keys that divide the scan range into equal parts of at least `part_bytes`. There
    /// are fewer parts if many rows share one object key.
    pub(super) fn boundaries(&self, part_bytes: u64) -> Vec<Bytes> {
        let total = self.bytes();
        let parts = (total / part_bytes.max(1)).clamp(1, PARTS_MAX);
        let (mut boundaries, mut before, mut part) = (Vec::new(), 0, 1);
        for pair in self.samples.windows(2) {
            before += pair[0].bytes;
            // Start a new part at the sample whose middle passes the ideal position.
            if part == parts || (before + pair[1].bytes / 2) * parts < total * part {
                continue;
            }
            if let Some(boundary) = separator(&pair[0].first, &pair[1].first) {
                boundaries.push(boundary);
                part = (part + 1).max(before * parts / total + 1).min(parts);
            }
        }
        boundaries
    }
}

/// Returns the shortest valid boundary that is greater than `lower` and not greater than `upper`.
/// Short boundaries keep the layout small.
fn separator(lower: &[u8], upper: &[u8]) -> Option<Bytes> {
    let common = lower.iter().zip(upper).take_while(|(one, other)| one == other).count();
    upper.get(..=common).filter(|key| is_valid_boundary(key)).map(Bytes::copy_from_slice)
}

#[cfg(test)]
mod tests {
    use super::{KeyDistribution, SAMPLES_MAX, Sampler};

    fn distribution(keys: &[Vec<u8>]) -> KeyDistribution {
        let mut sampler = Sampler::default();
        keys.iter().for_each(|key| sampler.add(key, 100));
        assert!(sampler.samples.len() <= SAMPLES_MAX);
        KeyDistribution { samples: sampler.samples }
    }

    #[test]
    fn boundaries_divide_many_rows_into_equal_parts() {
        let keys: Vec<Vec<u8>> = (0..50_000).map(|n| format!("logs/{n:08}").into()).collect();
        let distribution = distribution(&keys);

        let boundaries = distribution.boundaries(1_000_000);

        assert_eq!((distribution.bytes(), boundaries.len()), (5_000_000, 4));
        for (part, boundary) in (1..).zip(&boundaries) {
            let before = keys.partition_point(|key| key[..] < boundary[..]);
            assert!(before.abs_diff(part * 10_000) < 300, "{before} rows precede {boundary:?}");
        }
    }

    #[test]
    fn scan_range_below_two_parts_is_not_split() {
        let keys: Vec<Vec<u8>> = (0..19).map(|n| format!("{n:02}").into()).collect();

        assert!(distribution(&keys).boundaries(1_000).is_empty());
    }

    #[test]
    fn versions_of_one_key_are_never_separated() {
        let version = |key: &str, n: u8| [key.as_bytes(), &[0, 1, n]].concat();
        let mut keys: Vec<Vec<u8>> = (0..200).map(|n| version("hot", n)).collect();
        assert!(distribution(&keys).boundaries(1_000).is_empty());

        keys.extend((0..200).map(|n| version("hotter", n)));
        assert_eq!(distribution(&keys).boundaries(1_000), ["hott"]);
    }
}
