//! The classification of everything below [`METADATA_DIRECTORY`]. The inventory reports what is
//! neither migrated nor harmless, and the removal leaves it in place.

use crate::drives::{Drives, METADATA_DIRECTORY};
use crate::error::DriveError;
use crate::identities::is_identity;
use crate::xl_meta::{BACKUP_NAME, FILE_NAME, is_uuid};

/// The meaning of one of MinIO's own objects or files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnFile {
    /// A setting or an identity that the inventory reads.
    Migrated,
    /// A cache, a statistic, or the progress of a background task.
    Harmless,
    /// A multipart upload that was not completed.
    Upload,
    /// A credential from the Security Token Service.
    TemporaryCredential,
    /// The state of the feature with this name, which is not migrated.
    Feature(&'static str),
    /// Anything else, including the separate bucket settings of releases before May 2020.
    Unknown,
}

/// The known keys, in which `*` stands for any text. The first match counts.
const KNOWN: [(OwnFile, &[&str]); 7] = [
    (OwnFile::Migrated, &["config/config.json", "buckets/*/.metadata.bin"]),
    (
        OwnFile::Harmless,
        &[
            "backend-encrypted",
            "batch-jobs/reports/*",
            "buckets/.background-heal.json",
            "buckets/.bloomcycle.bin",
            "buckets/.heal/*",
            "buckets/.healing.bin",
            "buckets/.replication/*",
            "buckets/.tracker.bin",
            "buckets/.usage.json*",
            "buckets/.usage-cache.bin*",
            "buckets/*/.metacache/*",
            "buckets/*/.replication/*",
            "buckets/*/.usage-cache.bin*",
            "buckets/site-replication/resync/*",
            "config/history/*",
            "config/iam/format.json",
            "ilm/deletion-journal.bin",
            // An object that was moving between pools is complete in at least one of them.
            "pool.bin",
            "rebalance.bin",
            "tmp/*",
            "tmp-old/*",
        ],
    ),
    (OwnFile::Upload, &["multipart/*"]),
    (OwnFile::TemporaryCredential, &["config/iam/sts/*/identity.json"]),
    (OwnFile::Feature("remote tiers"), &["config/tier-config.bin"]),
    (OwnFile::Feature("site replication"), &["config/site-replication/*"]),
    (OwnFile::Feature("batch jobs"), &["batch-jobs/*"]),
];

fn matches(pattern: &str, key: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == key };
    let is_rest =
        |tail: &str| (0..=tail.len()).filter_map(|it| tail.get(it..)).any(|it| matches(rest, it));
    key.strip_prefix(start).is_some_and(is_rest)
}

/// Returns the key of the object to which a file belongs, or else the file's own path.
pub(crate) fn key_of_file(path: &str) -> &str {
    let Some((directory, name)) = path.rsplit_once('/') else { return path };
    let is_data = name == BACKUP_NAME || matches("part.*", name);
    match directory.rsplit_once('/') {
        Some((key, data)) if is_data && is_uuid(data) => key,
        _ if [FILE_NAME, BACKUP_NAME].contains(&name) => directory,
        _ => path,
    }
}

impl OwnFile {
    pub(crate) fn of(key: &str) -> Self {
        let known = KNOWN.iter().find(|(_, patterns)| patterns.iter().any(|it| matches(it, key)));
        known.map_or(if is_identity(key) { Self::Migrated } else { Self::Unknown }, |it| it.0)
    }
}

impl Drives {
    /// Iterates over the meanings and the keys of MinIO's own objects.
    pub fn own_objects(&self) -> impl Iterator<Item = Result<(OwnFile, String), DriveError>> {
        let keys = self.walk(METADATA_DIRECTORY, "", b"");
        keys.map(|found| found.map(|(key, _)| (OwnFile::of(&key), key)))
    }
}
