//! The HTTP and S3 clients of targets, with their proxies and their sources of credentials.
//!
//! # Invariants
//! 1. A target that has a proxy is never contacted directly.
//! 2. No error contains the contents of a credentials file or a token file.
//! 3. An archive that version 0.4.0 still wrote has no client, so its changes stay pending for a
//!    rollback.

mod credentials_file;
mod refresh;
mod web_identity;

use std::sync::Arc;

use parking_lot::Mutex;

use quorate_base::env::Clock;
use quorate_base::types::SortedMap;
use quorate_network::client::outbound::{Connector, InvalidCa, Outbound};
use quorate_network::client::s3::{ArchiveArea, S3Client, SignerSource};
use quorate_network::client::{Credentials, Endpoint, Signer};
use quorate_registry::backup::TargetRole;
use quorate_registry::{Registry, Target};

use refresh::RefreshedCredentials;

/// The reason that a target has no client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("the target '{0}' is not an S3 target; add one with --bucket")]
    NotS3(String),
    #[error("this node's HTTP client does not support proxies")]
    ProxyUnsupported,
    #[error(
        "the archive of version 0.4.0 receives no more changes; the backup continues in the new \
         archive when the upgrade is finalized"
    )]
    RetiredArchive,
    #[error(transparent)]
    Ca(#[from] InvalidCa),
}

/// Returns the HTTP client that uses the certificates and the proxy of `target`.
pub(crate) fn http_client(
    target: &Target,
    connector: &dyn Connector,
) -> Result<Arc<dyn Outbound>, ClientError> {
    let ca_pem = target.ca_pem.as_deref();
    let Some(proxy) = target.connection.http_proxy() else {
        return Ok(connector.outbound(ca_pem)?);
    };
    Ok(connector.outbound_through(proxy, ca_pem).ok_or(ClientError::ProxyUnsupported)??)
}

/// Creates a client for the bucket of `target`. Its clones share their temporary credentials.
pub(crate) fn s3_client(
    target: &Target,
    connector: &Arc<dyn Connector>,
    clock: &Arc<dyn Clock>,
) -> Result<S3Client, ClientError> {
    if target.connection.role == Some(TargetRole::Archive) {
        return Err(ClientError::RetiredArchive);
    }
    let endpoint = target.url.expose().parse().ok().as_ref().and_then(Endpoint::of);
    let (Some(remote), Some(endpoint)) = (&target.s3, endpoint) else {
        return Err(ClientError::NotS3(target.name.clone()));
    };
    let outbound = http_client(target, &**connector)?;
    let signers: Arc<dyn SignerSource> =
        match RefreshedCredentials::of(target, connector, &outbound, clock) {
            Some(refreshed) => Arc::new(refreshed),
            None => {
                let signer = Signer::new(Credentials {
                    access_key_id: remote.access_key_id.clone(),
                    secret_access_key: remote.secret_access_key.0.clone(),
                    region: remote.region.clone(),
                });
                let token = target.connection.session_token.as_ref().map(|it| it.0.clone());
                let fixed = Arc::new(signer.with_session_token(token));
                Arc::new(fixed)
            }
        };
    let client =
        S3Client::signed_by(outbound, Arc::clone(clock), endpoint, &remote.bucket, signers);
    Ok(match target.connection.role {
        Some(TargetRole::PastArchive(time)) => client.archived(ArchiveArea::Objects, Some(time)),
        _ => client,
    })
}

/// A cache with one S3 client for each target.
pub(crate) struct S3Clients {
    connector: Arc<dyn Connector>,
    known: Mutex<SortedMap<String, (Target, S3Client)>>,
}

impl S3Clients {
    pub(crate) fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, known: Mutex::default() }
    }

    /// Returns the client for the current settings of `target`.
    pub(crate) fn of(
        &self,
        target: &Target,
        registry: &Registry,
        clock: &Arc<dyn Clock>,
    ) -> Result<S3Client, ClientError> {
        let mut known = self.known.lock();
        if let Some((_, client)) = known.get(&target.name).filter(|it| it.0 == *target) {
            return Ok(client.clone());
        }
        let client = s3_client(target, &self.connector, clock)?;
        known.retain(|name, _| registry.target(name).is_some());
        known.insert(target.name.clone(), (target.clone(), client.clone()));
        Ok(client)
    }
}
