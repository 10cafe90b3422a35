//! The creation of a migration's buckets and identities. Every step can be repeated after a crash.

use std::sync::Arc;

use quorate_admin::admin_api::{
    IamImportRequest, IamPlan, ImportedKind, MigrationPlan, StartMigrationRequest,
};
use quorate_admin::backend::import_identities;
use quorate_base::env::{Tasks, log};
use quorate_base::types::{SortedMap, SortedSet};
use quorate_catalog::{Catalog, ListVersions, import_of, is_migrating, key_name_of_id};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::outbound::Connector;
use quorate_registry::identities::{AccountEdit, IamError};
use quorate_registry::settings::{
    BucketSettings, DefaultEncryption, DefaultKey, NotificationRule, Ownership, Purpose,
    SettingsChange, SubscriptionRules,
};
use quorate_registry::{
    BucketRecord, CompressionMode, CreateBucket, Credential, OwnerId, Registry, RegistryError,
    TargetKind, Versioning, parse_target_arn,
};
use quorate_sync::bucket_import::migration::{LossKind, Migration, SourceSpec, Stage};
use quorate_sync::bucket_import::{ImportError, Importer};
use quorate_sync::sites::{Placements, Sites};

use super::bucket_plan::BucketPlan;
use super::changed_settings::note_start;
use super::inventory::{Inventory, Readers, label_of, source_of};
use super::minio_config::MinioSettings;
use super::namesakes::{Name, check_copies, conflicts_of, copies_in, skip_conflicts, unused_time};
use super::unrecorded;

/// The number of dropped settings that the record of a migration retains.
const NOT_KEPT_MAX: usize = 200;
/// The same number for more serious losses. The record must stay below 1 MiB.
const SERIOUS_LOSSES_MAX: usize = 2_000;
const FURTHER_LOSSES: &str = "further settings or identities, which 'quorate migrate check' lists";

/// The operator's choices.
#[derive(Clone, Default)]
pub(super) struct StartOptions {
    pub(super) owner: Option<String>,
    pub(super) bandwidth: Option<u64>,
    pub(super) accepted: Vec<LossKind>,
    /// The only buckets to migrate, or nothing for all.
    pub(super) buckets: Vec<String>,
    /// The environment of MinIO, for a takeover.
    pub(super) environment: Option<MinioSettings>,
    /// MinIO's variables as `NAME=VALUE`, for drives that are not taken over.
    pub(super) variables: Vec<String>,
}

fn conflict<T>(reason: String) -> Result<T, ImportError> {
    Err(ImportError::Conflict(reason))
}

/// Returns the credential whose account receives everything.
pub(super) fn owner_of(
    registry: &Registry,
    requested: Option<&str>,
) -> Result<Arc<Credential>, ImportError> {
    let only = || <[_; 1]>::try_from(registry.credentials()).ok().map(|[only]| only);
    let found = match requested {
        Some(id) => registry.credential(id),
        None => registry.credential_of(&Registry::root_account()).or_else(only),
    };
    found.ok_or_else(|| {
        ImportError::Invalid(
            "cannot choose the owner of the buckets; pass the ID of a credential to --owner"
                .to_owned(),
        )
    })
}

/// Adds the `losses` that a migration does not list yet.
pub(super) fn note_losses(migration: &mut Migration, losses: &[String]) {
    let (known, further) = (&mut migration.not_kept, FURTHER_LOSSES.to_owned());
    let setting = label_of(LossKind::Settings);
    for loss in losses {
        let limit = if loss.ends_with(&setting) { NOT_KEPT_MAX } else { SERIOUS_LOSSES_MAX };
        let line = if known.len() < limit || known.contains(loss) { loss } else { &further };
        if !known.contains(line) {
            known.push(line.clone());
        }
    }
}

