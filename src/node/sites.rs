//! Wiring of the sites: the node's handle, the routes that other sites can call, and the workers.

use std::sync::Arc;

use quorate_network::client::outbound::HyperConnector;
use quorate_sync::sites::Sites;

use super::start::Node;

impl Node {
    /// Returns the handle on the sites. The first call connects it to the registry.
    pub fn sites(&self) -> &Sites {
        self.sites.get_or_init(|| {
            let connector = HyperConnector::new(Arc::clone(&self.environment().clock));
            Sites::new(self.catalog.clone(), Arc::new(connector))
        })
    }
}

/// Registers the routes for other sites, and starts the workers that keep this site up to date.
pub(super) fn start(node: &Arc<Node>) {
    node.workers.start([node.sites().worker()]);
}
