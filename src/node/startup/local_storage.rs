//! The opening of a node's tables and segments, with their guards and write hooks.

use std::sync::Arc;

use quorate_blob::{ExtentWriteHook, InlineSpaceGuard};
use quorate_catalog::{Catalog, CatalogWriteHook};
use quorate_cluster::membership::Identity;
use quorate_cluster::tables::{Guard, HintLedger, LocalStatus, Replica, ReplicaParts, TableId};
use quorate_registry::{RegistryCache, SecretBox};
use quorate_store::{CommitLimits, Disks, DisksDependencies, Rows};
use quorate_topology::LayoutRow;

use crate::start::{NodeEnvironment, NodeSettings, StartError, StoredState};
use crate::storage::sizes;

/// The node's local storage, including its guards and write hooks. The storage is opened before the
/// node knows any peer.
pub(crate) struct LocalStorage {
    pub(crate) replica: Arc<Replica>,
    pub(crate) segments: Disks,
    pub(crate) registry: Arc<RegistryCache>,
    pub(crate) object_hook: Arc<CatalogWriteHook>,
    pub(crate) extents: Arc<ExtentWriteHook>,
    pub(crate) hint_ledger: Arc<HintLedger>,
}

impl LocalStorage {
    pub(crate) async fn open(
        settings: &NodeSettings,
        stored_state: &StoredState,
    ) -> Result<Self, StartError> {
        let StoredState { environment, identity, context, holder, .. } = stored_state;
        let (meta, tasks) = (Arc::clone(&environment.meta), Arc::clone(&environment.tasks));
        let rows = Rows::start(meta, tasks, CommitLimits::default());
        rows.number_commits(Arc::clone(stored_state.witness.history()));
        let segments = open_segments(settings, environment, identity).await?;
        stored_state.witness.history().report_to(context.activity());
        segments.report_to(context.activity());
        segments.set_fast_directories(&settings.media.fast_disks, identity.boot.into());
        let local_status =
            LocalStatus::open(&rows, context, identity.directory_state(), holder).await?;
        local_status.voter_state.begin_inquiry(Arc::clone(&stored_state.witness));
        let mut secrets = SecretBox::new(&settings.secret).map_err(|_| StartError::Secrets)?;
        if let Some(previous) = &stored_state.previous_secret {
            secrets = secrets.with_previous(previous).map_err(|_| StartError::Secrets)?;
        }
        let registry = RegistryCache::open(&rows, secrets)?;
        let object_hook =
            CatalogWriteHook::new(rows.clone(), Arc::clone(context), Arc::clone(&registry));
        let extents = ExtentWriteHook::open(segments.clone(), rows.clone())?;
        let hint_ledger = HintLedger::new(Arc::clone(context), settings.hints);
        let mut write_hooks = object_hook.by_table();
        write_hooks.insert(TableId::Extents, object_hook.around_extents(Arc::clone(&extents) as _));
        let replica = Replica::new(ReplicaParts {
            rows,
            tables: Catalog::tables().with::<LayoutRow>(),
            context: Arc::clone(context),
            guards: vec![
                Arc::clone(&registry) as Arc<dyn Guard>,
                Arc::clone(&local_status) as Arc<dyn Guard>,
                InlineSpaceGuard::beside(&segments),
                // This guard must be last, because it counts the writes that the other guards
                // accepted.
                Arc::clone(&hint_ledger) as Arc<dyn Guard>,
            ],
            write_hooks,
            watchers: registry.watchers(),
            local_status,
        });
        Ok(Self { replica, segments, registry, object_hook, extents, hint_ledger })
    }
}

async fn open_segments(
    settings: &NodeSettings,
    environment: &NodeEnvironment,
    identity: &Identity,
) -> Result<Disks, StartError> {
    let configured = settings.segment_size;
    let parts = DisksDependencies {
        folders: settings.disks.clone(),
        home: Arc::clone(&environment.segments),
        home_id: identity.disk,
        mounts: Arc::clone(&environment.mounts),
        meta: Arc::clone(&environment.meta),
        tasks: Arc::clone(&environment.tasks),
        entropy: Arc::clone(&environment.entropy),
        segment_size: Box::new(move |total| sizes::segment_size(configured, total)),
    };
    Ok(Disks::open_within(parts, sizes::body_memory(settings.limits.bodies_max)).await?)
}
