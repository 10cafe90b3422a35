//! The HTTP client and file reader for one OpenID Connect issuer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode, Uri};

use quorate_macros::boxed;

use crate::config::OidcIssuer;
use crate::start::NodeEnvironment;
use quorate_access::identity_providers::oidc::{FetchError, Fetcher, Origin, TokenRequest};
use quorate_base::env::{Tasks, blocking};
use quorate_network::client::{BufferedOutbound, ClientRequest, Endpoint, Trust, TrustError};

/// Timeout for one request, including its response body.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response body, in bytes.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The production implementation of [`Fetcher`].
pub(super) struct HttpFetcher {
    client: BufferedOutbound,
    /// The file with the bearer token. It is read for every request, because Kubernetes rotates it.
    token_file: Option<PathBuf>,
    tasks: Arc<dyn Tasks>,
}

/// Splits a URL into its server and its request target.
fn split_url(url: &str) -> Option<(Endpoint, String)> {
    let uri: Uri = url.parse().ok()?;
    let server: Uri = format!("{}://{}", uri.scheme_str()?, uri.authority()?).parse().ok()?;
    Some((Endpoint::of(&server)?, uri.path_and_query()?.to_string()))
}

impl HttpFetcher {
    /// Creates the client. It fails if the trusted certificates cannot be loaded.
    pub(super) fn new(
        issuer: &OidcIssuer,
        trust: &Trust,
        environment: &NodeEnvironment,
    ) -> Result<Self, TrustError> {
        let (clock, tasks) = (Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
        let client = BufferedOutbound::new(trust, clock, TIMEOUT)?.with_body_limit(BODY_BYTES_MAX);
        Ok(Self { client, token_file: issuer.token_file.clone(), tasks })
    }

    /// Returns the certificates to trust for an issuer. The system's certificates are loaded only
    /// if they are needed, because a minimal image may have none.
    pub(super) fn trust(issuer: &OidcIssuer, console_issuer: Option<&String>) -> Trust {
        let is_contacted = issuer.jwks_file.is_none() || console_issuer == Some(&issuer.url);
        let mut origins = issuer.addresses().filter_map(|url| Origin::of(url));
        match &issuer.ca_file {
            Some(file) => Trust::File(file.clone()),
            None if is_contacted && origins.any(|origin| origin.is_encrypted) => Trust::System,
            None => Trust::Nobody,
        }
    }

    async fn send(
        &self,
        url: &str,
        request: ClientRequest,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let invalid = || FetchError("the address is not a valid URL".to_owned());
        let (endpoint, target) = split_url(url).ok_or_else(invalid)?;
        let response = self.client.send(&endpoint, ClientRequest { target, ..request }).await;
        let response = response.map_err(|error| FetchError(error.to_string()))?;
        Ok((response.status, response.body))
    }
}

#[boxed]
impl Fetcher for HttpFetcher {
    async fn get(&self, url: &str) -> Result<(StatusCode, Bytes), FetchError> {
        let mut headers = vec![("user-agent", "quorate".to_owned())];
        if let Some(file) = &self.token_file {
            let token = self.read(file).await?;
            let token = String::from_utf8_lossy(&token);
            headers.push(("authorization", format!("Bearer {}", token.trim())));
        }
        self.send(url, ClientRequest { headers, ..ClientRequest::default() }).await
    }

    async fn get_as_user(
        &self,
        url: &str,
        access_token: &str,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let headers = vec![
            ("user-agent", "quorate".to_owned()),
            ("authorization", format!("Bearer {access_token}")),
        ];
        self.send(url, ClientRequest { headers, ..ClientRequest::default() }).await
    }

    async fn post(
        &self,
        url: &str,
        request: TokenRequest,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let mut headers = vec![
            ("user-agent", "quorate".to_owned()),
            ("accept", "application/json".to_owned()),
            ("content-type", "application/x-www-form-urlencoded".to_owned()),
        ];
        headers.extend(request.authorization.map(|value| ("authorization", value)));
        let body = Bytes::from(request.form).into();
        let request = ClientRequest { method: Method::POST, target: String::new(), headers, body };
        self.send(url, request).await
    }

    async fn read(&self, path: &Path) -> Result<Bytes, FetchError> {
        let file = path.to_owned();
        match blocking(&self.tasks, move || std::fs::read(file)).await {
            Some(Ok(bytes)) => Ok(Bytes::from(bytes)),
            Some(Err(error)) => {
                Err(FetchError(format!("cannot read '{}': {error}", path.display())))
            }
            None => Err(FetchError("the node is stopping".to_owned())),
        }
    }
}
