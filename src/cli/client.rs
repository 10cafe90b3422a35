//! HTTP client for the admin API.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http::{Method, Uri};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::admin::AdminError;
use crate::client::{
    Authorization, Client, ClientRequest, Endpoint, HttpResponse, TransportError, Trust,
};
use crate::env::OsClock;
use crate::node::config::Secret;

const PATIENCE: Duration = Duration::from_secs(30);

/// Client for the admin API of one node.
pub(super) struct AdminClient {
    endpoint: Endpoint,
    client: Client,
}

impl AdminClient {
    /// Creates a client for the admin API at `url`. The scheme may be omitted.
    pub(super) fn new(url: &str, token: Option<Secret>) -> anyhow::Result<Self> {
        let url = match url.contains("://") {
            true => url.to_owned(),
            false => format!("http://{url}"),
        };
        let uri: Uri = url.parse().with_context(|| format!("'{url}' is not a valid URL"))?;
        let Some(endpoint) = Endpoint::of(&uri).filter(|endpoint| !endpoint.is_encrypted()) else {
            bail!(
                "'{url}' is not a valid admin URL; use a plain HTTP URL such as \
                 http://127.0.0.1:9001"
            );
        };
        let authorization = match token {
            Some(token) => Authorization::Token(token.reveal().to_owned()),
            None => Authorization::Nobody,
        };
        let clock = Arc::new(OsClock::new());
        Ok(Self { endpoint, client: Client::new(authorization, &Trust::Nobody, clock, PATIENCE)? })
    }

    /// Returns this client with a different response timeout.
    pub(super) fn patient(self, patience: Duration) -> Self {
        Self { client: self.client.patient(patience), ..self }
    }

    /// Sends a GET request to `path` and parses the JSON response.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.read(self.ask(Method::GET, path, Bytes::new()).await?)
    }

    /// Sends `body` as JSON in a POST request and parses the JSON response.
    pub(super) async fn post<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> anyhow::Result<T> {
        let body = serde_json::to_vec(body)?;
        self.read(self.ask(Method::POST, path, body.into()).await?)
    }

    /// Sends `body` as JSON in a PATCH request and parses the JSON response.
    pub(super) async fn patch<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> anyhow::Result<T> {
        let body = serde_json::to_vec(body)?;
        self.read(self.ask(Method::PATCH, path, body.into()).await?)
    }

    /// Sends a DELETE request to `path`.
    pub(super) async fn delete(&self, path: &str) -> anyhow::Result<()> {
        self.ask(Method::DELETE, path, Bytes::new()).await.map(drop)
    }

    /// Runs the health check at `path`. If the check fails, the error gives the reason.
    pub(super) async fn probe(&self, path: &str) -> anyhow::Result<()> {
        let answer = self.exchange(Method::GET, path, Bytes::new()).await?;
        match String::from_utf8_lossy(&answer.body).trim() {
            _ if answer.status.is_success() => Ok(()),
            // An empty or markup body may come from a server that is not Quorate.
            said if said.is_empty() || said.starts_with('<') => {
                bail!("{} returned {} for {path}", self.endpoint, answer.status)
            }
            said => bail!("{said}"),
        }
    }

    fn read<T: DeserializeOwned>(&self, answer: Bytes) -> anyhow::Result<T> {
        serde_json::from_slice(&answer).with_context(|| {
            format!(
                "cannot parse the response from {}; the node may run a different release",
                self.endpoint
            )
        })
    }

    /// Sends a request and returns the response body, or the API's error if the request failed.
    async fn ask(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Bytes> {
        let answer = self.exchange(method, path, body).await?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        match serde_json::from_slice::<AdminError>(&answer.body) {
            Ok(error) => Err(error.into()),
            Err(_) => {
                bail!(
                    "{} returned {}; check that this URL points to the admin API",
                    self.endpoint,
                    answer.status
                )
            }
        }
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<HttpResponse> {
        let call = ClientRequest {
            method: method.clone(),
            target: path.to_owned(),
            headers: vec![("content-type", "application/json".to_owned())],
            body: body.into(),
        };
        self.client.ask(&self.endpoint, call).await.map_err(|silence| {
            let next = "start a node with 'quorate server', or select a running node with \
                        --admin-url or QUORATE_ADMIN_URL";
            unheard(&silence, (&self.endpoint, &method), ("the admin API", next))
        })
    }
}

/// Returns the text to append to an error when the outcome of the request is unknown. The text is
/// empty for read-only methods.
pub(super) fn in_doubt(method: &Method) -> &'static str {
    match method.is_safe() {
        true => "",
        false => {
            "; the request may still take effect\n\
             Next: check whether it took effect before you retry"
        }
    }
}

/// Builds the error for a request to `api` that got no response. `next` is the remedy to suggest if
/// the endpoint is unreachable.
pub(super) fn unheard(
    silence: &TransportError,
    (endpoint, method): (&Endpoint, &Method),
    (api, next): (&str, &str),
) -> anyhow::Error {
    match silence {
        TransportError::Unreached(cause) => {
            anyhow!("cannot reach {api} at {endpoint}: {cause}\nNext: {next}")
        }
        TransportError::Odd(_) => anyhow!("{silence}"),
        // The server continues an operation even after the client stops waiting.
        TransportError::TooLate(patience) => {
            anyhow!("{endpoint} did not respond within {patience:?}{}", in_doubt(method))
        }
        TransportError::BrokenOff(_) | TransportError::CutShort(_) => {
            anyhow!("{endpoint}: {silence}{}", in_doubt(method))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use super::AdminClient;

    #[test]
    fn an_admin_url_needs_no_scheme() {
        let base = |url| AdminClient::new(url, None).map(|client| client.endpoint.to_string());

        assert_eq!(base("localhost:9001").unwrap(), "http://localhost:9001");
        assert_eq!(base("http://n2:9001/").unwrap(), "http://n2:9001");
        assert!(base("https://n2:9001").unwrap_err().to_string().contains("not a valid admin URL"));
    }

    #[tokio::test]
    async fn a_change_that_was_not_answered_in_time_is_said_to_be_possible_still() {
        // This listener accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let client = AdminClient::new(&url, None).unwrap().patient(Duration::from_millis(50));

        let deleted = client.delete("/v1/buckets/b").await.unwrap_err().to_string();
        let read = client.get::<serde_json::Value>("/v1/buckets").await.unwrap_err().to_string();

        assert!(deleted.contains("did not respond") && deleted.contains("may still take effect"));
        assert!(read.contains("did not respond") && !read.contains("may still take effect"));
    }
}
