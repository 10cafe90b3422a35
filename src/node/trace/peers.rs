//! The exchange of traces between nodes, and the timing of the disk operations that peers request.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all, ready};

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_admin::admin_api::{AdminError, ErrorKind};
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{deadline_in, timeline};
use quorate_base::types::{KEY_BYTES_MAX, NodeId};
use quorate_cluster::membership::Liveness;
use quorate_network::net::{BulkStream, Handler, HandlerError, Message, RequestContext, ServiceId};

use crate::cluster::rpc_dispatcher::RpcDispatcher;
use crate::start::Node;

use super::description::ResourceNames;
use super::session::{LoadTable, add_counts};
use super::{TooManySessions, Tracer};

const TRACE_SERVICE: ServiceId = ServiceId(17);

const POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// The size of a session's buffers on all members together, and on one member, in bytes.
const CLUSTER_BYTES_MAX: usize = 16 << 20;
const MEMBER_BYTES_MAX: usize = 2 << 20;

/// The number of counts in a report.
const TOP_ROWS: usize = 100;

impl Node {
    /// Polls a session on all members, and merges their reports.
    pub(crate) async fn trace(&self, query: &TraceQuery) -> Result<TraceReport, AdminError> {
        let filter = &query.filter;
        let texts = [&filter.bucket, &filter.prefix, &filter.access_key];
        if texts.into_iter().flatten().any(|it| it.len() > KEY_BYTES_MAX)
            || filter.statuses.len() > 100
        {
            return Err(AdminError::new(ErrorKind::Invalid, "the trace filter is too long"));
        }
        let busy = |error: TooManySessions| AdminError::new(ErrorKind::Conflict, error.to_string());
        let (mut all, mut peers) =
            (self.poll_own_trace(query).map_err(busy)?, self.traced_members());
        peers.retain(|peer| *peer != self.coordinator.context().node);
        let reports = join_all(peers.iter().map(|peer| self.poll_trace_of(*peer, query))).await;
        let (names, mut table) = (ResourceNames::of(self), LoadTable::default());
        for (peer, report) in peers.into_iter().zip(reports) {
            match report {
                Ok(report) if report.elapsed_ms.is_none() && all.elapsed_ms.is_some() => {
                    all.missing_nodes
                        .push(format!("{}: it has just joined the trace", names.peer(peer)));
                }
                Ok(report) => {
                    all.dropped = all.dropped.saturating_add(report.dropped);
                    add_counts(&mut all.total, &report.total);
                    all.requests.extend(report.requests);
                    all.top.extend(report.top);
                    all.slow_disks.extend(report.slow_disks);
                }
                Err(cause) => all.missing_nodes.push(format!("{}: {cause}", names.peer(peer))),
            }
        }
        all.top.drain(..).for_each(|counts| table.add(counts));
        all.top = table.take_highest(query.sort, TOP_ROWS);
        all.requests.sort_by(|one, other| one.time.cmp(&other.time));
        Ok(all)
    }

    fn traced_members(&self) -> Vec<NodeId> {
        let layout = self.membership.holder().current();
        layout.iter().flat_map(|layout| layout.members()).map(|member| member.node).collect()
    }

    fn poll_own_trace(&self, query: &TraceQuery) -> Result<TraceReport, TooManySessions> {
        let bytes_max =
            MEMBER_BYTES_MAX.min(CLUSTER_BYTES_MAX / self.traced_members().len().max(1));
        let Some(mut session) = self.tracer.renew(query, bytes_max)? else {
            return Ok(TraceReport::default());
        };
        let (names, now) = (ResourceNames::of(self), self.environment().clock.monotonic());
        Ok(TraceReport {
            elapsed_ms: u64::try_from(now.since(session.started).as_millis()).ok(),
            requests: session.requests.into_iter().map(|it| names.request(it)).collect(),
            dropped: session.dropped,
            top: session.counts.take_highest(query.sort, TOP_ROWS),
            total: session.total,
            slow_disks: session
                .slow_disks
                .into_iter()
                .map(|(disk, time)| names.wait(disk, time))
                .collect(),
            missing_nodes: Vec::new(),
        })
    }

    async fn poll_trace_of(&self, peer: NodeId, query: &TraceQuery) -> anyhow::Result<TraceReport> {
        anyhow::ensure!(
            self.coordinator.peers().liveness(peer) == Liveness::Up,
            "the node is down"
        );
        let request = Message::from(encode_message(query)?);
        let deadline = deadline_in(&*self.environment().clock, POLL_TIMEOUT);
        let response =
            self.coordinator.transport().call(peer, TRACE_SERVICE, request, deadline).await?;
        Ok(decode_message(&response.body)?)
    }
}

/// The handler for peer requests. It answers polls, and times the other requests during a trace.
pub(crate) struct TracedHandler {
    node: Weak<Node>,
    tracer: Arc<Tracer>,
    dispatcher: RpcDispatcher,
}

impl TracedHandler {
    pub(crate) fn new(node: &Arc<Node>, dispatcher: RpcDispatcher) -> Self {
        Self { node: Arc::downgrade(node), tracer: Arc::clone(&node.tracer), dispatcher }
    }

    fn serve_poll(&self, request: &Message) -> anyhow::Result<Message> {
        let Some(node) = self.node.upgrade() else { anyhow::bail!("the node is stopping") };
        let query: TraceQuery = decode_message(&request.body)?;
        Ok(encode_message(&node.poll_own_trace(&query)?)?.into())
    }

    fn timed<'a, T: 'a>(&self, work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        let Some(timeline) = self.tracer.timeline() else { return work };
        Box::pin(async move { timeline::scope(Some(&timeline), work).await })
    }
}

// `async_trait` would allocate a second future for each request, even without a trace.
impl Handler for TracedHandler {
    fn call<'a, 'f>(
        &'a self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> BoxFuture<'f, Result<Message, HandlerError>>
    where
        'a: 'f,
        Self: 'f,
    {
        if service == TRACE_SERVICE {
            let response = self.serve_poll(&request);
            return Box::pin(ready(response.map_err(|it| HandlerError::Failed(it.to_string()))));
        }
        self.timed(self.dispatcher.call(context, service, request))
    }

    fn bulk<'a, 'f>(
        &'a self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        stream: BulkStream,
    ) -> BoxFuture<'f, Result<(), HandlerError>>
    where
        'a: 'f,
        Self: 'f,
    {
        self.timed(self.dispatcher.bulk(context, service, header, stream))
    }
}
