//! Credential and TLS flags for commands that call an S3 or key-value endpoint.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use quorate_base::env::Clock;
use quorate_network::client::s3::S3Client;
use quorate_network::client::{Authorization, Credentials, Signer, Trust};

use super::endpoints::parse_endpoint;
use super::{Environment, value_parsers};

/// Options shared by all commands that sign requests.
#[derive(Args, Debug)]
pub(super) struct SigningArgs {
    /// Access key ID to sign requests with
    #[arg(long, env = "AWS_ACCESS_KEY_ID", value_parser = value_parsers::text, value_name = "ID")]
    access_key_id: String,
    /// Secret access key to sign requests with
    #[arg(
        long,
        env = "AWS_SECRET_ACCESS_KEY",
        hide_env_values = true,
        value_parser = value_parsers::text,
        allow_hyphen_values = true,
        value_name = "SECRET"
    )]
    secret_access_key: String,
    /// Session token to send with temporary credentials
    #[arg(
        long,
        env = "AWS_SESSION_TOKEN",
        hide_env_values = true,
        value_parser = value_parsers::text,
        allow_hyphen_values = true,
        value_name = "TOKEN"
    )]
    session_token: Option<String>,
    /// Region to use in request signatures
    #[arg(long, env = "AWS_DEFAULT_REGION", value_parser = value_parsers::text, default_value = "us-east-1")]
    pub(super) region: String,
    /// Trust only the CA certificates in this PEM file [default: the system's trust store]
    #[arg(long, value_name = "PEM", conflicts_with = "insecure")]
    ca_file: Option<PathBuf>,
    /// Accept any TLS certificate without verifying it
    #[arg(long)]
    insecure: bool,
    #[arg(skip)]
    pub(super) environment: Environment,
}

impl SigningArgs {
    /// Returns the options for a permanent access key.
    pub(super) const fn new(
        access_key_id: String,
        secret_access_key: String,
        region: String,
        ca_file: Option<PathBuf>,
        environment: Environment,
    ) -> Self {
        Self {
            access_key_id,
            secret_access_key,
            session_token: None,
            region,
            ca_file,
            insecure: false,
            environment,
        }
    }

    /// Returns an authorization that signs requests with these credentials.
    pub(super) fn authorization(&self) -> Authorization {
        Authorization::Signature(self.signer())
    }

    /// Returns a signer with these credentials.
    pub(super) fn signer(&self) -> Signer {
        let signer = Signer::new(Credentials {
            access_key_id: self.access_key_id.clone(),
            secret_access_key: self.secret_access_key.clone(),
            region: self.region.clone(),
        });
        let session_token = self.session_token.clone().filter(|token| !token.is_empty());
        signer.with_session_token(session_token)
    }

    /// Returns a client for one bucket of the S3 API at `url`.
    pub(super) fn s3_client(
        &self,
        url: &str,
        bucket: &str,
        clock: &Arc<dyn Clock>,
    ) -> anyhow::Result<S3Client> {
        let endpoint = parse_endpoint(url)?;
        let trust = if endpoint.is_encrypted() { self.trust() } else { Trust::Nobody };
        let outbound = self.environment.outbound(&trust)?;
        let signer = Arc::new(Arc::new(self.signer()));
        Ok(S3Client::signed_by(outbound, Arc::clone(clock), endpoint, bucket, signer))
    }

    /// Returns the TLS trust policy that the flags select.
    pub(super) fn trust(&self) -> Trust {
        match (&self.ca_file, self.insecure) {
            (Some(file), _) => Trust::File(file.clone()),
            (None, true) => Trust::Anyone,
            (None, false) => Trust::System,
        }
    }
}
