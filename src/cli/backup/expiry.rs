//! The lifecycle rules that a restore has paused: their effect on the restored bucket, and their return.

use anyhow::Context as _;
use http::Method;

use quorate_base::env::UnixMillis;
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteVersion, S3Client, S3Request, XmlElement};
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::LifecycleRule;
use quorate_sync::restore::{Expiry, ExpiryPreview};

use super::cluster::{configure, read};
use super::contents::{Selection, Versions};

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
    let (mut expiry, mut preview) = (Expiry::default(), ExpiryPreview::new(rules, now));
    let mut versions = Versions::new(client.clone(), Selection::All);
    while let Some(version) = versions.next().await? {
        let tags = if version.is_delete_marker {
            None
        } else {
            Some(tags_of(client, rules, &version).await?)
        };
        let RemoteVersion { object, is_latest, .. } = &version;
        preview.add(
            &mut expiry,
            (&object.key, object.last_modified, *is_latest),
            tags.as_ref().map(|it| (object.size, it)),
        );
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
