//! Presigned URLs, which give time-limited read access to an object without a session.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use http::Uri;
use serde::{Deserialize, Serialize};

use crate::auth::percent;

use super::front::Shared;
use super::refusal::Refusal;
use super::relay::{DOWNLOADS, HOST};
use super::sessions::Holder;

/// Validity of a download URL. The browser must start the download within this time.
const DOWNLOAD_LIFE: Duration = Duration::from_secs(60);
/// Maximum validity of a presigned URL that S3 allows, in seconds.
const SECONDS_MAX: u64 = 7 * 86_400;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LinkRequest {
    bucket: String,
    key: String,
    version: Option<String>,
    /// Parameters of a share link. If absent, the URL is for a download from the console.
    share: Option<Share>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Share {
    /// The S3 endpoint that recipients use, as `https://host:port`.
    endpoint: String,
    seconds: u64,
}

#[derive(Serialize)]
pub(super) struct Link {
    url: String,
}

impl Share {
    /// Validates the parameters and returns the host to sign the URL for.
    fn host(&self) -> Result<String, Refusal> {
        if !(1..=SECONDS_MAX).contains(&self.seconds) {
            return Err(Refusal::Invalid(format!(
                "the link expiry must be between 1 and {SECONDS_MAX} seconds"
            )));
        }
        let uri = self.endpoint.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.path() == "/"
                && uri.query().is_none()
        });
        uri.and_then(|uri| uri.authority().map(ToString::to_string)).ok_or_else(|| {
            Refusal::Invalid(format!(
                "'{}' is not a valid endpoint: use the form https://HOST:PORT",
                self.endpoint
            ))
        })
    }
}

pub(super) async fn make(
    State(shared): State<Arc<Shared>>,
    holder: Holder,
    request: Result<Json<LinkRequest>, JsonRejection>,
) -> Result<Json<Link>, Refusal> {
    let Json(request) = request.map_err(|fault| Refusal::Invalid(fault.body_text()))?;
    let credential = shared.credential_for(&holder, &request.bucket)?;
    let object = format!("{}/{}", request.bucket, request.key);
    let mut target = "/".to_owned();
    let (start, host, life) = match &request.share {
        Some(share) => {
            match object.split('/').any(|segment| matches!(segment, "." | "..")) {
                true => percent::encode_component(&mut target, &object),
                false => target.push_str(&percent::encode_path(&object)),
            }
            let endpoint = share.endpoint.trim_end_matches('/');
            (endpoint, share.host()?, Duration::from_secs(share.seconds))
        }
        None => {
            // Encode slashes too, because the browser would otherwise resolve `..` segments in the
            // key.
            percent::encode_component(&mut target, &object);
            (DOWNLOADS, HOST.to_owned(), DOWNLOAD_LIFE)
        }
    };
    if let Some(version) = &request.version {
        target.push_str("?versionId=");
        percent::encode_component(&mut target, version);
    }
    let signed =
        shared.signer(&credential).presign(&host, &target, shared.config.clock.wall(), life);
    let signed =
        signed.ok_or_else(|| Refusal::Invalid(format!("cannot create a URL for '{object}'")))?;
    Ok(Json(Link { url: format!("{start}{signed}") }))
}
