//! Connection setup and error classification, which the clients of the CLI and of a node share.

use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Error;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;

use super::proxy::{Dialer, HttpProxy};
use super::response::{TransportError, root_cause};

/// Builds an HTTP/1.1 connector for both HTTP and HTTPS. The timeouts of `tcp` are preserved.
pub(super) fn connector(
    mut tcp: HttpConnector,
    tls: ClientConfig,
    proxy: Option<HttpProxy>,
) -> HttpsConnector<Dialer> {
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls);
    builder.https_or_http().enable_http1().wrap_connector(Dialer { tcp, proxy })
}

/// Classifies a failure by whether the request may have reached the server.
pub(super) fn transport_error(error: Error) -> TransportError {
    match error.is_connect() {
        true => TransportError::Unreached(root_cause(&error)),
        false => TransportError::BrokenOff(root_cause(&error)),
    }
}
