//! Presigned URLs, which give time-limited read access to an object without a session.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use http::Uri;
use serde::{Deserialize, Serialize};

use quorate_access::audit::{self, Api};
use quorate_network::signature::percent;
use quorate_registry::settings::Right;

use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::proxy::{DOWNLOAD_PREFIX, HOST};
use super::sessions::Principal;

/// Validity of a download URL. The browser must start the download within this time.
const DOWNLOAD_EXPIRY: Duration = Duration::from_secs(60);
/// Validity of the URL of a video or audio preview, whose player requests ranges while it plays.
const PLAYBACK_EXPIRY: Duration = Duration::from_secs(3_600);
/// Maximum validity of a presigned URL that S3 allows, in seconds.
const EXPIRY_SECONDS_MAX: u64 = 7 * 86_400;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LinkRequest {
    bucket: String,
    key: String,
    version: Option<String>,
    /// Parameters of a share link. If absent, the URL is for a download from the console.
    share: Option<Share>,
    /// Whether the console's media player uses the URL.
    #[serde(default)]
    is_for_playback: bool,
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
    fn host(&self) -> Result<String, ConsoleError> {
        if !(1..=EXPIRY_SECONDS_MAX).contains(&self.seconds) {
            return Err(ConsoleError::Invalid(format!(
                "the link expiry must be between 1 and {EXPIRY_SECONDS_MAX} seconds"
            )));
        }
        let uri = self.endpoint.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.path() == "/"
                && uri.query().is_none()
        });
        uri.and_then(|uri| uri.authority().map(ToString::to_string)).ok_or_else(|| {
            ConsoleError::Invalid(format!(
                "'{}' is not a valid endpoint: use the form https://HOST:PORT",
                self.endpoint
            ))
        })
    }
}

pub(super) async fn create_link(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
    request: Result<Json<LinkRequest>, JsonRejection>,
) -> Result<Json<Link>, ConsoleError> {
    let Json(request) = request.map_err(|error| ConsoleError::Invalid(error.body_text()))?;
    audit::operation(
        Api::Console,
        if request.share.is_some() { "ShareObject" } else { "CreateDownloadLink" },
    );
    audit::object(&request.bucket, &request.key);
    let bucket = state.config.catalog.registry().bucket(&request.bucket);
    let credential = match (&principal, bucket) {
        // Only a link that the administrator's own key signs ends with that administrator's access.
        (Principal::Administrator(key), Some(bucket)) if request.share.is_some() => {
            if !bucket.allows(&key.account, Right::Read) {
                return Err(ConsoleError::Invalid(format!(
                    "cannot share an object of bucket '{}', because your own key would sign the \
                     link; grant your account read access, or sign in as the bucket's owner",
                    bucket.name
                )));
            }
            Arc::clone(key)
        }
        _ => state.credential_for(&principal, &request.bucket)?,
    };
    let object = format!("{}/{}", request.bucket, request.key);
    let mut target = "/".to_owned();
    let (start, host, expiry) = match &request.share {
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
            let expiry = if request.is_for_playback { PLAYBACK_EXPIRY } else { DOWNLOAD_EXPIRY };
            (DOWNLOAD_PREFIX, HOST.to_owned(), expiry)
        }
    };
    if let Some(version) = &request.version {
        target.push_str("?versionId=");
        percent::encode_component(&mut target, version);
    }
    let signed =
        state.signer(&credential).presign(&host, &target, state.config.clock.wall(), expiry);
    let signed = signed
        .ok_or_else(|| ConsoleError::Invalid(format!("cannot create a URL for '{object}'")))?;
    Ok(Json(Link { url: format!("{start}{signed}") }))
}
