//! The operations on one cluster that both commands need. Each of them can be repeated.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use http::Method;
use http_body_util::BodyExt as _;

use quorate_admin::admin_api::{
    AdminError, BucketInfo, CreateAccessKeyRequest, DeleteQuery, ErrorKind, SetAccessKeyRequest,
    TargetChange, TargetRequest, endpoints,
};
use quorate_base::env::{Clock, OsClock};
use quorate_macros::boxed;
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_registry::settings::KvMode;

use crate::client::AdminClient;
use crate::signing::SigningArgs;
use crate::target::read_text;

/// The time for one admin request. An export or import of a large registry takes the longest.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The lifetime of a borrowed key, which limits the harm of one that an interrupted command leaves.
const LOAN_MILLIS: u64 = 14 * 86_400_000;

#[derive(Clone)]
pub(super) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
}

/// The endpoints that a cluster offers to clients.
pub(super) struct Addresses {
    pub(super) s3_url: String,
    pub(super) kv_url: String,
    pub(super) region: String,
    pub(super) ca_file: Option<PathBuf>,
}

/// The permanent properties that a copy of a bucket must share with it.
#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct BucketShape {
    pub(super) kv: KvMode,
    pub(super) has_lock: bool,
}

pub(super) struct Cluster {
    pub(super) admin: AdminClient,
    pub(super) id: String,
    pub(super) addresses: Addresses,
    pub(super) clock: Arc<dyn Clock>,
}

/// Turns the admin API's error of the kind `expected` into `None`.
pub(super) fn unless<T>(
    expected: ErrorKind,
    result: anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if error.downcast_ref().is_some_and(|it: &AdminError| it.code == expected) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Returns the body of a response, or `None` if the error code is `absent`.
#[boxed]
pub(super) async fn read(
    client: &S3Client,
    request: S3Request,
    absent: &str,
) -> anyhow::Result<Option<String>> {
    let response = match client.send(request).await {
        Err(error) if error.code() == absent => return Ok(None),
        result => result?,
    };
    let body = response.into_body().collect().await.map_err(|error| anyhow!("{error}"))?;
    Ok(Some(String::from_utf8(body.to_bytes().into())?))
}

/// Replaces one configuration of a bucket.
pub(super) async fn configure(
    client: &S3Client,
    resource: &str,
    document: String,
) -> anyhow::Result<()> {
    let request = S3Request::bucket(Method::PUT).query(resource, "").bytes(document);
    let failure = || format!("cannot set the {resource} of bucket {}", client.bucket());
    client.execute(request).await.map(drop).with_context(failure)
}

/// Creates a `strong` bucket, unless the caller already owns it. With a shape, it is versioned.
#[boxed]
pub(super) async fn create_bucket(
    client: &S3Client,
    shape: Option<BucketShape>,
) -> anyhow::Result<()> {
    let mut request = S3Request::bucket(Method::PUT).header("x-quorate-level", "strong");
    if let Some(BucketShape { kv, has_lock }) = shape {
        request = request
            .header("x-quorate-kv", if kv == KvMode::Strong { "strong" } else { "siblings" })
            .header("x-amz-bucket-object-lock-enabled", has_lock.to_string());
    }
    match client.execute(request).await {
        Err(error) if error.code() != "BucketAlreadyOwnedByYou" => {
            Err(error).with_context(|| format!("cannot create bucket {}", client.bucket()))
        }
        _ if shape.is_none() => Ok(()),
        _ => {
            let enabled =
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            configure(client, "versioning", enabled.to_owned()).await
        }
    }
}

/// Returns a replication rule that selects all objects, versions and entries.
pub(super) fn replication_rule(id: &str, arn: &str) -> String {
    format!(
        "<Rule><ID>{id}</ID><Priority>1</Priority><Filter></Filter><Status>Enabled</Status>\
         <Destination><Bucket>{arn}</Bucket></Destination>\
         <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
         <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication></Rule>"
    )
}

/// Returns `document` without its rule `id`, and with `rule`. The result is `None` without any rule.
/// The server wrote the document, so a user's text in it is escaped and contains no tag.
fn replace_rule(document: &str, id: &str, rule: &str) -> Option<String> {
    let own = format!("<ID>{id}</ID>");
    let mut parts = document.split("<Rule>");
    let head = parts.next().unwrap_or_default();
    let role = head.find("<Role>").zip(head.find("</Role>")).and_then(|it| head.get(it.0..it.1));
    let others = parts.filter_map(|it| Some(it.split_once("</Rule>")?.0));
    let others = others.filter(|it| !it.contains(&own)).map(|it| format!("<Rule>{it}</Rule>"));
    let rules = others.collect::<String>() + rule;
    let role = role.unwrap_or("<Role>");
    (!rules.is_empty()).then(|| {
        format!("<ReplicationConfiguration>{role}</Role>{rules}</ReplicationConfiguration>")
    })
}

/// Replaces the replication rule `id` with `rule`, which may be empty, and keeps all other rules.
#[boxed]
pub(super) async fn set_rule(client: &S3Client, id: &str, rule: &str) -> anyhow::Result<()> {
    let request = |method| S3Request::bucket(method).query("replication", "");
    let stored =
        read(client, request(Method::GET), "ReplicationConfigurationNotFoundError").await?;
    match replace_rule(&stored.unwrap_or_default(), id, rule) {
        Some(document) => configure(client, "replication", document).await,
        None => Ok(client.execute(request(Method::DELETE)).await.map(drop)?),
    }
}

/// An S3 target in another cluster, for one bucket of this cluster.
pub(super) struct NewTarget<'a> {
    pub(super) name: &'a str,
    pub(super) source: &'a str,
    pub(super) cluster: &'a Cluster,
    pub(super) bucket: &'a str,
    pub(super) key: &'a AccessKey,
}

