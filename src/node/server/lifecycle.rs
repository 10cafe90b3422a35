//! The life of a server's node, from its start to the end that the server orders.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use tokio::sync::watch;

use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_macros::boxed;

use super::gateway::Gateway;
use crate::open::OpenedNode;
use crate::process::reloader::Reloader;
use crate::process::reloading;
use crate::process::supervision::{Orders, Progress, StopStep, Supervisor};
use crate::running::RunningNode;
use crate::serve::ServeOptions;

/// The interval at which a node without new requests looks for the end of its last one.
const REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The node's own reference to its gateway. All other references belong to requests, once the server
/// has stopped routing to the node.
struct OwnGateway(Arc<Gateway>);

impl Drop for OwnGateway {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl OwnGateway {
    /// Takes the node out of service, and waits for the requests that it has already received.
    async fn withdraw(&self, supervisor: &dyn Supervisor) {
        supervisor.report_progress(Progress::Withdrawn);
        self.0.node().watch_hub.close();
        while Arc::strong_count(&self.0) > 1 {
            self.0.node().environment().clock.sleep(REQUEST_POLL_INTERVAL).await;
        }
    }
}

/// Starts a node whose storage and links are open, and runs it until the server in
/// `options.supervision` stops it. The simulation calls this with simulated disks.
///
/// # Errors
/// Returns an error if the node cannot start or must stop because of a fault.
#[boxed]
pub async fn serve_opened_disk(
    mut options: ServeOptions,
    opened: OpenedNode,
) -> anyhow::Result<()> {
    let supervisor = options.supervision.0.clone().context("the node has no server")?;
    let reloader =
        options.reloader.take().unwrap_or_else(|| Reloader::fixed(options.config.clone()));
    let (stop_timeout, orders) = (options.config.node.stop_timeout, supervisor.orders());
    let certificate = supervisor.shared().certificate.clone();
    let mut running = Box::pin(RunningNode::start(options, reloader, opened, certificate)).await?;
    let node = Arc::clone(&running.process.node);
    let reloads = reloading::follow(Arc::clone(&running.process), Box::pin(reloads(&orders)));
    node.environment().tasks.spawn("reload", reloads.boxed()).detach();
    let gateway = OwnGateway(Gateway::new(Arc::clone(&running.process), running.handlers.clone()));
    supervisor.offer(Arc::downgrade(&gateway.0));
    running.provision();

    let is_ordered = |it: &Orders| it.lost_disk.is_some() || it.stop >= StopStep::Drain;
    let ordered = tokio::select! {
        biased;
        ordered = wait_for(&orders, is_ordered) => Ok(ordered),
        fault = running.fault() => Err(fault),
    };
    match ordered {
        Ok(Orders { lost_disk: Some(reason), .. }) => {
            running.links.stop_serving();
            node.abandon_disk(&reason);
            gateway.withdraw(&*supervisor).await;
            finish_sibling_calls(&running).await;
            running.logs.flush().await;
            log::info!("stopped after its last request");
            Ok(())
        }
        Ok(_) => {
            stop_with_server(running, &*supervisor).await;
            Ok(())
        }
        Err(fault) => {
            let (clock, withdrawn) = (&*node.environment().clock, gateway.withdraw(&*supervisor));
            timeout_at(clock, deadline_in(clock, stop_timeout), withdrawn).await;
            running.links.stop_serving();
            finish_sibling_calls(&running).await;
            running.logs.flush().await;
            running.stop().await;
            Err(fault)
        }
    }
}

/// Waits for the calls that a node accepted before it stopped serving. A write would otherwise
/// end with an unknown outcome. Handlers on a hung disk get as long as their callers wait.
async fn finish_sibling_calls(running: &RunningNode) {
    let node = &running.process.node;
    let clock = &*node.environment().clock;
    let deadline = deadline_in(clock, node.settings.timeouts.answer);
    while running.links.has_sibling_calls() && clock.monotonic() < deadline {
        clock.sleep(REQUEST_POLL_INTERVAL).await;
    }
}

/// Stops in step with the other nodes, whose last requests and access logs need this node.
async fn stop_with_server(running: RunningNode, supervisor: &dyn Supervisor) {
    let orders = supervisor.orders();
    let reach = |step| wait_for(&orders, move |it| it.stop >= step).map(drop);
    running.drain(reach(StopStep::EndDrain)).await;
    running.process.node.watch_hub.close();
    supervisor.report_progress(Progress::Drained);
    reach(StopStep::FlushLogs).await;
    running.logs.flush().await;
    supervisor.report_progress(Progress::Flushed);
    reach(StopStep::Close).await;
    running.stop().await;
}

async fn wait_for(orders: &watch::Receiver<Orders>, is_met: impl Fn(&Orders) -> bool) -> Orders {
    let met = orders.clone().wait_for(is_met).await.map(|orders| orders.clone()).ok();
    match met {
        Some(orders) => orders,
        // The server has dropped this node, and is about to cancel its tasks.
        None => std::future::pending().await,
    }
}

/// Returns one item for each reload that the server orders from now on.
fn reloads(orders: &watch::Receiver<Orders>) -> impl futures_util::Stream<Item = ()> + use<> {
    let start = (orders.clone(), orders.borrow().reloads);
    futures_util::stream::unfold(start, |(orders, done)| async move {
        let ordered = wait_for(&orders, |it| it.reloads > done).await.reloads;
        Some(((), (orders, ordered)))
    })
}
