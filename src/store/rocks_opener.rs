//! The opening of a RocksDB database, which recovers its write-ahead log (WAL) without dropping an
//! acknowledged write.

use std::path::Path;

use rocksdb::{Cache, ColumnFamilyDescriptor, DB, DBRecoveryMode, ErrorKind, WriteBufferManager};

use super::error::StoreError;
use super::meta::Family;
use super::rocks_files::{check_after_open, check_before_open, sizes_of};
use super::rocks_messages::{is_lock_conflict, is_missing_file};
use super::rocks_options::{
    InlineStorage, MetaOptions, database_options, family_options, recovery_buffer,
};
use super::row_expiry::ExpiryFilter;
use super::sync_record::SyncRecord;
use super::wal_markers::WalMarkers;
use quorate_base::env::log;

/// The remedy that is appended to corruption errors.
pub const REBUILD_ADVICE: &str = "Put back any file that was moved or cut, and keep this node's directories, because \
     'quorate salvage' can export their data. Only if other nodes hold replicas, start it once with \
     --rebuild on empty directories, or run 'quorate disk replace' for the disk of a server";

/// The parameters for opening the database.
pub(super) struct DatabaseOpener<'a> {
    pub(super) path: &'a Path,
    pub(super) cache: &'a Cache,
    pub(super) buffers: &'a WriteBufferManager,
    pub(super) options: MetaOptions,
    pub(super) inline: InlineStorage,
    pub(super) expiry: &'a ExpiryFilter,
}

impl DatabaseOpener<'_> {
    /// Opens the database if it has all its files and all its synced writes.
    pub(super) fn database(&self) -> Result<DB, StoreError> {
        let record = SyncRecord::read(self.path);
        check_before_open(self.path, record)?;
        let through = record.map_or(0, |it| it.write.through);
        // The WAL also lacks the marker of the last write once its rows are in table files.
        if let Some(SyncRecord { markers, write, .. }) = record
            && synced_through(self.path, markers)? < write.marker
            && self.complete_mode(through)?.is_none()
        {
            let cause = "the write-ahead log (*.log) or another file is missing or truncated";
            return Err(corruption_error(self.path, cause));
        }
        let database = self.recover_synced(through)?;
        check_after_open(self.path, &database).map(|()| database)
    }

    /// Opens the database, and drops the tail of the WAL if a power failure tore it.
    ///
    /// No single RocksDB recovery mode does this. One mode rejects a torn tail that contains zeros,
    /// and another mode drops everything after the first corrupt record, including acknowledged
    /// writes. The rows up to the sequence number `through` are known to be synced.
    fn recover_synced(&self, through: u64) -> Result<DB, StoreError> {
        let open_failure = match self.recover(DBRecoveryMode::AbsoluteConsistency) {
            Err(error) if error.kind() == ErrorKind::Corruption => error,
            other => return other.map_err(|error| open_error(self.path, &error)),
        };
        if let Some(mode) = self.complete_mode(through)? {
            let path = self.path.display();
            log::warn!(%path, %open_failure, "dropped torn, unsynced writes at the end of the write-ahead log");
            return self.recover(mode).map_err(|error| open_error(self.path, &error));
        }
        let cause = format!(
            "cannot read acknowledged writes from the metadata store's write-ahead log or its other \
             files ({open_failure})"
        );
        Err(corruption_error(self.path, &cause))
    }

    /// Returns a mode that accepts a torn WAL and retains all synced rows, if there is one.
    fn complete_mode(&self, through: u64) -> Result<Option<DBRecoveryMode>, StoreError> {
        for mode in [DBRecoveryMode::PointInTime, DBRecoveryMode::TolerateCorruptedTailRecords] {
            match self.has_all_synced(mode, through) {
                Ok(true) => return Ok(Some(mode)),
                // The first mode rejects a torn WAL if some column families have newer rows than
                // the WAL, which happens after the disk was full.
                Ok(false) | Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn recover(&self, mode: DBRecoveryMode) -> Result<DB, rocksdb::Error> {
        let families = Family::ALL.map(|family| self.family(family));
        DB::open_cf_descriptors(&database_options(self.buffers, mode), self.path, families)
    }

    /// Returns whether recovery in `mode` retains every row that the sync markers report as synced,
    /// either in SST files or before the first corrupt WAL record. No marker covers the last
    /// synced write, but `through` may. This check changes no rows on disk.
    fn has_all_synced(&self, mode: DBRecoveryMode, through: u64) -> Result<bool, StoreError> {
        let to_store_error = |error: rocksdb::Error| open_error(self.path, &error);
        let options = database_options(self.buffers, mode);
        // A read-only open accepts only existing column families, and a newer release may define
        // more.
        let existing = DB::list_cf(&options, self.path).map_err(to_store_error)?;
        let families = Family::ALL
            .into_iter()
            .filter(|family| existing.iter().any(|name| name == family.name()))
            .map(|family| self.family(family));
        let view = DB::open_cf_descriptors_read_only(&options, self.path, families, false)
            .map_err(to_store_error)?;
        let markers = markers_of(&view).map_err(to_store_error)?;
        Ok(synced_through(self.path, markers)?.max(through) <= view.latest_sequence_number())
    }

    fn family(&self, family: Family) -> ColumnFamilyDescriptor {
        let mut options = family_options(family, self.cache, self.options, self.inline);
        if family == Family::Inline {
            options.set_write_buffer_size(recovery_buffer(self.options, log_bytes_in(self.path)));
        }
        if family == Family::Local {
            self.expiry.install(&mut options);
        }
        ColumnFamilyDescriptor::new(family.name(), options)
    }
}

pub(super) fn log_bytes_in(directory: &Path) -> u64 {
    sizes_of(directory, "log").into_iter().sum()
}

pub(super) fn markers_of(database: &DB) -> Result<WalMarkers, rocksdb::Error> {
    database.get_db_identity().map(|identity| WalMarkers::new(&identity))
}

/// Returns the highest synced sequence number that the WAL files in `directory` record.
pub(super) fn synced_through(directory: &Path, markers: WalMarkers) -> Result<u64, StoreError> {
    let unreadable =
        |error: std::io::Error| StoreError::io("read the write-ahead log in", directory, &error);
    let mut through = 0;
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let log = std::fs::File::open(&path).map_err(unreadable)?;
            through = through.max(markers.max_synced_sequence(log).map_err(unreadable)?);
        }
    }
    Ok(through)
}

pub(super) fn open_error(path: &Path, error: &rocksdb::Error) -> StoreError {
    let path = path.to_owned();
    let reason = error.to_string();
    if is_lock_conflict(&reason) {
        let reason = format!(
            "another process holds the lock; stop that node first, or give this node its own \
             directory ({reason})"
        );
        return StoreError::Io { action: "lock", path, reason };
    }
    match error.kind() {
        ErrorKind::Corruption => corruption_error(&path, &reason),
        _ if is_missing_file(&reason) => corruption_error(&path, &reason),
        _ => StoreError::Io { action: "open the metadata store in", path, reason },
    }
}

/// Builds the error for a database that cannot be opened without losing data.
pub(super) fn corruption_error(path: &Path, cause: &str) -> StoreError {
    let reason = format!("{cause}. No data was discarded. {REBUILD_ADVICE}");
    StoreError::Damaged { path: path.to_owned(), reason }
}
