//! Direct I/O for large transfers, which bypasses the page cache (`O_DIRECT`, see open(2)).
//!
//! A buffered write would allocate a new page for every 4 KiB and evict data that clients are
//! reading. Only whole pages are written directly; the unaligned bytes before and after them go
//! through the page cache. Both kinds of write need a sync, and before the sync any part of the
//! data may reach the disk without the other parts.
//!
//! The disk transfers whole blocks from aligned addresses. If a buffer has the same offset within a
//! block in memory as in the file, its whole blocks are written in place. All other bytes are first
//! copied into an aligned *staging* buffer.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::OnceLock;

use rustix::fs::{FsWord, OFlags, fcntl_getfl, fstatfs};
use rustix::io::{Errno, pwritev};

use quorate_base::types::PooledBuffer;

/// Alignment in bytes of the offsets, lengths and addresses of a direct transfer.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
/// A multiple of the system's page size, in bytes. No page is written both directly and through the
/// page cache by the same call.
const PAGE_BYTES: usize = if cfg!(target_arch = "x86_64") { 4 << 10 } else { 64 << 10 };

/// The statfs(2) magic numbers of ext4 and XFS. Other file systems ignore `O_DIRECT`, make a round
/// trip for each write, or have had bugs when direct writes are mixed with buffered reads.
const SUPPORTED_FILE_SYSTEMS: [FsWord; 2] = [0xef53, 0x5846_5342];

/// Size in bytes of the staging buffer. It is large enough to keep a disk busy while this thread
/// waits, and equals the size of a huge page, so the kernel pins one page instead of 512.
const STAGE_BYTES: usize = 2 << 20;
/// Minimum number of bytes that are written in place. Copying fewer costs less than pinning them.
const IN_PLACE_BYTES_MIN: usize = 64 << 10;
/// The bytes written in place at which a call ends, because the call blocks direct reads of the file.
const IN_PLACE_BYTES_PER_CALL: usize = 4 << 20;
/// Maximum number of buffers that Linux accepts in one call (`IOV_MAX`).
const BUFFERS_PER_CALL: usize = 1024;

/// Returns whether `file` is on one of the [`SUPPORTED_FILE_SYSTEMS`].
pub(super) fn is_supported(file: &File) -> bool {
    fstatfs(file).is_ok_and(|it| SUPPORTED_FILE_SYSTEMS.contains(&it.f_type))
}

/// A second descriptor of a file, which its direct reads and writes share. The first of them opens it.
pub(super) struct DirectHandle {
    pub(super) is_supported: bool,
    direct: OnceLock<File>,
}

impl DirectHandle {
    pub(super) fn of(cached: &File) -> Self {
        Self { is_supported: is_supported(cached), direct: OnceLock::new() }
    }

    /// Returns `cached`, reopened for direct I/O, even if the file was renamed or unlinked. Returns
    /// `None` on an unsupported file system or while the process has no free descriptor.
    pub(super) fn get(&self, cached: &File) -> Option<&File> {
        if !self.is_supported || self.direct.get().is_some() {
            return self.direct.get();
        }
        let is_writable = fcntl_getfl(cached).ok()?.contains(OFlags::RDWR);
        let direct = OpenOptions::new()
            .read(true)
            .write(is_writable)
            .custom_flags(OFlags::DIRECT.bits().cast_signed())
            .open(format!("/proc/self/fd/{}", cached.as_raw_fd()))
            .ok()?;
        super::page_cache::disable_implicit_io(&direct);
        Some(self.direct.get_or_init(|| direct))
    }
}

/// A file that is open for both buffered and direct I/O.
pub(super) struct DirectFile<'a> {
    pub(super) cached: &'a File,
    pub(super) direct: &'a File,
}

impl DirectFile<'_> {
    /// Writes all of `buffers` consecutively, starting at `position`. Returns the number of bytes
    /// that were staged.
    pub(super) fn write_at(&self, mut position: u64, buffers: &[&[u8]]) -> io::Result<usize> {
        let mut rest: VecDeque<&[u8]> = buffers.iter().copied().collect();
        let length = total_length(buffers);
        let prefix = ((position.wrapping_neg() % PAGE_BYTES as u64) as usize).min(length);
        write_all(self.cached, position, &split_front(&mut rest, prefix))?;
        position += prefix as u64;
        let mut pages = split_front(&mut rest, (length - prefix) / PAGE_BYTES * PAGE_BYTES).into();
        let (mut stage, mut staged) = (PooledBuffer::take(STAGE_BYTES), 0);
        while let Some(Transfer { parts, in_place }) = Transfer::gather(&mut pages, &mut stage) {
            match write_all(self.direct, position, &parts) {
                // The disk has larger blocks, or the file system rejects direct I/O only now.
                Err(error) if error.kind() == ErrorKind::InvalidInput => {
                    write_all(self.cached, position, &parts)?;
                }
                written => written?,
            }
            position += total_length(&parts) as u64;
            staged += total_length(&parts) - in_place;
        }
        write_all(self.cached, position, rest.make_contiguous()).map(|()| staged)
    }
}

