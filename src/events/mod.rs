//! Events about changes to buckets: the live feed for listeners, and notifications to targets.

mod record;
mod watch;

pub use watch::{
    Change, EventDetail, Feed, KeySelector, Notice, Topic, WATCH_SERVICE, Watch, WatchError,
    WatchHub,
};

pub use record::{EventRecord, RecordStyle};
