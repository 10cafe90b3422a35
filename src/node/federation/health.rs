//! The workers that refresh the identity providers, and publish this node's faults through gossip.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use quorate_access::identity_providers::Federation;
use quorate_admin::backend::Provider;
use quorate_base::env::{Idleness, NextStep, Step, Worker};
use quorate_cluster::membership::Gossip;

/// Maximum length in bytes of a published fault.
const MESSAGE_BYTES_MAX: usize = 240;
/// The time between two steps of a worker. A step contacts a provider only if a refresh is due.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// That time on an idle node.
const IDLE_STEP_INTERVAL: Duration = Duration::from_secs(15);

struct Watcher {
    provider: Provider,
    federation: Arc<Federation>,
    gossip: Arc<dyn Gossip>,
    idleness: Arc<Idleness>,
    published: String,
}

impl Watcher {
    async fn step(&mut self) -> NextStep {
        let result = match self.provider {
            Provider::Oidc => self.federation.refresh_issuers().await,
            Provider::Ldap => self.federation.check_directory().await,
        };
        let mut message = result.clone().err().unwrap_or_default().replace(char::is_control, " ");
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        if message != self.published {
            self.gossip.publish(self.provider.name(), message.clone());
            self.published = message;
        }
        self.idleness
            .rest_for(NextStep::after(STEP_INTERVAL), IDLE_STEP_INTERVAL)
            .with_error_of(&result)
    }
}

/// Returns the worker for one kind of provider.
pub(super) fn watcher(
    provider: Provider,
    federation: Arc<Federation>,
    gossip: Arc<dyn Gossip>,
    idleness: Arc<Idleness>,
) -> Worker {
    let step: Step<Watcher> = |watcher| async move { Some(watcher.step().await) }.boxed();
    let state = Watcher { provider, federation, gossip, idleness, published: String::new() };
    Worker::new(provider.name(), NextStep::now(), state, step)
}
