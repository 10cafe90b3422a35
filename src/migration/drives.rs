//! MinIO's drives as the source of a migration.

use std::ops::Range;
use std::sync::Arc;

use quorate_base::env::UnixMillis;
use quorate_base::types::ByteCount;
use quorate_catalog::{ObjectLock, OriginObject};
use quorate_minio::{DriveError, Drives, Encryption, Secrets, Version};
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_registry::settings::Tags;
use quorate_store::space_of;
use quorate_sync::bucket_import::migration::{
    Directory, DirectoryKind, DirectorySpec, Listed, Pieces, StoredObject, StoredVersion, Visit,
};
use quorate_sync::bucket_import::{ImportError, stored_headers};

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

struct DriveObject(Arc<Version>);

impl StoredObject for DriveObject {
    fn describe(&self) -> Result<OriginObject, ImportError> {
        let attributes = self.0.attributes().map_err(import_error)?;
        let all = attributes.headers.iter().filter(|it| it.0 != KMS_KEY_METADATA);
        let mut headers =
            stored_headers(&mut all.clone().map(|(name, it)| (name.as_str(), &it[..])))?;
        // MinIO stores empty values for a retention that was removed.
        let locks =
            all.filter(|(name, value)| name.starts_with("x-amz-object-lock-") && !value.is_empty());
        headers
            .extend(locks.map(|(name, it)| {
                (name.clone(), String::from_utf8_lossy(it).to_ascii_uppercase())
            }));
        ObjectLock::of_headers(&headers)
            .ok_or_else(|| ImportError::Invalid("its object lock is malformed".to_owned()))?;
        if let Some(Encryption::Named(name)) = &attributes.encryption {
            headers.push((KMS_KEY_METADATA.to_owned(), format!("arn:aws:kms:{name}")));
        }
        let tags = Tags::new(attributes.tags, Tags::STORED_MAX);
        Ok(OriginObject {
            headers,
            tags: tags
                .map_err(|error| ImportError::Invalid(format!("it has an invalid tag: {error}")))?,
            checksums: attributes.checksum.into_iter().collect(),
            parts: attributes.parts,
            is_encrypted: attributes.encryption.is_some(),
            ..OriginObject::listed(attributes.size, attributes.etag, UnixMillis(self.0.modified()))
        })
    }

    fn read(&self, range: Range<u64>) -> Result<Pieces, ImportError> {
        Ok(Box::new(self.0.read(range).map_err(import_error)?.map(|it| it.map_err(import_error))))
    }

    fn has_digest(&self) -> bool {
        self.0.attributes().is_ok_and(|it| {
            let (digest, count) = it.etag.split_once('-').unwrap_or((&it.etag, "0"));
            let has_parts = it.parts.len() != 1 && count == it.parts.len().to_string();
            let is_plain = it.encryption.is_none()
                || (it.encryption == Some(Encryption::Managed) && count == "0");
            digest.len() == 32 && has_parts && is_plain
        })
    }

    fn dropped_attributes(&self) -> Vec<&'static str> {
        let headers = self.0.attributes().map(|it| it.headers).unwrap_or_default();
        let has_class =
            headers.iter().any(|(name, it)| name == "x-amz-storage-class" && it != b"STANDARD");
        has_class.then_some("a storage class").into_iter().collect()
    }
}

fn stored_versions(versions: Result<Vec<Version>, DriveError>) -> Vec<StoredVersion> {
    let convert = |version: Version| {
        let (id, modified) = (version.id(), UnixMillis(version.modified()));
        let object = (!version.is_delete_marker()).then(|| {
            let (size, etag) = version.summary();
            (
                Listed { size, etag },
                Arc::new(DriveObject(Arc::new(version))) as Arc<dyn StoredObject>,
            )
        });
        StoredVersion { id, modified, object }
    };
    match versions {
        Ok(versions) => versions.into_iter().map(convert).collect(),
        Err(error) => {
            let object =
                Some((Listed::default(), Arc::new(import_error(error)) as Arc<dyn StoredObject>));
            vec![StoredVersion { id: "null".to_owned(), modified: UnixMillis(0), object }]
        }
    }
}

impl Directory for DriveDirectory {
    fn bucket_names(&self) -> Result<Vec<String>, ImportError> {
        self.drives.buckets().map_err(import_error)
    }

    fn versions(&self, bucket: &str, key: &str) -> Result<Vec<StoredVersion>, ImportError> {
        let versions = self.drives.versions(bucket, key);
        if versions.as_ref().is_ok_and(Vec::is_empty) {
            self.drives.check_mounted().map_err(import_error)?;
        }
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
