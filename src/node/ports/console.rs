//! Wiring of the web console, which shares the admin port and can also have its own HTTPS port.

use std::sync::Arc;

use axum::extract::Request;
use futures_util::FutureExt;

use quorate_access::audit::Recorder;
use quorate_access::identity_providers::Federation;
use quorate_access::rate_limit::{RateLimiter, SignInThrottle};
use quorate_admin::console::{Api, Console, ConsoleConfig, S3Ports};

use crate::config::Config;
use crate::start::Node;

/// The region for which the console signs requests if `s3.region` is not set.
const DEFAULT_REGION: &str = "us-east-1";

/// The APIs that the console calls.
pub(crate) struct ConsoleBackends<'a> {
    pub(crate) admin: Api,
    pub(crate) admin_token: &'a str,
    pub(crate) s3: Api,
    pub(crate) kv: Api,
    pub(crate) recorder: Recorder,
    pub(crate) federation: Arc<Federation>,
    pub(crate) limiter: RateLimiter,
    pub(crate) sign_ins: Arc<SignInThrottle>,
}

/// The request handlers for the two ports that serve the console.
pub(crate) struct ConsoleHandlers {
    /// Handler for the admin port, which serves both the admin API and the console.
    pub(crate) with_admin: Api,
    /// Handler for the console's own port, which serves only the console.
    pub(crate) console_only: Api,
}

/// Creates the handlers. Both ports share one console, so that the session limits apply to the
/// whole node.
pub(crate) fn handlers(
    config: &Config,
    node: &Node,
    backends: ConsoleBackends<'_>,
) -> ConsoleHandlers {
    let ConsoleBackends { admin, admin_token, s3, kv, recorder, federation, limiter, sign_ins } =
        backends;
    let console = Console::new(ConsoleConfig {
        catalog: node.catalog.clone(),
        admin: admin.clone(),
        admin_token: admin_token.to_owned(),
        s3,
        s3_ports: S3Ports {
            http: config.s3.listen.port(),
            https: config.s3.tls_listen.map(|address| address.port()),
        },
        region: config.s3.region.clone().unwrap_or_else(|| DEFAULT_REGION.to_owned()),
        clock: node.coordinator.context().time().for_clients(),
        entropy: Arc::clone(&node.environment().entropy),
        administrators: config.console.administrators,
        kv,
        recorder,
        federation,
        limiter,
        sign_ins,
        awaits_take_over: Arc::clone(&node.awaits_take_over),
    });
    let shared = console.clone();
    ConsoleHandlers {
        with_admin: Api::new(move |request: Request| match Console::is_meant(&request) {
            true => shared.clone().handle(request).boxed(),
            false => admin.call(request),
        }),
        console_only: Api::new(move |request| console.clone().handle(request)),
    }
}
