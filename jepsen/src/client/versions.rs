//! S3 operations on object versions.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use quorate_network::client::{ClientRequest, elements, target};

use super::s3::{PAGES_MAX, VERSION, classify_read};
use super::{Client, Outcome, classify_write};
use crate::history::ListedVersion;

impl Client {
    /// Enables versioning on a bucket.
    pub async fn keep_versions(&self, node: SocketAddr, bucket: &str) -> Outcome<()> {
        let path = format!("/{bucket}");
        let query = [("versioning", "")];
        let status = "<Status>Enabled</Status>";
        let body = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
        let request = ClientRequest {
            method: Method::PUT,
            target: target(&path, &query),
            body: body.into(),
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|_| ())
    }

    /// Stores an object and returns its version ID, if it has one.
    pub async fn put_version(
        &self,
        node: SocketAddr,
        path: &str,
        body: Bytes,
    ) -> Outcome<Option<String>> {
        let request = ClientRequest {
            method: Method::PUT,
            target: target(path, &[]),
            body: body.into(),
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|reply| reply.header(VERSION))
    }

    /// Permanently deletes `version`, or creates a delete marker if `version` is `None`. Returns
    /// the ID of the deleted version or of the new marker.
    pub async fn delete_version(
        &self,
        node: SocketAddr,
        path: &str,
        version: Option<&str>,
    ) -> Outcome<Option<String>> {
        let query: Vec<(&str, &str)> =
            version.map(|version| ("versionId", version)).into_iter().collect();
        let request = ClientRequest {
            method: Method::DELETE,
            target: target(path, &query),
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|reply| reply.header(VERSION))
    }

    /// Lists the versions of all objects whose keys start with `prefix`, following pagination.
    pub async fn list_versions(
        &self,
        node: SocketAddr,
        bucket: &str,
        prefix: &str,
    ) -> Outcome<Vec<ListedVersion>> {
        let path = format!("/{bucket}");
        let mut found = Vec::new();
        let mut after: Option<(String, String)> = None;
        for _ in 0..PAGES_MAX {
            let mut query = vec![("versions", ""), ("prefix", prefix)];
            if let Some((key, version)) = &after {
                query.push(("key-marker", key));
                query.push(("version-id-marker", version));
            }
            let request =
                ClientRequest { target: target(&path, &query), ..ClientRequest::default() };
            let page = match classify_read(self.send(node, request).await) {
                Outcome::Ok(Some(page)) => String::from_utf8_lossy(&page.body).into_owned(),
                Outcome::Ok(None) => return Outcome::Fail("the bucket does not exist".to_owned()),
                Outcome::Fail(reason) | Outcome::Info(reason) => return Outcome::Fail(reason),
            };
            found.extend(versions(&page));
            let next = |name: &str| elements(&page, name).pop();
            after = next("NextKeyMarker").zip(next("NextVersionIdMarker"));
            if after.is_none() {
                return Outcome::Ok(found);
            }
        }
        Outcome::Fail(format!("the listing has more than {PAGES_MAX} pages"))
    }
}

/// Parses the versions of one page, in order. The tag before each `<Key>` distinguishes a version
/// from a delete marker.
fn versions(page: &str) -> Vec<ListedVersion> {
    let parts: Vec<&str> = page.split("<Key>").collect();
    let version = |pair: &[&str]| {
        let first = |name: &str| elements(pair[1], name).into_iter().next();
        Some(ListedVersion {
            id: first("VersionId")?,
            latest: first("IsLatest")? == "true",
            marker: pair[0].ends_with("<DeleteMarker>"),
        })
    };
    parts.windows(2).filter_map(version).collect()
}

#[cfg(test)]
mod tests {
    use super::{ListedVersion, versions};

    #[test]
    fn versions_and_delete_markers_are_distinguished() {
        let page = "<ListVersionsResult><KeyMarker>a</KeyMarker>\
                    <DeleteMarker><Key>k</Key><VersionId>2</VersionId><IsLatest>true</IsLatest>\
                    </DeleteMarker><Version><Key>k</Key><VersionId>1</VersionId>\
                    <IsLatest>false</IsLatest></Version></ListVersionsResult>";

        let listed = |id: &str, latest, marker| ListedVersion { id: id.to_owned(), latest, marker };
        assert_eq!(versions(page), [listed("2", true, true), listed("1", false, false)]);
        assert!(versions("<ListVersionsResult></ListVersionsResult>").is_empty());
    }
}
