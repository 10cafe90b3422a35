//! MinIO's drives as the source of a migration.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_base::env::UnixMillis;
use quorate_base::types::{ByteCount, SortedMap, SortedSet, counted};
use quorate_catalog::OriginObject;
use quorate_minio::{
    Attributes, Cleanup, DriveError, Drives, Encryption, METADATA_DIRECTORY, OwnFile, Secrets,
    Version, remove_installation,
};
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_registry::Versioning;
use quorate_store::space_of;
use quorate_sync::bucket_import::migration::{
    Directory, DirectoryKind, DirectorySpec, DriveLosses, Leftovers, Listed, LossKind, Pieces,
    Removal, StoredObject, StoredVersion, Visit,
};
use quorate_sync::bucket_import::{ImportError, with_attributes};

use super::bucket_plan::Dialect;
use super::inventory::Inventory;
use super::take_over::OWN_DIRECTORY;

pub(super) fn import_error(error: DriveError) -> ImportError {
    ImportError::Invalid(error.to_string())
}

/// Returns the bytes that a background copy leaves free on a drive, so that clients can still write
/// and MinIO can start again.
pub(super) fn reserve(total: u64) -> u64 {
    (total / 8).min(ByteCount::gib(4).0) + total / 50
}

pub(super) struct DriveDirectory {
    pub(super) drives: Drives,
    kind: DirectoryKind,
}

impl DriveDirectory {
    pub(super) fn open(spec: &DirectorySpec) -> Result<Self, ImportError> {
        let [kms_key, root] =
            [&spec.kms_key, &spec.root].map(|it| it.as_ref().map(|it| it.0.clone()));
        let drives = Drives::open(&spec.paths, Secrets { kms_key, root }).map_err(import_error)?;
        Ok(Self { drives, kind: spec.kind })
    }
}

/// Removes MinIO's files from the drives on which this server runs, and returns those that remain.
pub(super) fn remove(spec: &DirectorySpec, removal: &Removal) -> Result<Leftovers, ImportError> {
    if !spec.paths.iter().any(|drive| drive.join(OWN_DIRECTORY).is_dir()) {
        let reason = "cannot reach the drives that were taken over; start their server";
        return Err(ImportError::Unavailable(reason.to_owned()));
    }
    let cleanup = Cleanup {
        own_directory: OWN_DIRECTORY,
        buckets: &removal.buckets,
        keeps_metadata: removal.keeps_metadata,
        compared: SystemTime::UNIX_EPOCH + Duration::from_millis(removal.compared.0),
    };
    let mut leftovers = Leftovers::default();
    let mut report = |path: &Path, bytes| leftovers.add(path, bytes);
    remove_installation(&spec.paths, &spec.id, &cleanup, &mut report).map_err(import_error)?;
    Ok(leftovers)
}

impl Inventory {
    pub(super) fn read_drives(
        &mut self,
        directory: &DriveDirectory,
        root: &str,
    ) -> Result<(), ImportError> {
        let drives = &directory.drives;
        self.notes.extend(drives.warnings().iter().map(|it| format!("Warning: {it}.")));
        if drives.may_lack_pool().map_err(import_error)? {
            let text = "the objects of a pool that may be missing: list the drives of all pools, \
                        including the decommissioned ones";
            self.lose(LossKind::Buckets, text.to_owned());
        }
        let identities = drives
            .identities()
            .map_err(|error| ImportError::Invalid(format!("{:#}", error.root_cause())))?;
        self.add_identities(identities, root);
        self.read_drive_config(drives)?;
        self.read_own_objects(drives).map_err(import_error)?;
        for name in directory.bucket_names()? {
            let Some(mut plan) = self.plan_of(&name) else { continue };
            let settings = drives.bucket_settings(&name).unwrap_or_else(|error| {
                // Versioning keeps whatever history the bucket has.
                (plan.versioning, plan.is_unreadable) = (Versioning::Enabled, true);
                plan.drop_setting(LossKind::Access, "settings", &error.to_string());
                <_>::default()
            });
            for (resource, document) in &settings.documents {
                plan.add(resource, document, Dialect::Minio);
            }
            if settings.has_targets {
                plan.drop_setting(
                    LossKind::Settings,
                    "remote targets",
                    "add them again in Quorate",
                );
            }
            for field in &settings.unknown {
                let setting = format!("setting '{}'", field.escape_debug());
                plan.drop_setting(LossKind::Access, &setting, "Quorate does not know it");
            }
            self.buckets.push(plan);
        }
        Ok(())
    }

