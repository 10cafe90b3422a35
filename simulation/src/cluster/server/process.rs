//! The process of a simulated server: its start, its end and its S3 port.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use tokio::sync::{mpsc, oneshot};

use quorate_base::env::{Clock, Tasks, deadline_in, timeout_at};
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{DEFAULT_STALL_TIMEOUT, Outbound, OutboundBody, full_body};
use quorate_node::server::{Router, SharedResources};
use quorate_node::supervision::Fitness;
use quorate_node::{Node, Service};
use quorate_supervisor::{Command, Ending, EventLoop, Machine, ServerSetup};

use super::{Mount, Server, server_config};
use crate::clock::{SimClock, WallClock, WorldTime};
use crate::cluster::POLL_INTERVAL;
use crate::sites::{ACCESS_KEY, ADMIN_PORT, Client, KV_PORT, as_received};
use crate::tasks::SimTasks;

/// The speed at which a client receives a response, so that a large download outlasts a fault.
const BYTES_PER_MILLISECOND: u64 = 4 << 10;

pub(super) struct Process {
    tasks: Arc<SimTasks>,
    router: Arc<Router>,
    commands: mpsc::Sender<Command>,
    /// The token of which each request holds a clone, or `None` once the port is closed.
    port: Option<Arc<()>>,
    ready: oneshot::Receiver<()>,
    is_stopping: bool,
}

impl Server {
    /// Starts the server from the labels of the disks that respond.
    ///
    /// # Errors
    /// Returns an error if the server is running, or if no disk has a label.
    pub fn start(self: &Arc<Self>) -> anyhow::Result<()> {
        ensure!(self.process.lock().is_none(), "the server is running");
        let (world, directories) = (self.cluster.world(), self.directories.lock());
        let paths: Vec<_> = directories.keys().cloned().collect();
        let responsive = directories.iter().filter(|(_, it)| it.mount != Mount::Hung);
        let responsive: Vec<_> = responsive.map(|(path, _)| path.clone()).collect();
        drop(directories);
        let found: Vec<_> =
            responsive.into_iter().map(|it| (it.clone(), self.inspect(&it))).collect();
        let mut records = found.iter().filter_map(|(_, it)| Some(&it.label.as_ref()?.server));
        let mut record = records.next().context("no disk has a label")?.clone();
        records.for_each(|other| record.merge(other));
        self.trace("server", "start");
        let seed = world.seed().of(&self.name).with(world.trace().summary().events);
        let tasks = Arc::new(SimTasks::new(seed, self.blocking_max).of(self.nodes[0]));
        let (clock, config) = (self.clock(), server_config());
        let router = Router::new(Arc::clone(&clock));
        let ((commands, orders), (notify, ready)) = (mpsc::channel(1), oneshot::channel());
        let event_loop = EventLoop::new(ServerSetup {
            record,
            paths,
            found: found.into_iter().collect(),
            machine: Arc::clone(self) as _,
            clock,
            tasks: Arc::clone(&tasks) as _,
            router: Arc::clone(&router),
            resources: Arc::new(SharedResources::new(&config, None)),
            stop_time: config.node.drain_time + config.node.stop_timeout,
            ready: notify,
        });
        let server = Arc::clone(self);
        let run = async move {
            match event_loop.run(orders).await {
                Ok(Ending::Stop) => {}
                ending => server.fail(&format!("the process ended with {ending:?}")),
            }
            server.nodes.iter().for_each(|node| server.cluster.world().stop(*node));
            server.end("exit");
        };
        tasks.spawn("event loop", Box::pin(run)).detach();
        let port = Some(Arc::new(()));
        let process = Process { tasks, router, commands, port, ready, is_stopping: false };
        *self.process.lock() = Some(process);
        Ok(())
    }

