//! The webhook of the `events` workload, which runs on the clients' host.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use quorate_base::env::{Clock, TaskHandle, Tasks, TokioTasks};
use quorate_network::client::{ClientRequest, target};
use serde_json::Value;
use tokio::net::TcpListener;

use crate::checker::events::Event;
use crate::client::{Outcome, classify_write};
use crate::testbed::{Testbed, clients_address};

/// The webhook rejects every request whose number is a multiple of this value.
const REJECTION_PERIOD: u64 = 7;
/// The time without requests after which all events count as delivered. It exceeds the longest
/// pause of the dispatcher.
const QUIET_PERIOD: Duration = Duration::from_secs(8);
/// The maximum number of such periods to wait for.
const QUIET_PERIODS_MAX: u32 = 12;

#[derive(Default)]
struct Received {
    requests: u64,
    events: Vec<Event>,
}

/// A running webhook that is subscribed to one bucket.
pub struct Webhook {
    received: Arc<Mutex<Received>>,
    _server: TaskHandle,
}

async fn receive(
    State(received): State<Arc<Mutex<Received>>>,
    Json(body): Json<Value>,
) -> StatusCode {
    let mut received = received.lock();
    let Some(records) = body["Records"].as_array() else { return StatusCode::OK };
    received.requests += 1;
    if received.requests.is_multiple_of(REJECTION_PERIOD) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    for record in records {
        let text =
            |field: &str| record["s3"]["object"][field].as_str().unwrap_or_default().to_owned();
        let is_creation =
            record["eventName"].as_str().is_some_and(|it| it.contains("ObjectCreated"));
        let (key, sequencer) = (text("key"), text("sequencer"));
        received.events.push(Event { key, sequencer, etag: is_creation.then(|| text("eTag")) });
    }
    StatusCode::OK
}

impl Webhook {
    /// Starts the webhook, and subscribes it to the keys of `bucket` that start with `prefix`.
    ///
    /// # Errors
    /// Returns an error if the port cannot be opened or the cluster rejects a request.
    pub async fn subscribe(testbed: &Testbed, bucket: &str, prefix: &str) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((clients_address(), 0)).await?;
        let url = format!("http://{}/", listener.local_addr()?);
        let received = Arc::new(Mutex::default());
        let router = Router::new().route("/", post(receive)).with_state(Arc::clone(&received));
        let serve = async move { drop(axum::serve(listener, router).await) };
        let server = TokioTasks::current().spawn("webhook", Box::pin(serve));
        let added = testbed.cluster().command(&["target", "add", "jepsen", &url, "-o", "json"])?;
        let added: Value = serde_json::from_str(&added)?;
        let arn = added["arn"].as_str().context("'target add' printed no ARN")?;
        let body = format!(
            "<NotificationConfiguration><QueueConfiguration><Queue>{arn}</Queue>\
             <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>\
             <Filter><S3Key><FilterRule><Name>prefix</Name><Value>{prefix}</Value></FilterRule>\
             </S3Key></Filter></QueueConfiguration></NotificationConfiguration>"
        );
        let request = ClientRequest {
            method: Method::PUT,
            target: target(&format!("/{bucket}"), &[("notification", "")]),
            body: body.into(),
            ..ClientRequest::default()
        };
        let node = testbed.cluster().members_places().first().context("no members")?.s3;
        match classify_write(testbed.client().send(node, request).await) {
            Outcome::Ok(_) => Ok(Self { received, _server: server }),
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                bail!("cannot configure the notifications: {reason}")
            }
        }
    }

    /// Waits until the cluster has stopped sending, and returns the events in order of arrival.
    pub async fn finish(self, clock: &dyn Clock) -> Vec<Event> {
        for _ in 0..QUIET_PERIODS_MAX {
            let before = self.received.lock().requests;
            clock.sleep(QUIET_PERIOD).await;
            if self.received.lock().requests == before {
                break;
            }
        }
        std::mem::take(&mut self.received.lock().events)
    }
}