    /// Lists those of MinIO's own objects that are neither migrated nor harmless.
    fn read_own_objects(&mut self, drives: &Drives) -> Result<(), DriveError> {
        let (mut uploads, mut credentials, mut features) = (0, 0, SortedMap::new());
        for found in drives.own_objects() {
            match found? {
                (OwnFile::Migrated | OwnFile::Harmless, _) => {}
                (OwnFile::Upload, _) => uploads += 1,
                (OwnFile::TemporaryCredential, _) => credentials += 1,
                (OwnFile::Feature(name), key) => drop(features.entry(name).or_insert(key)),
                (OwnFile::Unknown, key) => self.lose(
                    LossKind::Access,
                    format!(
                        "'{METADATA_DIRECTORY}/{}': Quorate does not read it",
                        key.escape_debug()
                    ),
                ),
            }
        }
        for (name, key) in features {
            let text =
                format!("MinIO's {name}: Quorate does not read '{METADATA_DIRECTORY}/{key}'");
            self.lose(LossKind::Settings, text);
        }
        let counts = [(uploads, "open multipart upload"), (credentials, "temporary credential")];
        for (count, noun) in counts.into_iter().filter(|it| it.0 > 0) {
            self.notes.push(format!("The migration leaves {} behind.", counted(count, noun)));
        }
        Ok(())
    }
}

struct DriveObject(Arc<Version>);

impl DriveObject {
    fn convert(&self, attributes: &Attributes) -> OriginObject {
        let Attributes { size, etag, headers, tags, encryption, .. } = attributes;
        let listed = OriginObject {
            checksums: attributes.checksum.iter().cloned().collect(),
            parts: attributes.parts.clone(),
            is_encrypted: encryption.is_some(),
            ..OriginObject::listed(*size, etag.clone(), UnixMillis(self.0.modified()))
        };
        let headers = headers.iter().filter(|it| it.0 != KMS_KEY_METADATA);
        let mut headers = headers.map(|(name, value)| (name.as_str(), &value[..]));
        let mut object = with_attributes(listed, &mut headers, tags.clone());
        if let Some(Encryption::Named(name)) = encryption {
            object.headers.push((KMS_KEY_METADATA.to_owned(), format!("arn:aws:kms:{name}")));
        }
        let unknown = attributes.unknown.iter().map(|it| it.escape_debug());
        object.defects.extend(unknown.map(|it| format!("it has the unknown attribute '{it}'")));
        object
    }
}

impl StoredObject for DriveObject {
    fn describe(&self) -> Result<OriginObject, ImportError> {
        Ok(self.convert(&self.0.attributes().map_err(import_error)?))
    }

    fn read(&self, range: Range<u64>) -> Result<Pieces, ImportError> {
        Ok(Box::new(self.0.read(range).map_err(import_error)?.map(|it| it.map_err(import_error))))
    }

    fn dropped_attributes(&self) -> Vec<&'static str> {
        let Ok(attributes) = self.0.attributes() else { return Vec::new() };
        let kept = self.convert(&attributes).headers;
        let kind = |(name, value): &(String, Vec<u8>)| match name.as_str() {
            _ if value.is_empty() || kept.iter().any(|it| it.0 == *name) => None,
            "x-amz-storage-class" => (value != b"STANDARD").then_some("a storage class"),
            _ => Some("a header that Quorate does not store"),
        };
        let unknown = attributes.unknown.first().map(|_| "an unknown attribute of MinIO");
        let kinds = attributes.headers.iter().filter_map(kind).chain(unknown);
        kinds.collect::<SortedSet<_>>().into_iter().collect()
    }
}

