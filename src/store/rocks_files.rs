//! The checks that the directory of a RocksDB database has all its files. They change nothing.

use std::fs;
use std::path::Path;

use rocksdb::DB;

use super::error::StoreError;
use super::rocks_opener::{corruption_error, open_error};
use super::rocks_stats::sum_property;
use super::sync_record::{CURRENT_FILE, SyncRecord};

const LIVE_BLOB_BYTES: &str = "rocksdb.live-blob-file-size";

/// Returns the sizes of the files in `directory` that have the extension `kind`.
pub(super) fn sizes_of(directory: &Path, kind: &str) -> Vec<u64> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = files.filter(|file| file.path().extension().is_some_and(|it| it == kind));
    files.filter_map(|file| Some(fs::metadata(file.path()).ok()?.len())).collect()
}

/// Fails if RocksDB would take the directory `path` for a new or an older store, and delete its tables.
pub(super) fn check_before_open(path: &Path, record: Option<SyncRecord>) -> Result<(), StoreError> {
    let has_current = path.join(CURRENT_FILE).try_exists();
    if !has_current.map_err(|error| StoreError::io("read", path, &error))? {
        let has_rows = ["sst", "blob", "log"].iter().any(|kind| !sizes_of(path, kind).is_empty());
        return match has_rows || record.is_some() {
            true => Err(corruption_error(path, &format!("the file {CURRENT_FILE} is missing"))),
            false => Ok(()),
        };
    }
    let Some(record) = record else { return Ok(()) };
    let (name, synced) = (record.manifest_name(), record.manifest_bytes);
    match fs::metadata(path.join(&name)).map(|it| it.len()) {
        Ok(found) if found < synced => {
            Err(corruption_error(path, &format!("{name} has only {found} of its {synced} bytes")))
        }
        _ => Ok(()),
    }
}

/// Fails if a table file or a blob file is missing or truncated. RocksDB opens most of them only for
/// the first read.
pub(super) fn check_after_open(path: &Path, database: &DB) -> Result<(), StoreError> {
    let tables = || database.live_files().map_err(|error| open_error(path, &error));
    for table in tables()? {
        let name = table.name.trim_start_matches('/');
        let found = fs::metadata(path.join(name)).map_or(0, |it| it.len());
        // A compaction may have deleted the file since it was listed.
        if found < table.size as u64 && tables()?.iter().any(|it| it.name == table.name) {
            return Err(corruption_error(path, &format!("{name} is missing or truncated")));
        }
    }
    let live = sum_property(database, LIVE_BLOB_BYTES);
    let is_short = live > 0 && sizes_of(path, "blob").iter().sum::<u64>() < live;
    if is_short && sum_property(database, LIVE_BLOB_BYTES) == live {
        return Err(corruption_error(path, "a .blob file is missing or truncated"));
    }
    Ok(())
}
