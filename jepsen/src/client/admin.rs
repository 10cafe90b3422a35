//! Admin API requests.

use std::net::SocketAddr;

use http::Method;
use quorate_network::client::ClientRequest;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Client, describe};

impl Client {
    /// Sends an admin API request: a POST if there is a body, and otherwise a GET.
    ///
    /// # Errors
    /// Returns the node's error message or the transport error.
    pub async fn order<T: DeserializeOwned>(
        &self,
        node: SocketAddr,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, String> {
        let target = path.to_owned();
        let request = match body {
            None => ClientRequest { target, ..ClientRequest::default() },
            Some(body) => ClientRequest {
                method: Method::POST,
                target,
                headers: vec![("content-type", "application/json".to_owned())],
                body: body.to_string().into(),
            },
        };
        let reply = self.send(node, request).await.map_err(|error| error.to_string())?;
        if !reply.status.is_success() {
            return Err(describe(&reply));
        }
        serde_json::from_slice(&reply.body)
            .map_err(|error| format!("cannot parse the response: {error}"))
    }
}
