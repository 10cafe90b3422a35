//! The error response for MinIO's subscription to bucket notifications. The response names the
//! Quorate alternative, and is sent before authentication.

use http::Method;

use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;

const NOTIFICATIONS_MESSAGE: &str = "Bucket notifications are not supported. List the bucket periodically \
    instead, for example with 'mc mirror'.";

/// Rejects a subscription to bucket notifications, which MinIO clients request with `?events=`.
///
/// # Errors
/// Returns `InvalidRequest`, because `mc watch` does not display the message of a `NotImplemented`
/// error.
pub(crate) fn reject_event_subscription(request: &Request) -> Result<(), S3Error> {
    match request.method == Method::GET && request.key.is_none() && request.query.has("events") {
        true => Err(S3Error::with(Code::InvalidRequest, NOTIFICATIONS_MESSAGE)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::reject_event_subscription;
    use crate::s3::request::Request;

    fn is_rejected(uri: &str) -> bool {
        let request = http::Request::get(uri).header("host", "h").body(()).unwrap();
        reject_event_subscription(&Request::parse(request.into_parts().0, &[]).unwrap()).is_err()
    }

    #[test]
    fn only_subscriptions_are_rejected() {
        assert!(!is_rejected("/photos/a?events=1"));
        assert!(is_rejected("/photos?events=s3:ObjectCreated:*"));
        assert!(is_rejected("/?events=s3:ObjectCreated:*"));
    }
}
