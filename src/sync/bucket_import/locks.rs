//! The retention periods and legal holds of an origin's objects.

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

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
    /// that answer, and the `first` object does not settle it.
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
                match self.complete_lock((&object.key, &object.etag), &mut lock).await {
                    Ok(_) if !lock.is_empty() => Ok(Some(true)),
                    Ok(is_lockable) => Ok((!is_lockable).then_some(false)),
                    Err(ImportError::Invalid(_)) => Ok(None),
                    Err(error) => Err(error),
                }
            }
            // A store without the operation may answer with a listing.
            Err(RemoteError::Malformed(_)) => Ok(Some(false)),
            Err(error) if is_absent(&error) => Ok(Some(false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the lock that the origin has omitted from the `headers` of an object, or fails if the origin
    /// withholds it. S3 omits the headers that a caller may not read. Returns whether an answer suggests
    /// that the bucket has object lock.
    #[boxed]
    pub(super) async fn complete_lock(
        &self,
        (key, etag): (&str, &str),
        headers: &mut HeaderMap,
    ) -> Result<bool, ImportError> {
        let mut is_lockable = false;
        for (resource, action, fields) in QUERIES {
            if fields.iter().any(|it| headers.contains_key(it.1)) {
                continue;
            }
            match self
                .lock_document(S3Request::new(Method::GET, key).query(resource, ""), etag)
                .await
            {
                Ok(None) => {}
                Ok(Some(document)) => {
                    is_lockable = true;
                    headers.extend(fields.iter().filter_map(|(element, name)| {
                        let value = document.text_of(element).filter(|it| !it.is_empty())?;
                        Some((HeaderName::from_static(name), HeaderValue::from_str(value).ok()?))
                    }));
                }
                Err(error) if error.status() == Some(403) => {
                    let reason = format!("the target's access key needs s3:{action}");
                    return Err(ImportError::Invalid(reason));
                }
                Err(error) if is_absent(&error) => {
                    // The codes for an object without a lock differ between stores.
                    let lacks_feature = matches!(error.status(), Some(405 | 501))
                        || error.code() == "InvalidRequest";
                    is_lockable |= !lacks_feature;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(is_lockable)
    }

    /// Returns `None` if the store lacks the operation, and answers with the object or with nothing.
    async fn lock_document(
        &self,
        request: S3Request,
        etag: &str,
    ) -> Result<Option<XmlElement>, RemoteError> {
        let (parts, body) = self.0.send(request).await?.into_parts();
        let sent = parts.headers.get(header::ETAG).and_then(|it| it.to_str().ok());
        if sent.is_some_and(|it| it.trim_matches('"') == etag) {
            return Ok(None);
        }
        let text = read_body(body, DOCUMENT_BYTES_MAX).await?;
        match (!text.is_empty()).then(|| XmlElement::parse(&text)).transpose()? {
            Some(document) if document.name == "Error" => {
                Err(RemoteError::Malformed("the lock's document is an error".to_owned()))
            }
            document => Ok(document),
        }
    }
}
