//! The sync record: a file beside RocksDB's own that says how far its logs were durable.
//!
//! A write-ahead log (WAL) or a manifest that has lost its end is a valid, older store. RocksDB would
//! open it, and delete the table files that it no longer knows. The record exposes such a loss.
//!
//! # Invariants
//! 1. The record names only durable state. It needs no sync itself, because an older, missing or torn
//!    record merely proves less.
//! 2. It lags behind the synced writes by at most [`WRITE_INTERVAL`], and not at all after a refresh.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf, BufMut};
use parking_lot::Mutex;

use super::wal_markers::WalMarkers;
use quorate_base::codec::Crc32c;
use quorate_base::env::{Clock, Monotonic, OsClock};

pub(super) const RECORD_FILE: &str = "SYNCED";
/// The file in which RocksDB names its manifest.
pub(super) const CURRENT_FILE: &str = "CURRENT";
const MANIFEST_PREFIX: &str = "MANIFEST-";
/// The shortest time between two updates by synced writes, so that a busy store pays nothing for them.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const FIELD_BYTES: usize = 36;

/// A synced write.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SyncedWrite {
    /// The sequence number of its last row.
    pub(super) through: u64,
    /// The sequence number in the sync marker that precedes its rows.
    pub(super) marker: u64,
}

/// The contents of the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct SyncRecord {
    pub(super) markers: WalMarkers,
    pub(super) write: SyncedWrite,
    manifest_number: u64,
    pub(super) manifest_bytes: u64,
}

impl SyncRecord {
    /// Reads the record of the store in `directory`, if it has an intact one.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let file = fs::read(directory.join(RECORD_FILE)).ok()?;
        let mut fields = file.get(..FIELD_BYTES)?;
        let record = Self {
            markers: WalMarkers { key: Crc32c(fields.get_u32_le()) },
            write: SyncedWrite { through: fields.get_u64_le(), marker: fields.get_u64_le() },
            manifest_number: fields.get_u64_le(),
            manifest_bytes: fields.get_u64_le(),
        };
        (record.encode() == file).then_some(record)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.markers.key.0.to_le_bytes().to_vec();
        let SyncedWrite { through, marker } = self.write;
        for field in [through, marker, self.manifest_number, self.manifest_bytes] {
            bytes.put_u64_le(field);
        }
        let Crc32c(sum) = Crc32c::of(&bytes);
        bytes.put_u32_le(sum);
        bytes
    }

    pub(super) fn manifest_name(&self) -> String {
        format!("{MANIFEST_PREFIX}{:06}", self.manifest_number)
    }
}

/// The writer of the record. It ignores its failures, because a full disk must not stop the store.
pub(super) struct SyncRecorder {
    directory: PathBuf,
    clock: OsClock,
    latest: Mutex<SyncedWrite>,
    files: Mutex<Files>,
}

struct Files {
    file: Option<File>,
    manifest: Option<File>,
    stored: SyncRecord,
    stored_at: Monotonic,
}

impl SyncRecorder {
    /// Starts the record of a store that has just moved the rows of its WAL into table files.
    pub(super) fn start(directory: &Path, markers: WalMarkers) -> Self {
        let mut options = OpenOptions::new();
        let file =
            options.write(true).create(true).truncate(true).open(directory.join(RECORD_FILE));
        let (clock, write) = (OsClock::new(), SyncedWrite::default());
        let stored = SyncRecord { markers, write, manifest_number: 0, manifest_bytes: 0 };
        let files = Files { file: file.ok(), manifest: None, stored, stored_at: clock.monotonic() };
        let (latest, files) = (Mutex::new(write), Mutex::new(files));
        let recorder = Self { directory: directory.to_owned(), clock, latest, files };
        recorder.refresh();
        recorder
    }

    /// Notes that `write` is durable.
    pub(super) fn note(&self, write: SyncedWrite) {
        let write = {
            let mut latest = self.latest.lock();
            *latest = write.max(*latest);
            *latest
        };
        let now = self.clock.monotonic();
        if let Some(mut files) = self.files.try_lock()
            && now.since(files.stored_at) >= WRITE_INTERVAL
        {
            let record = SyncRecord { write, ..files.stored };
            files.store(record, now);
        }
    }

    /// Brings the record up to date. Without a change, this does not access the disk.
    pub(super) fn refresh(&self) {
        let mut files = self.files.lock();
        let measured = files.measure_manifest(&self.directory).unwrap_or(files.stored);
        let write = *self.latest.lock();
        files.store(SyncRecord { write, ..measured }, self.clock.monotonic());
    }
}

impl Files {
    fn store(&mut self, record: SyncRecord, now: Monotonic) {
        let write = |file: &File| file.write_all_at(&record.encode(), 0).is_ok();
        if record != self.stored && self.file.as_ref().is_some_and(write) {
            (self.stored, self.stored_at) = (record, now);
        }
    }

    /// Returns the stored record with the durable length of the current manifest.
    fn measure_manifest(&mut self, directory: &Path) -> io::Result<SyncRecord> {
        let mut record = self.stored;
        // RocksDB deletes a manifest once it has started the next one.
        let manifest = match self.manifest.take() {
            Some(manifest) if manifest.metadata()?.nlink() > 0 => manifest,
            _ => {
                let current = fs::read_to_string(directory.join(CURRENT_FILE))?;
                let number = current.trim_end().trim_start_matches(MANIFEST_PREFIX).parse();
                record.manifest_number = number.map_err(io::Error::other)?;
                File::open(directory.join(record.manifest_name()))?
            }
        };
        record.manifest_bytes = manifest.metadata()?.len();
        match record == self.stored {
            true => self.manifest = Some(manifest),
            // The next call names the manifest again, in case this record cannot be stored.
            false => manifest.sync_data()?,
        }
        Ok(record)
    }
}