/// The data of one direct write.
struct Transfer<'a> {
    /// Whole blocks at aligned addresses.
    parts: Vec<&'a [u8]>,
    /// The number of bytes in `parts` that were not staged.
    in_place: usize,
}

impl<'a> Transfer<'a> {
    /// Removes the data of the next write from `rest`, or returns `None` if `rest` is empty. The
    /// lengths of `rest` and of `stage` must be multiples of [`BLOCK_BYTES`].
    fn gather<'b: 'a>(rest: &mut VecDeque<&'b [u8]>, mut stage: &'a mut [u8]) -> Option<Self> {
        let (mut parts, mut in_place, mut filled) = (Vec::new(), 0, 0);
        while filled < stage.len()
            && in_place < IN_PLACE_BYTES_PER_CALL
            && let Some(buffer) = rest.pop_front()
        {
            let to_boundary = filled.wrapping_neg() % BLOCK_BYTES;
            let is_aligned = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES == to_boundary
                && buffer.len() >= to_boundary + IN_PLACE_BYTES_MIN;
            let room = if is_aligned { to_boundary } else { stage.len() - filled };
            let (copied, mut later) = buffer.split_at(room.min(buffer.len()));
            stage[filled..][..copied.len()].copy_from_slice(copied);
            filled += copied.len();
            if is_aligned {
                let (staged, free) = std::mem::take(&mut stage).split_at_mut(filled);
                let (blocks, tail) = later.split_at(later.len() / BLOCK_BYTES * BLOCK_BYTES);
                parts.extend([&*staged, blocks]);
                in_place += blocks.len();
                (stage, filled, later) = (free, 0, tail);
            }
            if !later.is_empty() {
                rest.push_front(later);
            }
        }
        parts.push(&stage[..filled]);
        parts.retain(|part| !part.is_empty());
        (!parts.is_empty()).then_some(Self { parts, in_place })
    }
}

pub(super) fn total_length(buffers: &[&[u8]]) -> usize {
    buffers.iter().map(|buffer| buffer.len()).sum()
}

/// Removes the first `length` bytes from `buffers` and returns them.
fn split_front<'a>(buffers: &mut VecDeque<&'a [u8]>, mut length: usize) -> Vec<&'a [u8]> {
    let mut front = Vec::new();
    while length > 0
        && let Some(buffer) = buffers.pop_front()
    {
        let (now, later) = buffer.split_at(length.min(buffer.len()));
        front.push(now);
        length -= now.len();
        if !later.is_empty() {
            buffers.push_front(later);
        }
    }
    front
}

