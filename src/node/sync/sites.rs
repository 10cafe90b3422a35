//! Wiring of the sites: the node's handle, the routes that other sites can call, and the workers.

use std::sync::Arc;

use quorate_sync::sites::Sites;

use crate::start::Node;

impl Node {
    /// Returns the handle on the sites. The first call connects it to the registry.
    pub fn sites(&self) -> &Sites {
        self.sites.get_or_init(|| Sites::new(self.catalog.clone(), self.connector()))
    }
}

/// Registers the routes for other sites, and starts the workers that keep this site up to date.
pub(crate) fn start(node: &Arc<Node>) {
    node.workers.start([node.sites().worker()]);
}
