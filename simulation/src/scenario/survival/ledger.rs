//! Writes of every kind of data, and the check that all acknowledged ones can be read and listed.

use std::cell::{Cell, RefCell};

use anyhow::{Context, ensure};
use http::Method;
use quorate_network::client::s3::S3Request;

use crate::cluster::server::BUCKET;
use crate::scenario::sites::workload::upload;
use crate::sites::Client;

const VERSIONED: &str = "versioned";
const VERSIONED_KEY: &str = "history";
/// The number of appends that exceeds the extents of a record, and a size at which none are merged.
const MANIFEST_APPENDS: usize = 66;
const MANIFEST_APPEND_BYTES: usize = 560_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// An object of about this many bytes.
    Object(usize),
    Multipart,
    /// An upload with one part, which is not completed yet.
    OpenUpload,
    Appended,
    /// An object with so many extents that a manifest lists them.
    Manifest,
    Encrypted,
    /// An object that was deleted after its write.
    Deleted,
    Version,
    Entry,
    /// A new bucket with its first object.
    Bucket,
}

/// The objects are inline, small, shorter than a stripe of 8+4, and erasure-coded.
pub(super) const KINDS: [Kind; 12] = [
    Kind::OpenUpload,
    Kind::Object(100),
    Kind::Object(20_000),
    Kind::Object(1_100_000),
    Kind::Object(2_200_000),
    Kind::Multipart,
    Kind::Appended,
    Kind::Encrypted,
    Kind::Deleted,
    Kind::Version,
    Kind::Entry,
    Kind::Bucket,
];

#[derive(Clone, Debug)]
struct Write {
    kind: Kind,
    number: usize,
    version: Option<String>,
    upload: Option<Upload>,
}

#[derive(Clone, Debug)]
struct Upload {
    id: String,
    etag: String,
}

impl Write {
    fn bucket(&self) -> String {
        match self.kind {
            Kind::Version => VERSIONED.to_owned(),
            Kind::Bucket => format!("bucket-{}", self.number),
            _ => BUCKET.to_owned(),
        }
    }

    fn key(&self) -> String {
        match self.kind {
            Kind::Version => VERSIONED_KEY.to_owned(),
            _ => format!("key-{}", self.number),
        }
    }

    fn body(&self) -> String {
        let size = match self.kind {
            Kind::Object(size) => size,
            Kind::Manifest => MANIFEST_APPENDS * MANIFEST_APPEND_BYTES,
            Kind::OpenUpload => 20_000,
            _ => 8_000,
        };
        format!("{:07}", self.number).repeat(size / 7)
    }

    async fn send(&mut self, client: &Client) -> anyhow::Result<()> {
        let (bucket, key, body) = (self.bucket(), self.key(), self.body());
        if matches!(self.kind, Kind::Bucket) {
            client.s3_ok(&bucket, S3Request::bucket(Method::PUT)).await?;
        }
        let put = |body: &str| S3Request::new(Method::PUT, &key).bytes(body.to_owned());
        let response = match self.kind {
            Kind::Appended | Kind::Manifest => {
                let length = MANIFEST_APPEND_BYTES.min(body.len() / 2);
                let mut response = client.s3_ok(&bucket, put(&body[..length])).await?;
                for start in (length..body.len()).step_by(length) {
                    let append = put(&body[start..body.len().min(start + length)])
                        .header("x-amz-write-offset-bytes", start.to_string());
                    response = client.s3_ok(&bucket, append).await?;
                }
                response
            }
            Kind::OpenUpload => {
                let create = S3Request::new(Method::POST, &key).query("uploads", "");
                let created = client.s3_ok(&bucket, create).await?;
                let id = created.elements("UploadId").pop().context("no upload ID")?;
                let part = put(&body).query("uploadId", &id).query("partNumber", "1");
                let stored = client.s3_ok(&bucket, part).await?;
                let etag = stored.header("etag").context("no ETag")?.to_string();
                self.upload = Some(Upload { id, etag });
                stored
            }
            Kind::Encrypted => {
                client
                    .s3(&bucket, put(&body).header("x-amz-server-side-encryption", "AES256"))
                    .await?
            }
            Kind::Deleted => {
                client.s3_ok(&bucket, put(&body)).await?;
                client.s3(&bucket, S3Request::new(Method::DELETE, &key)).await?
            }
            Kind::Entry => client.kv((Method::PUT, &format!("{bucket}/{key}")), &[], &body).await?,
            Kind::Multipart => {
                upload(client, (&bucket, &key), S3Request::new(Method::POST, &key), body).await?
            }
            _ => client.s3(&bucket, put(&body)).await?,
        };
        ensure!(response.status.is_success(), "{}: {:?}", response.status, response.body);
        self.version = response.header("x-amz-version-id").map(|id| id.to_string());
        Ok(())
    }

