//! The start and the end of a chitchat instance.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::env::log;
use quorate_base::types::with_causes;
use quorate_macros::boxed;

use super::chitchat_gossip::{GossipConfig, GossipError};
use super::facts::VALUE_BYTES_MAX;
use super::gossip_socket::SharedState;

/// chitchat's own task, which is cancelled when this value is dropped.
pub(super) struct Running(pub(super) ChitchatHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Running {
    /// Starts chitchat as `id` on `socket`, and then passes its state to that socket in `state`.
    pub(super) async fn launch(
        id: ChitchatId,
        config: &GossipConfig,
        socket: Box<dyn Socket>,
        state: &SharedState,
    ) -> Result<Arc<Self>, GossipError> {
        let config = ChitchatConfig {
            listen_addr: id.gossip_advertise_addr,
            chitchat_id: id,
            cluster_id: config.cluster_id.clone(),
            gossip_interval: config.interval,
            seed_nodes: config.seeds.clone(),
            failure_detector_config: FailureDetectorConfig::new(
                GossipConfig::PHI_THRESHOLD,
                GossipConfig::WINDOW,
                GossipConfig::INTERVAL_MAX,
                config.interval,
                GossipConfig::FORGOTTEN_AFTER,
            ),
            marked_for_deletion_grace_period: GossipConfig::FORGOTTEN_AFTER,
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let handle = spawn_chitchat(config, Vec::new(), &SocketFactory(Mutex::new(Some(socket))))
            .await
            .map_err(|source| GossipError::Start { reason: source.to_string() })?;
        state.get_or_init(|| handle.chitchat());
        Ok(Arc::new(Self(handle)))
    }

    /// Waits until chitchat terminates, and then publishes the reason in `ended`.
    pub(super) async fn report_end(&self, ended: &watch::Sender<Option<String>>) {
        let reason = match self.0.termination_watcher().await {
            Ok(()) => "gossip was shut down".to_owned(),
            Err(error) => with_causes(error.as_ref()),
        };
        // Log at debug level, because gossip also terminates during a normal shutdown.
        log::debug!(%reason, "gossip terminated");
        ended.send_replace(Some(reason));
    }
}

/// The factory from which chitchat takes its socket.
struct SocketFactory(Mutex<Option<Box<dyn Socket>>>);

#[boxed]
impl Transport for SocketFactory {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        self.0.lock().take().context("gossip socket is already open")
    }
}

/// Returns whether `value` may be published, and logs a warning if it may not.
pub(super) fn fits_in_gossip(fact: &str, value: &str) -> bool {
    let length = value.len();
    if length > VALUE_BYTES_MAX {
        log::warn!(fact, length, "dropped a gossip fact that exceeds the size limit");
    }
    length <= VALUE_BYTES_MAX
}