impl Cluster {
    #[boxed]
    pub(super) async fn connect(admin: AdminClient, addresses: Addresses) -> anyhow::Result<Self> {
        let admin = admin.with_timeout(REQUEST_TIMEOUT);
        let id = admin.get(endpoints::STATUS).await?.cluster_id;
        let id = id.context("the cluster is not initialized; run 'quorate cluster init'")?;
        Ok(Self { admin, id: id.to_string(), addresses, clock: Arc::new(OsClock::new()) })
    }

    pub(super) fn signing(&self, key: &AccessKey) -> SigningArgs {
        let Addresses { region, ca_file, .. } = &self.addresses;
        SigningArgs::new(key.id.clone(), key.secret.clone(), region.clone(), ca_file.clone())
    }

    pub(super) fn s3(&self, key: &AccessKey, bucket: &str) -> anyhow::Result<S3Client> {
        self.signing(key).s3_client(&self.addresses.s3_url, bucket, &self.clock)
    }

    #[boxed]
    pub(super) async fn buckets(&self) -> anyhow::Result<Vec<BucketInfo>> {
        Ok(self.admin.get(endpoints::LIST_BUCKETS).await?.into_iter().map(|it| it.bucket).collect())
    }

    #[boxed]
    pub(super) async fn create_key(
        &self,
        account: &str,
        request: &CreateAccessKeyRequest,
    ) -> anyhow::Result<AccessKey> {
        let created =
            self.admin.call_verbatim(endpoints::CREATE_ACCESS_KEY, [account], request).await?;
        Ok(AccessKey { id: created.key.access_key_id, secret: created.secret_access_key })
    }

    /// Deletes the access keys of `account` that have this name.
    #[boxed]
    pub(super) async fn delete_keys(&self, account: &str, name: &str) -> anyhow::Result<()> {
        let keys = self.admin.call(endpoints::LIST_ACCESS_KEYS, [account], &()).await?;
        for key in keys.iter().filter(|it| it.name == name) {
            self.admin
                .call(
                    endpoints::DELETE_ACCESS_KEY,
                    [account, &key.access_key_id],
                    &DeleteQuery::default(),
                )
                .await?;
        }
        Ok(())
    }

    /// Returns a new key with all rights of `account`, which replaces the earlier keys with this name.
    #[boxed]
    pub(super) async fn borrow_key(&self, account: &str, name: &str) -> anyhow::Result<AccessKey> {
        self.delete_keys(account, name).await?;
        let settings = SetAccessKeyRequest {
            name: Some(name.to_owned()),
            expires_unix_ms: Some(self.clock.wall().0 + LOAN_MILLIS),
            ..SetAccessKeyRequest::default()
        };
        let request = CreateAccessKeyRequest { for_account: true, settings, ..<_>::default() };
        self.create_key(account, &request).await
    }

    /// Adds or updates a target, and returns its ARN.
    #[boxed]
    pub(super) async fn put_target(&self, new: NewTarget<'_>) -> anyhow::Result<String> {
        let Addresses { s3_url, region, ca_file, .. } = &new.cluster.addresses;
        let target = TargetRequest {
            url: Some(s3_url.clone()),
            bucket: Some(new.bucket.to_owned()),
            region: Some(region.clone()),
            access_key_id: Some(new.key.id.clone()),
            secret_access_key: Some(new.key.secret.clone()),
            ca_pem: Some(ca_file.as_deref().map(read_text).transpose()?.unwrap_or_default()),
            allow: Some(vec![new.source.to_owned()]),
            ..TargetRequest::default()
        };
        let mut change = TargetChange { target, ..TargetChange::default() };
        let changed = self.admin.call(endpoints::SET_TARGET, [new.name], &change).await;
        if let Some(report) = unless(ErrorKind::NotFound, changed)? {
            return Ok(report.target.arn);
        }
        change.target.name = Some(new.name.to_owned());
        Ok(self.admin.call(endpoints::ADD_TARGET, [], &change).await?.target.arn)
    }
}

#[cfg(test)]
mod tests {
    use super::replace_rule;

    #[test]
    fn only_the_named_rule_is_replaced() {
        let wrap = |role: &str, rules: &str| {
            format!(
                "<ReplicationConfiguration><Role>{role}</Role>{rules}</ReplicationConfiguration>"
            )
        };
        let (own, other) = ("<Rule><ID>own</ID>old</Rule>", "<Rule><ID>own 2</ID></Rule>");

        assert_eq!(replace_rule("", "own", "new"), Some(wrap("", "new")));
        assert_eq!(replace_rule(&wrap("", own), "own", ""), None);
        let both = wrap("role", &[own, other].concat());
        assert_eq!(replace_rule(&both, "own", "new"), Some(wrap("role", &[other, "new"].concat())));
    }
}
