//! The clock and the network of a command. The simulation replaces both for the `backup` commands.

use std::fmt;
use std::sync::Arc;

use quorate_base::env::{Clock, OsClock};
use quorate_network::client::outbound::{self, Outbound};
use quorate_network::client::{
    Client, ClientRequest, Endpoint, HttpResponse, TransportError, Trust,
};

/// The dependencies of a command. The default has those of the operating system.
#[derive(Clone)]
pub struct Environment {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The replacement for all HTTP connections.
    pub network: Option<Arc<dyn Outbound>>,
}

impl Default for Environment {
    fn default() -> Self {
        Self { clock: Arc::new(OsClock::new()), network: None }
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

impl Environment {
    /// Returns the current second, in Unix time.
    pub(crate) fn second(&self) -> u64 {
        self.clock.wall().0 / 1_000
    }

    pub(crate) fn outbound(&self, trust: &Trust) -> anyhow::Result<Arc<dyn Outbound>> {
        match &self.network {
            Some(network) => Ok(Arc::clone(network)),
            None => Ok(outbound::trusting(trust, Arc::clone(&self.clock))?),
        }
    }

    pub(crate) async fn ask(
        &self,
        client: &Client,
        endpoint: &Endpoint,
        request: ClientRequest,
    ) -> Result<HttpResponse, TransportError> {
        match &self.network {
            Some(network) => Box::pin(client.ask_through(&**network, endpoint, request)).await,
            None => client.ask(endpoint, request).await,
        }
    }
}
