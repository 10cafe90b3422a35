//! The console of a node: what it is given, and how it shares the admin port.

use std::sync::Arc;

use axum::extract::Request;
use futures_util::FutureExt;

use crate::console::{Api, Console, ConsoleConfig, S3Ports};
use crate::membership::AgreedClock;

use super::config::Config;
use super::start::Node;

/// What is signed for if any region is taken.
const USUAL_REGION: &str = "us-east-1";

/// What the console is a client of.
pub(super) struct Apis<'a> {
    pub(super) admin: Api,
    pub(super) admin_token: &'a str,
    pub(super) s3: Api,
}

/// What is served where.
pub(super) struct Served {
    /// At the admin port: the admin API, and the console beside it.
    pub(super) with_admin: Api,
    /// At the console's own port: nothing but the console.
    pub(super) alone: Api,
}

/// One console for both ports, so that the bounds of its sessions are those of the node.
pub(super) fn served(config: &Config, node: &Node, apis: Apis<'_>) -> Served {
    let Apis { admin, admin_token, s3 } = apis;
    let console = Console::new(ConsoleConfig {
        catalog: node.catalog.clone(),
        admin: admin.clone(),
        admin_token: admin_token.to_owned(),
        s3,
        s3_ports: S3Ports {
            http: config.s3.listen.port(),
            https: config.s3.tls_listen.map(|address| address.port()),
        },
        region: config.s3.region.clone().unwrap_or_else(|| USUAL_REGION.to_owned()),
        clock: Arc::new(AgreedClock {
            own: Arc::clone(&node.seams.clock),
            peers: Arc::clone(&node.coordinator.site().clocks),
        }),
        entropy: Arc::clone(&node.seams.entropy),
    });
    let beside = console.clone();
    Served {
        with_admin: Api::new(move |request: Request| match Console::is_meant(&request) {
            true => beside.clone().handle(request).boxed(),
            false => admin.call(request),
        }),
        alone: Api::new(move |request| console.clone().handle(request)),
    }
}
