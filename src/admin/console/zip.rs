//! Streaming writer of ZIP archives (PKWARE's APPNOTE.TXT, version 6.3.10). It performs no I/O.
//!
//! Entries are stored without compression, so the caller sends their data unchanged between
//! [`ZipWriter::begin_entry`] and [`ZipWriter::end_entry`]. Each checksum follows its data in a data
//! descriptor. ZIP64 fields appear only where a size, an offset or the entry count requires them.
//!
//! The streaming writer of the `zip` crate is not used. Version 6.0.0 cannot finish an entry of
//! 4 GiB or more, even with `large_file(true)`. Version 8.6.0 can, but its `add_directory` announces
//! a data descriptor without writing one, and its local ZIP64 headers contain sizes of zero instead
//! of the marker `0xFFFFFFFF` that refers a reader to the ZIP64 field.

use bytes::{BufMut as _, Bytes};
use crc_fast::{CrcAlgorithm, Digest};

use quorate_base::env::UnixMillis;
use quorate_network::signature::dates;

/// The value of a 32-bit field whose real value is in a ZIP64 field.
const IN_ZIP64: u32 = u32::MAX;
/// General purpose flags: a data descriptor follows the data, and the name is UTF-8.
const FLAGS: u16 = 1 << 3 | 1 << 11;
const VERSION_PLAIN: u16 = 20;
const VERSION_ZIP64: u16 = 45;
/// The "version made by" field, which declares that the attributes are Unix file modes.
const MADE_BY_UNIX: u16 = 3 << 8 | VERSION_ZIP64;
const FILE_ATTRIBUTES: u32 = 0o100_644 << 16;
/// A Unix directory mode, and the MS-DOS directory attribute.
const DIRECTORY_ATTRIBUTES: u32 = 0o040_755 << 16 | 0x10;
/// Size of the extended timestamp field in bytes.
const TIMESTAMP_FIELD_BYTES: u16 = 9;

/// An entry whose data is being written.
pub(super) struct OpenEntry {
    name: String,
    /// Modification time in seconds since the Unix epoch.
    modified: i64,
    size: u64,
    written: u64,
    checksum: Digest,
}

impl OpenEntry {
    /// Describes an entry of `size` bytes. `name` must be shorter than 64 KiB, and it ends with a
    /// slash if the entry is a directory.
    pub(super) fn new(name: String, modified: i64, size: u64) -> Self {
        Self { name, modified, size, written: 0, checksum: Digest::new(CrcAlgorithm::Crc32IsoHdlc) }
    }

    /// Records the next bytes of the entry's data.
    pub(super) fn update(&mut self, data: &[u8]) {
        self.checksum.update(data);
        self.written += data.len() as u64;
    }

    /// Returns whether the data has exactly the announced size.
    pub(super) const fn is_complete(&self) -> bool {
        self.written == self.size
    }

    fn is_large(&self) -> bool {
        narrow(self.size) == IN_ZIP64
    }

    /// Writes the flags, the compression method, and the MS-DOS time and date in UTC.
    fn put_method_and_time(&self, out: &mut Vec<u8>) {
        let seconds = u64::try_from(self.modified).unwrap_or(0);
        let time = dates::utc(UnixMillis(seconds.saturating_mul(1_000)));
        let field = |value: i8| u32::from(value.unsigned_abs());
        let packed = (1980..2108).contains(&time.year()).then(|| {
            u32::from(time.year().abs_diff(1980)) << 25
                | field(time.month()) << 21
                | field(time.day()) << 16
                | field(time.hour()) << 11
                | field(time.minute()) << 5
                | field(time.second() / 2)
        });
        out.put_u16_le(FLAGS);
        out.put_u16_le(0);
        out.put_u32_le(packed.unwrap_or(1 << 21 | 1 << 16));
    }

    /// Writes the length of the name, and that of the extra fields with `zip64` values.
    fn put_lengths(&self, out: &mut Vec<u8>, zip64: &[u64]) {
        out.put_u16_le(self.name.len() as u16);
        let zip64_bytes = if zip64.is_empty() { 0 } else { 4 + 8 * zip64.len() as u16 };
        out.put_u16_le(TIMESTAMP_FIELD_BYTES + zip64_bytes);
    }

    fn put_name_and_extra_fields(&self, out: &mut Vec<u8>, zip64: &[u64]) {
        out.put_slice(self.name.as_bytes());
        if !zip64.is_empty() {
            out.put_u16_le(1);
            out.put_u16_le(8 * zip64.len() as u16);
            zip64.iter().for_each(|value| out.put_u64_le(*value));
        }
        // Unlike the MS-DOS time, Info-ZIP's extended timestamp does not depend on a time zone.
        out.put_slice(&[0x55, 0x54, 5, 0, 1]);
        out.put_u32_le(u32::try_from(self.modified).unwrap_or(0));
    }
}

/// Returns the value of a 32-bit size or offset field.
fn narrow(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(IN_ZIP64)
}

/// The state of one archive. It retains only the central directory.
#[derive(Default)]
pub(super) struct ZipWriter {
    /// Offset of the next entry, or of the entry that is being written.
    offset: u64,
    /// Size of the local header of the entry that is being written.
    header_bytes: u64,
    entries: u64,
    directory: Vec<u8>,
}

