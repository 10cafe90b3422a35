//! Events about changes to buckets: the live feed for listeners, and notifications to targets.

mod access;
mod connections;
mod notifier;
mod payload;
mod publisher;
mod record;
mod watch;
mod webhook;

pub use watch::{
    Change, EventDetail, Feed, KeySelector, Notice, Topic, WATCH_SERVICE, Watch, WatchError,
    WatchHub,
};

pub use notifier::Notifier;
pub use publisher::{BrokerConnector, EventMessage, PublishError, Publisher};
pub use record::{EventRecord, RecordStyle};
