//! HTTP client for the admin API.
//!
//! The generic methods only encode and decode JSON, so that the HTTP exchange is compiled once.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use quorate_admin::admin_api::{self, AdminError, Input, InputKind, Operation};
use quorate_base::env::OsClock;
use quorate_macros::boxed;
use quorate_network::client::{
    Authorization, Client, ClientRequest, Endpoint, HttpResponse, TransportError, Trust,
    TrustError, encode_component,
};
use quorate_node::config::Secret;

use super::{Environment, OutputFormat, terminal};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Client for the admin API of one node.
pub(super) struct AdminClient {
    endpoint: Endpoint,
    client: Client,
    /// The format in which responses are printed.
    output: OutputFormat,
    pub(super) environment: Environment,
}

impl AdminClient {
    /// Creates a client for the admin API at `url`. The scheme may be omitted.
    pub(super) fn new(url: &str, token: Option<Secret>) -> anyhow::Result<Self> {
        Self::with_trust(url, token, &Trust::System)
    }

    /// Creates a client that verifies the certificate of an HTTPS URL according to `trust`.
    pub(super) fn with_trust(
        url: &str,
        token: Option<Secret>,
        trust: &Trust,
    ) -> anyhow::Result<Self> {
        let url = match url.contains("://") {
            true => url.to_owned(),
            false if matches!(trust, Trust::System) => format!("http://{url}"),
            // A user who passes a TLS option does not expect the token to be sent in plain text.
            false => format!("https://{url}"),
        };
        let uri: Uri = url.parse().with_context(|| format!("'{url}' is not a valid URL"))?;
        let Some(endpoint) = Endpoint::of(&uri) else {
            bail!("'{url}' is not a valid admin URL; use a URL such as http://127.0.0.1:9001");
        };
        let trust = if endpoint.is_encrypted() { trust } else { &Trust::Nobody };
        let authorization = match token {
            Some(token) => Authorization::Token(token.reveal().to_owned()),
            None => Authorization::Nobody,
        };
        let client =
            match Client::new(authorization, trust, Arc::new(OsClock::new()), REQUEST_TIMEOUT) {
                Err(TrustError::System(cause)) => bail!(
                    "cannot load the system's root certificates: {cause}; use --admin-ca-file"
                ),
                client => client?,
            };
        Ok(Self {
            endpoint,
            client,
            output: OutputFormat::Table,
            environment: Environment::default(),
        })
    }

