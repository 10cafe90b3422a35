//! Wiring of the website listeners, which share no port with the console or the APIs.

use quorate_api::s3::{S3Frontend, WebsiteFrontend};
use quorate_network::http::{Proxies, Tls};

use super::listeners::HttpListeners;
use crate::config::Config;
use crate::start::Node;

/// Starts the website listeners that `config` enables. They read objects through `s3`.
pub(crate) async fn listen(
    listeners: &mut HttpListeners,
    config: &Config,
    (node, s3): (&Node, S3Frontend),
    certificate: Option<&Tls>,
) -> anyhow::Result<()> {
    let registry = node.catalog.registry().clone();
    let frontend = WebsiteFrontend::new(s3, registry, &config.website.root_domains);
    let proxies = Proxies::new(&config.s3.trusted_proxies);
    let website = proxies.unveil(move |request| frontend.clone().handle(request));
    if let Some(address) = config.website.listen {
        listeners.open("website", address, None, website.clone()).await?;
    }
    if let (Some(address), Some(tls)) = (config.website.tls_listen, certificate) {
        listeners.open("website.tls", address, Some(tls.clone()), website).await?;
    }
    Ok(())
}
