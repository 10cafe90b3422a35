//! The HTTP listeners of a node. Every listener except the admin port (`admin_port.rs`) is opened
//! here, so that the audit log sees every request.

use std::future::Future;
use std::net::SocketAddr;

use axum::body::Body;
use futures_util::FutureExt;
use http::{Request, Response};

use quorate_access::audit::{Api, Recorder};
use quorate_network::http::{Environment, Limits, Listener, Server, Tls};

use super::config::Config;

/// The listeners that are open, and the settings for the next one.
pub(super) struct HttpListeners {
    pub(super) environment: Environment,
    pub(super) limits: Limits,
    pub(super) recorder: Recorder,
    pub(super) drain: crate::drain::Drain,
    pub(super) servers: Vec<Server>,
}

impl HttpListeners {
    /// Binds a listener and starts serving `service` on it.
    pub(super) async fn open<S, F>(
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
        let port = Listener::bind(name, address, self.limits, tls).await?;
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
pub(super) fn http_limits(config: &Config) -> Limits {
    Limits {
        connections_max: usize::try_from(config.limits.connections).unwrap_or(usize::MAX),
        requests_max: usize::try_from(config.limits.requests).unwrap_or(usize::MAX),
        ..Limits::default()
    }
}
