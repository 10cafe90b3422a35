//! The classification of RocksDB's error messages, because its C API reports errors only as text.
//!
//! An I/O error has the form `IO error: [SUBCODE: ]CALL: PATH: ERRNO TEXT` (see `IOError` in
//! RocksDB's `env/io_posix.cc`). The operator chooses the path, so it may contain any words. Each
//! function therefore matches a fixed part at its position, and never searches the path.

/// The text of `ENOSPC`, which is also the text of RocksDB's subcode for it.
const NO_SPACE: &str = ": No space left on device";

/// Returns whether the message reports a bad checksum or format.
pub(super) fn is_corruption(message: &str) -> bool {
    message.starts_with("Corruption: ")
}

/// Returns whether the message reports a missing file.
pub(super) fn is_missing_file(message: &str) -> bool {
    message.ends_with(": No such file or directory")
}

/// Returns whether the message reports that the database is already open, in another process or in
/// this one.
pub(super) fn is_lock_conflict(message: &str) -> bool {
    message.starts_with("IO error: While lock file: ")
        || message.starts_with("IO error: lock hold by current process, ")
}

/// Returns whether the message reports a full disk. An error that wraps another one has no subcode,
/// but it still ends with the text of the error number.
pub(super) fn is_disk_full(message: &str) -> bool {
    message.strip_prefix("IO error").is_some_and(|rest| rest.starts_with(NO_SPACE))
        || message.ends_with(NO_SPACE)
}

/// Returns whether the message of a full disk describes a WAL failure, which must stop the store.
///
/// If RocksDB could not sync the WAL or its directory, the rows may or may not be in the WAL, so
/// the write was not cleanly rejected. Some disks report a lack of space only at that point. If
/// RocksDB could not create a new WAL file, it rejects all writes until it is reopened, even after
/// space is freed.
pub(super) fn is_wal_failure(message: &str) -> bool {
    // The call precedes the path, and the text of the error number follows it.
    let Some((_, rest)) = message.split_once("While ") else { return false };
    let Some((call, rest)) = rest.split_once(": ") else { return false };
    let file = rest.rsplit_once(NO_SPACE).map_or(rest, |(file, _)| file);
    matches!(call, "fdatasync" | "fsync" | "open a file for appending")
        && (file.ends_with(".log") || file == "a directory")
}

#[cfg(test)]
mod tests {
    use super::{is_disk_full, is_lock_conflict, is_wal_failure};

    #[test]
    fn only_a_failed_lock_call_is_a_lock_conflict() {
        for (message, expected) in [
            ("While lock file: /data/LOCK: Resource temporarily unavailable", true),
            ("lock hold by current process, acquire time 1 acquiring thread 2: /data/LOCK", true),
            ("while open a file for lock: /data/LOCK: Permission denied", false),
            ("While opendir: /mnt/blockstorage: Permission denied", false),
        ] {
            assert_eq!(is_lock_conflict(&format!("IO error: {message}")), expected, "{message}");
        }
    }

    #[test]
    fn a_path_does_not_make_a_failed_disk_look_full() {
        let path = "/mnt/No space left on device/9.sst";

        assert!(!is_disk_full(&format!("IO error: While fsync: {path}: Input/output error")));
        assert!(is_disk_full("IO error: No space left on device"));
        assert!(is_disk_full("IO error: flush: While fsync: 9.sst: No space left on device"));
    }

    #[test]
    fn a_path_does_not_make_a_table_file_look_like_the_wal() {
        let no_space = "No space left on device";
        for (call, file, expected) in [
            ("fdatasync", "/data/9.log", true),
            ("fsync", "a directory", true),
            ("fsync", "a directory of mine/9.sst", false),
            ("fsync", "/old.log: copy/9.sst", false),
            ("appending to file", "/While fsync: /9.log", false),
        ] {
            let message = format!("IO error: {no_space}: While {call}: {file}: {no_space}");
            assert_eq!(is_wal_failure(&message), expected, "{message}");
        }
    }
}
