//! The part of `quorate target test` that checks whether an S3 target accepts uploads.
//!
//! The probe uploads one part of a multipart upload and then aborts the upload. It therefore creates
//! no object, version, lock or event at the target.

use std::time::Duration;

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Method, header};

use quorate_base::env::{deadline_in, timeout_at};
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteError, S3Client, S3Request};
use quorate_registry::Target;
use quorate_registry::settings::Purpose;

use super::exact::{ExactError, ExactPeer};
use super::replicator::Replicator;
use crate::target_clients::s3_client;

/// The time limit of the probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The key of the upload, after the prefix of a rule.
const PROBE_KEY: &str = "quorate-target-test";

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("the bucket can be listed, but rejects uploads: {0}")]
    Rejected(String),
    #[error("uploads work, but the test upload '{0}' remains; allow s3:AbortMultipartUpload: {1}")]
    NotAborted(String, RemoteError),
}

fn rejected(cause: impl ToString) -> ProbeError {
    ProbeError::Rejected(cause.to_string())
}

async fn upload_and_abort(client: &S3Client, key: &str) -> Result<(), ProbeError> {
    let headers =
        HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))]);
    let id = client
        .create_upload(key, headers)
        .await
        .map_err(|it| rejected(format!("CreateMultipartUpload: {it}")))?;
    let part = S3Request::new(Method::PUT, key).query("partNumber", "1").query("uploadId", &id);
    let uploaded = client.execute(part.bytes(PROBE_KEY)).await;
    let aborted = client.abort_upload(key, &id).await;
    uploaded.map_err(|error| rejected(format!("UploadPart: {error}")))?;
    aborted.map_err(|error| ProbeError::NotAborted(key.to_owned(), error))
}

impl Replicator {
    /// Checks that an S3 target accepts uploads, unless it is read-only or only an import uses it.
    ///
    /// # Errors
    /// Returns the cause of the failure, which only operators may see.
    #[boxed]
    pub async fn test_uploads(&self, target: &Target) -> Result<(), String> {
        let (name, clock) = (&target.name, &*self.catalog.coordinator().context().clock);
        let (mut source, mut is_origin) = (None, false);
        for bucket in self.catalog.registry().buckets_using_target(name) {
            let subscriptions = &bucket.settings.subscriptions;
            let replication = subscriptions.find(Purpose::Replication, name);
            let rule =
                replication.and_then(|it| it.replication_rules().iter().find(|it| it.enabled));
            source = source.or(rule.map(|rule| Source {
                prefix: rule.prefix.clone(),
                is_versioned: bucket.is_versioned(),
            }));
            is_origin |= subscriptions.find(Purpose::Import, name).is_some();
        }
        if target.connection.read_only && source.is_some() {
            return Err("the target is read-only, but a bucket replicates to it".to_owned());
        }
        if target.s3.is_none() || target.connection.read_only || (is_origin && source.is_none()) {
            return Ok(());
        }
        let probe = self.probe_uploads(target, source.as_ref()).boxed();
        match timeout_at(clock, deadline_in(clock, PROBE_TIMEOUT), probe).await {
            Some(Err(error @ ProbeError::Rejected(_))) if source.is_none() => Err(format!(
                "{error}; if it is only for imports, run 'quorate target set {name} --read-only'"
            )),
            Some(result) => result.map_err(|error| error.to_string()),
            None => Err(format!("the test upload did not finish within {PROBE_TIMEOUT:?}")),
        }
    }

    async fn probe_uploads(
        &self,
        target: &Target,
        source: Option<&Source>,
    ) -> Result<(), ProbeError> {
        let client =
            s3_client(target, &self.connector, &self.catalog.coordinator().context().clock);
        let client = client.map_err(rejected)?;
        let peer = ExactPeer::over_s3(client.clone());
        match peer.probe(&self.catalog).boxed().await {
            // Exact replicas need only s3:ReplicateObject, which the peer has just checked.
            Ok(info) if source.is_none_or(|it| it.is_versioned == info.is_versioned) => {
                return Ok(());
            }
            Ok(_) | Err(ExactError::Unsupported) => {}
            Err(error) => return Err(rejected(error)),
        }
        let key = format!("{}{PROBE_KEY}", source.map_or("", |it| it.prefix.as_str()));
        upload_and_abort(&client, &key).boxed().await
    }
}

/// A bucket that replicates to the target.
struct Source {
    /// The prefix of one of its rules, to which the target's credentials may be limited.
    prefix: String,
    is_versioned: bool,
}
