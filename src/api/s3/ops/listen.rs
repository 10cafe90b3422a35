//! ListenBucketNotification and ListenNotification, which are MinIO's extensions for `mc watch`.
//! The response is an endless stream with one JSON document per line.
//!
//! The stream ends normally when the node shuts down, the bucket is deleted or the caller loses its
//! rights. Clients then reconnect. The stream is aborted if the client is too slow.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde_json::json;

use crate::s3::access::listening::{ListenerRights, Visibility};
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::event_filters::matches_patterns;
use crate::s3::metrics;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Monotonic, UnixMillis, timeout_at};
use quorate_base::types::KEY_BYTES_MAX;
use quorate_network::http::LongLived;
use quorate_network::http::admission::Permit;
use quorate_registry::OwnerId;
use quorate_sync::events::{
    Change, EventRecord, Feed, KeySelector, Notice, RecordStyle, Topic, Watch, WatchError,
};

/// The name of the event for a new bucket. MinIO's clients expect the asterisk.
pub(super) const BUCKET_CREATED: &str = "s3:BucketCreated:*";
/// The name of the event for a deleted bucket.
pub(super) const BUCKET_REMOVED: &str = "s3:BucketRemoved:*";

/// The groups of events that listeners receive, with their feed and their members.
const EVENT_GROUPS: [(&str, Feed, &[&str]); 5] = [
    (
        "ObjectCreated",
        Feed::ObjectWrites,
        &[
            "Put",
            "Post",
            "Copy",
            "CompleteMultipartUpload",
            "PutTagging",
            "DeleteTagging",
            "PutRetention",
            "PutLegalHold",
        ],
    ),
    ("ObjectRemoved", Feed::ObjectWrites, &["Delete", "DeleteMarkerCreated"]),
    (
        "ObjectAccessed",
        Feed::ObjectReads,
        &["Get", "Head", "Attributes", "GetRetention", "GetLegalHold"],
    ),
    ("BucketCreated", Feed::ObjectWrites, &[]),
    ("BucketRemoved", Feed::ObjectWrites, &[]),
];

/// Maximum size of the events that wait for one listener, in bytes.
const QUEUE_BYTES: usize = 4 << 20;
/// Size at which a chunk of the response is complete, in bytes.
const CHUNK_BYTES: usize = 32 << 10;
/// Interval at which an idle listener's rights are checked. Without `ping`, each check also sends a
/// space, so that proxies keep the connection open.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum value of `ping`, in seconds.
const PING_SECONDS_MAX: u32 = 3600;

/// The parameters of ListenBucketNotification.
#[derive(Debug)]
pub(crate) struct ListenBucketNotification {
    prefix: String,
    suffix: String,
    /// The selected event names. A name that ends with `*` selects its whole group.
    events: BTreeSet<String>,
    feeds: BTreeSet<Feed>,
    ping: Option<Duration>,
}

/// The parameters of ListenNotification, which listens to all buckets of the caller's account.
#[derive(Debug)]
pub(crate) struct ListenNotification(ListenBucketNotification);

impl ListenNotification {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        ListenBucketNotification::parse(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        self.0.run(call, body).await
    }
}

/// Returns the feed that carries the events with this name or pattern.
fn feed_of(name: &str) -> Result<Feed, S3Error> {
    let (group, member) =
        name.strip_prefix("s3:").and_then(|name| name.split_once(':')).unwrap_or_default();
    let known = EVENT_GROUPS.iter().find(|(known, _, members)| {
        *known == group && (member == "*" || members.contains(&member))
    });
    known.map(|(_, feed, _)| *feed).ok_or_else(|| {
        let message = "A listener cannot receive this event. Use s3:ObjectCreated:*, \
                       s3:ObjectRemoved:*, s3:ObjectAccessed:*, s3:BucketCreated:* or \
                       s3:BucketRemoved:*.";
        S3Error::argument("events", name, message)
    })
}

/// Returns the value of the filter `name`, which may be given once.
fn filter(request: &Request, name: &str) -> Result<String, S3Error> {
    let count = request.query.pairs.iter().filter(|(other, _)| other == name).count();
    match request.query.get(name).unwrap_or_default() {
        value if count <= 1 && value.len() <= KEY_BYTES_MAX => Ok(value.to_owned()),
        _ => {
            let message = format!("Specify at most one {name}, of up to {KEY_BYTES_MAX} bytes.");
            Err(S3Error::argument(name, "", message))
        }
    }
}

