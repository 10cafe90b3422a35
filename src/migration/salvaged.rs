//! An export of salvaged data as the source of a migration.
//!
//! Each bucket has an index with one line of the export's report for each version. The lines are
//! sorted by key, and then newest first, so a binary search finds a key.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::codec::decode_message;
use quorate_base::env::UnixMillis;
use quorate_base::types::{SortedMap, SortedSet, counted};
use quorate_catalog::{Checksum, ChecksumAlgorithm, ChecksumHasher, OriginObject};
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_network::signature::dates;
use quorate_registry::settings::{BucketSettings, Exposure, Tags};
use quorate_registry::{LockRule, OwnerId, Versioning};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    Directory, Listed, LossKind, Pieces, StoredObject, StoredVersion, Visit,
};

use super::inventory::Inventory;

/// The directory of an export that holds the indexes, as `BUCKET.jsonl`.
pub const INDEX_DIRECTORY: &str = "index";
/// The file in that directory which holds the list of [`SalvagedBucket`]s.
pub const BUCKETS_FILE: &str = "buckets.msgpack";
/// The file whose presence shows that an export is complete.
pub(super) const SUMMARY_FILE: &str = "summary.json";
/// The file with one line for each item, including those that no index has.
const REPORT_FILE: &str = "report.jsonl";
/// The maximum size of a line or of one of these files, in bytes.
const DOCUMENT_BYTES_MAX: u64 = 256 << 20;
const PIECE_BYTES: u64 = 1 << 20;

/// The settings of a salvaged bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SalvagedBucket {
    /// The bucket name.
    pub name: String,
    /// The versioning state.
    pub versioning: Versioning,
    /// The object lock configuration.
    pub lock: Option<LockRule>,
    /// The account that owns the bucket. An export of release 0.4.0 lacks it.
    #[serde(default)]
    pub owner: Option<OwnerId>,
    /// The other settings.
    pub settings: BucketSettings,
}

#[derive(Deserialize)]
struct Retention {
    mode: String,
    until: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    etag: String,
    headers: SortedMap<String, String>,
    tags: SortedMap<String, String>,
    checksums: Vec<Checksum>,
    part_sizes: Vec<u64>,
    storage_class: String,
    retention: Option<Retention>,
    legal_hold: bool,
    has_legal_hold_status: bool,
    owner: Option<String>,
    grants: Vec<serde_json::Value>,
    encryption: Option<String>,
    kms_key_id: Option<String>,
    has_client_key: bool,
}

/// One line of an index.
#[derive(Deserialize)]
struct Line {
    status: String,
    kind: String,
    bucket: String,
    key: String,
    version: Option<String>,
    size: u64,
    modified: u64,
    sha256: Option<String>,
    path: Option<PathBuf>,
    reason: Option<String>,
    metadata: Option<Metadata>,
}

fn unreadable(path: &Path, error: impl std::fmt::Display) -> ImportError {
    ImportError::Invalid(format!("cannot read '{}': {error}", path.display()))
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, ImportError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(DOCUMENT_BYTES_MAX).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| unreadable(path, error))
}

pub(super) struct SalvagedDirectory {
    pub(super) root: PathBuf,
    pub(super) buckets: Vec<SalvagedBucket>,
}

/// An open index.
struct Index(BufReader<File>);

impl Index {
    fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.0.by_ref().take(DOCUMENT_BYTES_MAX).read_until(b'\n', &mut line)?;
        Ok(line)
    }

    fn next(&mut self) -> io::Result<Option<Line>> {
        let line = self.read_line()?;
        Ok((!line.is_empty()).then(|| serde_json::from_slice(&line)).transpose()?)
    }

    /// Moves to the first line that starts at or after `position`.
    fn seek(&mut self, position: u64) -> io::Result<()> {
        self.0.seek(SeekFrom::Start(position.saturating_sub(1)))?;
        if position > 0 { self.read_line().map(drop) } else { Ok(()) }
    }

    /// Opens an index at the first key that is not less than `from`.
    fn open(path: &Path, from: &[u8]) -> io::Result<Self> {
        let file = File::open(path)?;
        let (mut range, mut index) = (0..file.metadata()?.len(), Self(BufReader::new(file)));
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            index.seek(middle)?;
            match index.next()?.is_some_and(|line| line.key.as_bytes() < from) {
                true => range.start = middle + 1,
                false => range.end = middle,
            }
        }
        index.seek(range.start).map(|()| index)
    }
}

