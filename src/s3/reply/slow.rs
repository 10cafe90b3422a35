//! Answers that may take long: white space keeps the connection alive until the document comes.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream;
use http::{HeaderValue, Response, StatusCode, header};

use crate::replication::Served;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::xml::{DECLARATION, Xml};

/// So long an operation may answer with its own status: longer than an owner that is silent is waited for,
/// and shorter than clients wait. After that a 200 begins. AWS documents an error inside it for these
/// operations, and SDKs look for it.
const PATIENCE: Duration = Duration::from_secs(15);

/// How often a space is sent from then on.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(5);

/// How an operation fails whose 200 has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LateFailure {
    /// A document tells it: clients cannot go on without something of the document.
    Told,
    /// The answer breaks off: many take any whole 200 for a copy, and then delete its source.
    BrokenOff,
}

impl LateFailure {
    /// The end of an answer whose 200 has begun, as `tell` writes it; an error breaks it off.
    fn end(self, outcome: Outcome, tell: impl FnOnce(Outcome) -> Bytes) -> Result<Bytes, S3Error> {
        match outcome {
            Err(error) if self == Self::BrokenOff => {
                tracing::info!(code = error.code.text(), "a copy failed after its 200");
                Err(error)
            }
            outcome => Ok(tell(outcome)),
        }
    }
}

/// What such an operation comes to.
pub(crate) struct Done {
    /// The answer's document.
    pub(crate) document: Xml,
    /// How it was served.
    pub(crate) served: Served,
    /// Further headers, if the answer has not begun by then.
    pub(crate) headers: Vec<(&'static str, String)>,
}

impl From<(Xml, Served)> for Done {
    fn from((document, served): (Xml, Served)) -> Self {
        Self { document, served, headers: Vec::new() }
    }
}

type Outcome = Result<Done, S3Error>;
type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// The answer to `work`, at once if it is done soon. A response that begins before `work` is done has the `announced`
/// headers: Mountpoint exits if a completion does not report the encryption that it requested.
///
/// # Errors
/// Those of `work`, if they come soon; later ones are sent as `late` says.
pub(crate) async fn answer<D: Into<Done>>(
    call: &Call,
    late: LateFailure,
    announced: Vec<(&'static str, String)>,
    work: impl Future<Output = Result<D, S3Error>> + Send + 'static,
) -> Result<Reply, S3Error> {
    let work: Work = Box::pin(async move { work.await.map(Into::into) });
    match select(work, call.shared.clock.sleep(PATIENCE)).await {
        Either::Left((outcome, _)) => {
            let Done { document, served, headers } = outcome?;
            let mut reply = reply::xml(document);
            reply::served(&mut reply, served);
            for (name, value) in headers {
                reply::set(&mut reply, name, &value);
            }
            Ok(reply)
        }
        Either::Right(((), work)) => {
            let mut reply = drip(call.clone(), late, work);
            for (name, value) in announced {
                reply::set(&mut reply, name, &value);
            }
            Ok(reply)
        }
    }
}

fn drip(call: Call, late: LateFailure, work: Work) -> Reply {
    let start = Bytes::from_static(DECLARATION.as_bytes());
    let pieces = stream::unfold((Some(start), Some(work)), move |(start, work)| {
        let call = call.clone();
        async move {
            let work = work?;
            if let Some(start) = start {
                return Some((Ok::<_, S3Error>(start), (None, Some(work))));
            }
            match select(work, call.shared.clock.sleep(SIGN_OF_LIFE_EVERY)).await {
                Either::Right(((), work)) => {
                    Some((Ok(Bytes::from_static(b" ")), (None, Some(work))))
                }
                Either::Left((outcome, _)) => {
                    let end = late.end(outcome, |outcome| tail(&call, outcome));
                    Some((end, (None, None)))
                }
            }
        }
    });
    let mut reply = Response::new(Body::from_stream(pieces));
    *reply.status_mut() = StatusCode::OK;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    reply
}

fn tail(call: &Call, outcome: Outcome) -> Bytes {
    let text = match outcome {
        Ok(done) => done.document.finish(),
        Err(error) => {
            tracing::info!(code = error.code.text(), "a slow operation failed after its 200");
            reply::error_document(&error, &call.request.path, &call.ids)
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
    fn a_copy_that_fails_late_is_no_whole_answer() {
        let fail = || Err(S3Error::from(Code::InternalError));

        let copy = LateFailure::BrokenOff.end(fail(), |_| Bytes::from_static(b"<Error>"));
        let completion = LateFailure::Told.end(fail(), |_| Bytes::from_static(b"<Error>"));

        assert!(copy.is_err_and(|error| error.code == Code::InternalError));
        assert_eq!(completion.unwrap(), "<Error>");
    }
}
