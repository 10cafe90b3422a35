//! Reads of chunk records into pooled buffers, from the page cache or with direct I/O.
//!
//! A buffered read of uncached data allocates pages, evicts others and copies every byte, which pays
//! off only if the data is read again. A large record is therefore read directly at its first miss,
//! and through the page cache if it soon misses again.
//!
//! # Invariants
//! 1. Each record has its own buffer, because a slow client may hold one record for a long time.
//! 2. A result contains only bytes that the kernel has just read, never a buffer's earlier contents.
//! 3. This process evicts no page between the check and the read of [`RecordReads::read_cached`].

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind, IoSliceMut};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2};

use super::direct_io::{BLOCK_BYTES as ALIGNMENT, DirectHandle};
use super::page_cache::{self, Query};
use quorate_base::codec::Crc32c;
use quorate_base::types::PooledBuffer;

/// The size in bytes from which a record is large, which is that of a full chunk.
const LARGE_BYTES_MIN: usize = 256 << 10;
/// Maximum number of buffers that Linux accepts in one call (`IOV_MAX`).
const RECORDS_MAX: usize = 1024;

/// The number of records whose misses a disk remembers. They hold 1 GiB.
const REMEMBERED_MAX: usize = 4_096;
/// The second miss of a record loads it into the page cache. A further miss shows that it did not stay
/// there, so the next attempt follows only after this many misses.
const MISSES_PER_LOAD: u8 = 8;

/// The checksum of a file's name, and the offset of a record in that file.
type RecordKey = (u32, u64);

/// The recent page cache misses of one disk.
#[derive(Default)]
pub(super) struct Misses {
    counts: BTreeMap<RecordKey, u8>,
    oldest_first: VecDeque<RecordKey>,
}

impl Misses {
    /// Counts a miss, and returns whether the record should now be loaded into the page cache.
    fn count(&mut self, record: RecordKey) -> bool {
        let count = self.counts.entry(record).or_insert_with(|| {
            self.oldest_first.push_back(record);
            0
        });
        *count = (*count + 1) % MISSES_PER_LOAD;
        let should_load = *count == 2;
        if self.oldest_first.len() > REMEMBERED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.counts.remove(&oldest);
        }
        should_load
    }
}

/// The state of the reads of one open file.
pub(super) struct RecordReads {
    name: u32,
    misses: Arc<Mutex<Misses>>,
    query: Query,
    /// A lock that an eviction holds exclusively.
    residence: RwLock<()>,
}

/// Returns whether [`RecordReads::read_large`] accepts `lengths`. Only the last record of an extent is
/// ever short.
pub(super) fn are_large(lengths: &[usize]) -> bool {
    let full = lengths.len().saturating_sub(1).max(1);
    (1..=RECORDS_MAX).contains(&lengths.len())
        && lengths[..full].iter().all(|length| *length >= LARGE_BYTES_MIN)
}

impl RecordReads {
    /// Prepares the reads of the file that is called `name` on the disk with these `misses`.
    pub(super) fn new(direct: &DirectHandle, name: &str, misses: Arc<Mutex<Misses>>) -> Self {
        Self {
            name: Crc32c::of(name.as_bytes()).0,
            misses,
            query: if direct.is_supported { Query::Native } else { Query::Any },
            residence: RwLock::new(()),
        }
    }

    /// Reads with `RWF_NOWAIT` (see preadv2(2)). A rejected flag or a short read counts as a cache
    /// miss. `page_cache.rs` explains why the flag alone does not prevent blocking.
    pub(super) fn read_cached(&self, file: &File, position: u64, length: usize) -> Option<Bytes> {
        let _resident = self.residence.try_read()?;
        page_cache::is_resident(file, position, length, self.query).filter(|is| *is)?;
        let mut buffer = PooledBuffer::take(length);
        let into = &mut [IoSliceMut::new(&mut buffer)];
        let read = preadv2(file, into, position, ReadWriteFlags::NOWAIT);
        (read == Ok(length)).then(|| buffer.freeze())
    }

