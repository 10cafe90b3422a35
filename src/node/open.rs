//! The first phase of a node's start, which opens its real disk and its real peer port.

use std::sync::Arc;

use anyhow::Context;

use quorate_admin::backend::STORED_SECRETS;
use quorate_base::env::blocking;
use quorate_cluster::membership::{FormerMember, Identity};
use quorate_store::{
    Disk, InlineStorage, MetaOptions, MetaStore, OsDisk, OsMounts, RocksMeta,
    create_private_directory,
};

use super::cluster::join::PeerLinks;
use super::process::secrets::Secrets;
use super::serve::ServeOptions;
use super::start::{NodeEnvironment, StoredState};
use super::startup::completeness::{check_files, check_segments};
use super::startup::rejoin::{ProcessEnvironment, adopt_identity, find_former_member};
use super::storage::sizes;

/// A node that has its storage, its identity and its links to the peers, but serves nothing yet.
pub struct OpenedNode {
    /// The identity and the stored state.
    pub stored_state: StoredState,
    /// The transport and gossip.
    pub links: PeerLinks,
    /// Whether the data directory exists in the operating system, which measures and backs it up.
    pub(crate) has_real_disk: bool,
}

impl OpenedNode {
    /// Combines the parts of a node whose storage and peer port are simulated.
    #[must_use]
    pub const fn simulated(stored_state: StoredState, links: PeerLinks) -> Self {
        Self { stored_state, links, has_real_disk: false }
    }

    pub(crate) async fn open(
        options: &ServeOptions,
        environment: ProcessEnvironment,
    ) -> anyhow::Result<Self> {
        let ServeOptions { config, supervision, .. } = options;
        let secrets = Secrets::of(config, options.initial_resources.root.as_ref())?;
        let former = find_former_member(config, &secrets, &environment, options.empty).await?;
        let environment = open_storage(options, environment, former.as_ref()).await?;
        if let Some(member) = former {
            adopt_identity(&environment, &config.node.name, member).await?;
        }
        let mut stored_state =
            StoredState::load(environment).await.context("cannot start the node")?;
        stored_state.previous_secret =
            secrets.previous.as_ref().map(|it| it.derive(STORED_SECRETS));
        stored_state.revision.is_hold_requested = options.upgrade_hold;
        let siblings = supervision.shared().map(|shared| &shared.siblings);
        let interval = supervision.gossip_interval();
        let links = PeerLinks::open(config, &secrets, &stored_state, siblings, interval).await?;
        Ok(Self { stored_state, links, has_real_disk: true })
    }
}

async fn open_storage(
    options: &ServeOptions,
    environment: ProcessEnvironment,
    former: Option<&FormerMember>,
) -> anyhow::Result<NodeEnvironment> {
    let ProcessEnvironment { clock, entropy, tasks } = environment;
    let (config, generated) = (&options.config, options.generated.clone());
    let (directory, supervision) = (config.node.data_dir.clone(), options.supervision.clone());
    let (mut node, loss) = (config.node.clone(), options.loss);
    // The peers rebuild a member, so its old backups are not the only copy.
    node.metadata_backup_dir.take_if(|_| former.is_some());
    let (defaults, buffers_max) = (MetaOptions::default(), config.store.write_buffers);
    let options = MetaOptions {
        block_cache: config.store.block_cache.unwrap_or(defaults.block_cache),
        write_buffers: match config.unset.write_buffers {
            true => buffers_max.min(defaults.write_buffers),
            false => buffers_max,
        },
    };
    let inline =
        if config.store.blob_files { InlineStorage::BlobFiles } else { InlineStorage::Tables };
    let opened = blocking(&tasks, move || -> anyhow::Result<_> {
        let unusable = || format!("cannot use the data directory '{}'", directory.display());
        let disk: Arc<dyn Disk> = supervision.hold(OsDisk::open(&directory)?);
        check_files(&node)?;
        let identity = Identity::peek(&disk).context("cannot start the node")?;
        super::storage::reserve::adjust(&directory).with_context(unusable)?;
        create_private_directory(&directory.join("meta")).with_context(unusable)?;
        // A failure recurs, and is reported, at the next backup.
        drop(super::metadata_backups::remove_checkpoint(&directory));
        let write_buffers = sizes::write_buffers(options.write_buffers, disk.space()?.total);
        let (options, path) = (MetaOptions { write_buffers, ..options }, directory.join("meta"));
        let meta = match supervision.shared() {
            Some(shared) => RocksMeta::open_shared(&path, options, inline, &shared.rocks)?,
            None => RocksMeta::open_with(&path, options, inline)?,
        };
        let meta: Arc<dyn MetaStore> = supervision.hold(meta.growing_to(buffers_max));
        if let Some(identity) = &identity {
            check_segments(&node, identity, &meta, supervision.shared(), loss)?;
        }
        create_private_directory(&directory.join("segments")).with_context(unusable)?;
        let segments = supervision.hold(OsDisk::open(&directory.join("segments"))?);
        // This process now holds the lock on the data directory.
        generated.map_or(Ok(()), |generated| generated.keep(&directory))?;
        Ok((disk, segments, meta))
    });
    let (disk, segments, meta) = opened.await.context("the node is stopping")??;
    Ok(NodeEnvironment {
        clock,
        entropy,
        tasks,
        disk,
        segments: segments as Arc<dyn Disk>,
        mounts: Arc::new(OsMounts),
        meta,
    })
}
