//! The store that holds a backup, and the users through which a cluster reaches it.

use anyhow::{Context as _, bail};
use http::Method;
use serde_json::{Value as Json, json};

use quorate_admin::admin_api::{
    CreateAccessKeyRequest, CreateUserRequest, DeleteQuery, ErrorKind, InlinePolicy, PolicyChanges,
    SetAccessKeyRequest, SetUserRequest, endpoints,
};
use quorate_base::codec::Md5;
use quorate_base::env::{Entropy as _, OsEntropy};
use quorate_macros::boxed;
use quorate_minio::admin_cipher::encrypt_request;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_registry::backup::{ARCHIVE_BUCKET, EXACT_PREFIX, INVENTORY_BUCKET};

use super::cluster::{AccessKey, Addresses, Cluster, unless};
use super::profile::Profile;

/// The maximum size of an error of MinIO's admin API, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

pub(super) struct Store {
    pub(super) addresses: Addresses,
    /// The key of the account that owns everything in the backup.
    pub(super) owner: AccessKey,
    /// The admin API of a Quorate cluster. Any other store has that of MinIO.
    pub(super) cluster: Option<Cluster>,
    /// The bucket of the archive and the cluster's key, if the store is used through S3 alone.
    pub(super) provided: Option<(String, AccessKey)>,
}

fn allow<'a>(actions: &[&str], buckets: impl Iterator<Item = &'a str>) -> Json {
    let resources =
        buckets.flat_map(|it| [format!("arn:aws:s3:::{it}"), format!("arn:aws:s3:::{it}/*")]);
    json!({"Effect": "Allow", "Action": actions, "Resource": resources.collect::<Vec<_>>()})
}

/// Returns the statements of a user that can only read one bucket.
pub(super) fn reader_statements(bucket: &str) -> Vec<Json> {
    vec![allow(&["s3:List*", "s3:GetObject*", "s3:GetBucketVersioning"], [bucket].into_iter())]
}

impl Store {
    pub(super) async fn connect(
        Profile { admin, addresses, owner, provided }: Profile,
    ) -> anyhow::Result<Self> {
        let cluster = match admin {
            Some(admin) => Some(Cluster::connect(admin, addresses.clone()).await?),
            None => None,
        };
        Ok(Self { addresses, owner, cluster, provided })
    }

    pub(super) fn s3(&self, bucket: &str) -> anyhow::Result<S3Client> {
        self.addresses.s3(&self.owner, bucket)
    }

    /// Returns the identity of a backup that has no inventory to record one.
    pub(super) fn provided_id(&self) -> String {
        hex::encode(Md5::of(
            format!("{} {}", self.addresses.s3_url, self.archive_bucket()).as_bytes(),
        ))
    }

    pub(super) fn archive_bucket(&self) -> &str {
        self.provided.as_ref().map_or(ARCHIVE_BUCKET, |it| &it.0)
    }

    /// Returns the statements of the source's user. It can add to the history, but not shorten it.
    /// `named` are the exact copies that have the names of their sources.
    pub(super) fn sender_statements(&self, named: &[String]) -> Vec<Json> {
        let exact = format!("{EXACT_PREFIX}*");
        let created = || [ARCHIVE_BUCKET, exact.as_str()].into_iter();
        let named = || named.iter().map(String::as_str);
        let reads = ["s3:List*", "s3:GetObject*", "s3:GetBucketObjectLockConfiguration"];
        let locks = ["s3:PutObjectRetention", "s3:PutObjectLegalHold"];
        let creation =
            ["s3:CreateBucket", "s3:PutBucketVersioning", "s3:PutBucketObjectLockConfiguration"];
        let (writes, everything) = (["s3:PutObject", "s3:DeleteObject"], "arn:aws:s3:::*");
        let replication = ["s3:Replicate*", "kv:ListKeys", "kv:Replicate"];
        // MinIO replaces a version if a PUT names its ID.
        let names_version = json!({"StringLike": {"s3:versionid": "?*"}});
        let replacement = json!({
            "Effect": "Deny", "Action": "s3:PutObject", "Resource": everything, "Condition": names_version,
        });
        vec![
            json!({"Effect": "Deny", "Action": "s3:DeleteObjectVersion", "Resource": everything}),
            allow(&[&reads[..], &locks].concat(), named().chain(created())),
            allow(&creation, created()),
            allow(&writes, [ARCHIVE_BUCKET].into_iter()),
            match self.cluster {
                Some(_) => allow(&replication, named().chain([exact.as_str()])),
                None => replacement,
            },
        ]
    }

