//! The buckets, settings and identities of a source, and the list of those that cannot be kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;

use quorate_admin::admin_api::{IamPlan, MigrationPlan, RejectedEntity, StartMigrationRequest};
use quorate_admin::backend::rejected_identities;
use quorate_base::codec::murmur128;
use quorate_base::env::{Clock, OsEntropy, Tasks, UnixMillis, blocking};
use quorate_base::types::{SortedMap, SortedSet};
use quorate_macros::boxed;
use quorate_minio::RUSTFS_DIRECTORY;
use quorate_minio::iam_export::Export;
use quorate_network::client::outbound::Connector;
use quorate_registry::identities::Secret;
use quorate_registry::{RemoteBucket, Target};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    Directory, DirectoryKind, DirectoryOpener, DirectorySpec, LossKind, Source, SourceSpec,
};

use super::bucket_plan::BucketPlan;
use super::changed_settings::{BUCKET_SUBJECT, UNREADABLE_DIGEST};
use super::drives::{DriveDirectory, remove};
use super::minio_config::MinioConfig;
use super::salvaged::{SUMMARY_FILE, SalvagedDirectory, read_file};

/// The functions through which the importer reaches directories.
pub const OPENER: DirectoryOpener = DirectoryOpener {
    open: |spec| {
        let opened = OpenDirectory::of(spec)?;
        match opened.id()? == spec.id {
            true => Ok(opened.shared()),
            false => Err(ImportError::Invalid(
                "the directories of the migration hold another installation".to_owned(),
            )),
        }
    },
    remove,
};

/// Returns a digest of a document. That of JSON ignores the order of arrays, which MinIO varies.
pub(super) fn digest(document: &[u8]) -> u64 {
    fn of_json(value: &Value) -> u64 {
        let text = match value {
            Value::Array(items) => {
                format!("[{}", items.iter().map(of_json).fold(0, u64::wrapping_add))
            }
            Value::Object(fields) => {
                let field = |(name, it): (&String, &Value)| {
                    murmur128(format!("{name}:{}", of_json(it)).as_bytes()) as u64
                };
                format!("{{{}", fields.iter().map(field).fold(0, u64::wrapping_add))
            }
            plain => plain.to_string(),
        };
        murmur128(text.as_bytes()) as u64
    }
    serde_json::from_slice(document).map_or_else(|_| murmur128(document) as u64, |it| of_json(&it))
}

pub(super) enum OpenDirectory {
    Drives(DriveDirectory),
    Salvaged(SalvagedDirectory),
}

impl OpenDirectory {
    pub(super) fn of(spec: &DirectorySpec) -> Result<Self, ImportError> {
        match (spec.kind, &spec.paths[..]) {
            (DirectoryKind::Salvaged, [root]) => SalvagedDirectory::open(root).map(Self::Salvaged),
            _ => DriveDirectory::open(spec).map(Self::Drives),
        }
    }

    pub(super) fn id(&self) -> Result<String, ImportError> {
        match self {
            Self::Drives(directory) => Ok(directory.drives.id().to_owned()),
            Self::Salvaged(it) => {
                Ok(format!("{:x}", murmur128(&read_file(&it.root.join(SUMMARY_FILE))?)))
            }
        }
    }

    fn shared(self) -> Arc<dyn Directory> {
        match self {
            Self::Drives(directory) => Arc::new(directory),
            Self::Salvaged(directory) => Arc::new(directory),
        }
    }
}

/// Returns the source that a request names, if any.
///
/// # Errors
/// Returns an error if the request is incomplete or contradicts itself.
pub fn source_of(request: &StartMigrationRequest) -> Result<Option<SourceSpec>, ImportError> {
    let invalid = |reason: &str| ImportError::Invalid(reason.to_owned());
    let credential = request.access_key_id.clone().zip(request.secret_access_key.clone());
    let paths: Vec<PathBuf> = request.directories.iter().map(PathBuf::from).collect();
    let url = match &request.url {
        None if paths.is_empty() => return Ok(None),
        None if paths.iter().all(|it| it.is_absolute()) => {
            let root = credential.map(|(user, password)| Secret(format!("{user}:{password}")));
            let kms_key = request.kms_key.clone().map(Secret);
            return Ok(Some(SourceSpec::Directory(DirectorySpec {
                paths,
                kms_key,
                root,
                ..<_>::default()
            })));
        }
        Some(url) if paths.is_empty() => {
            url.parse().map_err(|error| invalid(&format!("{error}")))?
        }
        _ => return Err(invalid("the source must be either one URL or absolute paths")),
    };
    let (access_key_id, secret) = credential.ok_or_else(|| {
        invalid("a server needs an access key; set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD, or pass --access-key-id and --secret-access-key")
    })?;
    let region = request.region.clone().unwrap_or_else(|| "us-east-1".to_owned());
    let s3 = Some(RemoteBucket {
        bucket: "source".to_owned(),
        region,
        access_key_id,
        secret_access_key: Secret(secret),
    });
    let target = Target { s3, ca_pem: request.ca_pem.clone(), ..Target::new("source", url) };
    target.validate().map_err(|error| invalid(&error.to_string()))?;
    match target.url.resource().trim_matches('/').is_empty() {
        true => Ok(Some(SourceSpec::Server(Box::new(target)))),
        false => Err(invalid(
            "the URL must name a whole server; 'quorate bucket import' moves one bucket",
        )),
    }
}

