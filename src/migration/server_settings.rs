//! The settings and identities of a running server, from the S3 API and from MinIO's admin API.

use std::io::Cursor;

use http::{Method, header};

use quorate_macros::boxed;
use quorate_minio::iam_export::Export;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{ListQuery, RemoteError, S3Client, S3Request, XmlElement};
use quorate_registry::settings::{Ownership, SettingsChange};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{LossKind, Source};
use quorate_sync::bucket_replication::exact::{ExactPeer, survey_entries};

use super::bucket_plan::{BucketPlan, Dialect};
use super::inventory::Inventory;

/// The resources of a bucket that are read. The block follows the policy, which would lift it.
const RESOURCES: [&str; 20] = [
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
    "ownershipControls",
    "requestPayment",
    "accelerate",
    "analytics",
    "intelligent-tiering",
    "inventory",
    "metrics",
];
/// The maximum size of a response, in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// The kinds of servers that need their own treatment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Product {
    Minio,
    /// It has MinIO's layout and admin API, but applies a bucket policy to signed requests too.
    Rustfs,
    Quorate,
    Other,
}

fn admin_request(operation: &str) -> S3Request {
    S3Request::new(Method::GET, &format!("admin/v3/{operation}"))
}

/// Returns whether the server has given a final answer, which another attempt would not change.
fn is_refusal(error: &RemoteError) -> bool {
    error.status().is_some_and(|it| (300..500).contains(&it) && !matches!(it, 408 | 429))
}

/// Returns a document, or `None` if the server has none or does not support it.
#[boxed]
async fn read(client: &S3Client, request: S3Request) -> Result<Option<Vec<u8>>, RemoteError> {
    let document = match client.send(request).await {
        Ok(response) => read_body(response.into_body(), DOCUMENT_BYTES_MAX).await?,
        Err(error) if matches!(error.status(), Some(404 | 405 | 501)) => return Ok(None),
        Err(error) => return Err(error),
    };
    // SeaweedFS answers with a listing if it does not know the resource.
    let is_listing = XmlElement::parse(&document).is_ok_and(|it| it.name == "ListBucketResult");
    Ok((!is_listing).then(|| document.into()))
}

/// Requests the identities. Returns `None` without an admin API, and no bytes if that denies them.
#[boxed]
async fn export_iam(admin: &S3Client) -> Result<Option<Vec<u8>>, RemoteError> {
    let (parts, body) = admin.send_unchecked(admin_request("export-iam")).await?.into_parts();
    let is_json =
        parts.headers.get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
    // A response with an ETag is an object, which any writer can have stored under that path.
    if !parts.status.is_success() || parts.headers.contains_key(header::ETAG) {
        return Ok((parts.status == 403 && is_json).then(Vec::new));
    }
    let zip = read_body(body, DOCUMENT_BYTES_MAX).await?;
    Ok(zip.starts_with(b"PK").then(|| zip.into()))
}

/// Recognizes MinIO by an error code, if a proxy hides both its name and its admin API.
#[boxed]
async fn rejects_names_like_minio(client: &S3Client, buckets: &[String]) -> bool {
    let Some(bucket) = buckets.first() else { return false };
    let probe = ListQuery { prefix: "a//b", max_keys: Some(1), ..ListQuery::default() };
    client
        .for_bucket(bucket)
        .list_objects(probe)
        .await
        .is_err_and(|it| it.code().starts_with("XMinio"))
}

/// Returns the region of a bucket that rejects requests for the region of `client`.
#[boxed]
async fn region_of(client: &S3Client, headers: &http::HeaderMap) -> Option<String> {
    if let Some(region) = headers.get("x-amz-bucket-region") {
        return region.to_str().ok().map(str::to_owned);
    }
    let request = S3Request::bucket(Method::GET).query("prefix", client.bucket());
    let (_, root) = client.for_bucket("").document(request, "ListAllMyBucketsResult").await.ok()?;
    let mut buckets = root.all("Buckets").flat_map(|it| it.all("Bucket"));
    let bucket = buckets.find(|it| it.text_of("Name") == Some(client.bucket()))?;
    bucket.text_of("BucketRegion").map(str::to_owned)
}

/// Lists the entries of a bucket of another Quorate cluster as lost, unless it has none.
async fn judge_entries(plan: &mut BucketPlan, client: &S3Client) {
    let survey = survey_entries(&ExactPeer::over_s3(client.clone())).await;
    plan.kv = survey.map_or(plan.kv, |(mode, _)| mode);
    // The first entry after the start is a change of the source.
    plan.digest = plan.digest.wrapping_add(survey.is_none_or(|it| it.1).into());
    let reason = match survey {
        Some((_, false)) => return,
        Some((_, true)) => "copy them with 'quorate kv export'",
        None => {
            "the server does not tell whether there are any; copy them with 'quorate kv export'"
        }
    };
    plan.drop_setting(LossKind::Entries, "key-value entries", reason);
}

/// Lists the restrictions that a bucket's documents do not show. `head` is the response to HeadBucket.
fn judge_owners(plan: &mut BucketPlan, product: Product, head: &http::HeaderMap) {
    let is_amazon = head.get(header::SERVER).is_some_and(|it| it == "AmazonS3");
    let heeds_acls = product == Product::Quorate && !head.contains_key("x-quorate-object-acls");
    let has = |it| plan.changes.contains(&SettingsChange::Ownership(Some(it)));
    let is_public = plan.policy().is_some_and(|it| it.is_public());
    // Without a rule, other accounts may own objects, which the policy does not cover.
    let may_have_owners = (is_amazon || heeds_acls)
        && plan.policy().is_some()
        && !has(Ownership::BucketOwnerEnforced);
    if may_have_owners || has(Ownership::BucketOwnerPreferred) || has(Ownership::ObjectWriter) {
        let reason = "the bucket's owner and policy govern every copy";
        plan.drop_setting(LossKind::Access, "ACLs and owners of the objects", reason);
    }
    if is_public && is_amazon {
        let reason = "the account may block the public policy, which takes effect here";
        plan.drop_setting(LossKind::Access, "account's public access block", reason);
    }
}

