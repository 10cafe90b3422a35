//! Wiring of the audit log and of S3 server access logging, with the file and webhook sinks.

mod file;
mod webhook;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};

use quorate_access::audit::{Destination, Observer, Recorder, RecorderConfig, Sink};
use quorate_api::s3::{AccessLog, AccessLogConfig};
use quorate_base::env::{Clock, NextStep, Step, Worker, deadline_in, log, timeout_at};
use quorate_cluster::membership::facts;
use quorate_network::http::Proxies;

use super::config::Config;
use super::start::Node;
use super::trace::TracedObserver;
use file::FileSink;
use webhook::WebhookSink;

/// Time that shutdown allows for the delivery of the remaining lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the node checks its destinations for faults.
const FAULT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The audit log and the access logs of a running node.
pub(super) struct RequestLogs {
    /// The recorder that wraps every listener.
    pub(super) recorder: Recorder,
    destinations: Vec<Arc<Destination>>,
    access_log: Arc<AccessLog>,
    clock: Arc<dyn Clock>,
}

impl RequestLogs {
    /// Opens the configured destinations and starts their workers.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written, or if the webhook's certificates cannot be
    /// loaded. A webhook that is down does not prevent the start.
    pub(super) async fn start(config: &Config, node: &Arc<Node>) -> anyhow::Result<Self> {
        let (audit, clock) = (&config.audit, Arc::clone(&node.environment().clock));
        let mut sinks: Vec<(&'static str, Box<dyn Sink>)> = Vec::new();
        if let Some(file) = FileSink::open(audit, &node.environment().tasks).await? {
            sinks.push(("audit file", Box::new(file)));
        }
        if let Some(webhook) = WebhookSink::new(audit, Arc::clone(&clock))? {
            sinks.push(("audit webhook", Box::new(webhook)));
        }
        let mut destinations = Vec::new();
        for (name, sink) in sinks {
            let queue_bytes = audit.queue_size.as_usize();
            let destination = Arc::new(Destination::new(sink, queue_bytes, Arc::clone(&clock)));
            node.workers.start([destination.worker(name)]);
            destinations.push(destination);
        }
        if !destinations.is_empty() {
            node.workers.start([fault_publisher(node, destinations.clone())]);
        }
        let access_log = AccessLog::new(
            node.catalog.clone(),
            AccessLogConfig {
                region: config.s3.region.clone(),
                interval: audit.access_log_interval,
                clock: Arc::clone(&clock),
                entropy: Arc::clone(&node.environment().entropy),
            },
        );
        node.workers.start([access_log.worker()]);
        let recorder = Recorder::new(RecorderConfig {
            node: config.node.name.as_str().into(),
            clock: Arc::clone(&clock),
            proxies: Proxies::new(&config.s3.trusted_proxies),
            destinations: destinations.clone(),
            observer: Arc::new(TracedObserver(
                Arc::clone(&node.tracer),
                Arc::clone(&access_log) as Arc<dyn Observer>,
            )),
        });
        Ok(Self { recorder, destinations, access_log, clock })
    }

    /// Delivers the remaining lines. Call this after the listeners have stopped and before the node
    /// stops.
    pub(super) async fn flush(&self) {
        let audit = join_all(self.destinations.iter().map(|it| it.flush()));
        let all = Box::pin(join(audit, self.access_log.flush()));
        let deadline = deadline_in(&*self.clock, FLUSH_TIMEOUT);
        if timeout_at(&*self.clock, deadline, all).await.is_none() {
            let audit_lines: usize = self.destinations.iter().map(|it| it.queued_lines()).sum();
            log::error!(audit_lines, "stopped before all request logs were delivered");
        }
    }
}

/// The state of the worker that publishes the faults of this node's destinations through gossip.
struct FaultPublisher {
    node: Weak<Node>,
    destinations: Vec<Arc<Destination>>,
    published: Option<String>,
}

fn fault_publisher(node: &Arc<Node>, destinations: Vec<Arc<Destination>>) -> Worker {
    let step: Step<FaultPublisher> = |publisher| {
        async move {
            let faults = publisher.destinations.iter().filter_map(|it| it.fault());
            let fault = faults.collect::<Vec<_>>().join("; it also ");
            let node = publisher.node.upgrade()?;
            if publisher.published.as_ref() != Some(&fault) {
                node.membership.gossip().publish(facts::AUDIT_FAULT, fault.clone());
                publisher.published = Some(fault);
            }
            let next = NextStep::after(FAULT_CHECK_INTERVAL);
            Some(node.idleness().rest_for(next, crate::workers::IDLE_REFRESH_INTERVAL))
        }
        .boxed()
    };
    let publisher = FaultPublisher { node: Arc::downgrade(node), destinations, published: None };
    Worker::new("audit health", NextStep::now(), publisher, step)
}