    /// Calls MinIO's admin API. Deleting a missing user or policy succeeds.
    #[boxed]
    async fn call_minio(
        &self,
        operation: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> anyhow::Result<()> {
        let is_removal = operation.starts_with("remove-");
        let method = if is_removal { Method::DELETE } else { Method::PUT };
        let request = S3Request::new(method, &format!("admin/v3/{operation}")).bytes(body);
        let request =
            query.iter().fold(request, |request, (name, value)| request.query(name, value));
        let response = self.s3("minio")?.send_unchecked(request).await?;
        let status = response.status();
        if status.is_success() || (is_removal && status == 404) {
            return Ok(());
        }
        let error = read_body(response.into_body(), ERROR_BYTES_MAX).await.unwrap_or_default();
        let error: Json = serde_json::from_slice(&error).unwrap_or_default();
        bail!(
            "the backup answered {operation} with {status} {}; unless it is MinIO with the key of an \
             administrator, the file needs BACKUP_BUCKET, or all variables of 'quorate env'",
            error["Message"]
        )
    }

    /// Creates or replaces a user, and returns its key. An earlier key is revoked, because an attacker
    /// may have it.
    #[boxed]
    pub(super) async fn put_user(
        &self,
        user: &str,
        statements: Vec<Json>,
    ) -> anyhow::Result<AccessKey> {
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        let Some(cluster) = &self.cluster else { return self.put_minio_user(user, document).await };
        let (account, name) = (self.owner.id.as_str(), user.to_owned());
        let request = CreateUserRequest { name: name.clone(), ..CreateUserRequest::default() };
        unless(
            ErrorKind::Conflict,
            cluster.admin.call(endpoints::CREATE_USER, [account], &request).await,
        )?;
        cluster.delete_keys(account, user).await?;
        let policy = InlinePolicy { name: INVENTORY_BUCKET.to_owned(), document };
        let policies = PolicyChanges { put_inline: vec![policy], ..PolicyChanges::default() };
        let request = SetUserRequest { enabled: Some(true), policies };
        cluster.admin.call(endpoints::SET_USER, [account, user], &request).await?;
        let settings = SetAccessKeyRequest { name: Some(name.clone()), ..<_>::default() };
        let request = CreateAccessKeyRequest { user: Some(name), settings, ..<_>::default() };
        cluster.create_key(account, &request).await
    }

    async fn put_minio_user(&self, user: &str, policy: String) -> anyhow::Result<AccessKey> {
        let entropy = OsEntropy::new();
        let key = AccessKey { id: user.to_owned(), secret: hex::encode(entropy.next_id()) };
        self.call_minio("add-canned-policy", &[("name", user)], policy.into()).await?;
        let body = json!({"secretKey": key.secret, "status": "enabled"}).to_string();
        let body = encrypt_request(&self.owner.secret, body.as_bytes(), &entropy);
        self.call_minio(
            "add-user",
            &[("accessKey", user)],
            body.context("cannot encrypt a request")?,
        )
        .await?;
        let attachment = [("policyName", user), ("userOrGroup", user), ("isGroup", "false")];
        self.call_minio("set-user-or-group-policy", &attachment, Vec::new()).await.map(|()| key)
    }

    #[boxed]
    pub(super) async fn remove_user(&self, user: &str) -> anyhow::Result<()> {
        let Some(cluster) = &self.cluster else {
            self.call_minio("remove-user", &[("accessKey", user)], Vec::new()).await?;
            return self.call_minio("remove-canned-policy", &[("name", user)], Vec::new()).await;
        };
        let (path, query) = ([&self.owner.id, user], DeleteQuery { force: true });
        unless(ErrorKind::NotFound, cluster.admin.call(endpoints::DELETE_USER, path, &query).await)
            .map(drop)
    }
}