impl ZipWriter {
    /// Returns the local header that precedes the entry's data.
    pub(super) fn begin_entry(&mut self, entry: &OpenEntry) -> Bytes {
        let (version, size, zip64): (_, _, &[u64]) = match entry.is_large() {
            true => (VERSION_ZIP64, IN_ZIP64, &[0, 0]),
            false => (VERSION_PLAIN, 0, &[]),
        };
        let mut out = b"PK\x03\x04".to_vec();
        out.put_u16_le(version);
        entry.put_method_and_time(&mut out);
        [0, size, size].into_iter().for_each(|field| out.put_u32_le(field));
        entry.put_lengths(&mut out, zip64);
        entry.put_name_and_extra_fields(&mut out, zip64);
        self.header_bytes = out.len() as u64;
        out.into()
    }

    /// Adds the entry to the central directory, and returns the descriptor that follows its data.
    pub(super) fn end_entry(&mut self, entry: &OpenEntry) -> Bytes {
        let checksum = entry.checksum.finalize() as u32;
        let mut descriptor = b"PK\x07\x08".to_vec();
        descriptor.put_u32_le(checksum);
        for _ in 0..2 {
            match entry.is_large() {
                true => descriptor.put_u64_le(entry.size),
                false => descriptor.put_u32_le(narrow(entry.size)),
            }
        }
        let mut zip64 = vec![entry.size, entry.size, self.offset];
        zip64.retain(|value| narrow(*value) == IN_ZIP64);
        let out = &mut self.directory;
        out.put_slice(b"PK\x01\x02");
        out.put_u16_le(MADE_BY_UNIX);
        out.put_u16_le(if zip64.is_empty() { VERSION_PLAIN } else { VERSION_ZIP64 });
        entry.put_method_and_time(out);
        for field in [checksum, narrow(entry.size), narrow(entry.size)] {
            out.put_u32_le(field);
        }
        entry.put_lengths(out, &zip64);
        // The length of the comment, the disk number and the internal attributes are zero.
        out.put_bytes(0, 6);
        let is_directory = entry.name.ends_with('/');
        out.put_u32_le(if is_directory { DIRECTORY_ATTRIBUTES } else { FILE_ATTRIBUTES });
        out.put_u32_le(narrow(self.offset));
        entry.put_name_and_extra_fields(out, &zip64);
        self.offset += self.header_bytes + entry.size + descriptor.len() as u64;
        self.entries += 1;
        descriptor.into()
    }

    /// Returns the central directory and the records that end the archive.
    pub(super) fn finish(self) -> Bytes {
        let Self { offset, entries, directory: mut out, .. } = self;
        let size = out.len() as u64;
        let short_count = u16::try_from(entries).unwrap_or(u16::MAX);
        if short_count == u16::MAX || narrow(offset) == IN_ZIP64 || narrow(size) == IN_ZIP64 {
            out.put_slice(b"PK\x06\x06");
            out.put_u64_le(44);
            out.put_u16_le(MADE_BY_UNIX);
            out.put_u16_le(VERSION_ZIP64);
            out.put_bytes(0, 8);
            [entries, entries, size, offset].into_iter().for_each(|field| out.put_u64_le(field));
            out.put_slice(b"PK\x06\x07");
            out.put_u32_le(0);
            out.put_u64_le(offset + size);
            out.put_u32_le(1);
        }
        out.put_slice(b"PK\x05\x06");
        out.put_bytes(0, 4);
        out.put_u16_le(short_count);
        out.put_u16_le(short_count);
        out.put_u32_le(narrow(size));
        out.put_u32_le(narrow(offset));
        out.put_u16_le(0);
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _, SeekFrom, Write as _};

    use super::{OpenEntry, ZipWriter};

    /// The large entry is a hole in a sparse file, so its checksum is not verified.
    #[test]
    fn another_implementation_reads_entries_before_and_beyond_4_gib() {
        const LARGE: u64 = 5 << 30;
        let (mut file, mut writer) = (tempfile::tempfile().unwrap(), ZipWriter::default());
        for (name, size) in [("grüße", 4), ("large", LARGE), ("a/last", 4), ("empty/", 0)] {
            let mut entry = OpenEntry::new(name.to_owned(), 1_700_000_000, size);
            file.write_all(&writer.begin_entry(&entry)).unwrap();
            if size == 4 {
                entry.update(b"data");
                file.write_all(b"data").unwrap();
            } else {
                file.seek(SeekFrom::Current(size.try_into().unwrap())).unwrap();
            }
            file.write_all(&writer.end_entry(&entry)).unwrap();
        }
        file.write_all(&writer.finish()).unwrap();

        let mut archive = ::zip::ZipArchive::new(file).unwrap();

        assert_eq!(archive.by_name("large").unwrap().size(), LARGE);
        assert!(archive.by_name("empty/").unwrap().is_dir());
        for name in ["grüße", "a/last"] {
            let (mut entry, mut text) = (archive.by_name(name).unwrap(), String::new());
            entry.read_to_string(&mut text).unwrap();
            let time = entry.last_modified().unwrap();
            assert_eq!(
                (text.as_str(), time.year(), time.day(), time.hour()),
                ("data", 2023, 14, 22)
            );
        }
    }
}
