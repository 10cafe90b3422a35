//! The admin port of a separate node, which opens before the node reads any data.
//!
//! Until the node has started, the liveness check succeeds and the other health checks fail, so a
//! service manager neither kills the node nor sends it traffic. Other requests wait for the node, so
//! a script may call the admin API as soon as the liveness check succeeds.

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};
use tokio::sync::watch;

use quorate_admin::console::Api;
use quorate_base::env::{Clock, timeout_at};
use quorate_network::http::{HealthCheck, Tls};

use super::certificates;
use super::listeners::{HttpPort, Listeners, STARTUP_WAIT_MAX, Service, starting_response};
use crate::config::Config;

/// The admin port of a node that is starting.
pub(crate) struct AdminPort {
    /// The certificate of the HTTPS listener, which the other listeners must share.
    pub(crate) certificate: Option<Tls>,
    handler: watch::Sender<Option<Api>>,
}

impl AdminPort {
    pub(crate) async fn open(
        config: &Config,
        listeners: &mut Listeners,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let (handler, receiver) = watch::channel(None);
        let api = Api::new(move |request| respond(request, receiver.clone(), Arc::clone(&clock)));
        let certificate =
            config.admin.tls_listen.map(|_| certificates::open(config)).transpose()?.flatten();
        for port in HttpPort::all(config).into_iter().filter(|it| it.service == Service::Admin) {
            listeners.bind(port, certificate.as_ref(), api.clone()).await?;
        }
        Ok(Self { certificate, handler })
    }

    /// Passes all waiting and future requests to `api`.
    pub(crate) fn serve(self, api: Api) {
        self.handler.send_replace(Some(api));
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
    match api {
        Some(api) => api.call(request).await,
        None => starting_response(check),
    }
}