impl SalvagedDirectory {
    pub(super) fn open(root: &Path) -> Result<Self, ImportError> {
        let path = root.join(INDEX_DIRECTORY).join(BUCKETS_FILE);
        if !root.join(SUMMARY_FILE).exists() || !path.exists() {
            return Err(unreadable(
                root,
                "the export is incomplete or from an earlier release; repeat 'quorate salvage export'",
            ));
        }
        let buckets =
            decode_message(&read_file(&path)?).map_err(|error| unreadable(&path, error))?;
        Ok(Self { root: root.to_owned(), buckets })
    }

    fn bucket(&self, name: &str) -> Option<&SalvagedBucket> {
        self.buckets.iter().find(|bucket| bucket.name == name)
    }

    /// Returns the reason why a copy of a version would be open to callers who could not read it.
    fn protection(&self, bucket: &str, metadata: &Metadata) -> Option<&'static str> {
        // A bucket's policy does not apply to the objects of other accounts.
        let is_exempt = |SalvagedBucket { settings, .. }: &SalvagedBucket| {
            settings.heeds_object_acls() && settings.exposure() == Exposure::Public
        };
        if metadata.has_client_key {
            Some("it needs a client's key (SSE-C); upload its file from the export with that key")
        } else if metadata.owner.is_some() && self.bucket(bucket).is_none_or(is_exempt) {
            Some(
                "it belongs to another account, and its bucket is public; upload its file from the export",
            )
        } else {
            None
        }
    }

    fn version(&self, mut line: Line) -> StoredVersion {
        let (id, modified) =
            (line.version.take().unwrap_or_else(|| "null".to_owned()), UnixMillis(line.modified));
        let object = (line.kind != "delete_marker").then(|| {
            let metadata = line.metadata.take().unwrap_or_default();
            let listed = Listed { size: line.size, etag: metadata.etag.clone() };
            let is_inside =
                |path: &&PathBuf| path.components().all(|it| matches!(it, Component::Normal(_)));
            let path = line.path.as_ref().filter(is_inside).filter(|_| line.status != "lost");
            let object: Arc<dyn StoredObject> =
                match (path, self.protection(&line.bucket, &metadata)) {
                    (Some(path), None) => {
                        Arc::new(SalvagedObject { path: self.root.join(path), line, metadata })
                    }
                    (Some(_), Some(reason)) => Arc::new(ImportError::Invalid(reason.to_owned())),
                    (None, _) => Arc::new(ImportError::Invalid(format!(
                        "it could not be salvaged: {}",
                        line.reason.unwrap_or_default()
                    ))),
                };
            (listed, object)
        });
        StoredVersion { id, modified, object, spare: u8::MAX }
    }

    fn scan(
        &self,
        path: &Path,
        (prefix, from): (&str, &[u8]),
        visit: &mut dyn FnMut(String, Vec<StoredVersion>) -> Visit,
    ) -> io::Result<()> {
        let mut index = Index::open(path, from.max(prefix.as_bytes()))?;
        let mut next = index.next()?;
        while let Some(key) =
            next.as_ref().map(|line| line.key.clone()).filter(|it| it.starts_with(prefix))
        {
            let mut versions = Vec::new();
            while let Some(line) = next.take_if(|line| line.key == key) {
                versions.push(self.version(line));
                next = index.next()?;
            }
            match visit(key, versions) {
                Visit::Next => {}
                Visit::Skip(prefix) => {
                    index = Index::open(path, &[&prefix[..], &[0xff]].concat())?;
                    next = index.next()?;
                }
                Visit::Stop => break,
            }
        }
        Ok(())
    }
}

