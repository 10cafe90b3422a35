//! The arguments that name the source of a migration.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;

use quorate_admin::admin_api::StartMigrationRequest;
use quorate_node::config::{InitialResources, MinioVariables};
use quorate_supervisor::{expand, relevant_variables};

use crate::target::read_text;
use crate::value_parsers;

#[derive(Args, Debug)]
pub(crate) struct SourceArgs {
    /// URL of a running S3 server, the drives of a stopped MinIO server such as /mnt/d{1...4}, or
    /// the directory that 'quorate salvage export' wrote
    #[arg(value_name = "SOURCE")]
    sources: Vec<String>,
    /// Take only this bucket; repeat the flag for several [default: all buckets]
    #[arg(long = "bucket", value_name = "NAME")]
    buckets: Vec<String>,
    /// Access key ID at the source [default: MINIO_ROOT_USER]
    #[arg(long, value_name = "ID", requires = "secret_access_key", value_parser = value_parsers::text)]
    access_key_id: Option<String>,
    /// Secret access key at the source [default: MINIO_ROOT_PASSWORD]
    #[arg(long, value_name = "SECRET", env = "QUORATE_SOURCE_SECRET", hide_env_values = true, requires = "access_key_id", allow_hyphen_values = true, value_parser = value_parsers::text)]
    secret_access_key: Option<String>,
    /// Region to use in requests to the source [default: us-east-1]
    #[arg(long, value_parser = value_parsers::text)]
    region: Option<String>,
    /// Trust only the CA certificates in this PEM file for the source [default: the system's trust store]
    #[arg(long, value_name = "PEM")]
    ca_file: Option<PathBuf>,
}

pub(super) fn minio_variables() -> anyhow::Result<MinioVariables> {
    Ok(MinioVariables::new(relevant_variables(std::env::vars_os())?))
}

impl SourceArgs {
    /// Returns a request with the source and its secrets.
    pub(super) fn request(&self) -> anyhow::Result<StartMigrationRequest> {
        let (urls, patterns): (Vec<_>, Vec<_>) =
            self.sources.iter().partition(|it| it.contains("://"));
        ensure!(urls.len() <= 1, "name one URL; any server of the source is enough");
        let mut directories = Vec::new();
        for pattern in patterns {
            for directory in expand(pattern)? {
                let path = std::path::absolute(&directory)
                    .with_context(|| format!("cannot use '{directory}'"))?;
                directories.push(path.to_str().context("the path is not valid UTF-8")?.to_owned());
            }
        }
        // Quorate's own root credential must never be sent to the source.
        let variables = relevant_variables(std::env::vars_os())?
            .filter(|(name, _)| name.starts_with("MINIO_") && name != "MINIO_DEFAULT_BUCKETS");
        let root = InitialResources::read(variables)?
            .root
            .map(|it| (it.access_key_id, it.secret_access_key.reveal().to_owned()));
        let (access_key_id, secret_access_key) =
            self.access_key_id.clone().zip(self.secret_access_key.clone()).or(root).unzip();
        Ok(StartMigrationRequest {
            url: urls.first().map(|url| (*url).clone()),
            directories,
            buckets: self.buckets.clone(),
            access_key_id,
            secret_access_key,
            region: self.region.clone(),
            ca_pem: self.ca_file.as_deref().map(read_text).transpose()?,
            kms_key: minio_variables()?.kms_key()?,
            ..StartMigrationRequest::default()
        })
    }
}
