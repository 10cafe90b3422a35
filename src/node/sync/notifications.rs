//! The startup of the notifier, and the provisioning of the webhooks that variables define.

use std::sync::Arc;

use quorate_base::env::log;
use quorate_registry::{RegistryError, Target, TargetError, TargetKind};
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

    /// Adds the webhooks that do not exist, and sets the address and token of the others. Their
    /// remaining settings stay as an operator has changed them.
    pub(crate) async fn provision_targets(&self, targets: &[Target]) -> Result<(), RegistryError> {
        for wanted in targets {
            let (registry, name) = (self.registry(), wanted.name.as_str());
            let edit = |target: &mut Target| {
                target.url = wanted.url.clone();
                target.auth_token.clone_from(&wanted.auth_token);
                Ok(())
            };
            let result = match registry.target(name) {
                Some(it) if it.kind() != TargetKind::Webhook => {
                    Err(TargetError::Exists(name.into()))
                }
                Some(it)
                    if it.url.expose() == wanted.url.expose()
                        && it.auth_token == wanted.auth_token =>
                {
                    continue;
                }
                Some(_) => Box::pin(registry.update_target(name, edit)).await,
                None => registry.add_target(wanted.clone()).await,
            };
            match result {
                Ok(_) => log::info!(name, "stored a webhook from the MINIO_NOTIFY variables"),
                Err(TargetError::Registry(error)) => return Err(error),
                Err(error) => {
                    log::warn!(name, %error, "ignored a webhook in the MINIO_NOTIFY variables");
                }
            }
        }
        Ok(())
    }
}
