//! Groups of large calls to one server that share an attachment, which then crosses the network once.
//!
//! A call joins a group and yields, so that the other calls of the same poll can join too. The first
//! call to continue closes the group. Its stream carries one request and then repeats
//! (`shared_attachment.rs`), whose IDs count down to zero. The responses return in any order.
//!
//! # Invariants
//! 1. A call never waits for a timer, or for the handler of another call.
//! 2. A group is sent by a task that ends with the last of its callers, and not before.
//! 3. A call that is alone is sent as it would be without groups.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem::{replace, take};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use quorate_base::env::{Monotonic, TaskHandle, is_bulk_thread, timeout_at, wake_deferred};
use quorate_base::types::NodeId;

use super::connection::LANE_BYTES_MAX;
use super::frame::FrameKind;
use super::peer::Peer;
use super::quic::{QuicTransport, check_request};
use super::server::SMALL_BYTES_MAX;
use super::shared_attachment::{REPEAT_BODY_BYTES_MAX, omit_repeated_attachments};
use super::transport::{Message, PeerError, ServiceId};

/// The maximum number of calls in a group.
pub(super) const GROUP_CALLS_MAX: usize = SMALL_BYTES_MAX / REPEAT_BODY_BYTES_MAX;
/// The number of a peer's latest groups that a call tries to join. Several threads form groups at once.
const RECENT_GROUPS_MAX: usize = 16;

type Caller = oneshot::Sender<Result<Message, PeerError>>;

struct Call {
    service: ServiceId,
    request: Message,
    deadline: Monotonic,
}

/// A group, of which each caller holds a reference.
struct Group {
    /// The calls that have joined. A closed group has none.
    calls: Mutex<Vec<(Call, Caller)>>,
    task: OnceLock<TaskHandle>,
}

/// The latest groups of one peer, newest first.
#[derive(Default)]
pub(super) struct RecentGroups(Mutex<VecDeque<Weak<Group>>>);

impl RecentGroups {
    fn join(&self, call: Call, caller: Caller) -> Arc<Group> {
        let (mut groups, memory) = (self.0.lock(), call.request.attachment.as_ptr_range());
        for group in groups.iter().filter_map(Weak::upgrade) {
            let mut calls = group.calls.lock();
            let first = calls.first().filter(|_| calls.len() < GROUP_CALLS_MAX);
            if first.is_some_and(|(first, _)| first.request.attachment.as_ptr_range() == memory) {
                calls.push((call, caller));
                return Arc::clone(&group);
            }
        }
        let group = Group { calls: Mutex::new(vec![(call, caller)]), task: OnceLock::new() };
        let group = Arc::new(group);
        groups.truncate(RECENT_GROUPS_MAX - 1);
        groups.push_front(Arc::downgrade(&group));
        group
    }
}

impl QuicTransport {
    /// Works like [`Self::call_once`], but lets a large request share its attachment.
    pub(super) async fn call_server(
        self: &Arc<Self>,
        server: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let may_join = request.body.len() <= REPEAT_BODY_BYTES_MAX
            && request.body.len() + request.attachment.len() > LANE_BYTES_MAX;
        let peer = may_join.then(|| self.manager.find_peer(server)).flatten();
        match peer.filter(|peer| peer.accepts_repeats()) {
            Some(peer) => {
                Box::pin(self.call_in_group(&peer, Call { service, request, deadline })).await
            }
            None => self.call_once(server, service, request, deadline).await,
        }
    }

    async fn call_in_group(
        self: &Arc<Self>,
        peer: &Peer,
        call: Call,
    ) -> Result<Message, PeerError> {
        let (server, deadline, (caller, outcome)) = (peer.node, call.deadline, oneshot::channel());
        check_request(server, &call.request)?;
        let group = peer.groups.join(call, caller);
        end_poll().await;
        let mut calls = take(&mut *group.calls.lock());
        calls.retain(|(_, caller)| !caller.is_closed());
        if calls.len() > 1 {
            let sending = Box::pin(Arc::clone(self).send_group(server, calls));
            // The payload is encrypted on the same kind of thread as that of a lone call.
            group.task.get_or_init(|| match is_bulk_thread() {
                true => self.manager.tasks.spawn_bulk("peer call group", sending),
                false => self.manager.tasks.spawn("peer call group", sending),
            });
        } else if let Some((Call { service, request, .. }, _)) = calls.pop() {
            return self.call_once(server, service, request, deadline).await;
        }
        let stopped =
            |_| Err(PeerError::Lost { peer: server, reason: "this server stops".to_owned() });
        let outcome = timeout_at(&*self.manager.clock, deadline, outcome).await;
        outcome.ok_or(PeerError::TimedOut { peer: server })?.unwrap_or_else(stopped)
    }

    async fn send_group(self: Arc<Self>, server: NodeId, calls: Vec<(Call, Caller)>) {
        let (calls, mut callers): (Vec<_>, Vec<_>) =
            calls.into_iter().map(|(call, caller)| (call, Some(caller))).unzip();
        if let Err(error) = self.exchange(server, calls, &mut callers).await {
            callers.into_iter().flatten().for_each(|caller| drop(caller.send(Err(error.clone()))));
        }
    }

    /// Sends `calls`, and passes each response to the caller at the index of its ID.
    async fn exchange(
        &self,
        server: NodeId,
        calls: Vec<Call>,
        callers: &mut [Option<Caller>],
    ) -> Result<(), PeerError> {
        let Some(latest) = calls.iter().max_by_key(|call| call.deadline) else { return Ok(()) };
        let (link, _budget) = self.link_for(server, &latest.request, latest.deadline).await?;
        let _transfer = Arc::clone(&link.transfers);
        let (writer, mut reader) = link.open_stream(latest.deadline).await?;
        let frame = |(id, Call { service, request, deadline })| {
            link.frame(FrameKind::StreamRequest, service, id as u64, deadline, request)
        };
        let mut frames: Vec<_> = calls.into_iter().enumerate().rev().map(frame).collect();
        omit_repeated_attachments(&mut frames);
        // A peer that rejects the requests stops reading, and its responses contain the reason.
        writer.finish_with(frames).await;
        for _ in 0..callers.len() {
            let (id, result) = link.read_stream_response(&mut reader).await?;
            let caller = usize::try_from(id).ok().and_then(|id| callers.get_mut(id)?.take());
            drop(caller.ok_or_else(|| link.lost("invalid response"))?.send(result));
        }
        Ok(())
    }
}

/// Yields once, so that the task polls its other futures before this one continues.
fn end_poll() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |context| {
        if replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        wake_deferred(context.waker());
        Poll::Pending
    })
}