/// Returns the migration that `source` continues, if any, and gives `source` its kind.
pub(super) fn continued(
    current: Option<&Migration>,
    source: &mut SourceSpec,
) -> Result<Option<Migration>, ImportError> {
    let Some(current) = current else { return Ok(None) };
    match (current.stage, current.source.is_same(source)) {
        (Stage::Finished, false) => return Ok(None),
        (_, false) => {
            return conflict(format!("the migration from {} has not finished", current.source));
        }
        (Stage::Removing | Stage::Finished, true) => {
            return conflict(format!(
                "the migration from {source} has finished, and another one would restore deleted objects"
            ));
        }
        (Stage::Preparing | Stage::Running, true) => {}
    }
    if let (SourceSpec::Directory(new), SourceSpec::Directory(old)) = (source, &current.source) {
        // A backup of the drives has their identity, but its files must never be removed.
        if old.kind.is_taken_over() && !new.kind.is_taken_over() && new.paths != old.paths {
            return conflict(format!(
                "the server has taken over {}; only a restart can change those drives",
                current.source
            ));
        }
        new.kind = new.kind.max(old.kind);
        new.kms_key = new.kms_key.take().or_else(|| old.kms_key.clone());
        new.root = new.root.take().or_else(|| old.root.clone());
    }
    Ok(Some(current.clone()))
}

/// The cluster that a migration fills, and the means by which it reads the source.
pub struct Migrator<'a> {
    /// The catalog, with its registry and its coordinator.
    pub catalog: &'a Catalog,
    /// The importer, which stores the migration and copies its objects.
    pub importer: &'a Arc<Importer>,
    /// The list of sites and their data plane, which make this site the home of the new buckets.
    pub sites: Option<(&'a Sites, &'a Placements)>,
    /// The connections to a source server.
    pub connector: Arc<dyn Connector>,
    /// The executor for reads of directories.
    pub tasks: &'a Arc<dyn Tasks>,
}