/// The names of the buckets that have items of which a load omits something.
#[derive(Default)]
struct Omissions {
    without_record: SortedSet<String>,
    with_entries: SortedSet<String>,
    with_acls: SortedSet<String>,
}

impl Omissions {
    fn read(directory: &SalvagedDirectory, report: &Path) -> io::Result<Self> {
        let (mut found, mut report) = (Self::default(), Index(BufReader::new(File::open(report)?)));
        while let Some(Line { kind, bucket: name, metadata, .. }) = report.next()? {
            let has_acl = metadata.is_some_and(|it| it.owner.is_some() || !it.grants.is_empty());
            let names = match directory.bucket(&name) {
                _ if kind == "unreferenced" => continue,
                None => &mut found.without_record,
                Some(_) if kind == "entry" => &mut found.with_entries,
                Some(it) if has_acl && it.settings.heeds_object_acls() => &mut found.with_acls,
                Some(_) => continue,
            };
            names.insert(name);
        }
        Ok(found)
    }
}

impl Inventory {
    /// Reads the buckets of an export, and lists the parts of it that a load omits.
    pub(super) fn read_salvaged(
        &mut self,
        directory: &SalvagedDirectory,
    ) -> Result<(), ImportError> {
        let report = directory.root.join(REPORT_FILE);
        let omissions =
            Omissions::read(directory, &report).map_err(|it| unreadable(&report, it))?;
        for bucket in &directory.buckets {
            let Some(mut plan) = self.plan_of(&bucket.name) else { continue };
            if omissions.with_entries.contains(&bucket.name) {
                let remedy = "load them from the export with 'quorate kv import'";
                plan.drop_setting(LossKind::Entries, "key-value entries", remedy);
            }
            if omissions.with_acls.contains(&bucket.name) {
                let reason = "the bucket's owner and policy govern every copy";
                plan.drop_setting(LossKind::Access, "ACLs and owners of the objects", reason);
            }
            if bucket.owner.is_none() && directory.buckets.len() > 1 {
                let remedy = "the export does not name it; repeat 'quorate salvage export'";
                plan.drop_setting(LossKind::Access, "owner", remedy);
            }
            plan.add_salvaged(bucket.clone());
            self.buckets.push(plan);
        }
        for name in omissions.without_record {
            // A substitute is never a valid name, so this lists the bucket as lost.
            self.plan_of(&name);
            self.notes.push(format!(
                "The name, owner and settings of '{name}' are lost. Upload its files from the export."
            ));
        }
        let summary: serde_json::Value =
            serde_json::from_slice(&read_file(&directory.root.join(SUMMARY_FILE))?)
                .unwrap_or_default();
        let gaps = summary["incomplete"].as_array().into_iter().flatten();
        let gaps = gaps.filter_map(|it| it.as_str());
        self.notes.extend(gaps.map(|reason| format!("Keys may be missing: {reason}.")));
        let uncertain = summary["uncertain"].as_u64().filter(|count| *count > 0);
        self.notes.extend(uncertain.map(|it| {
            format!("The export has {} that may be outdated or deleted.", counted(it, "item"))
        }));
        self.notes.push("Identities need 'quorate cluster import'.".to_owned());
        Ok(())
    }
}

impl Directory for SalvagedDirectory {
    fn bucket_names(&self) -> Result<Vec<String>, ImportError> {
        Ok(self.buckets.iter().map(|bucket| bucket.name.clone()).collect())
    }

    fn versions(&self, bucket: &str, key: &str) -> Result<Vec<StoredVersion>, ImportError> {
        let mut found = Vec::new();
        self.list(bucket, (key, b""), &mut |first, versions| {
            found.extend(versions.into_iter().filter(|_| first == key));
            Visit::Stop
        })?;
        Ok(found)
    }

