//! The admin port, which opens before the node reads any data.
//!
//! Until the node has started, the liveness check succeeds and the other health checks fail, so a
//! supervisor neither kills the node nor sends it traffic. Other requests wait for the node, so a
//! script may call the admin API as soon as the liveness check succeeds.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use http::{Request, Response, StatusCode};
use tokio::sync::watch;

use quorate_access::audit::{self, Recorder};
use quorate_admin::console::Api;
use quorate_base::env::{Clock, timeout_at};
use quorate_network::http::{Environment, HealthCheck, Server, Tls};

use super::certificates;
use super::listeners::{Port, http_limits};
use crate::config::Config;
use crate::process::supervision::Supervision;

/// Maximum time for which a request waits for the node to start.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// The admin port of a node that is starting.
pub(crate) struct AdminPort {
    /// The HTTP listener, and the HTTPS listener if there is one.
    servers: Vec<Server>,
    /// The certificate of the HTTPS listener, which the other listeners must share.
    pub(crate) certificate: Option<Tls>,
    handler: watch::Sender<Option<Api>>,
}

impl AdminPort {
    pub(crate) async fn open(
        config: &Config,
        environment: Environment,
        supervision: &Supervision,
    ) -> anyhow::Result<Self> {
        let (handler, receiver) = watch::channel(None);
        let clock = Arc::clone(&environment.clock);
        let service = move |request| respond(request, receiver.clone(), Arc::clone(&clock));
        let (limits, mut certificate) = (http_limits(config), None);
        let mut listeners =
            vec![Port::open("admin", config.admin.listen, limits, None, supervision).await?];
        if let Some(address) = config.admin.tls_listen {
            certificate = Some(certificates::read(config)?);
            listeners.push(
                Port::open("admin.tls", address, limits, certificate.clone(), supervision).await?,
            );
        }
        let serve = |listener: Port| listener.serve(environment.clone(), service.clone());
        Ok(Self { servers: listeners.into_iter().map(serve).collect(), certificate, handler })
    }

    /// Passes all waiting and future requests to `api`, and records them in the audit log.
    pub(crate) fn serve(self, api: Api, recorder: Recorder) -> Vec<Server> {
        let service = move |request: Request<Body>| api.call(request);
        let recorded =
            move |request: Request<Body>| recorder.serve(audit::Api::Admin, request, &service);
        self.handler.send_replace(Some(Api::new(recorded)));
        self.servers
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