impl Migrator<'_> {
    pub(super) fn registry(&self) -> &Registry {
        self.catalog.registry()
    }

    pub(super) fn event_targets(&self) -> Vec<String> {
        let targets = self.registry().targets().into_iter();
        targets.filter(|it| it.kind() != TargetKind::S3).map(|it| it.name.clone()).collect()
    }

    /// Serves `POST /v1/migration`.
    ///
    /// # Errors
    /// Returns an error if the source cannot be read, or if it conflicts with the cluster.
    #[boxed]
    pub async fn migrate(
        &self,
        request: StartMigrationRequest,
    ) -> Result<MigrationPlan, ImportError> {
        let stored = self
            .importer
            .migration()?
            .filter(|it| it.stage < Stage::Removing)
            .map(|it| it.source.clone());
        let source = source_of(&request)?.or(stored);
        let source = source
            .ok_or_else(|| ImportError::Invalid("name the source of the migration".to_owned()))?;
        let StartMigrationRequest {
            owner,
            bandwidth,
            skip_unsupported,
            mut accept,
            buckets,
            variables,
            ..
        } = request;
        accept.extend(skip_unsupported.then_some(LossKind::Settings));
        let bandwidth = bandwidth.filter(|rate| *rate > 0);
        let options = StartOptions {
            owner,
            bandwidth,
            accepted: accept,
            buckets,
            environment: None,
            variables,
        };
        self.start_from(source, &options).await
    }

    pub(super) fn readers(&self) -> Readers {
        Readers {
            connector: Arc::clone(&self.connector),
            clock: Arc::clone(&self.catalog.coordinator().context().clock),
            tasks: Arc::clone(self.tasks),
        }
    }

    /// Starts a migration, or adds the new buckets of the current one's source.
    #[boxed]
    pub(super) async fn start_from(
        &self,
        mut source: SourceSpec,
        options: &StartOptions,
    ) -> Result<MigrationPlan, ImportError> {
        let (importer, registry) = (self.importer, self.registry());
        let owner = owner_of(registry, options.owner.as_deref())?;
        let (stored, mut selected) = (importer.migration()?, options.buckets.clone());
        match stored.as_ref().filter(|it| it.stage < Stage::Removing) {
            Some(current) if current.selected.is_empty() => selected.clear(),
            current => selected.extend(current.iter().flat_map(|it| it.selected.clone())),
        }
        selected = SortedSet::from_iter(selected).into_iter().collect();
        let (mut inventory, _) =
            Inventory::read(&mut source, (&owner.access_key_id, &selected), &self.readers())
                .await?;
        inventory.check_selection()?;
        inventory.config.add_variables(&options.variables);
        inventory.judge_config(options.environment.as_ref());
        self.check_owners(&mut inventory);
        let mut earlier = continued(stored.as_deref(), &mut source)?;
        if let Some(earlier) = &earlier {
            self.remove_migrated(&mut inventory, earlier);
        }
        for plan in &mut inventory.buckets {
            let existing = registry.bucket(plan.name.as_str()).filter(|it| !is_migrating(it));
            existing.inspect(|bucket| plan.list_inherited(&bucket.settings));
        }
        self.plan_identities(&mut inventory, &owner.owner, earlier.as_mut()).await?;
        let plan = inventory.plan(&self.event_targets(), &options.accepted);
        if !plan.unaccepted.is_empty() {
            return Ok(plan);
        }
        for bucket in &inventory.buckets {
            self.check_destination(
                bucket,
                earlier.as_ref(),
                bucket.owner.as_ref().unwrap_or(&owner.owner),
            )
            .await?;
        }
        let mut record = Migration { selected, ..self.record_of(source, earlier, &plan) };
        record.regions.extend(inventory.regions.clone());
        note_start(&mut record, &inventory.fingerprints);
        let store = |current: &mut Option<Migration>| match current.as_ref() == stored.as_deref() {
            true => {
                *current = Some(record.clone());
                Ok(())
            }
            false => conflict("the migration has changed; repeat the command".to_owned()),
        };
        importer.change_migration(&store).await?;
        self.set_bandwidth(&record, options.bandwidth).await?;
        self.create_all(inventory, &owner.owner, options).await?;
        log::info!(source = %record.source, buckets = plan.buckets.len(), "migration started");
        Ok(MigrationPlan { started: true, ..plan })
    }

    /// Leaves in `inventory` only what a repeated start adds to the `earlier` one.
    fn remove_migrated(&self, inventory: &mut Inventory, earlier: &Migration) {
        inventory.buckets.retain(|plan| !earlier.buckets.contains(&plan.name.to_string()));
        if earlier.stage != Stage::Running {
            return;
        }
        inventory.identities = None;
        // The origins may come from variables of MinIO that only the first start had.
        if let Some(kind) = earlier.source.kind() {
            let first = earlier.buckets.first().filter(|_| !kind.is_taken_over());
            let inherited = first.and_then(|bucket| {
                Some(self.registry().default_cors()?.rule_of(bucket)?.origins.clone())
            });
            inventory.config.origins = inherited.unwrap_or_default();
        }
        inventory.not_kept.retain(|(kind, what)| {
            *kind == LossKind::Buckets && !earlier.not_kept.iter().any(|it| it.starts_with(what))
        });
    }

    /// Skips the identities that cannot be imported.
    async fn plan_identities(
        &self,
        inventory: &mut Inventory,
        owner: &OwnerId,
        earlier: Option<&mut Migration>,
    ) -> Result<(), ImportError> {
        let Some(plan) = &mut inventory.identities else { return Ok(()) };
        let account = self.registry().account(owner).map_err(identity_error)?;
        let mut differing = Vec::new();
        let copies = earlier.map(|earlier| {
            differing = unrecorded::note_copies(earlier, &account, &plan.request);
            copies_in(&account, earlier, &plan.request)
        });
        let conflicts = conflicts_of(&mut plan.request, &account, &copies.unwrap_or_default());
        skip_conflicts(plan, &conflicts);
        self.check_identities(plan, owner, &[]).await?;
        differing.into_iter().for_each(|it| inventory.lose(LossKind::Access, it));
        Ok(())
    }

    fn record_of(
        &self,
        source: SourceSpec,
        earlier: Option<Migration>,
        plan: &MigrationPlan,
    ) -> Migration {
        let context = self.catalog.coordinator().context();
        let mut record =
            earlier.unwrap_or_else(|| Migration::new(source.clone(), context.clock.wall()));
        let members = self
            .catalog
            .coordinator()
            .layout()
            .ok()
            .filter(|_| source.kind().is_some_and(|it| it.is_taken_over()));
        let members = members.iter().flat_map(|it| it.members()).map(|member| member.node);
        if record.readers.is_empty() && source.kind().is_some() {
            record.readers = members.chain([context.node]).collect();
        }
        note_losses(&mut record, &plan.not_kept);
        Migration { source, ..record }
    }

    /// Applies the bandwidth, and the kind of the source, to the imports that are running.
    pub(super) async fn set_bandwidth(
        &self,
        migration: &Migration,
        bandwidth: Option<u64>,
    ) -> Result<(), ImportError> {
        for bucket in migration.buckets.iter().filter_map(|name| self.registry().bucket(name)) {
            if is_migrating(&bucket) {
                self.importer.migrate_bucket(&bucket, bucket.versioning, bandwidth).await?;
            }
        }
        Ok(())
    }

    /// Lists the buckets whose accounts do not exist here, if they would all get one owner.
    fn check_owners(&self, inventory: &mut Inventory) {
        let owners: SortedSet<_> =
            inventory.buckets.iter().filter_map(|it| Some(it.owner.clone()?.0)).collect();
        for plan in &mut inventory.buckets {
            let missing = plan.owner.take_if(|it| self.registry().credential_of(it).is_none());
            if missing.is_some() && owners.len() > 1 {
                let reason = "its account does not exist here; run 'quorate cluster import' first";
                plan.drop_setting(LossKind::Access, "owner", reason);
            }
        }
    }

    /// Skips the identities that conflict with those of the cluster.
    #[boxed]
    pub(super) async fn check_identities(
        &self,
        plan: &mut IamPlan,
        owner: &OwnerId,
        outdated: &[(ImportedKind, String)],
    ) -> Result<(), ImportError> {
        plan.request.dry_run = true;
        loop {
            let known = plan.skipped.len();
            plan.skip(
                import_identities(self.registry(), owner, &plan.request, outdated, &|_| Ok(()))
                    .await
                    .map_err(identity_error)?,
            );
            if plan.skipped.len() == known {
                plan.request.dry_run = false;
                return Ok(());
            }
        }
    }

    /// Stores identities that have passed [`Migrator::check_identities`]. The `outdated` copies and the
    /// `dependents`, which may be this cluster's own, first lose their rights.
    #[boxed]
    pub(super) async fn store_identities(
        &self,
        request: &IamImportRequest,
        owner: &OwnerId,
        (outdated, dependents): (&[Name], &[Name]),
    ) -> Result<(), ImportError> {
        let mut times =
            self.importer.migration()?.map(|it| it.copy_times.clone()).unwrap_or_default();
        let unused = unused_time(&*self.registry().account(owner).map_err(identity_error)?, &times);
        let now = unused.unwrap_or_else(|| self.catalog.coordinator().context().clock.wall());
        let record = |stored: &mut Option<Migration>| {
            stored
                .iter_mut()
                .filter(|it| !it.copy_times.contains(&now))
                .for_each(|it| it.copy_times.push(now));
            Ok(())
        };
        self.importer.change_migration(&record).await?;
        times.push(now);
        let prepare = |edit: &mut AccountEdit<'_>| {
            edit.set_time(now);
            check_copies(edit, &times, request, outdated)
        };
        let withdrawn = [outdated, dependents].concat();
        let rejected =
            import_identities(self.registry(), owner, request, &withdrawn, &prepare).await;
        rejected.map_err(identity_error)?.first().map_or(Ok(()), |it| {
            conflict(format!("cannot import '{}': {}; repeat the command", it.name, it.reason))
        })
    }

    /// Fails if the cluster cannot encrypt the bucket, or if a bucket of this name has objects, because
    /// they would hide those of the source.
    async fn check_destination(
        &self,
        plan: &BucketPlan,
        earlier: Option<&Migration>,
        owner: &OwnerId,
    ) -> Result<(), ImportError> {
        self.registry().check_encryption_rule(None, plan.encryption()).map_err(|error| {
            ImportError::Invalid(format!("cannot migrate the bucket '{}': {error}", plan.name))
        })?;
        let Some(bucket) = self.registry().bucket(plan.name.as_str()) else { return Ok(()) };
        if earlier.is_some() && is_migrating(&bucket) {
            return Ok(());
        }
        let first = ListVersions { max: 1, ..ListVersions::default() };
        let problem = if bucket.level != Level::Strong {
            "its level is not 'strong'"
        } else if bucket.owner != *owner {
            "another account owns it"
        } else if import_of(&bucket).is_some()
            || !self.catalog.list_versions(&bucket, &first).await?.entries.is_empty()
        {
            "it is not empty"
        } else {
            return Ok(());
        };
        conflict(format!(
            "cannot migrate into the existing bucket '{}', because {problem}; delete it first",
            plan.name
        ))
    }

    async fn create_all(
        &self,
        inventory: Inventory,
        owner: &OwnerId,
        options: &StartOptions,
    ) -> Result<(), ImportError> {
        let (importer, registry) = (self.importer, self.registry());
        inventory.config.apply(registry).await?;
        for plan in &inventory.buckets {
            let bucket = self.create_migrated(plan, plan.owner.as_ref().unwrap_or(owner)).await?;
            if inventory.config.compresses {
                registry.set_compression(&plan.name, CompressionMode::On).await?;
            }
            importer.migrate_bucket(&bucket, plan.versioning, options.bandwidth).await?;
        }
        if let Some(IamPlan { request, .. }) = &inventory.identities {
            self.store_identities(request, owner, (&[], &[])).await?;
        }
        let run = |stored: &mut Option<Migration>| {
            if let Some(migration) = stored.as_mut().filter(|it| it.stage < Stage::Removing) {
                let names = inventory.buckets.iter().map(|plan| plan.name.to_string());
                let added: Vec<String> =
                    names.filter(|it| !migration.buckets.contains(it)).collect();
                migration.buckets.extend(added);
                migration.stage = Stage::Running;
                migration.omitted_buckets.clone_from(&inventory.omitted);
            }
            Ok(())
        };
        importer.change_migration(&run).await
    }

    #[boxed]
    async fn create_migrated(
        &self,
        plan: &BucketPlan,
        owner: &OwnerId,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let registry = self.registry();
        let bucket = match registry.bucket(plan.name.as_str()) {
            Some(bucket) if is_migrating(&bucket) => return Ok(bucket),
            Some(bucket) => bucket,
            None => {
                let placement = self.sites.and_then(|(sites, placements)| {
                    placements.initial_placement(sites.local().as_deref())
                });
                let settings =
                    Arc::new(BucketSettings { kv: plan.kv, placement, ..<_>::default() });
                let creation = CreateBucket::new(plan.name.clone(), owner.clone(), Level::Strong);
                registry.create_bucket(CreateBucket { settings, ..creation }).await?
            }
        };
        let bucket = self.configure(bucket, plan).await?;
        match plan.notifications.is_empty() {
            true => Ok(bucket),
            false => self.subscribe_migrated(&bucket, &plan.notifications).await,
        }
    }

    /// Applies all settings of `plan` except its notifications.
    #[boxed]
    pub(super) async fn configure(
        &self,
        mut bucket: Arc<BucketRecord>,
        plan: &BucketPlan,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let registry = self.registry();
        if plan.versioning != Versioning::Never && bucket.versioning != plan.versioning {
            bucket = registry.set_versioning(&bucket, plan.versioning).await?;
        }
        if let Some(rule) = plan.lock {
            bucket = registry.set_lock(&bucket, rule).await?;
        }
        for change in &plan.changes {
            if let SettingsChange::Encryption(Some(DefaultEncryption {
                under: DefaultKey::Named(Some(id)),
                ..
            })) = change
                && let Some(name) =
                    key_name_of_id(id).filter(|it| registry.newest_key(it).is_none())
            {
                registry.create_key(&name).await?;
            }
            bucket = registry.change_settings(&bucket, change.clone()).await?;
        }
        // During a held upgrade, a bucket without this rule still heeds the ACLs of uploads.
        if bucket.settings.ownership.is_none() && bucket.settings.heeds_object_acls() {
            let off = SettingsChange::Ownership(Some(Ownership::BucketOwnerEnforced));
            bucket = registry.change_settings(&bucket, off).await?;
        }
        Ok(bucket)
    }

    #[boxed]
    pub(super) async fn subscribe_migrated(
        &self,
        bucket: &BucketRecord,
        rules: &[NotificationRule],
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let mut groups: SortedMap<String, Vec<NotificationRule>> = SortedMap::new();
        for (rule, (target, _)) in
            rules.iter().filter_map(|it| Some((it, parse_target_arn(&it.arn)?)))
        {
            groups.entry(target.to_owned()).or_default().push(rule.clone());
        }
        let subscribe = |settings: &mut BucketSettings| {
            let wanted = groups
                .iter()
                .map(|(name, it)| (name.clone(), SubscriptionRules::Notification(it.clone())));
            settings.subscriptions.replace(Purpose::Notification, wanted.collect());
            Ok(())
        };
        self.registry().change_settings_fenced(bucket, subscribe).await
    }
}

pub(super) fn identity_error(error: IamError) -> ImportError {
    match error {
        IamError::Registry(error) => error.into(),
        other => ImportError::Invalid(format!("cannot import the identities: {other}")),
    }
}
