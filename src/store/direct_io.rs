//! Direct I/O for large transfers, which bypasses the page cache (`O_DIRECT`, see open(2)).
//!
//! A buffered write would allocate a new page for every 4 KiB and evict data that clients are
//! reading. Only whole pages are written directly; the unaligned bytes before and after them go
//! through the page cache. Both kinds of write need a sync, and before the sync any part of the
//! data may reach the disk without the other parts.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use rustix::fs::{FsWord, OFlags, fstatfs};

use quorate_base::types::PooledBuffer;

/// Alignment in bytes of the offset, length and buffer address of a direct write. It is a multiple
/// of both the disk block size and the system page size.
const ALIGNMENT: usize = if cfg!(target_arch = "x86_64") { 4 << 10 } else { 64 << 10 };

/// The statfs(2) magic numbers of ext4 and XFS. Other file systems ignore `O_DIRECT`, make a round
/// trip for each write, or have had bugs when direct writes are mixed with buffered reads.
const SUPPORTED_FILE_SYSTEMS: [FsWord; 2] = [0xef53, 0x5846_5342];

/// Maximum bytes per write call. It is large enough to keep a disk busy while this thread waits,
/// and equals the size of a huge page, so the kernel pins one page instead of 512.
const WRITE_BYTES_MAX: usize = 2 << 20;

/// Returns whether `file` is on one of the [`SUPPORTED_FILE_SYSTEMS`].
pub(super) fn is_supported(file: &File) -> bool {
    fstatfs(file).is_ok_and(|it| SUPPORTED_FILE_SYSTEMS.contains(&it.f_type))
}

/// Reopens a file for direct reads. Returns `None` if the process has no free descriptor.
pub(super) fn reopen_for_reading(cached: &File) -> Option<File> {
    let direct = reopen(cached, OpenOptions::new().read(true))?;
    super::page_cache::disable_implicit_io(&direct);
    Some(direct)
}

fn reopen(cached: &File, options: &mut OpenOptions) -> Option<File> {
    options.custom_flags(OFlags::DIRECT.bits().cast_signed());
    options.open(format!("/proc/self/fd/{}", cached.as_raw_fd())).ok()
}

/// A file that is open for both buffered and direct I/O.
pub(super) struct DirectFile<'a> {
    cached: &'a File,
    direct: File,
}

impl<'a> DirectFile<'a> {
    /// Reopens `cached` for direct I/O, even if the file was renamed or unlinked. Returns `None` on
    /// an unsupported file system or if the process has no free descriptor.
    pub(super) fn reopen(cached: &'a File) -> Option<Self> {
        let direct =
            is_supported(cached).then(|| reopen(cached, OpenOptions::new().write(true)))??;
        Some(Self { cached, direct })
    }

    /// Writes all of `buffers` consecutively, starting at `position`.
    pub(super) fn write_at(&self, position: u64, buffers: &[&[u8]]) -> io::Result<()> {
        self.write_through(&mut PooledBuffer::take(WRITE_BYTES_MAX), position, buffers)
    }

    fn write_through(
        &self,
        stage: &mut [u8],
        mut position: u64,
        buffers: &[&[u8]],
    ) -> io::Result<()> {
        // The staging buffer gives every byte the same offset within a page that it will have in
        // the file.
        let mut start = offset_in_page(position);
        let mut end = start;
        for mut buffer in buffers.iter().copied() {
            while !buffer.is_empty() {
                let (now, later) = buffer.split_at((stage.len() - end).min(buffer.len()));
                stage[end..end + now.len()].copy_from_slice(now);
                end += now.len();
                buffer = later;
                if end == stage.len() {
                    self.write_staged(position, &stage[start..])?;
                    position += (end - start) as u64;
                    (start, end) = (0, 0);
                }
            }
        }
        self.write_staged(position, &stage[start..end])
    }

    fn write_staged(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let (prefix, rest) =
            bytes.split_at(((ALIGNMENT - offset_in_page(position)) % ALIGNMENT).min(bytes.len()));
        let (pages, suffix) = rest.split_at(rest.len() / ALIGNMENT * ALIGNMENT);
        self.cached.write_all_at(prefix, position)?;
        let position = position + prefix.len() as u64;
        match self.direct.write_all_at(pages, position) {
            // The disk has larger blocks, or the file system rejects direct I/O only at write time.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                self.cached.write_all_at(pages, position)?;
            }
            written => written?,
        }
        self.cached.write_all_at(suffix, position + pages.len() as u64)
    }
}

const fn offset_in_page(position: u64) -> usize {
    (position % ALIGNMENT as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use proptest::collection::vec;
    use proptest::prelude::{Just, ProptestConfig, prop_assert, prop_oneof, proptest};

    use super::{ALIGNMENT, DirectFile, WRITE_BYTES_MAX};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn appended_bytes_are_read_back_at_any_alignment(
            writes in vec(vec(prop_oneof![0..70_usize, Just(ALIGNMENT), 0..9 * ALIGNMENT, WRITE_BYTES_MAX - 1..=WRITE_BYTES_MAX], 0..4), 1..4),
        ) {
            let file = tempfile::tempfile().unwrap();
            // If the temporary directory does not support direct I/O, the test still covers the
            // alignment logic.
            let plain = || DirectFile { cached: &file, direct: File::try_clone(&file).unwrap() };
            let direct = DirectFile::reopen(&file).unwrap_or_else(plain);
            let pattern = b"twenty-three characters".repeat(WRITE_BYTES_MAX / 20);
            let mut all = Vec::new();

            for lengths in writes {
                let buffers: Vec<&[u8]> = lengths.iter().map(|&it| &pattern[it % 23..][..it]).collect();
                direct.write_at(all.len() as u64, &buffers).unwrap();
                all.extend(buffers.concat());

                let mut read = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
                file.read_exact_at(&mut read, 0).unwrap();
                prop_assert!(read == all);
            }
        }
    }
}