impl ListenBucketNotification {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let parameters = request.query.pairs.iter().filter(|(name, _)| name == "events");
        let events: BTreeSet<String> =
            parameters.map(|(_, value)| value.clone().unwrap_or_default()).collect();
        let feeds = events.iter().map(|name| feed_of(name)).collect::<Result<_, _>>()?;
        let ping = request.number("ping")?;
        if let Some(seconds) = ping.filter(|seconds| !(1..=PING_SECONDS_MAX).contains(seconds)) {
            let message = format!("ping must be between 1 and {PING_SECONDS_MAX} seconds.");
            return Err(S3Error::argument("ping", &seconds.to_string(), message));
        }
        let ping = ping.map(|seconds| Duration::from_secs(seconds.into()));
        let (prefix, suffix) = (filter(request, "prefix")?, filter(request, "suffix")?);
        Ok(Self { prefix, suffix, events, feeds, ping })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        // Events identify other clients, so no policy can open them to anonymous callers.
        if call.caller.principal().is_none() {
            return Err(Code::AccessDenied.into());
        }
        let hub = &call.shared.watch_hub;
        let permit = call.shared.admission.admit_listener(&call.caller)?;
        let topic = |feed: &Feed| Topic { feed: *feed, bucket: call.request.bucket.clone() };
        let start = self.prefix.split('*').next().unwrap_or_default().to_owned();
        let (topics, keys) = (self.feeds.iter().map(topic).collect(), KeySelector::Prefix(start));
        let watch = hub.subscribe(topics, keys, QUEUE_BYTES).await.map_err(|error| {
            let code =
                if error == WatchError::Full { Code::SlowDown } else { Code::ServiceUnavailable };
            S3Error::with(code, error.to_string())
        })?;
        let last_ping = call.shared.clock.monotonic();
        let listener = Listener {
            parameters: self,
            call,
            watch,
            last_ping,
            is_ending: false,
            _permit: permit,
        };
        let chunks = stream::try_unfold(listener, |mut listener| async move {
            Ok::<_, S3Error>(listener.next_chunk().await?.map(|chunk| (chunk, listener)))
        });
        // The first byte makes proxies pass the response headers on.
        let body = stream::iter([Ok(Bytes::from_static(b" "))]).chain(chunks);
        let mut reply = Reply::new(Body::from_stream(body));
        reply::set(&mut reply, "content-type", "text/event-stream");
        reply::set(&mut reply, "cache-control", "no-cache");
        reply::set(&mut reply, "x-accel-buffering", "no");
        reply.extensions_mut().insert(LongLived);
        Ok(reply)
    }

    fn selects(&self, name: &str, key: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(group) => name.starts_with(group),
            None => name == pattern,
        };
        matches_patterns(key, &self.prefix, &self.suffix) && self.events.iter().any(matches)
    }
}

/// A connected listener.
struct Listener {
    parameters: ListenBucketNotification,
    call: Call,
    watch: Watch,
    last_ping: Monotonic,
    /// Whether the stream ends after the current chunk.
    is_ending: bool,
    _permit: Permit<OwnerId>,
}

