//! The request handlers of a node. Every port gets its handler from here, so that the audit log sees
//! every request.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Context;
use axum::body::Body;
use axum::response::IntoResponse as _;
use futures_util::FutureExt;
use futures_util::future::Either;
use http::{Request, Response, StatusCode};

use quorate_access::audit::{self, Recorder};
use quorate_admin::backend::{AdminBackend, proxy_reporter};
use quorate_admin::console::Api;
use quorate_api::s3::WebsiteFrontend;
use quorate_network::http::{Proxies, router};

use super::console::{self, ConsoleBackends};
use super::listeners::{Service, http_limits};
use super::s3_port::S3Port;
use crate::config::{Config, Secret};
use crate::process::control::NodeProcess;
use crate::process::drain::Drain;
use crate::process::readiness::{HealthProbes, TAKING_OVER};
use crate::start::Node;
use crate::sync::placements::SiteFrontends;

/// The handler of each [`Service`].
#[derive(Clone)]
pub(crate) struct Handlers {
    s3: Api,
    kv: Api,
    website: Api,
    admin: Api,
    console: Api,
    frontends: Arc<SiteFrontends>,
}

impl Handlers {
    /// Creates the frontends, and starts the workers of the identity providers.
    pub(crate) fn new(
        config: &Config,
        process: &NodeProcess,
        backend: &Arc<AdminBackend>,
        recorder: &Recorder,
    ) -> anyhow::Result<Self> {
        let node = &process.node;
        let clock = Arc::clone(&node.coordinator.context().clock);
        let reporter = proxy_reporter(Arc::clone(node.membership.gossip()), clock);
        let proxies = Proxies::new(&config.s3.trusted_proxies).reporting_to(reporter);
        let federation = crate::federation::start(config, node)?;
        let health = Arc::new(HealthProbes(Arc::clone(backend)));
        let port = S3Port::new(node, config, &http_limits(config), health, Arc::clone(&federation));
        let (frontends, sign_ins) = (Arc::clone(&port.frontends), Arc::clone(&port.sign_ins));
        frontends.follow_limits(&process.reloader);
        // Websites share no port with the console or the APIs.
        let domains = &config.website.root_domains;
        let website = WebsiteFrontend::new(frontends.s3.clone(), node.registry().clone(), domains);
        let website = after_take_over(node, move |request| website.clone().handle(request));
        let website = proxies.unveil(website);
        let port = Arc::new(port);
        let s3 = move |request| Arc::clone(&port).handle(request);
        let for_kv = Arc::clone(&frontends);
        let kv = after_take_over(node, move |request| {
            let frontends = Arc::clone(&for_kv);
            async move { frontends.kv.handle(request).await }
        });

        let admin_token = config.admin.token.as_ref().context("admin.token is missing")?.reveal();
        let read_only_token = config.admin.read_only_token.as_ref().map(Secret::reveal);
        let tokens = process.secrets.admin_token(admin_token).with_read_only(read_only_token);
        let tokens = tokens.throttled_by(Arc::clone(&sign_ins));
        let admin = Api::new(router(Arc::clone(backend).router(tokens)));
        let backends = ConsoleBackends {
            admin: process.supervision.with_server_metrics(admin),
            admin_token,
            s3: Api::new(s3.clone()),
            kv: Api::new(kv.clone()),
            recorder: recorder.clone(),
            federation,
            limiter: frontends.s3.rate_limiter(),
            sign_ins,
        };
        let console = console::handlers(config, node, backends);
        let with_admin = proxies.unveil(move |it| console.with_admin.call(it));
        let console_only = proxies.unveil(move |it| console.console_only.call(it));
        let drain = Some(&process.drain);
        Ok(Self {
            s3: recorded(recorder, audit::Api::S3, drain, proxies.unveil(s3)),
            kv: recorded(recorder, audit::Api::Kv, drain, proxies.unveil(kv)),
            website: recorded(recorder, audit::Api::Website, drain, website),
            admin: recorded(recorder, audit::Api::Admin, None, with_admin),
            console: recorded(recorder, audit::Api::Console, drain, console_only),
            frontends,
        })
    }

    /// Returns the bucket and the key of a request to `service`, as its frontend parses them.
    pub(crate) fn locate<'a>(
        &self,
        service: Service,
        request: &'a mut Request<Body>,
    ) -> Option<(&'a str, &'a str)> {
        match service {
            Service::S3 => self.frontends.s3.locate(request),
            Service::Kv => self.frontends.kv.locate(request),
            Service::Website | Service::Admin | Service::Console => None,
        }
    }

    pub(crate) const fn of(&self, service: Service) -> &Api {
        match service {
            Service::S3 => &self.s3,
            Service::Kv => &self.kv,
            Service::Website => &self.website,
            Service::Admin => &self.admin,
            Service::Console => &self.console,
        }
    }
}

/// Closes `service` whenever a takeover keeps the S3 port closed.
fn after_take_over<F: Future<Output = Response<Body>>, S: Fn(Request<Body>) -> F + Clone>(
    node: &Node,
    service: S,
) -> impl Fn(Request<Body>) -> Either<Ready<Response<Body>>, F> + Clone + use<F, S> {
    let is_closed = Arc::clone(&node.awaits_take_over);
    move |request| match is_closed.load(Ordering::Relaxed) {
        true => Either::Left(ready((StatusCode::SERVICE_UNAVAILABLE, TAKING_OVER).into_response())),
        false => Either::Right(service(request)),
    }
}

/// Records the requests of `service` as those of `api`. During `drain`, its clients are asked to
/// reconnect.
fn recorded<F>(
    recorder: &Recorder,
    api: audit::Api,
    drain: Option<&Drain>,
    service: impl Fn(Request<Body>) -> F + Send + Sync + 'static,
) -> Api
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let (recorder, drain) = (recorder.clone(), drain.cloned());
    Api::new(move |request: Request<Body>| {
        let (drain, version) = (drain.clone(), request.version());
        recorder.serve(api, request, &service).map(move |response| match drain {
            Some(drain) => drain.mark(version, response),
            None => response,
        })
    })
}
