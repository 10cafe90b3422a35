//! Key-value API operations.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode};
use quorate_network::client::{
    ClientRequest, HttpResponse, KvPrecondition, TransportError, target,
};
use serde::Deserialize;

use super::{Client, Outcome, classify_write, classify_write_with_prefix, describe};
use crate::history::{CONDITION, RACE};

/// The request and response header that carries a causal context.
const CONTEXT: &str = "x-quorate-context";

/// Error text that the store returns if a write to a strong key repeatedly loses races with other
/// writes. The precondition was not evaluated, and nothing was changed.
const LOST_RACE_MESSAGE: &str = "always ahead";

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    /// The sibling values. The list is empty if the key does not exist.
    pub values: Vec<Bytes>,
    /// The causal context that covers these values.
    pub context: Option<String>,
}

/// The response to a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteResponse {
    /// The causal context of the write, or `None` if the key has other siblings.
    pub context: Option<String>,
    /// The HLC timestamp, if the store returned one.
    pub stamp: Option<String>,
}

#[derive(Deserialize)]
struct Document {
    context: Option<String>,
    siblings: Vec<Sibling>,
}

#[derive(Deserialize)]
struct Sibling {
    value: String,
}

impl Client {
    /// Reads a key at `level`, or at the default consistency level if `level` is `None`.
    pub async fn kv_get(
        &self,
        node: SocketAddr,
        (bucket, key): (&str, &str),
        level: Option<&str>,
    ) -> Outcome<Values> {
        let path = format!("/kv/v1/{bucket}/{key}");
        let query: Vec<(&str, &str)> = level.map(|level| ("level", level)).into_iter().collect();
        let headers = vec![("accept", "application/json".to_owned())];
        let request =
            ClientRequest { target: target(&path, &query), headers, ..ClientRequest::default() };
        classify_read(self.send(node, request).await)
    }

    /// Writes a key. A write with a context replaces the values that the context covers. For a
    /// single-value key, the context is a precondition.
    pub async fn kv_put(
        &self,
        node: SocketAddr,
        (bucket, key): (&str, &str),
        body: Bytes,
        base: KvPrecondition<'_>,
    ) -> Outcome<WriteResponse> {
        let path = format!("/kv/v1/{bucket}/{key}");
        let headers = base.header().into_iter().collect();
        let request = ClientRequest {
            method: Method::PUT,
            target: target(&path, &[]),
            headers,
            body: body.into(),
        };
        classify_change(self.send(node, request).await).map(|reply| write_response(&reply))
    }

    /// Deletes the values that the context covers, or all values found if there is no context.
    pub async fn kv_delete(
        &self,
        node: SocketAddr,
        (bucket, key): (&str, &str),
        base: KvPrecondition<'_>,
    ) -> Outcome<WriteResponse> {
        let path = format!("/kv/v1/{bucket}/{key}");
        let headers = base.header().into_iter().collect();
        let request = ClientRequest {
            method: Method::DELETE,
            target: target(&path, &[]),
            headers,
            ..ClientRequest::default()
        };
        classify_change(self.send(node, request).await).map(|reply| write_response(&reply))
    }
}

fn write_response(reply: &HttpResponse) -> WriteResponse {
    WriteResponse { context: reply.header(CONTEXT), stamp: reply.header("x-quorate-stamp") }
}

/// Classifies a response like [`classify_write`], and also identifies failed preconditions and lost
/// races.
fn classify_change(reply: Result<HttpResponse, TransportError>) -> Outcome<HttpResponse> {
    let prefix = match &reply {
        Ok(reply) if reply.status == StatusCode::PRECONDITION_FAILED => CONDITION,
        Ok(reply) if describe(reply).contains(LOST_RACE_MESSAGE) => RACE,
        _ => return classify_write(reply),
    };
    classify_write_with_prefix(prefix, reply)
}

fn classify_read(reply: Result<HttpResponse, TransportError>) -> Outcome<Values> {
    let reply = match reply {
        Ok(reply) => reply,
        Err(error) => return Outcome::Fail(error.to_string()),
    };
    match reply.status {
        StatusCode::OK | StatusCode::MULTIPLE_CHOICES => match values(&reply) {
            Some(values) => Outcome::Ok(values),
            None => Outcome::Fail("the response is not a valid siblings document".to_owned()),
        },
        StatusCode::NOT_FOUND if describe(&reply).contains("no_such_key") => {
            Outcome::Ok(Values { values: Vec::new(), context: reply.header(CONTEXT) })
        }
        _ => Outcome::Fail(describe(&reply)),
    }
}

fn values(reply: &HttpResponse) -> Option<Values> {
    let document: Document = serde_json::from_slice(&reply.body).ok()?;
    let values = document.siblings.iter().map(|sibling| STANDARD.decode(&sibling.value));
    let values = values.map(|value| value.map(Bytes::from)).collect::<Result<_, _>>().ok()?;
    Some(Values { values, context: document.context })
}

#[cfg(test)]
mod tests {
    use super::super::tests::reply;
    use super::{Outcome, Values, classify_change, classify_read};
    use crate::history::{CONDITION, RACE};

    #[test]
    fn siblings_are_read_with_their_context() {
        let two = r#"{"context":"c","siblings":[{"value":"Ymx1ZQ=="},{"value":"Z3JlZW4="}]}"#;

        let values = vec!["blue".into(), "green".into()];
        let read = Values { values, context: Some("c".to_owned()) };
        assert_eq!(classify_read(reply(300, None, two)), Outcome::Ok(read));
    }

    #[test]
    fn only_no_such_key_counts_as_absent() {
        let absent = reply(404, None, r#"{"code":"no_such_key"}"#);
        let bucket = reply(404, None, r#"{"code":"no_such_bucket"}"#);

        assert_eq!(classify_read(absent), Outcome::Ok(Values::default()));
        assert!(matches!(classify_read(bucket), Outcome::Fail(_)));
        assert!(matches!(classify_read(reply(200, None, "{")), Outcome::Fail(_)));
    }

    #[test]
    fn failed_precondition_lost_race_and_rejection_are_distinguished() {
        let ahead = r#"{"code":"slow_down","message":"other writes were always ahead"}"#;
        let busy = r#"{"code":"slow_down","message":"64 bodies are on their way in"}"#;
        let cases = [
            (reply(412, Some("none"), ""), CONDITION),
            (reply(503, Some("none"), ahead), RACE),
            (reply(503, Some("none"), busy), "503"),
        ];
        for (reply, prefix) in cases {
            let Outcome::Fail(reason) = classify_change(reply) else { panic!("{prefix}") };
            assert!(reason.starts_with(prefix), "{reason}");
        }
        assert!(matches!(classify_change(reply(503, Some("unknown"), "")), Outcome::Info(_)));
    }
}
