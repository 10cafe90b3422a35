//! The ordinary writes, and the state that a client sees afterwards.

use std::collections::BTreeMap;

use http::Method;
use serde_json::Value;

use quorate_network::client::elements;
use quorate_network::client::s3::{S3Request, XmlElement};
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Client, Site};

#[derive(Clone, Copy)]
pub(crate) struct Bucket {
    pub(crate) name: &'static str,
    pub(crate) is_versioned: bool,
    has_lock: bool,
    kv: &'static str,
}

pub(crate) const BUCKETS: [Bucket; 3] = [
    Bucket { name: "present", is_versioned: true, has_lock: false, kv: "siblings" },
    Bucket { name: "locked", is_versioned: true, has_lock: true, kv: "strong" },
    Bucket { name: "unversioned", is_versioned: false, has_lock: false, kv: "siblings" },
];
/// The keys. The first one is written only once, so it becomes older than the retention.
pub(crate) const KEYS: [&str; 7] = ["ancient", "a", "a/b", "a/", "c d!", "/../e", "é"];
pub(crate) const VERSIONED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// A version or an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) is_current: bool,
    contents: String,
}

impl Item {
    pub(crate) fn is_marker(&self) -> bool {
        self.contents.starts_with("405")
    }
}

pub(crate) type State = BTreeMap<String, Item>;

pub(crate) fn setting(resource: &str, document: impl Into<String>) -> S3Request {
    S3Request::bucket(Method::PUT).query(resource, "").bytes(document.into())
}

pub(crate) async fn create_bucket(site: &Site, bucket: Bucket) {
    let request = S3Request::bucket(Method::PUT)
        .header("x-amz-bucket-object-lock-enabled", bucket.has_lock.to_string())
        .header("x-quorate-kv", bucket.kv);
    let client = site.client(0);
    client.s3_ok(bucket.name, request).await.unwrap();
    if bucket.is_versioned {
        client.s3_ok(bucket.name, setting("versioning", VERSIONED)).await.unwrap();
    }
    client.s3_ok(bucket.name, S3Request::new(Method::PUT, KEYS[0]).bytes("good")).await.unwrap();
}

/// A listed version or delete marker.
pub(crate) struct Listed {
    pub(crate) key: String,
    pub(crate) id: String,
    is_latest: bool,
}

/// Returns the versions of a bucket, or none if the listing fails.
pub(crate) async fn versions(client: &Client, bucket: &str) -> Vec<Listed> {
    let listing =
        client.s3(bucket, S3Request::bucket(Method::GET).query("versions", "")).await.unwrap();
    let root = XmlElement::parse(&listing.body).unwrap();
    let listed = |it: &XmlElement| {
        let (key, id) = (it.text_of("Key")?.to_owned(), it.text_of("VersionId")?.to_owned());
        Some(Listed { key, id, is_latest: it.text_of("IsLatest")? == "true" })
    };
    root.children.iter().filter_map(listed).collect()
}

/// Sends one random write, which may fail, for one of `keys`.
pub(crate) async fn write(client: &Client, bucket: &str, keys: &[&str], seed: Seed) {
    let pick =
        |label, count: usize| usize::try_from(seed.of(label).between(0, 999)).unwrap() % count;
    let (key, text) = (keys[pick("key", keys.len())], format!("{:x}", seed.0));
    let mut all = versions(client, bucket).await;
    all.retain(|it| keys.contains(&it.key.as_str()));
    let version = |method| {
        let chosen = all.get(pick("version", all.len().max(1)));
        S3Request::new(method, chosen.map_or(key, |it| &it.key))
            .optional_query("versionId", chosen.map(|it| &*it.id))
    };
    let (number, status) = (pick("entry", keys.len()), ["ON", "OFF"][pick("hold", 2)]);
    let entry = |method, kind| (method, format!("{bucket}/{kind}-{number}"));
    let request = match pick("kind", 12) {
        0..=3 => {
            let body = text.repeat([1, 2_000][pick("size", 2)]);
            S3Request::new(Method::PUT, key).header("x-amz-meta-note", &text).bytes(body)
        }
        4 => S3Request::new(Method::DELETE, key),
        5 | 6 => version(Method::DELETE),
        7 => version(Method::PUT).query("tagging", "").bytes(format!(
            "<Tagging><TagSet><Tag><Key>k</Key><Value>{text}</Value></Tag></TagSet></Tagging>"
        )),
        8 => version(Method::PUT)
            .query("legal-hold", "")
            .bytes(format!("<LegalHold><Status>{status}</Status></LegalHold>")),
        kind => {
            let ((method, path), body) = match kind {
                9 => (entry(Method::PUT, "text"), text.as_str()),
                10 => (entry(Method::POST, "counter"), r#"{"increment": 3}"#),
                _ => (entry(Method::DELETE, ["text", "counter"][pick("type", 2)]), ""),
            };
            return drop(client.kv((method, &path), &[], body).await);
        }
    };
    drop(client.s3(bucket, request).await);
}

pub(crate) async fn work(site: &Site, bucket: Bucket, seed: Seed, count: u64) {
    for index in 0..count {
        write(&site.client(index), bucket.name, &KEYS[1..], seed.of(bucket.name).with(index)).await;
    }
}

/// Reads everything in the bucket `name`, which is `bucket` or its restored form.
pub(crate) async fn observe(site: &Site, name: &str, bucket: Bucket) -> State {
    let (client, mut state) = (site.client(0), State::new());
    for Listed { key, id, is_latest } in versions(&client, name).await {
        let read = || {
            S3Request::new(Method::GET, &key)
                .optional_query("versionId", Some(&*id).filter(|_| bucket.is_versioned))
        };
        let (object, tags) = (
            client.s3(name, read()).await.unwrap(),
            client.s3(name, read().query("tagging", "")).await.unwrap(),
        );
        let is_shown = |header: &str| {
            header == "etag" || header.starts_with("x-amz-meta-") || header.contains("object-lock")
        };
        let headers: Vec<_> =
            object.headers.iter().filter(|it| is_shown(it.0.as_str()) && it.1 != "OFF").collect();
        let body = object.status.is_success().then(|| (object.body.len(), object.body.slice(..4)));
        let tags = elements(std::str::from_utf8(&tags.body).unwrap(), "Value");
        let contents = format!("{} {headers:?} {body:?} {tags:?}", object.status);
        state.insert(format!("{key} {id}"), Item { is_current: is_latest, contents });
    }
    let scan = client.kv((Method::GET, &format!("{name}?values=true")), &[], "").await.unwrap();
    for entry in serde_json::from_slice::<Value>(&scan.body).unwrap()["entries"].as_array().unwrap()
    {
        let mut values: Vec<_> = entry["values"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| it["value"].to_string())
            .collect();
        values.sort();
        let contents = format!("{values:?} {}", entry["value"]);
        state.insert(entry["key"].to_string(), Item { is_current: true, contents });
    }
    state
}