    /// Stops the server as SIGTERM does, and waits until its process has ended.
    pub async fn stop(&self) {
        if let Some(process) = &mut *self.process.lock() {
            process.is_stopping = true;
            let _unless_already_sent = process.commands.try_send(Command::Stop);
        }
        while self.process.lock().is_some() {
            self.cluster.world().time().sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills the process. Most disks also lose their unsynced writes.
    pub fn crash(&self) {
        self.nodes.iter().for_each(|node| self.cluster.crash(*node));
        self.end("crash");
    }

    fn end(&self, outcome: &'static str) {
        let Some(process) = self.process.lock().take() else { return };
        self.trace("server", outcome);
        process.tasks.stop_all();
        // The event loop catches the panics of a node, and restarts it.
        for disk in self.report().disks.iter().filter(|disk| disk.restarts > 0) {
            self.fail(&format!("a node was restarted after a failure or a panic: {disk:?}"));
        }
        drop(self.supervisor.lock().take());
    }

    /// Returns whether a load balancer would send requests to the server.
    pub(super) fn is_ready(&self) -> bool {
        self.process.lock().as_ref().is_some_and(|it| !it.ready.is_empty() && !it.is_stopping)
    }

    pub(super) fn ready_gateways(&self) -> usize {
        let gateways = self.process.lock().as_ref().map(|it| it.router.gateways());
        gateways.iter().flatten().filter(|it| it.condition().fitness == Fitness::Ready).count()
    }

    /// Returns the nodes that receive the requests.
    #[must_use]
    pub fn gateway_nodes(&self) -> Vec<Arc<Node>> {
        let gateways = self.process.lock().as_ref().map(|it| it.router.gateways());
        gateways.iter().flatten().map(|it| Arc::clone(it.node())).collect()
    }

    /// Refuses further requests, and returns the wait for the running ones.
    pub(super) fn close_port(&self) -> BoxFuture<'static, ()> {
        let port = self.process.lock().as_mut().and_then(|process| process.port.take());
        let time = self.cluster.world().time();
        Box::pin(async move {
            while port.as_ref().is_some_and(|port| Arc::strong_count(port) > 1) {
                time.sleep(POLL_INTERVAL).await;
            }
        })
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(SimClock::boot(Arc::new(WallClock::new(self.cluster.world().time()))))
    }

    /// Returns a client with the root credential.
    #[must_use]
    pub fn client(self: &Arc<Self>) -> Client {
        let (host, access_key) = (self.name.clone(), ACCESS_KEY.to_owned());
        Client { uplink: Arc::clone(self) as _, clock: self.clock(), host, access_key }
    }
}

#[boxed]
impl Outbound for Server {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        let service = match request.uri().port_u16() {
            Some(ADMIN_PORT) => Service::Admin,
            Some(KV_PORT) => Service::Kv,
            _ => Service::S3,
        };
        let (request, (sender, response)) = (as_received(request).await?, oneshot::channel());
        let (time, clock) = (self.cluster.world().time(), self.clock());
        let accept = |it: &Process| {
            Some((it.port.clone()?, it.router.handler(service), Arc::clone(&it.tasks)))
        };
        let accepted = self.process.lock().as_ref().and_then(accept);
        let refused = || TransportError::Unreached("the connection was refused".to_owned());
        let (port, handler, tasks) = accepted.ok_or_else(refused)?;
        let serve = async move {
            let (head, body) = handler.call(request.map(Body::new)).await.into_parts();
            let body = transmit(body, time).await;
            drop((sender.send(body.map(|body| Response::from_parts(head, body))), port));
        };
        tasks.spawn("HTTP request", Box::pin(serve)).detach();
        match timeout_at(&*clock, deadline_in(&*clock, DEFAULT_STALL_TIMEOUT), response).await {
            Some(Ok(response)) => Ok(response?.map(full_body)),
            Some(Err(_)) => Err(TransportError::BrokenOff("the process ended".to_owned())),
            None => Err(TransportError::TooLate(DEFAULT_STALL_TIMEOUT)),
        }
    }
}

async fn transmit(body: Body, time: WorldTime) -> Result<Bytes, TransportError> {
    let (mut frames, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(|error| TransportError::CutShort(error.to_string()))?;
        bytes.extend_from_slice(&frame);
        time.sleep(Duration::from_millis(frame.len() as u64 / BYTES_PER_MILLISECOND)).await;
    }
    Ok(bytes.into())
}