    fn list(
        &self,
        bucket: &str,
        range: (&str, &[u8]),
        visit: &mut dyn FnMut(String, Vec<StoredVersion>) -> Visit,
    ) -> Result<(), ImportError> {
        let path = self.root.join(INDEX_DIRECTORY).join(format!("{bucket}.jsonl"));
        self.scan(&path, range, visit).map_err(|error| unreadable(&path, error))
    }
}

struct SalvagedObject {
    path: PathBuf,
    line: Line,
    metadata: Metadata,
}

impl StoredObject for SalvagedObject {
    fn describe(&self) -> Result<OriginObject, ImportError> {
        let Metadata { retention, kms_key_id, .. } = &self.metadata;
        let lock = |name: &str, value: String| (format!("x-amz-object-lock-{name}"), value);
        let mut headers: Vec<_> = self
            .metadata
            .headers
            .clone()
            .into_iter()
            .filter(|it| it.0 != KMS_KEY_METADATA)
            .collect();
        headers.extend(retention.iter().flat_map(|it| {
            [
                lock("mode", it.mode.clone()),
                lock("retain-until-date", dates::iso(UnixMillis(it.until))),
            ]
        }));
        let hold = if self.metadata.legal_hold { "ON" } else { "OFF" };
        headers.extend(
            self.metadata.has_legal_hold_status.then(|| lock("legal-hold", hold.to_owned())),
        );
        headers.extend(kms_key_id.clone().map(|id| (KMS_KEY_METADATA.to_owned(), id)));
        let parts = self.metadata.part_sizes.clone();
        if !parts.is_empty()
            && parts.iter().try_fold(0_u64, |sum, it| sum.checked_add(*it)) != Some(self.line.size)
        {
            return Err(unreadable(&self.path, "its parts do not add up to its size"));
        }
        Ok(OriginObject {
            headers,
            tags: Tags::imported(self.metadata.tags.clone())
                .map_err(|error| unreadable(&self.path, error))?,
            checksums: self.metadata.checksums.clone(),
            parts,
            is_encrypted: self.metadata.encryption.is_some(),
            ..OriginObject::listed(
                self.line.size,
                self.metadata.etag.clone(),
                UnixMillis(self.line.modified),
            )
        })
    }

    /// A read of the whole object withholds its last piece unless the SHA-256 of the export matches.
    fn read(&self, mut range: Range<u64>) -> Result<Pieces, ImportError> {
        let (path, expected) = (self.path.clone(), self.line.sha256.clone());
        let mut file = File::open(&path).map_err(|error| unreadable(&path, error))?;
        file.seek(SeekFrom::Start(range.start)).map_err(|error| unreadable(&path, error))?;
        let mut hasher =
            (range == (0..self.line.size)).then(|| ChecksumHasher::new(ChecksumAlgorithm::Sha256));
        Ok(Box::new(std::iter::from_fn(move || {
            let mut piece = vec![
                0;
                Some((range.end - range.start).min(PIECE_BYTES)).filter(|it| *it > 0)?
                    as usize
            ];
            range.start += piece.len() as u64;
            let read = file.read_exact(&mut piece).map_err(|error| unreadable(&path, error));
            hasher.iter_mut().for_each(|hasher| hasher.update(&piece));
            let digest = hasher.take_if(|_| range.is_empty()).map(|it| hex::encode(it.finish()));
            let is_intact = digest.is_none() || digest == expected;
            Some(read.and_then(|()| {
                is_intact
                    .then_some(piece)
                    .ok_or_else(|| unreadable(&path, "it has changed since the export"))
            }))
        })))
    }

    fn dropped_attributes(&self) -> Vec<&'static str> {
        let Metadata { storage_class, owner, grants, .. } = &self.metadata;
        let kinds = [
            (storage_class != "STANDARD", "a storage class"),
            (owner.is_some() || !grants.is_empty(), "an owner or an ACL"),
        ];
        kinds.into_iter().filter_map(|(applies, kind)| applies.then_some(kind)).collect()
    }
}