/// The dependencies with which a source is read.
pub(super) struct Readers {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tasks: Arc<dyn Tasks>,
}

/// Everything in a source except its objects.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) buckets: Vec<BucketPlan>,
    /// The buckets whose names or settings cannot be used.
    pub(super) omitted: Vec<String>,
    pub(super) identities: Option<IamPlan>,
    /// The parts outside the buckets and identities that cannot be kept.
    pub(super) not_kept: Vec<(LossKind, String)>,
    pub(super) notes: Vec<String>,
    pub(super) config: MinioConfig,
    /// The regions of the buckets that are not in that of the source.
    pub(super) regions: SortedMap<String, String>,
    /// The digests by which later changes of the source are noticed, by subject.
    pub(super) fingerprints: SortedMap<String, u32>,
    /// The only buckets to read, or nothing for all.
    selected: Vec<String>,
    now: UnixMillis,
}

/// Returns the end of each line that lists a loss of this kind.
pub(super) fn label_of(kind: LossKind) -> String {
    format!("[{}]", LossKind::names(&[kind]))
}

impl Inventory {
    /// Returns an empty inventory of the `selected` buckets, or of all.
    pub(super) fn new(selected: &[String], now: UnixMillis) -> Self {
        Self { selected: selected.to_vec(), now, ..Self::default() }
    }

    /// Opens a source, completes `spec` with its identity, and reads it. `root` is the name of MinIO's
    /// root user, unless `spec` has one.
    #[boxed]
    pub(super) async fn read(
        spec: &mut SourceSpec,
        (root, selected): (&str, &[String]),
        readers: &Readers,
    ) -> Result<(Self, Source), ImportError> {
        let Readers { connector, clock, tasks } = readers;
        let (mut inventory, root) = (Self::new(selected, clock.wall()), root.to_owned());
        let source = match spec {
            SourceSpec::Server(target) => {
                let (source, key) = (Source::server(target, connector, clock)?, target.s3.as_ref());
                let (root, secret) =
                    key.map_or((&*root, ""), |it| (&it.access_key_id, &it.secret_access_key.0));
                inventory.read_server(&source, root, secret).await?;
                source.with_regions(&inventory.regions)
            }
            SourceSpec::Directory(directory) => {
                let mut own = directory.clone();
                let read = move || {
                    inventory.read_directory(&mut own, &root).map(|it| (inventory, own, it))
                };
                let stopped =
                    || Err(ImportError::Unavailable("this node is shutting down".to_owned()));
                let opened;
                (inventory, *directory, opened) =
                    blocking(tasks, read).await.unwrap_or_else(stopped)?;
                Source::directory(opened, Arc::clone(tasks))
            }
        };
        for plan in &inventory.buckets {
            let subject = format!("{BUCKET_SUBJECT} '{}'", plan.name);
            inventory.fingerprints.insert(
                subject,
                if plan.is_unreadable { UNREADABLE_DIGEST } else { plan.digest as u32 },
            );
        }
        Ok((inventory, source))
    }