/// Writes all of `buffers` consecutively to `file`, starting at `position`.
pub(super) fn write_all(file: &File, mut position: u64, buffers: &[&[u8]]) -> io::Result<()> {
    for group in buffers.chunks(BUFFERS_PER_CALL) {
        let mut slices: Vec<IoSlice<'_>> = group.iter().map(|bytes| IoSlice::new(bytes)).collect();
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let written = match pwritev(file, rest, position) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            position += u64::try_from(written).unwrap_or_default();
            IoSlice::advance_slices(&mut rest, written);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use proptest::collection::vec;
    use proptest::prelude::{Just, ProptestConfig, any, prop_assert, prop_oneof, proptest};

    use super::{BLOCK_BYTES, DirectFile, DirectHandle, PooledBuffer, Transfer};
    use super::{IN_PLACE_BYTES_MIN, IN_PLACE_BYTES_PER_CALL, STAGE_BYTES, total_length};

    const CHUNK: usize = 256 << 10;

    fn pattern() -> PooledBuffer {
        let mut pattern = PooledBuffer::take(IN_PLACE_BYTES_PER_CALL + 3 * BLOCK_BYTES);
        let bytes = b"twenty-three characters".repeat(pattern.len() / 23 + 1);
        let length = pattern.len();
        pattern.copy_from_slice(&bytes[..length]);
        pattern
    }

    /// Writes to `file`, and returns the number of staged bytes. Without direct I/O in the temporary
    /// directory, this still covers the alignment logic.
    fn write(file: &File, position: usize, buffers: &[&[u8]]) -> usize {
        let handle = DirectHandle::of(file);
        let direct = DirectFile { cached: file, direct: handle.get(file).unwrap_or(file) };
        direct.write_at(position as u64, buffers).unwrap()
    }

    fn contents(file: &File) -> Vec<u8> {
        let mut read = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
        file.read_exact_at(&mut read, 0).unwrap();
        read
    }

    /// Returns buffers of the given lengths. Those that are marked are aligned like their offsets.
    fn place<'a>(pattern: &'a [u8], mut offset: usize, shapes: &[(usize, bool)]) -> Vec<&'a [u8]> {
        let place = |&(length, is_aligned): &(usize, bool)| {
            let start = if is_aligned { offset % BLOCK_BYTES } else { length % 23 };
            offset += length;
            &pattern[start..][..length]
        };
        shapes.iter().map(place).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn appended_bytes_are_read_back_at_any_alignment(
            writes in vec(vec((prop_oneof![
                3 => 0..70_usize,
                1 => Just(BLOCK_BYTES),
                2 => 0..9 * BLOCK_BYTES,
                4 => IN_PLACE_BYTES_MIN..IN_PLACE_BYTES_MIN + 2 * BLOCK_BYTES,
                1 => STAGE_BYTES - BLOCK_BYTES..=STAGE_BYTES,
                1 => IN_PLACE_BYTES_PER_CALL..IN_PLACE_BYTES_PER_CALL + 2 * BLOCK_BYTES,
            ], any::<bool>()), 0..6), 1..4),
        ) {
            let (file, pattern, mut all) = (tempfile::tempfile().unwrap(), pattern(), Vec::new());

            for shapes in writes {
                let buffers = place(&pattern, all.len(), &shapes);
                write(&file, all.len(), &buffers);
                all.extend(buffers.concat());

                prop_assert!(contents(&file) == all);
            }
        }

        /// The buffered fallback would hide a misaligned part from the test above.
        #[test]
        fn a_transfer_consists_of_whole_blocks_at_aligned_addresses(
            mut shapes in vec((prop_oneof![0..70_usize, 0..2 * IN_PLACE_BYTES_MIN], any::<bool>()), 0..9),
            stage_blocks in 1..40_usize,
        ) {
            let length: usize = shapes.iter().map(|shape| shape.0).sum();
            shapes.push((length.wrapping_neg() % BLOCK_BYTES, false));
            let (pattern, mut stage) = (pattern(), PooledBuffer::take(stage_blocks * BLOCK_BYTES));
            let buffers = place(&pattern, 0, &shapes);
            let (mut rest, mut all) = (buffers.clone().into(), Vec::new());

            while let Some(Transfer { parts, .. }) = Transfer::gather(&mut rest, &mut stage) {
                for part in parts {
                    prop_assert!((part.as_ptr().addr() | part.len()).is_multiple_of(BLOCK_BYTES));
                    all.extend_from_slice(part);
                }
            }

            prop_assert!(all == buffers.concat());
        }
    }

    #[test]
    fn only_the_blocks_with_a_header_are_staged_between_aligned_chunks() {
        let (file, pattern) = (tempfile::tempfile().unwrap(), pattern());
        let buffers = place(&pattern, 0, &[(40, false), (CHUNK, true)].repeat(24));

        assert_eq!(write(&file, 0, &buffers), 24 * BLOCK_BYTES);
        assert!(contents(&file) == buffers.concat());
        assert!(write(&file, 1, &buffers) > total_length(&buffers) - CHUNK, "a shifted write");
    }

    #[test]
    fn the_direct_descriptor_is_opened_once_and_has_the_access_of_its_file() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let (block, read_only) = (&pattern()[..BLOCK_BYTES], File::open(named.path()).unwrap());

        for (file, is_writable) in [(named.as_file(), true), (&read_only, false)] {
            let handle = DirectHandle::of(file);
            let [first, second] = [(); 2].map(|()| handle.get(file));

            assert_eq!(first.is_some(), handle.is_supported);
            assert_eq!(first.map(std::ptr::from_ref), second.map(std::ptr::from_ref));
            assert_eq!(first.unwrap_or(file).write_all_at(block, 0).is_ok(), is_writable);
        }
    }
}
