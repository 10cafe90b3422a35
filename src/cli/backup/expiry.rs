//! The lifecycle rules that a restore has paused: their effect on the restored bucket, and their return.

use anyhow::Context as _;
use http::Method;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_catalog::Succession;
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteVersion, S3Client, S3Request, XmlElement};
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::{
    DAY, LifecycleRule, LifecycleSubject, VersionPosition, is_expired,
};

use super::cluster::{configure, read};
use super::contents::{Selection, Versions};

/// The number of keys that a preview names.
const EXAMPLES_MAX: usize = 5;

/// The objects that the paused rules of a bucket would remove. Locks are not considered.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Expiry {
    /// The number of current objects.
    pub(super) current: u64,
    /// The number of noncurrent versions.
    pub(super) noncurrent: u64,
    pub(super) bytes: u64,
    pub(super) examples: Vec<String>,
}

/// Reads the tags of a version only if a rule for its key depends on them.
async fn tags_of(
    client: &S3Client,
    rules: &[LifecycleRule],
    version: &RemoteVersion,
) -> anyhow::Result<Tags> {
    let key = &version.object.key;
    let mut filters = rules.iter().map(|it| &it.filter).filter(|it| !it.tags.is_empty());
    if !filters.any(|it| key.starts_with(it.prefix.as_deref().unwrap_or_default())) {
        return Ok(Tags::default());
    }
    Ok(Tags::imported(client.get_tags(key, Some(&version.version_id)).await?)?)
}

/// Evaluates `rules` at `now`, unless there are none.
#[boxed]
pub(super) async fn preview(
    client: &S3Client,
    rules: &[LifecycleRule],
    now: UnixMillis,
) -> anyhow::Result<Option<Expiry>> {
    if rules.is_empty() {
        return Ok(None);
    }
    let (mut expiry, mut succession) = (Expiry::default(), Succession::default());
    let mut versions = Versions::new(client.clone(), Selection::All);
    while let Some(version) = versions.next().await? {
        let (key, written) = (&version.object.key, version.object.last_modified);
        let rank = if version.is_latest {
            succession = Succession::default();
            succession.pass_current(written);
            VersionPosition::Current
        } else {
            succession.pass_noncurrent(written, None)
        };
        if version.is_delete_marker {
            continue;
        }
        let tags = tags_of(client, rules, &version).await?;
        let subject =
            LifecycleSubject { key, object: Some((version.object.size, &tags)), written, rank };
        if is_expired(rules, &subject, now, DAY) {
            *(if version.is_latest { &mut expiry.current } else { &mut expiry.noncurrent }) += 1;
            expiry.bytes += version.object.size;
            let is_new =
                expiry.examples.len() < EXAMPLES_MAX && expiry.examples.last() != Some(key);
            expiry.examples.extend(is_new.then(|| key.clone()));
        }
    }
    Ok(Some(expiry))
}

/// Enables those rules of the bucket that have the IDs of `rules`.
#[boxed]
pub(super) async fn resume(client: &S3Client, rules: &[LifecycleRule]) -> anyhow::Result<()> {
    let request = S3Request::bucket(Method::GET).query("lifecycle", "");
    let stored = read(client, request, "NoSuchLifecycleConfiguration").await?;
    let stored = stored.context("its lifecycle rules were deleted")?;
    // The server wrote the document, so a user's text in it is escaped and contains no tag.
    let (root, mut parts) = (XmlElement::parse(stored.as_bytes())?, stored.split("<Rule>"));
    let mut document = parts.next().unwrap_or_default().to_owned();
    for (text, rule) in parts.zip(root.all("Rule")) {
        let is_paused = rules.iter().any(|it| it.id == rule.text_of("ID").unwrap_or_default());
        let status = if is_paused { "<Status>Enabled" } else { "<Status>Disabled" };
        document += &format!("<Rule>{}", text.replace("<Status>Disabled", status));
    }
    configure(client, "lifecycle", document).await
}
