//! The operations on one cluster that the commands need. Each of them can be repeated.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::Method;

use quorate_admin::admin_api::{
    AdminError, BucketInfo, CreateAccessKeyRequest, CreateKeyRequest, DeleteQuery, ErrorKind,
    GrantRequest, SetAccessKeyRequest, TargetRequest, endpoints,
};
use quorate_macros::boxed;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_network::xml::Xml;
use quorate_registry::settings::{KvMode, Right};

use crate::Environment;
use crate::client::AdminClient;
use crate::kv::ClientArgs;
use crate::signing::SigningArgs;
use crate::target::read_text;

/// The time for one admin request. An export or import of a large registry takes the longest.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The lifetime of a borrowed key, which limits the harm of one that an interrupted command leaves.
const LOAN_MILLIS: u64 = 14 * 86_400_000;
const ALL_RIGHTS: [Right; 3] = [Right::Read, Right::Write, Right::Owner];

/// The maximum size of a document, in bytes. It is the limit of an import of settings.
const DOCUMENT_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, thiserror::Error)]
#[error("it is not a text of at most 256 MiB")]
pub(super) struct Unreadable;

pub(super) const NO_LOCK: &str = "ObjectLockConfigurationNotFoundError";
pub(super) const LOCK_WITHOUT_RULE: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled\
                                            </ObjectLockEnabled></ObjectLockConfiguration>";

#[derive(Clone)]
pub(super) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
}

/// The endpoints that a cluster or a store offers to clients.
#[derive(Clone)]
pub(super) struct Addresses {
    pub(super) s3_url: String,
    pub(super) kv_url: String,
    pub(super) region: String,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) environment: Environment,
}

impl Addresses {
    pub(super) fn signing(&self, key: &AccessKey) -> SigningArgs {
        let (Self { region, ca_file, environment, .. }, key) = (self.clone(), key.clone());
        SigningArgs::new(key.id, key.secret, region, ca_file, environment)
    }

    pub(super) fn s3(&self, key: &AccessKey, bucket: &str) -> anyhow::Result<S3Client> {
        self.signing(key).s3_client(&self.s3_url, bucket, &self.environment.clock)
    }

    pub(super) fn kv(&self, key: &AccessKey) -> ClientArgs {
        ClientArgs { endpoint: self.kv_url.clone(), signing: self.signing(key) }
    }

    pub(super) fn ca_pem(&self) -> anyhow::Result<Option<String>> {
        self.ca_file.as_deref().map(read_text).transpose()
    }

    /// Returns the definition of a target through which the bucket `user` reaches `bucket` here.
    pub(super) fn target(
        &self,
        key: &AccessKey,
        bucket: &str,
        user: &str,
    ) -> anyhow::Result<TargetRequest> {
        Ok(TargetRequest {
            url: Some(self.s3_url.clone()),
            bucket: Some(bucket.to_owned()),
            region: Some(self.region.clone()),
            access_key_id: Some(key.id.clone()),
            secret_access_key: Some(key.secret.clone()),
            ca_pem: Some(self.ca_pem()?.unwrap_or_default()),
            allow: Some(vec![user.to_owned()]),
            ..TargetRequest::default()
        })
    }
}

/// The properties that a bucket cannot lose.
#[derive(Clone, Copy, Default)]
pub(super) struct BucketShape {
    pub(super) kv: KvMode,
    pub(super) is_versioned: bool,
    pub(super) has_lock: bool,
}

impl BucketShape {
    /// Object lock keeps the versioning of a backup's bucket enabled.
    pub(super) const fn locked(kv: KvMode) -> Self {
        Self { kv, is_versioned: true, has_lock: true }
    }
}

pub(super) struct Cluster {
    pub(super) admin: AdminClient,
    pub(super) id: String,
    pub(super) addresses: Addresses,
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
    let length =
        response.headers().get("content-length").and_then(|it| it.to_str().ok()?.parse().ok());
    ensure!(length <= Some(DOCUMENT_BYTES_MAX), Unreadable);
    let body = read_body(response.into_body(), DOCUMENT_BYTES_MAX).await?;
    Ok(Some(String::from_utf8(body.into()).map_err(|_| Unreadable)?))
}

/// Replaces one configuration of a bucket.
pub(super) async fn configure(
    client: &S3Client,
    resource: &str,
    document: String,
) -> anyhow::Result<()> {
    let request = S3Request::bucket(Method::PUT).query(resource, "").bytes(document);
    // A restored notification rule must not depend on its target being reachable.
    let request = request.header("x-amz-skip-destination-validation", "true");
    let failure = || format!("cannot set the {resource} of bucket {}", client.bucket());
    client.execute(request).await.map(drop).with_context(failure)
}

