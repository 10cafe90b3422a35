//! The HTTP listeners of a node. Every listener except the admin port (`admin_port.rs`) is opened
//! here, so that the audit log sees every request.

use std::future::Future;
use std::net::SocketAddr;

use axum::body::Body;
use futures_util::FutureExt;
use http::{Request, Response};

use quorate_access::audit::{Api, Recorder};
use quorate_network::http::{Environment, Limits, Listener, Server, SharedPort, Tls};

use crate::config::Config;
use crate::process::drain::mark_last;
use crate::process::supervision::Supervision;

/// The listeners that are open, and the settings for the next one.
pub(crate) struct HttpListeners {
    pub(crate) environment: Environment,
    pub(crate) limits: Limits,
    pub(crate) recorder: Recorder,
    pub(crate) drain: crate::process::drain::Drain,
    pub(crate) supervision: Supervision,
    pub(crate) servers: Vec<Server>,
}

impl HttpListeners {
    /// Binds a listener and starts serving `service` on it.
    pub(crate) async fn open<S, F>(
        &mut self,
        name: &'static str,
        address: SocketAddr,
        tls: Option<Tls>,
        service: S,
    ) -> anyhow::Result<()>
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let port = Port::open(name, address, self.limits, tls, &self.supervision).await?;
        let (recorder, api) = (self.recorder.clone(), api_of(name));
        let drain = self.drain.clone();
        let recorded = move |request: Request<Body>| {
            let (drain, version) = (drain.clone(), request.version());
            recorder
                .serve(api, request, &service)
                .map(move |response| drain.mark(version, response))
        };
        self.servers.push(port.serve(self.environment.clone(), recorded));
        Ok(())
    }
}

/// A port that this node has bound, or that it shares with the other nodes of its server.
pub(crate) struct Port {
    listener: Listener,
    shared: Option<SharedPort>,
}

impl Port {
    pub(crate) async fn open(
        name: &'static str,
        address: SocketAddr,
        limits: Limits,
        tls: Option<Tls>,
        supervision: &Supervision,
    ) -> anyhow::Result<Self> {
        let shared = supervision.port(name);
        let listener = match shared.clone() {
            Some(port) => Listener::shared(name, port, limits, tls),
            None => Listener::bind(name, address, limits, tls).await?,
        };
        Ok(Self { listener, shared })
    }

    /// Starts serving. While the supervisor bypasses this node, clients are asked to reconnect.
    pub(crate) fn serve<S, F>(self, environment: Environment, service: S) -> Server
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let Self { listener, shared } = self;
        listener.serve(environment, move |request: Request<Body>| {
            let (version, is_last) =
                (request.version(), shared.as_ref().is_some_and(SharedPort::is_bypassed));
            service(request).map(move |it| if is_last { mark_last(version, it) } else { it })
        })
    }
}

/// Returns the API to which the requests of a listener belong by default.
fn api_of(listener: &str) -> Api {
    match listener.trim_end_matches(".tls") {
        "kv" => Api::Kv,
        "console" => Api::Console,
        "website" => Api::Website,
        _ => Api::S3,
    }
}

/// Returns the configured limits of each listener.
pub(crate) fn http_limits(config: &Config) -> Limits {
    Limits {
        connections_max: usize::try_from(config.limits.connections).unwrap_or(usize::MAX),
        requests_max: usize::try_from(config.limits.requests).unwrap_or(usize::MAX),
        ..Limits::default()
    }
}