    /// Runs `evict`, which removes pages of this file from the page cache.
    pub(super) fn exclude_cached_reads(&self, evict: impl FnOnce()) {
        let _evicting = self.residence.write();
        evict();
    }

    /// Reads adjacent records of [large](are_large) `lengths` with one system call. Records are shorter
    /// if the file ends first. Blocks the calling thread.
    pub(super) fn read_large(
        &self,
        file: &File,
        direct: &DirectHandle,
        position: u64,
        lengths: &[usize],
    ) -> io::Result<Vec<Bytes>> {
        let is_resident = page_cache::is_resident(file, position, lengths.iter().sum(), self.query);
        if is_resident == Some(false)
            && self.query == Query::Native
            && !self.count_misses(position, lengths)
            && let Some(direct) = direct.get(file)
        {
            match read_aligned(direct, position, lengths, ALIGNMENT) {
                // The disk has larger blocks, or the file system rejects direct I/O only now.
                Err(error) if error.kind() == ErrorKind::InvalidInput => {}
                read => return read,
            }
        }
        if is_resident != Some(true) {
            page_cache::request_parts(file, position, lengths);
        }
        read_aligned(file, position, lengths, 1)
    }

    /// Counts a miss of each record, and returns whether the first should be loaded into the cache.
    fn count_misses(&self, mut position: u64, lengths: &[usize]) -> bool {
        let (mut misses, mut first) = (self.misses.lock(), None);
        for length in lengths {
            first.get_or_insert(misses.count((self.name, position)));
            position += *length as u64;
        }
        first == Some(true)
    }
}

/// The buffer of one record. Its ranges are relative to the first byte of the whole read.
struct Part {
    buffer: PooledBuffer,
    record: Range<usize>,
    /// The aligned bytes that the kernel reads into the start of the buffer.
    transfer: Range<usize>,
}

/// Reads records so that every transfer is a multiple of `alignment`. A block that two records share
/// goes to the later one, and the end of the earlier record is copied from there. No record but the
/// last may be shorter than `alignment`.
fn read_aligned(
    file: &File,
    position: u64,
    lengths: &[usize],
    alignment: usize,
) -> io::Result<Vec<Bytes>> {
    let skipped = position % alignment as u64;
    let (mut parts, mut start) = (Vec::new(), usize::try_from(skipped).unwrap_or_default());
    for (count, length) in (1..).zip(lengths) {
        let (from, end) = (start - start % alignment, start + length);
        let is_last = count == lengths.len();
        let until = if is_last { end.next_multiple_of(alignment) } else { end - end % alignment };
        let buffer = PooledBuffer::take(until.max(end) - from);
        parts.push(Part { buffer, record: start..end, transfer: from..until });
        start = end;
    }
    let buffers = parts.iter_mut().map(|it| IoSliceMut::new(&mut it.buffer[..it.transfer.len()]));
    let filled = fill(file, position - skipped, &mut buffers.collect::<Vec<_>>(), alignment)?;
    let (mut records, mut parts) = (Vec::new(), parts.into_iter().peekable());
    while let Some(Part { mut buffer, record, transfer }) = parts.next() {
        if let Some(next) = parts.peek() {
            let rest = &mut buffer[transfer.len()..];
            rest.copy_from_slice(&next.buffer[..rest.len()]);
        }
        let end = filled.clamp(record.start, record.end);
        records.push(buffer.freeze().slice(record.start - transfer.start..end - transfer.start));
    }
    Ok(records)
}

