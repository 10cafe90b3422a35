//! The startup of the notifier.

use std::sync::Arc;

use quorate_sync::events::Notifier;

use crate::brokers::Brokers;
use crate::config::Config;
use crate::start::Node;

/// The region that events report if the configuration has none.
const DEFAULT_REGION: &str = "us-east-1";

impl Node {
    /// Creates the notifier. Call this once, before the dispatcher starts and the listeners open.
    pub(crate) fn start_notifier(&self, config: &Config) {
        let notifier = self.notifier.get_or_init(|| {
            let brokers = Brokers {
                clock: Arc::clone(&self.environment().clock),
                catalog: self.catalog.clone(),
            };
            let region = config.s3.region.as_deref().unwrap_or(DEFAULT_REGION);
            Notifier::new(&self.catalog, region, self.connector(), Arc::new(brokers))
        });
        self.workers.start([notifier.worker()]);
    }
}
