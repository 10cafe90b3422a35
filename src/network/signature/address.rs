//! The host and the path of a request, from which the frontends take the bucket and the key.
//!
//! A server needs the key to choose a node for the request. It attaches the address to the request, so
//! that the node's frontend does not parse it again.

use http::request::Parts;
use http::{HeaderMap, Request, Uri, header};

use super::error::{AuthCode, AuthError};
use super::percent;

/// The decoded host and path of a request.
#[derive(Clone, Debug)]
pub struct Address {
    /// The target that was parsed. The address no longer applies once a proxy has replaced it.
    uri: Uri,
    /// The host as the client sent it, including any port.
    pub host: String,
    /// The percent-decoded path.
    pub path: String,
    /// The bucket in the host name.
    pub host_bucket: Option<String>,
}

impl Address {
    pub(super) fn parse(
        uri: &Uri,
        headers: &HeaderMap,
        bucket_of_host: impl FnOnce(&str) -> Option<String>,
    ) -> Result<Self, AuthError> {
        let host = match headers.get(header::HOST) {
            Some(host) => host.to_str().map_err(|_| AuthCode::InvalidUri)?.to_owned(),
            None => uri.authority().map(ToString::to_string).unwrap_or_default(),
        };
        let path = percent::decode(uri.path())?;
        Ok(Self { uri: uri.clone(), host_bucket: bucket_of_host(&host), host, path })
    }

    /// Parses the address of `request`, and attaches it for
    /// [`RequestParts::resume`](super::RequestParts::resume). Returns `None` if it is malformed.
    pub fn attach<B>(
        request: &mut Request<B>,
        bucket_of_host: impl FnOnce(&str) -> Option<String>,
    ) -> Option<&Self> {
        let address = Self::parse(request.uri(), request.headers(), bucket_of_host).ok()?;
        request.extensions_mut().insert(address);
        request.extensions().get()
    }

    /// Removes the attached address, and returns it if it still applies.
    pub(super) fn detach(parts: &mut Parts) -> Option<Self> {
        parts.extensions.remove::<Self>().filter(|address| address.uri == parts.uri)
    }
}

#[cfg(test)]
mod tests {
    use super::Address;
    use crate::signature::RequestParts;

    #[test]
    fn an_attached_address_is_reused_until_the_target_changes() {
        for (target, path, bucket) in [("/a%20b", "/a b", "attached"), ("/c", "/c", "parsed")] {
            let mut request = http::Request::get("/a%20b").header("host", "h").body(()).unwrap();
            Address::attach(&mut request, |_| Some("attached".to_owned())).unwrap();
            *request.uri_mut() = target.parse().unwrap();

            let parts = RequestParts::resume(request.into_parts().0, |_| Some("parsed".to_owned()));

            let parts = parts.unwrap();
            assert_eq!((parts.path.as_str(), parts.host_bucket.as_deref()), (path, Some(bucket)));
        }
    }
}
