//! The caches, budgets and links that all nodes of a server share.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use quorate_base::types::NodeId;
use quorate_blob::SharedReadCache;
use quorate_catalog::SharedBodies;
use quorate_network::http::Tls;
use quorate_store::{MetaOptions, SharedRocks};

use crate::cluster::siblings::Siblings;
use crate::config::Config;
use crate::storage::sizes::max_concurrent_bodies;

/// The resources of one server.
pub struct SharedResources {
    /// The in-memory links between the nodes.
    pub siblings: Siblings,
    /// The certificate of the HTTPS listeners.
    pub certificate: Option<Tls>,
    pub(crate) rocks: SharedRocks,
    pub(crate) read_cache: SharedReadCache,
    pub(crate) bodies: SharedBodies,
    pub(crate) bodies_max: usize,
    /// The members that had all their segment files when they last started.
    pub(crate) complete_disks: Mutex<BTreeSet<NodeId>>,
}

impl SharedResources {
    /// Creates the resources that the configuration of the whole server allows.
    #[must_use]
    pub fn new(config: &Config, certificate: Option<Tls>) -> Self {
        let config = config.clone().with_memory_shares();
        let block_cache = config.store.block_cache.unwrap_or(MetaOptions::default().block_cache);
        let bodies_max = max_concurrent_bodies(&config);
        Self {
            siblings: Siblings::default(),
            certificate,
            rocks: SharedRocks::new(block_cache),
            read_cache: SharedReadCache::new(config.limits.read_cache.unwrap_or_default()),
            bodies: SharedBodies::new(bodies_max),
            bodies_max,
            complete_disks: Mutex::default(),
        }
    }
}