impl Inventory {
    /// Reads the buckets and identities of a server.
    #[boxed]
    pub(super) async fn read_server(
        &mut self,
        source: &Source,
        root: &str,
        secret_key: &str,
    ) -> Result<(), ImportError> {
        let names = source.bucket_names().await?;
        let Some(admin) = source.client("minio") else { return Ok(()) };
        // A proxy may replace the header with which MinIO names itself.
        let export = export_iam(&admin).await?;
        let product = match export {
            _ if source.is_minio().await => Product::Minio,
            _ if export_iam(&admin.for_bucket("rustfs")).await?.is_some() => Product::Rustfs,
            Some(_) => Product::Minio,
            None if rejects_names_like_minio(&admin, &names).await => Product::Minio,
            None => Product::Other,
        };
        self.read_identities(product, &export.unwrap_or_default(), root);
        match product {
            Product::Minio => self.read_server_config(&admin, secret_key).await,
            Product::Rustfs => self.lose(
                LossKind::Access,
                "the server's own configuration, such as its identity providers and audit targets: \
                 it cannot be read; set it up again in Quorate"
                    .to_owned(),
            ),
            Product::Quorate | Product::Other => {}
        }
        for name in names {
            let Some(mut plan) = self.plan_of(&name) else { continue };
            match self.read_bucket(&mut plan, &admin, product).await {
                Ok(()) => self.buckets.push(plan),
                Err(error) if is_refusal(&error) => {
                    let text = format!("the bucket '{name}' with its objects: {error}");
                    self.lose(LossKind::Buckets, text);
                    self.omitted.push(name);
                }
                Err(error) => {
                    let reason =
                        format!("cannot read the settings of the bucket '{name}': {error}");
                    return Err(ImportError::Invalid(reason));
                }
            }
        }
        Ok(())
    }

    /// Finds the region of a bucket, and adds its settings to `plan`.
    #[boxed]
    async fn read_bucket(
        &mut self,
        plan: &mut BucketPlan,
        admin: &S3Client,
        mut product: Product,
    ) -> Result<(), RemoteError> {
        let (name, head) = (plan.name.to_string(), || S3Request::bucket(Method::HEAD));
        let mut client = admin.for_bucket(&name);
        let (parts, _) = client.send_unchecked(head()).await?.into_parts();
        let mut headers = parts.headers;
        if !parts.status.is_success() {
            let region = region_of(&client, &headers).await;
            client = region.as_ref().map_or(client.clone(), |it| client.in_region(it));
            headers = client.execute(head()).await?;
            self.regions.extend(region.map(|it| (name.clone(), it)));
        }
        let mut admin = admin.clone();
        if headers.contains_key("x-quorate-level") {
            // With any other region, the request would go to a bucket named `minio`.
            (product, admin) = (Product::Quorate, admin.in_region(""));
            judge_entries(plan, &client).await;
        }
        let dialect = if product == Product::Minio { Dialect::Minio } else { Dialect::Aws };
        let quota = (product != Product::Other)
            .then(|| ("quota", &admin, admin_request("get-bucket-quota").query("bucket", &name)));
        let requests =
            RESOURCES.map(|it| (it, &client, S3Request::bucket(Method::GET).query(it, "")));
        for (resource, client, request) in requests.into_iter().chain(quota) {
            let document = match read(client, request).await {
                Ok(Some(document)) => document,
                Ok(None) => continue,
                // Only an operator sees it, and a note says that such limits stay behind.
                Err(error)
                    if is_refusal(&error) && (product, resource) == (Product::Quorate, "quota") =>
                {
                    continue;
                }
                // Without its versioning state, the copy of a bucket could lack versions.
                Err(error) if is_refusal(&error) && resource != "versioning" => {
                    plan.drop_resource(resource, &error.to_string());
                    continue;
                }
                Err(error) => return Err(error),
            };
            plan.add(resource, &document, dialect);
            let text = || String::from_utf8_lossy(&document).to_ascii_lowercase();
            if (product, resource) == (Product::Other, "policy") && text().contains("s3:versionid")
            {
                let reason = "the versions get new IDs; update the policy after the migration";
                plan.drop_setting(LossKind::Access, "version IDs in the policy", reason);
            }
        }
        judge_owners(plan, product, &headers);
        Ok(())
    }

    /// Adds the identities from an IAM export, and lists what the server does not reveal.
    fn read_identities(&mut self, product: Product, zip: &[u8], root: &str) {
        if product == Product::Other {
            self.notes.push(
                "Only the buckets that this access key lists are migrated. Other accounts, users, \
                 access keys, and the grants and limits that the S3 API does not show stay behind."
                    .to_owned(),
            );
            return;
        }
        match Export::from_zip(Cursor::new(zip)) {
            Ok(export) => self.add_identities(export, root),
            Err(_) if zip.is_empty() => self.lose(
                LossKind::Access,
                "all identities: the server does not export them to this access key; use its root \
                 credential"
                    .to_owned(),
            ),
            Err(error) => self.lose(LossKind::Access, format!("all identities: {error:#}")),
        }
        self.lose(
            LossKind::HiddenKeys,
            "any key such as 'report/page' while 'report' exists: the server may not list it; only \
             a migration from MinIO's drives finds such keys"
                .to_owned(),
        );
    }
}
