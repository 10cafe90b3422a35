//! Tests of batching. Both nodes run on one thread, so the batches do not depend on timing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::Semaphore;

use quorate_macros::boxed;

use super::connection::{LANE_BYTES_MAX, PeerConnection};
use super::endpoint::ConnectionClass;
use super::lane_writer::LANE_QUEUE_CAPACITY;
use super::protocol_violation_tests::node_with_limits;
use super::server::BATCH_REQUESTS_MAX;
use super::stream::code;
use super::{
    BulkStream, Handler, HandlerError, Message, PeerError, QuicLimits, QuicTransport,
    RequestContext, ServiceId, Transport,
};
use quorate_base::env::deadline_in;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Handler that returns the id of its task, and the attachment of the request.
struct TestHandler {
    gate: Semaphore,
}

#[boxed]
impl Handler for TestHandler {
    async fn call(
        &self,
        _: RequestContext,
        _: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        assert_ne!(request.body, "panic");
        if request.body == "wait" {
            drop(self.gate.acquire().await);
        }
        Ok(Message { body: tokio::task::id().to_string().into(), ..request })
    }

    async fn bulk(
        &self,
        _: RequestContext,
        _: ServiceId,
        _: Bytes,
        _: BulkStream,
    ) -> Result<(), HandlerError> {
        Ok(())
    }
}

type Call = BoxFuture<'static, Result<Message, PeerError>>;

struct Pair {
    client: Arc<QuicTransport>,
    server: Arc<QuicTransport>,
    handler: Arc<TestHandler>,
}

impl Pair {
    async fn connect() -> Self {
        let limits =
            QuicLimits { dial_timeout: TIMEOUT, idle_timeout: TIMEOUT, ..QuicLimits::default() };
        let (client, server) = (node_with_limits(1, limits), node_with_limits(2, limits));
        let handler = Arc::new(TestHandler { gate: Semaphore::new(0) });
        server.serve(Arc::clone(&handler) as Arc<dyn Handler>);
        client.learn(server.manager.node, server.local_address().unwrap());
        let pair = Self { client, server, handler };
        pair.call("").await.unwrap();
        pair
    }

    fn link(&self) -> Arc<PeerConnection> {
        let peer = self.client.manager.peer(self.server.manager.node);
        peer.route(ConnectionClass::Control).live().unwrap()
    }

    fn call(&self, body: &str) -> Call {
        self.send(ServiceId(1), body.as_bytes().to_vec().into())
    }

    /// Starts a call in its own task. Dropping the result cancels the call.
    fn send(&self, service: ServiceId, request: Message) -> Call {
        let (client, server) = (Arc::clone(&self.client), self.server.manager.node);
        let deadline = deadline_in(&*client.manager.clock, TIMEOUT);
        let call = async move { client.call(server, service, request, deadline).await };
        let (result, receiver) = tokio::sync::oneshot::channel();
        let task =
            self.client.manager.tasks.spawn("call", call.map(|it| drop(result.send(it))).boxed());
        Box::pin(async move {
            let _task = task;
            receiver.await.unwrap()
        })
    }
}

async fn count_handler_tasks(calls: impl IntoIterator<Item = Call>) -> usize {
    let responses = join_all(calls).await.into_iter();
    responses.map(|response| response.unwrap().body.to_vec()).collect::<BTreeSet<_>>().len()
}

#[tokio::test]
async fn ready_requests_share_one_task() {
    let pair = Pair::connect().await;

    assert_eq!(count_handler_tasks((0..8).map(|_| pair.call(""))).await, 1);
}

#[tokio::test]
async fn batch_is_divided_by_size_and_by_service() {
    let pair = Pair::connect().await;

    let large = (0..=BATCH_REQUESTS_MAX).map(|_| pair.call(""));
    assert_eq!(count_handler_tasks(large).await, 2);
    let mixed = (0..9).map(|number| pair.send(ServiceId(number % 3), Message::default()));
    assert_eq!(count_handler_tasks(mixed).await, 3);
}

#[tokio::test]
async fn slow_cancelled_and_panicking_requests_do_not_affect_their_batch() {
    let pair = Pair::connect().await;
    let [slow, cancelled, panicking, fast] =
        ["wait", "wait", "panic", ""].map(|body| pair.call(body));

    let fast = fast.await.unwrap();
    let failure = panicking.await.unwrap_err();
    drop(cancelled);
    pair.handler.gate.close();

    assert!(matches!(failure, PeerError::Failed { .. }), "{failure:?}");
    assert_eq!(slow.await.unwrap(), fast, "the requests ran in different tasks");
}

#[tokio::test]
async fn closed_connection_leaves_outcomes_unknown_and_is_replaced() {
    let pair = Pair::connect().await;
    let [first, second, fast] = ["wait", "wait", ""].map(|body| pair.call(body));
    fast.await.unwrap();

    pair.link().connection.close(code::CLOSED, b"");

    for result in [first.await, second.await] {
        assert!(matches!(result, Err(PeerError::Lost { .. })), "{result:?}");
    }
    pair.call("").await.unwrap();
}

#[tokio::test]
async fn burst_beyond_queues_and_windows_is_delivered() {
    let pair = Pair::connect().await;
    let attachment = |number: usize| Bytes::from(number.to_le_bytes().repeat(LANE_BYTES_MAX / 16));
    let request = |number| Message { body: Bytes::new(), attachment: attachment(number) };

    let calls = (0..7 * LANE_QUEUE_CAPACITY).map(|number| pair.send(ServiceId(1), request(number)));

    for (number, response) in join_all(calls).await.into_iter().enumerate() {
        assert!(response.unwrap().attachment == attachment(number), "response {number} differs");
    }
}