    /// Completes an open upload, after which its part is checked like any object.
    async fn complete(&mut self, client: &Client) -> anyhow::Result<()> {
        let Some(Upload { id, etag }) = self.upload.take() else { return Ok(()) };
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        let request = S3Request::new(Method::POST, &self.key()).query("uploadId", &id).bytes(parts);
        client.s3_ok(&self.bucket(), request).await.map(drop)
    }

    async fn check(&self, client: &Client) -> anyhow::Result<()> {
        let (bucket, key) = (self.bucket(), self.key());
        if let Some(upload) = &self.upload {
            let list = S3Request::new(Method::GET, &key).query("uploadId", &upload.id);
            let parts = client.s3_ok(&bucket, list).await?;
            ensure!(parts.elements("PartNumber") == ["1"], "its parts are {:?}", parts.body);
            return Ok(());
        }
        let (mut get, mut list) = (
            S3Request::new(Method::GET, &key),
            S3Request::bucket(Method::GET).query("prefix", &key),
        );
        if let Some(version) = &self.version {
            (get, list) = (get.query("versionId", version), list.query("versions", ""));
        }
        let (read, listing) = if matches!(self.kind, Kind::Entry) {
            let read = client.kv((Method::GET, &format!("{bucket}/{key}")), &[], "").await?;
            (read, client.kv((Method::GET, &format!("{bucket}?prefix={key}")), &[], "").await?)
        } else {
            (client.s3(&bucket, get).await?, client.s3(&bucket, list).await?)
        };
        if matches!(self.kind, Kind::Deleted) {
            ensure!(
                read.kind() == "404 NoSuchKey",
                "it is deleted, but a read got {}",
                read.kind()
            );
            let is_omitted = listing.status.is_success() && !listing.elements("Key").contains(&key);
            ensure!(is_omitted, "it is deleted, but a listing got {:?}", listing.body);
            return Ok(());
        }
        for response in [&read, &listing] {
            ensure!(response.status.is_success(), "{}: {:?}", response.status, response.body);
        }
        ensure!(read.body == self.body(), "it has other bytes");
        let is_listed = match (&self.version, self.kind) {
            (Some(version), _) => listing.elements("VersionId").contains(version),
            (None, Kind::Entry) => {
                String::from_utf8_lossy(&listing.body).contains(&format!(r#""key":"{key}""#))
            }
            (None, _) => listing.elements("Key").contains(&key),
        };
        ensure!(is_listed, "it is not in {:?}", listing.body);
        Ok(())
    }
}

/// The acknowledged writes of one run.
#[derive(Default)]
pub(super) struct Ledger {
    started: Cell<usize>,
    acknowledged: RefCell<Vec<Write>>,
}

impl Ledger {
    pub(super) async fn prepare(client: &Client) -> anyhow::Result<()> {
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let put = || S3Request::bucket(Method::PUT);
        client.s3_ok(VERSIONED, put()).await?;
        client.s3_ok(VERSIONED, put().query("versioning", "").bytes(enabled)).await.map(drop)
    }

    pub(super) fn count(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    pub(super) async fn write(&self, client: &Client, kind: Kind) -> anyhow::Result<()> {
        let number = self.started.replace(self.started.get() + 1);
        let mut write = Write { kind, number, version: None, upload: None };
        Box::pin(write.send(client)).await.with_context(|| format!("cannot write {kind:?}"))?;
        self.acknowledged.borrow_mut().push(write);
        Ok(())
    }

    pub(super) async fn write_each_kind(&self, client: &Client) -> anyhow::Result<()> {
        for kind in KINDS {
            self.write(client, kind).await?;
        }
        Ok(())
    }

    pub(super) async fn complete_uploads(&self, client: &Client) -> anyhow::Result<()> {
        let mut writes = self.acknowledged.take();
        for write in &mut writes {
            Box::pin(write.complete(client)).await.context("cannot complete an upload")?;
        }
        self.acknowledged.replace(writes);
        Ok(())
    }

    pub(super) async fn audit(&self, client: &Client) -> anyhow::Result<()> {
        let writes = self.acknowledged.borrow().clone();
        for write in writes.iter().rev() {
            Box::pin(write.check(client))
                .await
                .with_context(|| format!("cannot read {write:?}"))?;
        }
        Ok(())
    }
}
