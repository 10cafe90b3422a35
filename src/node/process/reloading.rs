//! Wiring of reloads: the components that follow the configuration, and the handler of SIGHUP.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::signal::unix::Signal;

use quorate_base::env::blocking;
use quorate_network::http::Server;

use crate::admin::control::AdminBackend;
use crate::ports::certificates;
use crate::ports::listeners::http_limits;

/// Subscribes the node and its listeners to reloads, and starts to accept requests for reloads.
pub(crate) fn start(backend: &Arc<AdminBackend>, servers: &[Server], hangups: Signal) {
    let node = Arc::clone(&backend.node);
    let listeners: Vec<_> = servers.iter().map(Server::live_limits).collect();
    backend.reloader.subscribe(move |loaded| {
        node.blobs.set_fetch_rate(loaded.repair.fetch_rate);
        node.topology.set_rebuild_after(loaded.repair.rebuild_after);
        node.topology.configure_healing(loaded.repair.healing());
        listeners.iter().for_each(|listener| listener.set(&http_limits(loaded)));
    });
    backend.node.peer_queries.answer_with(backend);
    let task = handle_hangups(Arc::clone(backend), hangups);
    backend.node.environment().tasks.spawn("reload", task.boxed()).detach();
}

/// Reloads the settings and the certificate on each SIGHUP, and the certificate also periodically.
async fn handle_hangups(backend: Arc<AdminBackend>, mut hangups: Signal) {
    let environment = backend.node.environment();
    loop {
        let is_requested = tokio::select! {
            biased;
            _ = hangups.recv() => true,
            () = environment.clock.sleep(certificates::RELOAD_INTERVAL) => false,
        };
        let backend = Arc::clone(&backend);
        // Both steps log their failures. They are independent, because a mistake in the
        // configuration file must not let the certificate expire.
        let reload = move || {
            if let Some(current) = backend.node.certificate.get() {
                certificates::renew(&backend.reloader.initial, current);
            }
            if is_requested {
                drop(backend.reloader.reload());
            }
        };
        if blocking(&environment.tasks, reload).await.is_none() {
            return;
        }
    }
}
