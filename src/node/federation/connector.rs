//! TCP and TLS connections to the LDAP server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use quorate_macros::boxed;

use crate::config::HostPort;
use quorate_access::identity_providers::ldap::{LdapConnector, LdapStream};
use quorate_network::client::Trust;

/// The production implementation of [`LdapConnector`].
pub(super) struct TcpConnector {
    address: HostPort,
    /// The name that the server's certificate must contain.
    name: ServerName<'static>,
    tls: TlsConnector,
}

impl TcpConnector {
    /// Creates a connector. It fails if the trusted certificates cannot be loaded.
    pub(super) fn new(address: HostPort, trust: &Trust) -> anyhow::Result<Self> {
        let name = ServerName::try_from(address.host.clone())
            .with_context(|| format!("'{}' is not a valid host name", address.host))?;
        Ok(Self { address, name, tls: TlsConnector::from(Arc::new(trust.tls_config()?)) })
    }
}

#[boxed]
impl LdapConnector for TcpConnector {
    async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        Ok(lookup_host((self.address.host.as_str(), self.address.port)).await?.collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn LdapStream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn encrypt(&self, stream: Box<dyn LdapStream>) -> io::Result<Box<dyn LdapStream>> {
        Ok(Box::new(self.tls.connect(self.name.clone(), stream).await?))
    }
}
