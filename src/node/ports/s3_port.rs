//! The router of the S3 port, which passes each request to the frontend of its protocol.
//!
//! The router looks only at the request line and the headers. Each frontend authenticates its own
//! requests, and a request that no other frontend recognizes is an S3 request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::response::IntoResponse as _;
use http::{Request, Response, StatusCode};

use quorate_access::iam_api::{IamConfig, IamFrontend, reject_s3_control};
use quorate_access::identity_providers::Federation;
use quorate_access::rate_limit::SignInThrottle;
use quorate_admin::minio_admin::MinioAdminFrontend;
use quorate_api::kv::{KvConfig, KvFrontend};
use quorate_api::s3::{ConsolePorts, Health, S3Config, S3Frontend};
use quorate_base::env::Clock;
use quorate_macros::boxed;
use quorate_network::client::outbound::boxed_body;
use quorate_network::http::Limits;
use quorate_network::xml::Xml;
use quorate_sync::sites::Sites;

use crate::config::Config;
use crate::process::readiness::TAKING_OVER;
use crate::start::Node;
use crate::sync::placements::SiteFrontends;
use quorate_base::types::{ByteCount, boxed_future};

/// The size of the read cache of a simulated node, which has no memory budget.
const READ_CACHE: ByteCount = ByteCount::mib(64);

/// The frontends that share the S3 port.
pub(crate) struct S3Port {
    /// The IAM and STS query APIs.
    pub(crate) iam: IamFrontend,
    /// The MinIO admin API.
    pub(crate) minio_admin: Arc<MinioAdminFrontend>,
    /// The calls of other sites.
    pub(crate) sites: Sites,
    /// The S3 and key-value APIs, which also serve the requests that other sites forward.
    pub(crate) frontends: Arc<SiteFrontends>,
    /// The throttle on wrong passwords and tokens, for all ports.
    pub(crate) sign_ins: Arc<SignInThrottle>,
    awaits_take_over: Arc<AtomicBool>,
}

impl S3Port {
    /// Creates the frontends of `node`, including the key-value frontend.
    pub(crate) fn new(
        node: &Arc<Node>,
        config: &Config,
        limits: &Limits,
        health: Arc<dyn Health>,
        federation: Arc<Federation>,
    ) -> Self {
        apply_settings(node, config);
        let entropy = &node.environment().entropy;
        let clock: Arc<dyn Clock> = node.coordinator.context().time().for_clients();
        let pools = node.catalog.pools();
        let sign_ins = pools.get_or_create(|| SignInThrottle::new(Arc::clone(&clock)));
        let s3 = s3_frontend(node, config, limits, health);
        let iam = IamFrontend::new(
            node.registry().clone(),
            IamConfig {
                federation,
                limiter: s3.rate_limiter(),
                sign_ins: Arc::clone(&sign_ins),
                pools: pools.clone(),
                root_domains: config.s3.root_domains.clone(),
                clock: Arc::clone(&clock),
                entropy: Arc::clone(entropy),
            },
        );
        let minio_admin = super::minio_admin::frontend(config, node, &clock, s3.rate_limiter());
        let kv = KvFrontend::new(
            node.catalog.clone(),
            KvConfig {
                region: config.s3.region.clone(),
                root_domains: config.s3.root_domains.clone(),
                clock: Arc::clone(&clock),
                entropy: Arc::clone(entropy),
                default_level: config.s3.default_level,
                waiting_max: limits.waiting_max(),
                limiter: s3.rate_limiter(),
                watch_hub: node.watch_hub.clone(),
                placements: Arc::clone(node.placements()),
            },
        );
        let frontends =
            Arc::new(SiteFrontends { placements: Arc::clone(node.placements()), s3, kv });
        let sites = node.sites().clone();
        Self {
            iam,
            minio_admin,
            sites,
            frontends,
            sign_ins,
            awaits_take_over: Arc::clone(&node.awaits_take_over),
        }
    }

    /// Handles one request with the frontend that recognizes it.
    #[boxed]
    pub(crate) async fn handle(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        // A client must not take a bucket that is still being set up for a missing or an empty one.
        if self.awaits_take_over.load(Ordering::Relaxed)
            && !request.uri().path().starts_with("/minio/health/")
        {
            let (mut error, message) =
                (Xml::bare("Error"), format!("Retry the request, because {TAKING_OVER}."));
            error.text("Code", "ServiceUnavailable").text("Message", &message);
            return (
                StatusCode::SERVICE_UNAVAILABLE,
                [("content-type", "application/xml"), ("retry-after", "1")],
                error.finish(),
            )
                .into_response();
        }
        if Sites::is_call(&request) {
            return self.sites.serve(request.map(boxed_body)).await.map(Body::new);
        }
        if self.frontends.placements.recognizes(&request) {
            return boxed_future(|| self.frontends.handle_site(request)).await;
        }
        if self.iam.recognizes(&request) {
            return boxed_future(|| self.iam.handle(request)).await;
        }
        if let Some(response) = reject_s3_control(&request) {
            return response;
        }
        if self.minio_admin.recognizes(&request) {
            return self.minio_admin.handle(request).await;
        }
        self.frontends.s3.handle(request).await
    }
}

fn s3_frontend(
    node: &Arc<Node>,
    config: &Config,
    limits: &Limits,
    health: Arc<dyn Health>,
) -> S3Frontend {
    let supervision = node.supervision.get().cloned().unwrap_or_default();
    S3Frontend::new(
        node.catalog.clone(),
        S3Config {
            region: config.s3.region.clone(),
            root_domains: config.s3.root_domains.clone(),
            health,
            console: ConsolePorts { admin: config.admin.listen, tls: config.console.tls_listen },
            default_level: config.s3.default_level,
            clock: node.coordinator.context().time().for_clients(),
            entropy: Arc::clone(&node.environment().entropy),
            requests_max: limits.requests_max,
            bodies_max: supervision.bodies_max(config),
            ignored_headers: config.s3.ignored_headers.clone(),
            cors_origins: config.s3.cors_origins.clone(),
            signature_v2: config.s3.signature_v2,
            watch_hub: node.watch_hub.clone(),
            notifier: node.notifier.get().cloned(),
            placements: Arc::clone(node.placements()),
        },
    )
}

/// Gives the node's components the settings that concern client requests.
fn apply_settings(node: &Node, config: &Config) {
    match node.supervision.get().and_then(|supervision| supervision.shared()) {
        Some(shared) => node.blobs.reader().share_cache(&shared.read_cache),
        None => node.blobs.reader().set_cache_size(config.limits.read_cache.unwrap_or(READ_CACHE)),
    }
    node.catalog.abort_uploads_after(config.s3.abort_uploads_after);
    if config.s3.private_buckets {
        node.registry().create_private_buckets();
    }
}