fn saturated(count: usize) -> u8 {
    count.try_into().unwrap_or(u8::MAX)
}

fn stored_versions(versions: Result<Vec<Version>, DriveError>) -> Vec<StoredVersion> {
    let convert = |version: Version| {
        let (id, modified) = (version.id(), UnixMillis(version.modified()));
        let spare = saturated(version.spare());
        let object = (!version.is_delete_marker()).then(|| {
            let (size, etag) = version.summary();
            (
                Listed { size, etag },
                Arc::new(DriveObject(Arc::new(version))) as Arc<dyn StoredObject>,
            )
        });
        StoredVersion { id, modified, object, spare }
    };
    match versions {
        Ok(versions) => versions.into_iter().map(convert).collect(),
        Err(error) => {
            let object =
                Some((Listed::default(), Arc::new(import_error(error)) as Arc<dyn StoredObject>));
            vec![StoredVersion {
                id: "null".to_owned(),
                modified: UnixMillis(0),
                object,
                spare: u8::MAX,
            }]
        }
    }
}

impl Directory for DriveDirectory {
    fn bucket_names(&self) -> Result<Vec<String>, ImportError> {
        self.drives.buckets().map_err(import_error)
    }

    fn versions(&self, bucket: &str, key: &str) -> Result<Vec<StoredVersion>, ImportError> {
        let versions = self.drives.versions(bucket, key);
        self.drives.check_mounted().map_err(import_error)?;
        Ok(stored_versions(versions))
    }

    fn list(
        &self,
        bucket: &str,
        (prefix, from): (&str, &[u8]),
        visit: &mut dyn FnMut(String, Vec<StoredVersion>) -> Visit,
    ) -> Result<(), ImportError> {
        let mut walk = self.drives.walk(bucket, prefix, from);
        while let Some((key, versions)) = walk.next().transpose().map_err(import_error)? {
            match visit(key, stored_versions(versions)) {
                Visit::Next => {}
                Visit::Skip(prefix) => walk.skip_prefix(&prefix),
                Visit::Stop => break,
            }
        }
        self.drives.check_mounted().map_err(import_error)
    }

    fn leftovers(&self, bucket: &str) -> Result<Leftovers, ImportError> {
        let mut leftovers = Leftovers::default();
        let mut report = |path: &Path, bytes| leftovers.add(path, bytes);
        self.drives.leftovers(bucket, OWN_DIRECTORY, &mut report).map_err(import_error)?;
        Ok(leftovers)
    }

    fn drive_losses(&self) -> DriveLosses {
        let (lost, replaced) = self.drives.losses(&|drive| {
            let entries = std::fs::read_dir(drive.join(OWN_DIRECTORY));
            entries.is_ok_and(|mut it| it.next().is_some_and(|it| it.is_ok()))
        });
        DriveLosses { absent: saturated(lost - replaced), replaced: saturated(replaced) }
    }

    fn check_space(&self, bytes: u64) -> Result<u64, ImportError> {
        let spare_of = |path| {
            let space =
                space_of(path).ok().filter(|it| it.total > 0 && self.kind.is_taken_over())?;
            Some((space.free.saturating_sub(reserve(space.total)), path))
        };
        let Some((spare, path)) = self.drives.paths().filter_map(spare_of).min() else {
            return Ok(u64::MAX);
        };
        // Each drive gets at most one whole replica.
        if spare > bytes || self.kind == DirectoryKind::Freed {
            return Ok(spare);
        }
        Err(ImportError::Unavailable(format!(
            "'{}' is too full for a second copy; add space, or restart the server with \
             --free-old-files, after which you cannot return to MinIO",
            path.display()
        )))
    }

    fn free(&self, bucket: &str, key: &str) -> Result<(), ImportError> {
        match self.kind {
            DirectoryKind::Freed => self.drives.remove(bucket, key).map_err(import_error),
            _ => Err(ImportError::Unavailable(
                "this node has not learned yet that it may remove files".to_owned(),
            )),
        }
    }
}