    /// Returns this client with a different response timeout.
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self { client: self.client.patient(timeout), ..self }
    }

    /// Returns this client for a command with another output format.
    pub(super) fn printing(self, output: OutputFormat) -> Self {
        Self { output, ..self }
    }

    /// Calls an endpoint that has neither path parameters nor an input.
    pub(super) async fn get<R: DeserializeOwned>(
        &self,
        endpoint: admin_api::Endpoint<0, (), R>,
    ) -> anyhow::Result<R> {
        self.decode(&self.printable_body(endpoint.operation, &[], Vec::new()).await?)
    }

    /// Calls an endpoint with its unencoded path parameters and its query or body. For table
    /// output, the strings of the response are escaped.
    pub(super) async fn call<const N: usize, I: Input, R: DeserializeOwned>(
        &self,
        endpoint: admin_api::Endpoint<N, I, R>,
        path: [&str; N],
        input: &I::Value,
    ) -> anyhow::Result<R> {
        let input = serde_json::to_vec(input)?;
        self.decode(&self.printable_body(endpoint.operation, &path, input).await?)
    }

    /// Works like [`Self::call`] without escaping, for a response that is stored or sent back.
    pub(super) async fn call_verbatim<const N: usize, I: Input, R: DeserializeOwned>(
        &self,
        endpoint: admin_api::Endpoint<N, I, R>,
        path: [&str; N],
        input: &I::Value,
    ) -> anyhow::Result<R> {
        let input = serde_json::to_vec(input)?;
        self.decode(&self.request_body(endpoint.operation, &path, input).await?)
    }

    /// Calls an endpoint without an input, and returns its response with all fields of any release.
    #[boxed]
    pub(super) async fn json(&self, operation: &Operation, path: &[&str]) -> anyhow::Result<Value> {
        self.decode_value(&self.request_body(operation, path, Vec::new()).await?)
    }

    /// Returns the text of the monitoring endpoint at `path`. If a health check fails, the error
    /// gives the reason.
    #[boxed]
    pub(super) async fn probe(&self, path: &str) -> anyhow::Result<String> {
        let response = self.send(Method::GET, path, Bytes::new()).await?;
        match String::from_utf8_lossy(&response.body).trim() {
            text if response.status.is_success() => Ok(text.to_owned()),
            // A response body that is empty or contains markup may come from a server that is not
            // Quorate.
            message if message.is_empty() || message.starts_with('<') => {
                bail!("{} returned {} for {path}", self.endpoint, response.status)
            }
            message => bail!("{}", terminal::escape(message)),
        }
    }

    fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> anyhow::Result<T> {
        serde_json::from_slice(body).map_err(|error| self.undecodable(error))
    }

    fn decode_value(&self, body: &[u8]) -> anyhow::Result<Value> {
        serde_json::from_slice(body).map_err(|error| self.undecodable(error))
    }

    fn undecodable(&self, error: serde_json::Error) -> anyhow::Error {
        anyhow::Error::new(error).context(format!(
            "cannot parse the response from {}; the node may run a different release",
            self.endpoint
        ))
    }

    /// Works like [`Self::request_body`], and escapes the strings of the body for table output.
    #[boxed]
    async fn printable_body(
        &self,
        operation: &Operation,
        path: &[&str],
        input: Vec<u8>,
    ) -> anyhow::Result<Bytes> {
        let body = self.request_body(operation, path, input).await?;
        if self.output == OutputFormat::Json {
            return Ok(body);
        }
        let mut response = self.decode_value(&body)?;
        terminal::escape_strings(&mut response);
        Ok(serde_json::to_vec(&response)?.into())
    }

    /// Sends a request and returns the response body, or the API's error if the request failed.
    #[boxed]
    async fn request_body(
        &self,
        operation: &Operation,
        path: &[&str],
        input: Vec<u8>,
    ) -> anyhow::Result<Bytes> {
        let (target, body) = encode_request(operation, path, input)?;
        let response = self.send(operation.method.clone(), &target, body).await?;
        if response.status.is_success() && operation.status == StatusCode::NO_CONTENT {
            // The response type is `()`, which JSON represents as `null`.
            return Ok(Bytes::from_static(b"null"));
        }
        if response.status.is_success() {
            return Ok(response.body);
        }
        match serde_json::from_slice::<AdminError>(&response.body) {
            Ok(mut error) => {
                error.message = terminal::escape(&error.message);
                if error.message.contains("unknown field") {
                    error.message +=
                        "; if the node runs an older release, use that release's command";
                }
                Err(error.into())
            }
            Err(_) => {
                bail!(
                    "{} returned {}; check that this URL points to the admin API",
                    self.endpoint,
                    response.status
                )
            }
        }
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<HttpResponse> {
        let request = ClientRequest {
            method: method.clone(),
            target: path.to_owned(),
            headers: vec![("content-type", "application/json".to_owned())],
            body: body.into(),
        };
        self.environment.ask(&self.client, &self.endpoint, request).await.map_err(|error| {
            let next = match self.endpoint.is_encrypted() {
                true => {
                    "check that the URL has the port of admin.tls_listen and a host name from the \
                     certificate, and pass a private CA with --admin-ca-file"
                }
                false => {
                    "start a node with 'quorate server', or select a running node with \
                     --admin-url or QUORATE_ADMIN_URL"
                }
            };
            transport_error(&error, (&self.endpoint, &method), ("the admin API", next))
        })
    }
}