/// Fills `buffers` from `position`, and returns the number of bytes read before the end of the file.
fn fill(
    file: &File,
    position: u64,
    mut buffers: &mut [IoSliceMut<'_>],
    alignment: usize,
) -> io::Result<usize> {
    let mut filled = 0_usize;
    // A direct read ends within a block only at the end of the file.
    while !buffers.is_empty() && filled.is_multiple_of(alignment) {
        match preadv(file, buffers, position + filled as u64) {
            Ok(0) => break,
            Ok(count) => {
                filled += count;
                IoSliceMut::advance_slices(&mut buffers, count);
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, prop_assert, prop_oneof, proptest};

    use super::{ALIGNMENT, LARGE_BYTES_MIN, Misses, Query, REMEMBERED_MAX, RecordReads};
    use super::{DirectHandle, page_cache, read_aligned};
    use crate::direct_io::is_supported;
    use crate::{Create, Disk, OsDisk};

    const RECORD: usize = LARGE_BYTES_MIN + 40;

    fn content(length: usize) -> Vec<u8> {
        b"twenty-three characters".repeat(length / 23 + 1)[..length].to_vec()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn records_have_the_bytes_of_the_file_and_none_beyond_its_end(
            position in prop_oneof![0..3 * ALIGNMENT, ALIGNMENT..=ALIGNMENT],
            full in vec(prop_oneof![RECORD..=RECORD, ALIGNMENT..=ALIGNMENT + 1], 0..4),
            last in prop_oneof![0..70_usize, RECORD..=RECORD],
            cut in prop_oneof![0..1_usize, 0..2 * RECORD],
        ) {
            let lengths = [full, vec![last]].concat();
            let bytes = content((position + lengths.iter().sum::<usize>() + 9).saturating_sub(cut));
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&bytes, 0).unwrap();
            // Without direct I/O in the temporary directory, the test still covers the alignment.
            let direct = DirectHandle::of(&file);

            for (file, alignment) in [(direct.get(&file).unwrap_or(&file), ALIGNMENT), (&file, 1)] {
                let records = read_aligned(file, position as u64, &lengths, alignment).unwrap();

                let mut rest = bytes.get(position..).unwrap_or_default();
                prop_assert!(records.len() == lengths.len());
                for (record, length) in records.iter().zip(&lengths) {
                    prop_assert!(record == rest.split_off(..rest.len().min(*length)).unwrap());
                }
            }
        }
    }

    #[test]
    fn only_a_repeated_read_fills_the_page_cache() {
        let (directory, bytes) = (tempfile::tempdir().unwrap(), content(40 + 3 * RECORD));
        let file = OsDisk::open(directory.path()).unwrap().open("a", Create::IfMissing).unwrap();
        file.write_at(0, &[&bytes]).unwrap();
        file.sync().unwrap();
        let observer = File::open(directory.path().join("a")).unwrap();
        let is_cached_after_read = || {
            assert!(file.read_parts(40, &[RECORD; 3]).unwrap().concat() == bytes[40..]);
            page_cache::is_resident(&observer, RECORD as u64, 1, Query::Any)
        };

        let cached = [(); 2].map(|()| is_cached_after_read());

        // Other file systems get neither direct writes nor direct reads.
        assert_eq!(cached, [Some(!is_supported(&observer)), Some(true)]);
    }

    #[test]
    fn record_that_does_not_stay_cached_is_rarely_loaded_and_old_misses_are_forgotten() {
        let mut misses = Misses::default();
        let loads: Vec<u32> = (1..=20).filter(|_| misses.count((0, 0))).collect();
        assert_eq!(loads, [2, 10, 18]);

        let mut scan = (0..2).flat_map(|_| 0..=REMEMBERED_MAX as u64);

        assert!(!scan.any(|offset| misses.count((1, offset))));
        assert_eq!(misses.counts.len(), REMEMBERED_MAX);
    }

    #[test]
    fn cached_read_does_not_wait_for_an_eviction_or_race_with_it() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        let reads = RecordReads::new(&DirectHandle::of(&file), "a", <_>::default());

        reads.exclude_cached_reads(|| assert_eq!(reads.read_cached(&file, 2, 3), None));

        assert!(reads.query != Query::Native || reads.read_cached(&file, 2, 3).unwrap() == "234");
    }
}
