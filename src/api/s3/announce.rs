//! The announcement of successful operations to the listeners on all nodes.
//!
//! An operation announces itself after it has taken effect. While no node has a listener, this
//! costs one atomic load. The events use MinIO's names, because ListenBucketNotification is MinIO's
//! API.

use std::sync::Arc;

use quorate_catalog::{DeletionResult, ObjectRecord, VersionId};
use quorate_registry::settings::SubscriptionRules;
use quorate_registry::{BucketRecord, OwnerId};
use quorate_sync::events::{Change, EventDetail, EventRecord, Feed, WatchHub};

use super::call::Call;

/// Returns whether events report a stored header.
fn is_reported((name, _): &&(String, String)) -> bool {
    name == "content-type" || name.starts_with("x-amz-meta-")
}

impl Call {
    /// Announces that the request stored or changed `record`. `name` follows `s3:ObjectCreated:`.
    pub(super) fn announce_write(&self, name: &str, record: &ObjectRecord) {
        self.announce_object(Feed::ObjectWrites, ("ObjectCreated", name), record);
    }

    /// Announces that the request read `record`. `name` follows `s3:ObjectAccessed:`.
    pub(super) fn announce_read(&self, name: &str, record: &ObjectRecord) {
        self.announce_object(Feed::ObjectReads, ("ObjectAccessed", name), record);
        if let Ok(bucket) = self.access.target().map(|permit| permit.bucket_for_lookup())
            && !bucket.settings.subscriptions.is_empty()
        {
            self.notify_targets(bucket, name, record);
        }
    }

    /// Passes a read to the bucket's notification targets, if a rule selects reads of the key.
    #[cold]
    fn notify_targets(&self, bucket: &Arc<BucketRecord>, name: &str, record: &ObjectRecord) {
        let key = record.key.as_str();
        let is_selected = bucket.settings.subscriptions.iter().any(|it| {
            matches!(&it.rules, SubscriptionRules::Notification(rules)
                if rules.iter().any(|rule| rule.may_select_reads(key)))
        });
        let Some(notifier) = self.shared.notifier.as_ref().filter(|_| is_selected) else { return };
        let headers: Vec<_> = record.headers.iter().filter(is_reported).cloned().collect();
        let event = EventRecord {
            name: &format!("s3:ObjectAccessed:{name}"),
            time: self.shared.clock.wall(),
            region: "",
            configuration_id: "",
            bucket: bucket.name.as_str(),
            owner: &bucket.owner.0,
            key,
            version: record.version,
            size: record.size,
            etag: &record.etag,
            headers: &headers,
            sequencer: self.catalog().coordinator().context().now().0,
            requester: Some(&self.requester(self.peer)),
        };
        notifier.notify_access(bucket, &event);
    }

    /// Announces that the request deleted `key` or one of its versions. `requested` is the version
    /// that the request named, if any.
    pub(super) fn announce_deletion(
        &self,
        key: &str,
        requested: Option<VersionId>,
        result: &DeletionResult,
    ) {
        let Some(hub) = self.listening_hub(Feed::ObjectWrites) else { return };
        let name = match result.is_marker && requested.is_none() {
            true => "s3:ObjectRemoved:DeleteMarkerCreated",
            false => "s3:ObjectRemoved:Delete",
        };
        let version_id = result.version.map(|version| version.shown());
        let detail = EventDetail { version_id, ..self.event_detail(name.to_owned()) };
        self.publish(hub, Feed::ObjectWrites, key, detail);
    }

    /// Announces that the request created or deleted its bucket, which belongs to `owner`.
    pub(super) fn announce_bucket(&self, name: &str, owner: &OwnerId) {
        let Some(hub) = self.listening_hub(Feed::ObjectWrites) else { return };
        let detail = EventDetail { owner: owner.0.clone(), ..self.event_detail(name.to_owned()) };
        self.publish(hub, Feed::ObjectWrites, "", detail);
    }

    fn announce_object(&self, feed: Feed, (group, name): (&str, &str), record: &ObjectRecord) {
        let Some(hub) = self.listening_hub(feed) else { return };
        let detail = EventDetail {
            size: record.size,
            etag: record.etag.clone(),
            version_id: record.version.map(|version| version.shown()),
            headers: record.headers.iter().filter(is_reported).cloned().collect(),
            ..self.event_detail(format!("s3:{group}:{name}"))
        };
        self.publish(hub, feed, record.key.as_str(), detail);
    }

    /// Returns the hub if any node listens to `feed` in the request's bucket.
    fn listening_hub(&self, feed: Feed) -> Option<&WatchHub> {
        let bucket = self.request.bucket.as_deref()?;
        Some(&self.shared.watch_hub).filter(|hub| hub.is_watched(feed, bucket))
    }

    fn event_detail(&self, name: String) -> EventDetail {
        let owner = self.access.target().map(|permit| permit.bucket_for_lookup().owner.0.clone());
        EventDetail {
            name,
            time: self.catalog().coordinator().context().now().0,
            owner: owner.unwrap_or_default(),
            requester: self.requester(self.peer),
            ..EventDetail::default()
        }
    }

    fn publish(&self, hub: &WatchHub, feed: Feed, key: &str, detail: EventDetail) {
        let bucket = self.request.bucket.clone().unwrap_or_default();
        hub.publish(Change { feed, bucket, key: key.to_owned(), detail: Some(Box::new(detail)) });
    }
}
