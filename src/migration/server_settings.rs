//! The settings and identities of a running server, from the S3 API and from MinIO's admin API.

use std::io::Cursor;

use http::Method;

use quorate_macros::boxed;
use quorate_minio::iam_export::Export;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{RemoteError, S3Client, S3Request};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::Source;

use super::bucket_plan::Dialect;
use super::inventory::Inventory;

/// The resources of a bucket that are read. The block follows the policy, which would lift it.
const RESOURCES: [&str; 13] = [
    "versioning",
    "object-lock",
    "policy",
    "publicAccessBlock",
    "lifecycle",
    "encryption",
    "tagging",
    "cors",
    "website",
    "notification",
    "replication",
    "logging",
    "acl",
];
/// The maximum size of a response, in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// Returns a document, or `None` if the server has none or does not support it.
#[boxed]
async fn read(client: &S3Client, request: S3Request) -> Result<Option<Vec<u8>>, RemoteError> {
    match client.send(request).await {
        Ok(response) => Ok(Some(read_body(response.into_body(), DOCUMENT_BYTES_MAX).await?.into())),
        Err(error) if matches!(error.status(), Some(404 | 405 | 501)) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Inventory {
    /// Reads the buckets and identities of a server.
    #[boxed]
    pub(super) async fn read_server(
        &mut self,
        source: &Source,
        root: &str,
    ) -> Result<(), ImportError> {
        let names = source.bucket_names().await?;
        let Some(admin) = source.client("minio") else { return Ok(()) };
        let admin_request =
            |operation: &str| S3Request::new(Method::GET, &format!("admin/v3/{operation}"));
        let probe = admin.send_unchecked(admin_request("export-iam")).await?;
        let export = probe.status().is_success().then(|| probe.into_body());
        let dialect = self.read_identities(source, export, root).await?;
        for name in names {
            let (Some(mut plan), Some(client)) = (self.plan_of(&name), source.client(&name)) else {
                continue;
            };
            let quota = (dialect == Dialect::Minio).then(|| {
                ("quota", &admin, admin_request("get-bucket-quota").query("bucket", &name))
            });
            let requests =
                RESOURCES.map(|it| (it, &client, S3Request::bucket(Method::GET).query(it, "")));
            for (resource, client, request) in requests.into_iter().chain(quota) {
                match read(client, request).await {
                    Ok(document) => document.iter().for_each(|it| plan.add(resource, it, dialect)),
                    // Without these two, the copy would lack versions or locks.
                    Err(error)
                        if error.status() == Some(403) && !RESOURCES[..2].contains(&resource) =>
                    {
                        plan.drop_setting(
                            &format!("{resource} configuration"),
                            "the access key may not read it",
                        );
                    }
                    Err(error) if error.status() == Some(400) && resource != "versioning" => {
                        plan.drop_setting(&format!("{resource} configuration"), &error.to_string());
                    }
                    Err(error) => {
                        return Err(ImportError::Invalid(format!(
                            "cannot read the {resource} configuration of the bucket '{name}': {error}"
                        )));
                    }
                }
            }
            self.buckets.push(plan);
        }
        Ok(())
    }

    /// Adds the identities from the body of an IAM export, and finds out whether the server is MinIO.
    async fn read_identities(
        &mut self,
        source: &Source,
        export: Option<quorate_network::client::outbound::OutboundBody>,
        root: &str,
    ) -> Result<Dialect, ImportError> {
        let zip = match export {
            Some(body) => {
                Some(read_body(body, DOCUMENT_BYTES_MAX).await.map_err(RemoteError::from)?)
            }
            None => None,
        };
        let zip = zip.filter(|it| it.starts_with(b"PK"));
        if zip.is_none() && !source.is_minio().await {
            self.notes.push(
                "The server is not MinIO, so its users, access keys and quotas stay behind."
                    .to_owned(),
            );
            return Ok(Dialect::Aws);
        }
        match zip.map(|zip| Export::from_zip(Cursor::new(zip))) {
            Some(Ok(export)) => self.add_identities(export, root),
            Some(Err(error)) => self.not_kept.push(format!("all identities: {error:#}")),
            None => self.not_kept.push("all identities: MinIO does not export them to this access key; use its root credential".to_owned()),
        }
        self.notes.push(
            "MinIO does not list a key such as 'report/page' while 'report' exists. Only a migration \
             from its drives finds such keys."
                .to_owned(),
        );
        self.notes.push(
            "MinIO's own configuration, such as its targets and identity providers, stays behind."
                .to_owned(),
        );
        Ok(Dialect::Minio)
    }
}
