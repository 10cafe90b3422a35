//! Wiring of reloads: the components that follow the configuration, and the handling of requests.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;

use quorate_base::env::blocking;

use super::control::NodeProcess;
use crate::ports::certificates;

/// Subscribes the node to reloads.
pub(crate) fn subscribe(process: &NodeProcess) {
    let node = Arc::downgrade(&process.node);
    process.reloader.subscribe(move |loaded| {
        let Some(node) = node.upgrade() else { return };
        node.blobs.set_fetch_rate(loaded.repair.fetch_rate);
        node.topology.set_rebuild_after(loaded.repair.rebuild_after);
        node.topology.configure_healing(loaded.repair.healing());
        node.coordinator.context().activity().note();
    });
}

/// Reloads the settings and the certificate on each of `requests`, and the certificate also
/// periodically.
pub(crate) async fn follow(process: Arc<NodeProcess>, mut requests: BoxStream<'static, ()>) {
    let environment = process.node.environment();
    // Only an operator's files change, and reading a self-signed certificate could wake a disk.
    let is_renewed = process.reloader.initial.s3.tls_cert.is_some();
    loop {
        let is_requested = tokio::select! {
            biased;
            request = requests.next() => match request {
                Some(()) => true,
                None => return,
            },
            () = environment.clock.sleep(certificates::RELOAD_INTERVAL), if is_renewed => false,
        };
        let process = Arc::clone(&process);
        // Both steps log their failures. They are independent, because a mistake in the
        // configuration file must not let the certificate expire.
        let reload = move || {
            if let Some(current) = process.node.certificate.get() {
                certificates::renew(&process.reloader.initial, current);
            }
            if is_requested {
                drop(process.reloader.reload());
            }
        };
        if blocking(&environment.tasks, reload).await.is_none() {
            return;
        }
    }
}
