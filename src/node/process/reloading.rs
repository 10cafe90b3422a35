//! Wiring of reloads: the components that follow the configuration, and the handler of SIGHUP.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::signal::unix::Signal;

use quorate_base::env::blocking;
use quorate_network::http::Server;

use super::control::NodeProcess;
use crate::ports::certificates;
use crate::ports::listeners::http_limits;

/// Subscribes the node and its listeners to reloads, and starts to handle SIGHUP.
pub(crate) fn start(process: &Arc<NodeProcess>, servers: &[Server], hangups: Signal) {
    let node = Arc::clone(&process.node);
    let listeners: Vec<_> = servers.iter().map(Server::live_limits).collect();
    process.reloader.subscribe(move |loaded| {
        node.blobs.set_fetch_rate(loaded.repair.fetch_rate);
        node.topology.set_rebuild_after(loaded.repair.rebuild_after);
        node.topology.configure_healing(loaded.repair.healing());
        listeners.iter().for_each(|listener| listener.set(&http_limits(loaded)));
    });
    let task = handle_hangups(Arc::clone(process), hangups);
    process.node.environment().tasks.spawn("reload", task.boxed()).detach();
}

/// Reloads the settings and the certificate on each SIGHUP, and the certificate also periodically.
async fn handle_hangups(process: Arc<NodeProcess>, mut hangups: Signal) {
    let environment = process.node.environment();
    loop {
        let is_requested = tokio::select! {
            biased;
            _ = hangups.recv() => true,
            () = environment.clock.sleep(certificates::RELOAD_INTERVAL) => false,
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