/// Returns the target and the body of a request, given its path parameters and its input as JSON.
fn encode_request(
    operation: &Operation,
    path: &[&str],
    input: Vec<u8>,
) -> anyhow::Result<(String, Bytes)> {
    let mut parameters = path.iter().copied();
    let segments = operation.path.split('/').map(|segment| match segment.starts_with('{') {
        true => encode_component(parameters.next().unwrap_or_default()),
        false => segment.to_owned(),
    });
    let target = segments.collect::<Vec<_>>().join("/");
    Ok(match operation.input {
        InputKind::Body | InputKind::OptionalBody => (target, input.into()),
        InputKind::Query => (target + &query_string(&input)?, Bytes::new()),
        // Some proxies reject a POST request that has no content length.
        InputKind::None if operation.method == Method::POST => (target, Bytes::from_static(b"{}")),
        InputKind::None => (target, Bytes::new()),
    })
}

/// Converts a JSON object to a query string. Unset options are omitted.
fn query_string(json: &[u8]) -> anyhow::Result<String> {
    let mut query = String::new();
    for (name, value) in serde_json::from_slice::<Map<String, Value>>(json)? {
        let value = match value {
            Value::Null | Value::Bool(false) => continue,
            Value::String(text) => text,
            other => other.to_string(),
        };
        let separator = if query.is_empty() { '?' } else { '&' };
        query += &format!("{separator}{name}={}", encode_component(&value));
    }
    Ok(query)
}

/// Returns the text to append to an error when the outcome of the request is unknown. The text is
/// empty for read-only methods.
pub(super) fn unknown_outcome_note(method: &Method) -> &'static str {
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
pub(super) fn transport_error(
    error: &TransportError,
    (endpoint, method): (&Endpoint, &Method),
    (api, next): (&str, &str),
) -> anyhow::Error {
    match error {
        TransportError::Unreached(cause) => {
            anyhow!("cannot reach {api} at {endpoint}: {cause}\nNext: {next}")
        }
        TransportError::Odd(_) => anyhow!("{error}"),
        // The server continues an operation even after the client stops waiting.
        TransportError::TooLate(timeout) => {
            anyhow!("{endpoint} did not respond within {timeout:?}{}", unknown_outcome_note(method))
        }
        TransportError::BrokenOff(_) | TransportError::CutShort(_) => {
            anyhow!("{endpoint}: {error}{}", unknown_outcome_note(method))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use quorate_admin::admin_api::endpoints;

    use super::{AdminClient, encode_request};

    #[test]
    fn parameters_are_encoded_and_unset_options_are_omitted() {
        let query = br#"{"a":null,"b":"x&y","c":false,"d":true}"#.to_vec();

        let (target, body) =
            encode_request(endpoints::DELETE_USER.operation, &["-", "a/b"], query).unwrap();

        assert_eq!(target, "/v1/accounts/-/users/a%2Fb?b=x%26y&d=true");
        assert!(body.is_empty());
    }

    #[test]
    fn admin_url_scheme_is_optional() {
        let base = |url| AdminClient::new(url, None).map(|client| client.endpoint.to_string());

        assert_eq!(base("localhost:9001").unwrap(), "http://localhost:9001");
        assert_eq!(base("http://n2:9001/").unwrap(), "http://n2:9001");
        assert!(base("ftp://n2:9001").unwrap_err().to_string().contains("not a valid admin URL"));
    }

    #[tokio::test]
    async fn timed_out_write_reports_unknown_outcome() {
        // This listener accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let client = AdminClient::new(&url, None).unwrap().with_timeout(Duration::from_millis(50));

        let delete_error =
            client.call(endpoints::DELETE_BUCKET, ["b"], &()).await.unwrap_err().to_string();
        let get_error = client.get(endpoints::LIST_BUCKETS).await.unwrap_err().to_string();

        assert!(
            delete_error.contains("did not respond")
                && delete_error.contains("may still take effect")
        );
        assert!(
            get_error.contains("did not respond") && !get_error.contains("may still take effect")
        );
    }
}
