//! The buckets, settings and identities of a source, and the list of those that cannot be kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;

use quorate_admin::admin_api::{IamPlan, MigrationPlan, RejectedEntity, StartMigrationRequest};
use quorate_admin::backend::rejected_identities;
use quorate_base::codec::murmur128;
use quorate_base::env::{Clock, OsEntropy, Tasks, UnixMillis, blocking, log};
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_minio::iam_export::Export;
use quorate_minio::{METADATA_DIRECTORY, remove_installation};
use quorate_network::client::outbound::Connector;
use quorate_registry::identities::Secret;
use quorate_registry::{RemoteBucket, Target};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    Directory, DirectoryKind, DirectoryOpener, DirectorySpec, Source, SourceSpec,
};

use super::bucket_plan::{BucketPlan, Dialect};
use super::drives::{DriveDirectory, import_error};
use super::salvaged::{SUMMARY_FILE, SalvagedDirectory, read_file};
use super::take_over::OWN_DIRECTORY;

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

/// Removes MinIO's files from the drives on which this server runs.
fn remove(spec: &DirectorySpec, buckets: &[String], kept: &[String]) -> Result<(), ImportError> {
    let is_own = |drive: &PathBuf| drive.join(OWN_DIRECTORY).is_dir();
    let (own, others): (Vec<PathBuf>, Vec<PathBuf>) = spec.paths.iter().cloned().partition(is_own);
    if own.is_empty() {
        let reason = "cannot reach the drives that were taken over; start their server";
        return Err(ImportError::Unavailable(reason.to_owned()));
    }
    remove_installation(&own, &spec.id, buckets, kept).map_err(import_error)?;
    let remains = |drive: &&PathBuf| kept.is_empty() && drive.join(METADATA_DIRECTORY).exists();
    for drive in others.iter().chain(own.iter().filter(remains)) {
        log::warn!("MinIO's files may remain on '{}'; remove them by hand", drive.display());
    }
    Ok(())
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
    pub(super) not_kept: Vec<String>,
    pub(super) notes: Vec<String>,
    /// Whether the source compresses objects.
    pub(super) compresses: bool,
    now: UnixMillis,
}

impl Inventory {
    /// Opens a source, completes `spec` with its identity, and reads it. `root` is the name of MinIO's
    /// root user, unless `spec` has one.
    #[boxed]
    pub(super) async fn read(
        spec: &mut SourceSpec,
        root: &str,
        readers: &Readers,
    ) -> Result<(Self, Source), ImportError> {
        let Readers { connector, clock, tasks } = readers;
        let (now, root) = (clock.wall(), root.to_owned());
        match spec {
            SourceSpec::Server(target) => {
                let (source, mut inventory) =
                    (Source::server(target, connector, clock)?, Self { now, ..Self::default() });
                let root = target.s3.as_ref().map_or(&root, |it| &it.access_key_id);
                inventory.read_server(&source, root).await?;
                Ok((inventory, source))
            }
            SourceSpec::Directory(directory) => {
                let mut own = directory.clone();
                let read = blocking(tasks, move || {
                    Self::of_directory(&mut own, &root, now).map(|it| (it, own))
                })
                .await;
                let stopped =
                    || Err(ImportError::Unavailable("this node is shutting down".to_owned()));
                let ((inventory, opened), completed) = read.unwrap_or_else(stopped)?;
                *directory = completed;
                Ok((inventory, Source::directory(opened, Arc::clone(tasks))))
            }
        }
    }

    /// Works like [`Inventory::read`] for directories, and blocks.
    pub(super) fn of_directory(
        spec: &mut DirectorySpec,
        root: &str,
        now: UnixMillis,
    ) -> Result<(Self, Arc<dyn Directory>), ImportError> {
        let is_export =
            |path: &Path| ["report.jsonl", SUMMARY_FILE].iter().any(|it| path.join(it).is_file());
        if spec.kind == DirectoryKind::Drives
            && matches!(&spec.paths[..], [only] if is_export(only))
        {
            spec.kind = DirectoryKind::Salvaged;
        }
        let (opened, mut inventory) = (OpenDirectory::of(spec)?, Self { now, ..Self::default() });
        spec.id = opened.id()?;
        match &opened {
            OpenDirectory::Drives(directory) => {
                let given = spec.root.as_ref().and_then(|it| it.0.split(':').next());
                inventory.read_drives(directory, given.unwrap_or(root))?;
            }
            OpenDirectory::Salvaged(directory) => inventory.read_salvaged(directory)?,
        }
        Ok((inventory, opened.shared()))
    }