/// Creates a `strong` bucket unless the caller owns it, and gives it at least this shape.
#[boxed]
pub(super) async fn create_bucket(client: &S3Client, shape: BucketShape) -> anyhow::Result<()> {
    let request = S3Request::bucket(Method::PUT)
        .header("x-quorate-level", "strong")
        .header("x-quorate-kv", if shape.kv == KvMode::Strong { "strong" } else { "siblings" })
        .header("x-amz-bucket-object-lock-enabled", shape.has_lock.to_string());
    match client.execute(request).await {
        Err(error) if error.code() != "BucketAlreadyOwnedByYou" => {
            return Err(error).with_context(|| format!("cannot create bucket {}", client.bucket()));
        }
        _ if !shape.is_versioned => return Ok(()),
        _ => {}
    }
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    configure(client, "versioning", enabled.to_owned()).await?;
    // An existing configuration is kept, because it may have a default retention.
    let request = S3Request::bucket(Method::GET).query("object-lock", "");
    if shape.has_lock && read(client, request, NO_LOCK).await?.is_none() {
        configure(client, "object-lock", LOCK_WITHOUT_RULE.to_owned()).await?;
    }
    Ok(())
}

/// Returns a replication rule that selects all objects, versions and entries.
pub(super) fn replication_rule(id: &str, arn: &str) -> String {
    let mut xml = Xml::default();
    xml.open("Rule")
        .text("ID", id)
        .value("Priority", 1)
        .text("Filter", "")
        .text("Status", "Enabled");
    xml.open("Destination").text("Bucket", arn).close();
    for option in ["DeleteMarkerReplication", "ExistingObjectReplication"] {
        xml.open(option).text("Status", "Enabled").close();
    }
    xml.finish()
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

impl Cluster {
    #[boxed]
    pub(super) async fn connect(admin: AdminClient, addresses: Addresses) -> anyhow::Result<Self> {
        let admin = admin.with_timeout(REQUEST_TIMEOUT);
        let id = admin.get(endpoints::STATUS).await?.cluster_id;
        let id = id.context("the cluster is not initialized; run 'quorate cluster init'")?;
        Ok(Self { admin, id: id.to_string(), addresses })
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
            expires_unix_ms: Some(self.addresses.environment.clock.wall().0 + LOAN_MILLIS),
            ..SetAccessKeyRequest::default()
        };
        let request = CreateAccessKeyRequest { for_account: true, settings, ..<_>::default() };
        self.create_key(account, &request).await
    }

    /// Returns an account and its key with all rights in `bucket`. If `owner` has no credential, as in a bucket
    /// without an owner, that is a new account with a grant.
    #[boxed]
    pub(super) async fn borrow_access(
        &self,
        (owner, bucket): (&str, &str),
        name: &str,
    ) -> anyhow::Result<(String, AccessKey)> {
        let borrowed = self.borrow_key(owner, name).await;
        let is_orphan =
            self.buckets().await?.iter().any(|it| it.name == bucket && it.owner_id == owner);
        let borrowed =
            if is_orphan { unless(ErrorKind::NotFound, borrowed)? } else { Some(borrowed?) };
        if let Some(key) = borrowed {
            return Ok((owner.to_owned(), key));
        }
        self.return_access((owner, bucket), name).await?;
        let request = CreateKeyRequest {
            name: name.to_owned(),
            access_key_id: None,
            secret_access_key: None,
        };
        let created = self.admin.call_verbatim(endpoints::CREATE_KEY, [], &request).await?;
        let (id, grant) = (created.access_key_id, ALL_RIGHTS.to_vec());
        let request = GrantRequest { access_key_id: id.clone(), grant, revoke: Vec::new() };
        self.admin.call(endpoints::CHANGE_GRANT, [bucket], &request).await?;
        Ok((created.owner_id, AccessKey { id, secret: created.secret_access_key }))
    }

    /// Deletes the key or the account from [`Cluster::borrow_access`].
    #[boxed]
    pub(super) async fn return_access(
        &self,
        (owner, bucket): (&str, &str),
        name: &str,
    ) -> anyhow::Result<()> {
        if unless(ErrorKind::NotFound, self.delete_keys(owner, name).await)?.is_some() {
            return Ok(());
        }
        for account in
            self.admin.get(endpoints::LIST_ACCOUNTS).await?.iter().filter(|it| it.name == name)
        {
            let (access_key_id, revoke) = (account.access_key_id.clone(), ALL_RIGHTS.to_vec());
            let request = GrantRequest { access_key_id, grant: Vec::new(), revoke };
            self.admin.call(endpoints::CHANGE_GRANT, [bucket], &request).await?;
            let query = DeleteQuery { force: true };
            self.admin.call(endpoints::DELETE_KEY, [&account.access_key_id], &query).await?;
        }
        Ok(())
    }

    /// Adds or updates a target, and returns its ARN.
    #[boxed]
    pub(super) async fn put_target(
        &self,
        name: &str,
        mut change: TargetRequest,
    ) -> anyhow::Result<String> {
        let changed = self.admin.call(endpoints::SET_TARGET, [name], &change).await;
        if let Some(report) = unless(ErrorKind::NotFound, changed)? {
            return Ok(report.arn);
        }
        change.name = Some(name.to_owned());
        Ok(self.admin.call(endpoints::ADD_TARGET, [], &change).await?.arn)
    }

    #[boxed]
    pub(super) async fn remove_target(&self, name: &str) -> anyhow::Result<()> {
        let removed =
            self.admin.call(endpoints::REMOVE_TARGET, [name], &DeleteQuery::default()).await;
        unless(ErrorKind::NotFound, removed).map(drop)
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