    /// Works like [`Inventory::read`] for directories, and blocks.
    pub(super) fn read_directory(
        &mut self,
        spec: &mut DirectorySpec,
        root: &str,
    ) -> Result<Arc<dyn Directory>, ImportError> {
        let is_export =
            |path: &Path| ["report.jsonl", SUMMARY_FILE].iter().any(|it| path.join(it).is_file());
        if spec.kind == DirectoryKind::Drives
            && matches!(&spec.paths[..], [only] if is_export(only))
        {
            spec.kind = DirectoryKind::Salvaged;
        }
        if let Some(path) = spec.paths.iter().find(|it| it.join(RUSTFS_DIRECTORY).exists()) {
            return Err(ImportError::Invalid(format!(
                "RustFS has used '{}' ({RUSTFS_DIRECTORY}), so any settings and identities of \
                 MinIO on it are outdated; start RustFS, and migrate from the running server instead",
                path.display()
            )));
        }
        let opened = OpenDirectory::of(spec)?;
        spec.id = opened.id()?;
        match &opened {
            OpenDirectory::Drives(directory) => {
                let given = spec.root.as_ref().and_then(|it| it.0.split(':').next());
                self.read_drives(directory, given.unwrap_or(root))?;
            }
            OpenDirectory::Salvaged(directory) => self.read_salvaged(directory)?,
        }
        Ok(opened.shared())
    }

    /// Lists something that cannot be kept, with the reason.
    pub(super) fn lose(&mut self, kind: LossKind, what: String) {
        self.not_kept.push((kind, what));
    }

    /// Adds a document to the digest of `subject`.
    pub(super) fn fingerprint(&mut self, subject: &str, document: &[u8]) {
        let sum = self.fingerprints.entry(subject.to_owned()).or_default();
        *sum = sum.wrapping_add(digest(document) as u32);
    }

    /// Fails if a selected bucket does not exist.
    pub(super) fn check_selection(&self) -> Result<(), ImportError> {
        let is_known = |name: &&String| {
            self.omitted.contains(name) || self.buckets.iter().any(|it| it.name.as_str() == *name)
        };
        let missing = self.selected.iter().find(|it| !is_known(it));
        missing.map_or(Ok(()), |it| {
            Err(ImportError::Invalid(format!("the source has no bucket '{it}'")))
        })
    }

    /// Returns an empty plan for a bucket, unless it is not selected or its name is invalid.
    pub(super) fn plan_of(&mut self, name: &str) -> Option<BucketPlan> {
        if !self.selected.is_empty() && !self.selected.iter().any(|it| it == name) {
            self.omitted.push(name.to_owned());
            return None;
        }
        let parsed = name.parse().inspect_err(|error| {
            self.omitted.push(name.to_owned());
            self.lose(LossKind::Buckets, format!("the bucket '{name}' with its objects: {error}"));
        });
        parsed.ok().map(BucketPlan::new)
    }

    pub(super) fn add_identities(&mut self, export: Export, root: &str) {
        self.fingerprint_identities(&export);
        let mut plan = IamPlan::new(&export, root);
        plan.add_defaults(&export);
        loop {
            let known = plan.skipped.len();
            plan.skip(rejected_identities(&plan.request, self.now, &OsEntropy::new()));
            if plan.skipped.len() == known {
                break;
            }
        }
        self.identities = Some(plan);
    }

    /// Summarizes the inventory for a cluster that has these event `targets`, and an operator who has
    /// `accepted` these losses.
    pub(super) fn plan(&mut self, targets: &[String], accepted: &[LossKind]) -> MigrationPlan {
        self.buckets.iter_mut().for_each(|bucket| bucket.require_targets(targets));
        let entity = |RejectedEntity { kind, name, reason }: &RejectedEntity| {
            (LossKind::Access, format!("the {} '{name}': {reason}", kind.noun()))
        };
        let skipped = self.identities.iter().flat_map(|it| &it.skipped).map(entity);
        let settings = self.buckets.iter().flat_map(|it| it.not_kept.clone());
        let losses: Vec<_> = self.not_kept.iter().cloned().chain(settings).chain(skipped).collect();
        let kinds: SortedSet<LossKind> = losses.iter().map(|it| it.0).collect();
        let count = |IamPlan { request: it, .. }: &IamPlan| {
            it.users.len() + it.groups.len() + it.policies.len() + it.access_keys.len()
        };
        let always = "Unfinished multipart uploads, temporary credentials, the creation dates of buckets, and the storage classes and ACLs of objects stay behind.";
        MigrationPlan {
            started: false,
            buckets: self.buckets.iter().map(|it| it.name.to_string()).collect(),
            identities: self.identities.as_ref().map_or(0, count) as u64,
            not_kept: losses.iter().map(|(kind, it)| format!("{it} {}", label_of(*kind))).collect(),
            unaccepted: kinds.iter().copied().filter(|it| !accepted.contains(it)).collect(),
            notes: self.notes.iter().cloned().chain([always.to_owned()]).collect(),
        }
    }
}