impl Listener {
    /// Waits for the next chunk of the response. Returns `None` at the end of the stream.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, S3Error> {
        let clock = Arc::clone(&self.call.shared.clock);
        let mut chunk = Vec::new();
        while chunk.is_empty() && !self.is_ending {
            let ping_at = self.last_ping + self.parameters.ping.unwrap_or(CHECK_INTERVAL);
            let deadline = ping_at.min(clock.monotonic() + CHECK_INTERVAL);
            let mut notice = timeout_at(&*clock, deadline, self.watch.next()).await;
            let bucket = self.call.request.bucket.as_deref().unwrap_or_default();
            if self.call.registry().confirm_current_for(bucket).await.is_err() {
                return Ok(None);
            }
            let Some(rights) = ListenerRights::current(&self.call) else { return Ok(None) };
            let is_idle = notice.is_none();
            while let Some(current) = notice {
                self.add(current, &rights, &mut chunk)?;
                let has_room = chunk.len() < CHUNK_BYTES && !self.is_ending;
                notice = has_room.then(|| self.watch.try_next()).flatten();
            }
            self.is_ending |= is_idle && self.is_bucket_deleted();
            if clock.monotonic() >= ping_at {
                self.last_ping = clock.monotonic();
                let ping =
                    if self.parameters.ping.is_some() { "{\"Records\":null}\n" } else { " " };
                chunk.extend_from_slice(ping.as_bytes());
            }
        }
        Ok((!chunk.is_empty()).then(|| chunk.into()))
    }

    fn is_bucket_deleted(&self) -> bool {
        let bucket = self.call.bucket();
        bucket.is_ok_and(|bucket| self.call.registry().is_deleted(bucket.id))
    }

    fn add(
        &mut self,
        notice: Notice,
        rights: &ListenerRights,
        chunk: &mut Vec<u8>,
    ) -> Result<(), S3Error> {
        match notice {
            Notice::Change(change) => {
                chunk.extend(self.line(&change, rights).unwrap_or_default().into_bytes());
            }
            // The protocol cannot express a gap, and a reconnection would only widen it.
            Notice::Missed => {}
            Notice::Closed => self.is_ending = true,
            Notice::Overflowed => {
                metrics::SLOW_LISTENERS.inc();
                return Err(S3Error::with(Code::SlowDown, "The listener reads too slowly."));
            }
        }
        Ok(())
    }

    /// Returns the line for `change`, unless the listener does not select it or may not see it.
    fn line(&self, change: &Change, rights: &ListenerRights) -> Option<String> {
        let detail = change.detail.as_deref()?;
        if !self.parameters.selects(&detail.name, &change.key) {
            return None;
        }
        let headers = match rights.visibility(&change.bucket, &detail.owner, &change.key) {
            Visibility::Hidden => return None,
            Visibility::WithoutMetadata => &[][..],
            Visibility::Full => &detail.headers[..],
        };
        let record = EventRecord {
            name: &detail.name,
            time: UnixMillis(HybridTime(detail.time).millis()),
            region: &self.call.shared.region,
            configuration_id: "Config",
            bucket: &change.bucket,
            owner: &detail.owner,
            key: &change.key,
            version: detail.version_id.as_deref().and_then(|id| id.parse().ok()),
            size: detail.size,
            etag: &detail.etag,
            headers,
            sequencer: detail.time,
            requester: Some(&detail.requester),
        };
        Some(format!("{}\n", json!({ "Records": [record.to_json(RecordStyle::Listen)] })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ListenBucketNotification, S3Error> {
        let request = http::Request::builder().uri(format!("/b?{query}")).body(()).unwrap();
        ListenBucketNotification::parse(&Request::parse(request.into_parts().0, &[]).unwrap())
    }

    #[test]
    fn a_listener_selects_by_event_name_and_suffix() {
        let query = "events=s3:ObjectCreated:*&events=s3:ObjectRemoved:Delete&suffix=.jpg";
        let listener = parse(query).unwrap();
        assert_eq!(listener.feeds, [Feed::ObjectWrites].into());
        assert!(listener.selects("s3:ObjectCreated:Copy", "a.jpg"));
        assert!(listener.selects("s3:ObjectRemoved:Delete", "a.jpg"));
        assert!(!listener.selects("s3:ObjectRemoved:DeleteMarkerCreated", "a.jpg"));
        assert!(!listener.selects("s3:ObjectCreated:Put", "a.png"));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for query in [
            "events",
            "events=s3:ObjectCreated:Nothing",
            "events=s3:Replication:*",
            "events=s3:ObjectCreated:*&ping=0",
            "events=s3:ObjectCreated:*&prefix=a&prefix=b",
        ] {
            assert_eq!(parse(query).unwrap_err().code, Code::InvalidArgument, "{query}");
        }
    }

    #[test]
    fn an_asterisk_in_a_filter_matches_any_characters() {
        let listener = parse("events=s3:ObjectCreated:*&prefix=a/*/b*&suffix=*.j*g").unwrap();
        let keys = ["a/1/b.jpeg", "a/*/b*.j*g", "a/b.jpg", "a/1/b.png"];
        let selected = keys.map(|key| listener.selects("s3:ObjectCreated:Put", key));
        assert_eq!(selected, [true, true, false, false]);
    }
}
