//! Addresses from which an object can be read without a session, for some time: presigned URLs.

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

/// How long a browser has to begin a download.
const DOWNLOAD_LIFE: Duration = Duration::from_secs(60);
/// The longest life that S3 allows.
const SECONDS_MAX: u64 = 7 * 86_400;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LinkRequest {
    bucket: String,
    key: String,
    version: Option<String>,
    /// For others; without it the link is for a download by the page itself.
    share: Option<Share>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Share {
    /// Where those others reach S3: `https://host:port`.
    endpoint: String,
    seconds: u64,
}

#[derive(Serialize)]
pub(super) struct Link {
    url: String,
}

impl Share {
    /// The host that the link is signed for.
    fn host(&self) -> Result<String, Refusal> {
        if !(1..=SECONDS_MAX).contains(&self.seconds) {
            return Err(Refusal::Invalid(format!("a link lives 1 to {SECONDS_MAX} seconds")));
        }
        let uri = self.endpoint.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.path() == "/"
                && uri.query().is_none()
        });
        uri.and_then(|uri| uri.authority().map(ToString::to_string)).ok_or_else(|| {
            Refusal::Invalid(format!("'{}' is no endpoint: write https://HOST:PORT", self.endpoint))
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
            // With its slashes encoded, or the browser would resolve `..` in a key.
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
    let signed = signed.ok_or_else(|| Refusal::Invalid(format!("'{object}' fits no address")))?;
    Ok(Json(Link { url: format!("{start}{signed}") }))
}