    fn read_drives(&mut self, directory: &DriveDirectory, root: &str) -> Result<(), ImportError> {
        let drives = &directory.drives;
        self.notes.extend(drives.warnings().iter().map(|it| format!("Warning: {it}.")));
        let identities = drives
            .identities()
            .map_err(|error| ImportError::Invalid(format!("{:#}", error.root_cause())))?;
        self.add_identities(identities, root);
        for subsystem in drives.enabled_subsystems().map_err(import_error)? {
            match subsystem.as_str() {
                "compression" => self.compresses = true,
                _ => self.not_kept.push(format!(
                    "MinIO's configuration of '{subsystem}': set it up again in Quorate"
                )),
            }
        }
        for name in directory.bucket_names()? {
            let Some(mut plan) = self.plan_of(&name) else { continue };
            match drives.bucket_documents(&name) {
                Ok(documents) => documents
                    .iter()
                    .for_each(|(resource, it)| plan.add(resource, it, Dialect::Minio)),
                Err(error) => {
                    // Versioning keeps whatever history the bucket has.
                    plan.versioning = quorate_registry::Versioning::Enabled;
                    plan.drop_setting("settings", &error.to_string());
                }
            }
            self.buckets.push(plan);
        }
        Ok(())
    }

    fn read_salvaged(&mut self, directory: &SalvagedDirectory) -> Result<(), ImportError> {
        for bucket in &directory.buckets {
            if let Some(mut plan) = self.plan_of(&bucket.name) {
                plan.add_salvaged(bucket.clone());
                self.buckets.push(plan);
            }
        }
        let summary: Value =
            serde_json::from_slice(&read_file(&directory.root.join(SUMMARY_FILE))?)
                .unwrap_or_default();
        let gaps = summary["incomplete"].as_array().into_iter().flatten().filter_map(Value::as_str);
        self.notes.extend(gaps.map(|reason| format!("Keys may be missing: {reason}.")));
        let uncertain = summary["uncertain"].as_u64().filter(|count| *count > 0);
        self.notes.extend(uncertain.map(|it| {
            format!("The export has {} that may be outdated or deleted.", counted(it, "item"))
        }));
        self.notes
            .push("An object that had a client's key (SSE-C) gets SSE-S3 instead.".to_owned());
        self.notes.push("Identities need 'quorate cluster import', and key-value entries need 'quorate kv import'.".to_owned());
        Ok(())
    }

    /// Returns an empty plan for a bucket, unless its name is invalid.
    pub(super) fn plan_of(&mut self, name: &str) -> Option<BucketPlan> {
        let parsed = name.parse().inspect_err(|error| {
            self.omitted.push(name.to_owned());
            self.not_kept.push(format!("the bucket '{name}' with its objects: {error}"));
        });
        parsed.ok().map(BucketPlan::new)
    }

    pub(super) fn add_identities(&mut self, export: Export, root: &str) {
        let mut plan = IamPlan::new(export, root);
        loop {
            let known = plan.skipped.len();
            plan.skip(rejected_identities(&plan.request, self.now, &OsEntropy::new()));
            if plan.skipped.len() == known {
                break;
            }
        }
        self.identities = Some(plan);
    }

    /// Summarizes the inventory for a cluster that has these event `targets`.
    pub(super) fn plan(&mut self, targets: &[String]) -> MigrationPlan {
        self.buckets.iter_mut().for_each(|bucket| bucket.require_targets(targets));
        let entity = |RejectedEntity { kind, name, reason }: &RejectedEntity| {
            format!("the {} '{name}': {reason}", kind.noun())
        };
        let skipped = self.identities.iter().flat_map(|it| &it.skipped).map(entity);
        let settings = self.buckets.iter().flat_map(|it| it.not_kept.clone());
        let count = |IamPlan { request: it, .. }: &IamPlan| {
            it.users.len() + it.groups.len() + it.policies.len() + it.access_keys.len()
        };
        let always = "Unfinished multipart uploads, temporary credentials, the creation dates of buckets, and the storage classes and ACLs of objects stay behind.";
        MigrationPlan {
            started: false,
            buckets: self.buckets.iter().map(|it| it.name.to_string()).collect(),
            identities: self.identities.as_ref().map_or(0, count) as u64,
            not_kept: self.not_kept.iter().cloned().chain(settings).chain(skipped).collect(),
            notes: self.notes.iter().cloned().chain([always.to_owned()]).collect(),
        }
    }
}
