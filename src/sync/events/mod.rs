//! Events about changes to buckets: the live feed for listeners, and notifications to targets.
//!
//! # Invariants
//! 1. A subscriber of the live feed receives each change, or learns that it may have missed one.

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
