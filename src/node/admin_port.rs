//! The admin port, which opens before the node reads any data.
//!
//! Until the node has started, the liveness check succeeds and the other health checks fail, so a
//! supervisor neither kills the node nor sends it traffic. Other requests wait for the node, so a
//! script may call the admin API as soon as the liveness check succeeds.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use http::{Request, Response, StatusCode};
use tokio::sync::watch;

use quorate_access::audit::{self, Recorder};
use quorate_admin::console::Api;
use quorate_base::env::{Clock, timeout_at};
use quorate_network::http::{Environment, HealthCheck, Limits, Listener, Server};

/// Maximum time for which a request waits for the node to start.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// The admin port of a node that is starting.
pub(super) struct AdminPort {
    server: Server,
    handler: watch::Sender<Option<Api>>,
}

impl AdminPort {
    pub(super) async fn open(
        address: SocketAddr,
        limits: Limits,
        environment: Environment,
    ) -> anyhow::Result<Self> {
        let (handler, receiver) = watch::channel(None);
        let clock = Arc::clone(&environment.clock);
        let service = move |request| respond(request, receiver.clone(), Arc::clone(&clock));
        let listener = Listener::bind("admin", address, limits, None).await?;
        Ok(Self { server: listener.serve(environment, service), handler })
    }

    /// Passes all waiting and future requests to `api`, and records them in the audit log.
    pub(super) fn serve(self, api: Api, recorder: Recorder) -> Server {
        let service = move |request: Request<Body>| api.call(request);
        let recorded =
            move |request: Request<Body>| recorder.serve(audit::Api::Admin, request, &service);
        self.handler.send_replace(Some(Api::new(recorded)));
        self.server
    }
}

async fn respond(
    request: Request<Body>,
    mut handler: watch::Receiver<Option<Api>>,
    clock: Arc<dyn Clock>,
) -> Response<Body> {
    let check = HealthCheck::of(request.method(), request.uri().path());
    if check.is_none() && handler.borrow().is_none() {
        timeout_at(&*clock, clock.monotonic() + STARTUP_WAIT_MAX, handler.changed()).await;
    }
    let api = handler.borrow().clone();
    match (api, check) {
        (Some(api), _) => api.call(request).await,
        (None, Some(HealthCheck::Live)) => "live\n".into_response(),
        (None, _) => (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response(),
    }
}
