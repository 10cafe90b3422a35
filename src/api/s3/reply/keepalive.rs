//! Responses to long-running operations. The server sends whitespace to keep the connection alive
//! until the result is ready.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream;
use http::{HeaderValue, Response, StatusCode, header};

use crate::s3::audit_notes;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use quorate_base::env::log;
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::{DECLARATION, Xml};

/// Time after which a 200 response starts even though the operation is still running. The delay is
/// longer than the timeout for an unresponsive replica and shorter than client timeouts. According
/// to AWS, long-running operations can report an error inside a 200 response, and SDKs check for
/// such an error.
const EARLY_RESPONSE_DELAY: Duration = Duration::from_secs(15);

/// Interval between the spaces that keep the connection alive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The way in which an operation reports a failure after its 200 response has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LateFailure {
    /// The body contains an error document. This is safe if clients must parse the body to
    /// continue.
    ErrorDocument,
    /// The response is aborted. An error document would be unsafe for a copy, because many clients
    /// treat any complete 200 response as success and then delete the source.
    Abort,
}

impl LateFailure {
    /// Returns the end of a response that has already started, rendered by `render`. An `Err`
    /// result aborts the response.
    fn end(
        self,
        outcome: Outcome,
        render: impl FnOnce(Outcome) -> Bytes,
    ) -> Result<Bytes, S3Error> {
        match outcome.inspect_err(audit_notes::error) {
            Err(error) if self == Self::Abort => {
                log::info!(
                    code = error.code.text(),
                    "copy failed after its 200 response had started"
                );
                Err(error)
            }
            outcome => Ok(render(outcome)),
        }
    }
}

/// The result of a long-running operation.
pub(crate) struct OperationOutput {
    /// The response document.
    pub(crate) document: Xml,
    /// The consistency level at which the operation was served.
    pub(crate) served: ServiceLevel,
    /// Additional headers. They are sent only if the response has not started yet.
    pub(crate) headers: Vec<(&'static str, String)>,
}

impl From<(Xml, ServiceLevel)> for OperationOutput {
    fn from((document, served): (Xml, ServiceLevel)) -> Self {
        Self { document, served, headers: Vec::new() }
    }
}

type Outcome = Result<OperationOutput, S3Error>;
type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Runs `work` and returns its response. If `work` takes longer than [`EARLY_RESPONSE_DELAY`], the
/// response starts early with `early_headers`. These headers are needed because Mountpoint for
/// Amazon S3 exits if the response to CompleteMultipartUpload does not report the requested
/// encryption.
///
/// # Errors
/// Returns the error of `work` if it fails before the response has started. `late` determines how
/// later errors are reported.
pub(crate) async fn respond<D: Into<OperationOutput>>(
    call: &Call,
    late: LateFailure,
    early_headers: Vec<(&'static str, String)>,
    work: impl Future<Output = Result<D, S3Error>> + Send + 'static,
) -> Result<Reply, S3Error> {
    let work = Box::pin(async move { work.await.map(Into::into) });
    respond_when_due(call, late, early_headers, work).await
}

/// Implements [`respond`] once for all operations.
async fn respond_when_due(
    call: &Call,
    late: LateFailure,
    early_headers: Vec<(&'static str, String)>,
    work: Work,
) -> Result<Reply, S3Error> {
    match select(work, call.shared.clock.sleep(EARLY_RESPONSE_DELAY)).await {
        Either::Left((outcome, _)) => {
            let OperationOutput { document, served, headers } = outcome?;
            let mut reply = reply::xml(document);
            reply::served(&mut reply, served);
            for (name, value) in headers {
                reply::set(&mut reply, name, &value);
            }
            Ok(reply)
        }
        Either::Right(((), work)) => {
            let mut reply = keepalive_response(call.clone(), late, work);
            for (name, value) in early_headers {
                reply::set(&mut reply, name, &value);
            }
            Ok(reply)
        }
    }
}

fn keepalive_response(call: Call, late: LateFailure, work: Work) -> Reply {
    let start = Bytes::from_static(DECLARATION.as_bytes());
    let chunks = stream::unfold((Some(start), Some(work)), move |(start, work)| {
        let call = call.clone();
        async move {
            let work = work?;
            if let Some(start) = start {
                return Some((Ok::<_, S3Error>(start), (None, Some(work))));
            }
            match select(work, call.shared.clock.sleep(KEEPALIVE_INTERVAL)).await {
                Either::Right(((), work)) => {
                    Some((Ok(Bytes::from_static(b" ")), (None, Some(work))))
                }
                Either::Left((outcome, _)) => {
                    let end = late.end(outcome, |outcome| render_outcome(&call, outcome));
                    Some((end, (None, None)))
                }
            }
        }
    });
    let mut reply = Response::new(Body::from_stream(chunks));
    *reply.status_mut() = StatusCode::OK;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    reply
}

fn render_outcome(call: &Call, outcome: Outcome) -> Bytes {
    let text = match outcome {
        Ok(done) => done.document.finish(),
        Err(error) => {
            log::info!(
                code = error.code.text(),
                "operation failed after its 200 response had started"
            );
            reply::error_document(&error.for_request(&call.request), &call.request.path, &call.ids)
        }
    };
    Bytes::from(text.strip_prefix(DECLARATION).map(str::to_owned).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::LateFailure;
    use crate::s3::error::{Code, S3Error};

    #[test]
    fn a_late_copy_failure_aborts_the_response() {
        let fail = || Err(S3Error::from(Code::InternalError));

        let copy = LateFailure::Abort.end(fail(), |_| Bytes::from_static(b"<Error>"));
        let completion = LateFailure::ErrorDocument.end(fail(), |_| Bytes::from_static(b"<Error>"));

        assert!(copy.is_err_and(|error| error.code == Code::InternalError));
        assert_eq!(completion.unwrap(), "<Error>");
    }
}
