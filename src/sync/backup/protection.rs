//! The probe of what the cluster's key could do to the history of its archive (I22). No probe changes a
//! setting: each request either is denied, or fails because it is malformed.

use http::Method;

use quorate_base::env::UnixMillis;
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteError, S3Client, S3Request, Written, content_md5};
use quorate_network::signature::dates;

const PROBE: &str = "archive/probe";

/// The protection of an archive against the holder of the cluster's key.
pub(super) enum Protection {
    /// The key can only hide files.
    Denied,
    /// New files are locked for this many days, and the locks must be extended.
    Locked(u32),
    /// The key can erase the archive, for this reason.
    Erasable(&'static str),
}

async fn is_allowed(client: &S3Client, request: S3Request) -> Result<bool, RemoteError> {
    match client.execute(request).await {
        Err(error) if matches!(error.status(), Some(401 | 403 | 405 | 501)) => Ok(false),
        Err(error) if error.status().is_none_or(|it| it >= 500) => Err(error),
        _ => Ok(true),
    }
}

/// Returns the length of the bucket's default retention in days, unless a key could bypass it.
async fn lock_days(client: &S3Client) -> Option<u32> {
    let request = S3Request::bucket(Method::GET).query("object-lock", "");
    let (_, root) = client.document(request, "ObjectLockConfiguration").await.ok()?;
    let rule = root.all("Rule").next()?.all("DefaultRetention").next()?;
    let number = |name| rule.text_of(name)?.parse::<u32>().ok();
    let days = number("Days").or(number("Years").map(|it| it.saturating_mul(365)));
    // A shorter lock could end between two daily cleanings.
    days.filter(|days| rule.text_of("Mode") == Some("COMPLIANCE") && *days >= 3)
}

/// Creates the bucket unless it exists, and finds out how it is protected.
#[boxed]
pub(super) async fn probe(client: &S3Client) -> Result<Protection, RemoteError> {
    let put = || client.execute(S3Request::new(Method::PUT, PROBE).bytes("probe"));
    let stored = match put().await {
        Err(error) if error.code() == "NoSuchBucket" => {
            let create =
                S3Request::bucket(Method::PUT).header("x-amz-bucket-object-lock-enabled", "true");
            client.execute(create).await?;
            put().await
        }
        stored => stored,
    };
    let version = Written::of(&stored?).version_id.filter(|it| it != "null");
    drop(client.delete_object(PROBE, None).await);
    // Garage names versions although it keeps none.
    let is_kept = |id: &str| client.send(S3Request::new(Method::GET, PROBE).query("versionId", id));
    let Some(version) = version else {
        return Ok(Protection::Erasable("the bucket has no versioning"));
    };
    if is_kept(&version).await.is_err_and(|it| it.status().is_some_and(|it| it != 403)) {
        return Ok(Protection::Erasable("the bucket has no versioning"));
    }
    // A missing object has no lock, so only a lack of permission can deny this request.
    let deletion = S3Request::new(Method::DELETE, "archive/missing").query("versionId", &version);
    let setting = |name| {
        let request = S3Request::bucket(Method::PUT).query(name, "").bytes("probe");
        request.header("content-md5", content_md5(&[0; 16]))
    };
    let cause = if is_allowed(client, deletion).await? {
        "it may delete versions"
    } else if is_allowed(client, setting("lifecycle")).await?
        || is_allowed(client, setting("policy")).await?
    {
        "it may change the bucket's lifecycle rules or policy"
    } else {
        return Ok(Protection::Denied);
    };
    Ok(lock_days(client).await.map_or(Protection::Erasable(cause), Protection::Locked))
}

/// Locks a file until the given time.
#[boxed]
pub(super) async fn extend_lock(
    client: &S3Client,
    path: String,
    until: UnixMillis,
) -> Result<(), RemoteError> {
    let date = dates::iso_seconds(until);
    let document = format!(
        "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>COMPLIANCE</Mode>\
         <RetainUntilDate>{date}</RetainUntilDate></Retention>"
    );
    client
        .execute(S3Request::new(Method::PUT, &path).query("retention", "").bytes(document))
        .await
        .map(drop)
}
