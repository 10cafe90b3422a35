//! The retention periods and legal holds of an origin's objects.

use http::{HeaderMap, HeaderValue, Method, header};

use quorate_macros::boxed;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{ObjectPage, RemoteError, S3Request, XmlElement};

use super::error::ImportError;
use super::remote::RemoteOrigin;

/// The maximum size of a lock's document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// An operation that reads a lock: the resource, the action, and the header that each element stands for.
type LockQuery = (&'static str, &'static str, &'static [(&'static str, &'static str)]);
const QUERIES: [LockQuery; 2] = [
    (
        "retention",
        "GetObjectRetention",
        &[
            ("Mode", "x-amz-object-lock-mode"),
            ("RetainUntilDate", "x-amz-object-lock-retain-until-date"),
        ],
    ),
    ("legal-hold", "GetObjectLegalHold", &[("Status", "x-amz-object-lock-legal-hold")]),
];

/// Returns whether an error says that a lock, or the whole feature, does not exist.
fn is_absent(error: &RemoteError) -> bool {
    matches!(error.status(), Some(400 | 404 | 405 | 501))
}

impl RemoteOrigin {
    /// Returns whether the origin says that its objects can have locks of their own, or `None` if it denies
    /// both that answer and the lock of the `first` object.
    pub(super) async fn has_object_lock(
        &self,
        first: &ObjectPage,
    ) -> Result<Option<bool>, ImportError> {
        let request = S3Request::bucket(Method::GET).query("object-lock", "");
        match self.0.document(request, "ObjectLockConfiguration").await {
            _ if self.0.is_archive() => Ok(Some(false)),
            Ok((_, it)) => Ok(Some(it.text_of("ObjectLockEnabled") == Some("Enabled"))),
            Err(error) if error.status() == Some(403) => {
                let Some(object) = first.objects.first() else {
                    return Ok(first.next.is_none().then_some(false));
                };
                let mut lock = HeaderMap::new();
                match self.complete_lock(&object.key, &mut lock).await {
                    Err(ImportError::Invalid(_)) => Ok(None),
                    read => read.map(|()| Some(!lock.is_empty())),
                }
            }
            // A store without the operation may answer with a listing.
            Err(RemoteError::Malformed(_)) => Ok(Some(false)),
            Err(error) if is_absent(&error) => Ok(Some(false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the lock that the origin has omitted from the `headers` of an object, or fails if the origin
    /// withholds it. S3 omits the headers that a caller may not read.
    #[boxed]
    pub(super) async fn complete_lock(
        &self,
        key: &str,
        headers: &mut HeaderMap,
    ) -> Result<(), ImportError> {
        for (resource, action, fields) in QUERIES {
            if fields.iter().any(|it| headers.contains_key(it.1)) {
                continue;
            }
            let request = S3Request::new(Method::GET, key).query(resource, "");
            let document = match self.0.send(request).await {
                // A store without the operation may answer with the object.
                Ok(response) if response.headers().contains_key(header::ETAG) => continue,
                Ok(response) => read_body(response.into_body(), DOCUMENT_BYTES_MAX).await,
                Err(error) if error.status() == Some(403) => {
                    let reason = format!("the target's access key needs s3:{action}");
                    return Err(ImportError::Invalid(reason));
                }
                Err(error) if is_absent(&error) => continue,
                Err(error) => return Err(error.into()),
            };
            let document = document.map_err(RemoteError::from)?;
            let Ok(document) = XmlElement::parse(&document) else { continue };
            for (element, name) in fields {
                let value = document.text_of(element).filter(|it| !it.is_empty());
                if let Some(value) = value.and_then(|it| HeaderValue::from_str(it).ok()) {
                    headers.insert(*name, value);
                }
            }
        }
        Ok(())
    }
}
