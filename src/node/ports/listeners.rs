//! The HTTP listeners of a process, which belong to one node or to all nodes of a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::future::join_all;
use http::{Response, StatusCode};
use tokio::sync::Semaphore;

use quorate_admin::console::Api;
use quorate_base::env::{Clock, Tasks, log};
use quorate_macros::boxed;
use quorate_network::http::{
    Environment, HealthCheck, Limits, Listener, LiveLimits, PassedPort, Server, Tls,
};
use quorate_store::{max_connections_for_limit, raise_descriptor_limit};

use crate::cluster::join::bulk_connection_limit;
use crate::config::Config;

/// Minimum number of HTTP connections that the open-file limit must allow for the node to start.
const CONNECTIONS_MIN: usize = 16;
/// Divisor for the admin port's share of the connection budget. That share is reserved regardless
/// of client load.
const ADMIN_CONNECTIONS_DIVISOR: usize = 8;
/// Maximum time for which a request waits for a node to start.
pub(crate) const STARTUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// The kind of requests that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The S3 API, and the other APIs that share its port.
    S3,
    /// The key-value API.
    Kv,
    /// Static websites.
    Website,
    /// The admin API and the console.
    Admin,
    /// The console alone.
    Console,
}

/// A configured HTTP or HTTPS port.
#[derive(Clone, Copy, Debug)]
pub struct HttpPort {
    /// The configuration key of the address, such as `s3.tls_listen`.
    pub key: &'static str,
    /// The configured address.
    pub address: SocketAddr,
    /// The kind of its requests.
    pub service: Service,
    /// The name in logs and metrics, such as `s3.tls`.
    name: &'static str,
}

impl HttpPort {
    /// Returns all ports that `config` enables.
    #[must_use]
    pub fn all(config: &Config) -> Vec<Self> {
        let describe = |(key, address)| {
            let (name, service) = match key {
                "s3.listen" => ("s3", Service::S3),
                "s3.tls_listen" => ("s3.tls", Service::S3),
                "kv.listen" => ("kv", Service::Kv),
                "kv.tls_listen" => ("kv.tls", Service::Kv),
                "admin.listen" => ("admin", Service::Admin),
                "admin.tls_listen" => ("admin.tls", Service::Admin),
                "console.tls_listen" => ("console.tls", Service::Console),
                "website.listen" => ("website", Service::Website),
                "website.tls_listen" => ("website.tls", Service::Website),
                _ => return None,
            };
            Some(Self { key, address, service, name })
        };
        config.http_ports().into_iter().filter_map(describe).collect()
    }

    fn certificate(&self, certificate: Option<&Tls>) -> Option<Tls> {
        certificate.filter(|_| self.name.ends_with(".tls")).cloned()
    }
}

/// The listeners that are open, and the settings for the next one.
pub struct Listeners {
    admin: Environment,
    clients: Environment,
    limits: Limits,
    servers: Vec<Server>,
}

impl Listeners {
    /// Divides the descriptors that the files of the process's `nodes` never need among the ports.
    ///
    /// # Errors
    /// Returns an error if the open-file limit is too low.
    pub fn new(
        config: &Config,
        nodes: usize,
        clock: Arc<dyn Clock>,
        tasks: Arc<dyn Tasks>,
    ) -> anyhow::Result<Self> {
        let files = raise_descriptor_limit();
        let tcp_with_peers = bulk_connection_limit(config).saturating_mul(nodes);
        let connection_limit = max_connections_for_limit(files).saturating_sub(tcp_with_peers);
        log::info!(
            files,
            connection_limit,
            tcp_with_peers,
            "computed the file and connection limits"
        );
        ensure!(
            connection_limit >= CONNECTIONS_MIN,
            "the open-file limit of {files} is too low: raise it with LimitNOFILE in the systemd \
             unit, or with ulimit -n"
        );
        let reserved = connection_limit / ADMIN_CONNECTIONS_DIVISOR;
        let admin = Environment { clock, tasks, connections: Arc::new(Semaphore::new(reserved)) };
        let connections = Arc::new(Semaphore::new(connection_limit - reserved));
        let clients = Environment { connections, ..admin.clone() };
        Ok(Self { admin, clients, limits: http_limits(config), servers: Vec::new() })
    }

    /// Binds `port` and serves it with `handler`. An HTTPS port presents `certificate`.
    pub(crate) async fn bind(
        &mut self,
        port: HttpPort,
        certificate: Option<&Tls>,
        handler: Api,
    ) -> anyhow::Result<()> {
        let tls = port.certificate(certificate);
        self.serve(port, Listener::bind(port.name, port.address, self.limits, tls).await?, handler);
        Ok(())
    }

    /// Serves the connections that another process accepts on `port`.
    pub fn adopt(
        &mut self,
        port: HttpPort,
        passed: PassedPort,
        certificate: Option<&Tls>,
        handler: Api,
    ) {
        let tls = port.certificate(certificate);
        self.serve(port, Listener::passed(port.name, passed, self.limits, tls), handler);
    }

    fn serve(&mut self, port: HttpPort, listener: Listener, handler: Api) {
        let environment = if port.service == Service::Admin { &self.admin } else { &self.clients };
        self.servers.push(listener.serve(environment.clone(), move |it| handler.call(it)));
    }

    /// Returns a function that applies the limits of a reloaded configuration to the open listeners.
    pub fn limit_setter(&self) -> impl Fn(&Config) + Send + Sync + use<> {
        let listeners: Vec<LiveLimits> = self.servers.iter().map(Server::live_limits).collect();
        move |loaded| listeners.iter().for_each(|listener| listener.set(&http_limits(loaded)))
    }

    /// Stops accepting requests, and waits up to `grace` for the running ones.
    #[boxed]
    pub async fn stop(self, grace: Duration) {
        log::info!("shutdown started; waiting for in-flight requests");
        join_all(self.servers.into_iter().map(|server| server.stop(grace))).await;
    }
}

/// Returns the response while no node has started. The liveness check succeeds, so that a service
/// manager does not kill the process.
pub(crate) fn starting_response(check: Option<HealthCheck>) -> Response<Body> {
    match check {
        Some(HealthCheck::Live) => "live\n".into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response(),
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
