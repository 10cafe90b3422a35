//! The subscribers of one node: their mailboxes, and the index that finds them by topic and key.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};

use quorate_base::env::Monotonic;
use quorate_macros::boxed;

use super::change::{Change, KeySelector, Topic};

/// A message to a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A selected key changed.
    Change(Arc<Change>),
    /// A member may have completed an operation without forwarding it.
    Missed,
    /// The subscriber was too slow, so its queued changes were dropped.
    Overflowed,
    /// The node is shutting down. Every later notice is `Closed` too.
    Closed,
}

#[derive(Default)]
struct Queue {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    has_missed: bool,
    has_overflowed: bool,
    is_closed: bool,
}

/// The bounded queue of one subscriber.
pub(super) struct Mailbox {
    queue: Mutex<Queue>,
    bytes_max: usize,
    ready: Notify,
}

impl Mailbox {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { queue: Mutex::default(), bytes_max, ready: Notify::new() })
    }

    fn update(&self, update: impl FnOnce(&mut Queue)) {
        update(&mut self.queue.lock());
        self.ready.notify_one();
    }

    fn push(&self, change: &Arc<Change>) {
        self.update(|queue| {
            if queue.has_overflowed {
                return;
            }
            queue.bytes += change.weight();
            queue.changes.push_back(Arc::clone(change));
            if queue.bytes > self.bytes_max {
                (queue.changes, queue.bytes, queue.has_overflowed) = (VecDeque::new(), 0, true);
            }
        });
    }

    /// Removes and returns the next notice, if there is one.
    pub(super) fn pop(&self) -> Option<Notice> {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Some(Notice::Closed);
        }
        if let Some(change) = queue.changes.pop_front() {
            queue.bytes -= change.weight();
            return Some(Notice::Change(change));
        }
        if std::mem::take(&mut queue.has_overflowed) {
            return Some(Notice::Overflowed);
        }
        std::mem::take(&mut queue.has_missed).then_some(Notice::Missed)
    }

    /// Waits for the next notice. Cancelling the call loses no notice.
    #[boxed]
    pub(super) async fn next(&self) -> Notice {
        loop {
            match self.pop() {
                Some(notice) => return notice,
                None => self.ready.notified().await,
            }
        }
    }
}

/// The subscribers of one topic.
#[derive(Default)]
pub(super) struct TopicSubscribers {
    /// The mailboxes by selected key and subscriber ID.
    exact: BTreeMap<(Arc<str>, u64), Arc<Mailbox>>,
    /// The mailboxes by selected prefix and subscriber ID.
    prefixes: BTreeMap<(Arc<str>, u64), Arc<Mailbox>>,
    /// The number of selected prefixes of each length. A change looks up only these lengths.
    prefix_lengths: BTreeMap<usize, usize>,
    /// The cell that is set once the topic has been leased from all reachable members.
    pub(super) leased: Arc<OnceCell<()>>,
    /// Whether a member did not confirm the first lease, which the next renewal reports.
    pub(super) is_unconfirmed: bool,
    /// The time at which a renewal first found the topic without subscribers.
    pub(super) idle_since: Option<Monotonic>,
}

impl TopicSubscribers {
    pub(super) fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.prefixes.is_empty()
    }

    pub(super) fn insert(&mut self, id: u64, keys: &KeySelector, mailbox: Arc<Mailbox>) {
        self.idle_since = None;
        match keys {
            KeySelector::Exact(key) => self.exact.insert((key.as_str().into(), id), mailbox),
            KeySelector::Prefix(prefix) => {
                *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                self.prefixes.insert((prefix.as_str().into(), id), mailbox)
            }
        };
    }

    pub(super) fn remove(&mut self, id: u64, keys: &KeySelector) {
        let prefix = match keys {
            KeySelector::Exact(key) => return drop(self.exact.remove(&(key.as_str().into(), id))),
            KeySelector::Prefix(prefix) => prefix,
        };
        if self.prefixes.remove(&(prefix.as_str().into(), id)).is_none() {
            return;
        }
        let count = self.prefix_lengths.remove(&prefix.len()).unwrap_or(0);
        if count > 1 {
            self.prefix_lengths.insert(prefix.len(), count - 1);
        }
    }

    fn deliver(&self, change: &Arc<Change>) {
        let push = |mailboxes: &BTreeMap<(Arc<str>, u64), Arc<Mailbox>>, text: &str| {
            let text: Arc<str> = text.into();
            let selecting = mailboxes.range((Arc::clone(&text), 0)..=(text, u64::MAX));
            selecting.for_each(|(_, mailbox)| mailbox.push(change));
        };
        push(&self.exact, &change.key);
        let lengths = self.prefix_lengths.range(..=change.key.len());
        for prefix in lengths.filter_map(|(length, _)| change.key.get(..*length)) {
            push(&self.prefixes, prefix);
        }
    }

    fn mailboxes(&self) -> impl Iterator<Item = &Arc<Mailbox>> {
        self.exact.values().chain(self.prefixes.values())
    }

    /// Notifies every subscriber that it may have missed a change.
    pub(super) fn report_missed(&self) {
        self.mailboxes().for_each(|mailbox| mailbox.update(|queue| queue.has_missed = true));
    }

    /// Notifies every subscriber that the node is shutting down.
    pub(super) fn close(&self) {
        self.mailboxes().for_each(|mailbox| mailbox.update(|queue| queue.is_closed = true));
    }
}

/// All subscribers of a node.
#[derive(Default)]
pub(super) struct Subscribers {
    pub(super) topics: BTreeMap<Topic, TopicSubscribers>,
    pub(super) count: usize,
    pub(super) next_id: u64,
    pub(super) is_closed: bool,
}

impl Subscribers {
    /// Queues `change` for the subscribers that select it. `topics` are the topics of the change.
    pub(super) fn deliver(&self, topics: &[Topic], change: &Arc<Change>) {
        topics.iter().filter_map(|topic| self.topics.get(topic)).for_each(|it| it.deliver(change));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Feed;

    fn change(key: &str) -> Arc<Change> {
        Arc::new(Change { feed: Feed::Values, bucket: "b".into(), key: key.into(), detail: None })
    }

    #[test]
    fn a_change_reaches_exactly_the_subscribers_that_select_its_key() {
        let texts = ["", "a", "ab", "abc", "aé", "b", "é"];
        let selectors = texts.iter().flat_map(|text| {
            [KeySelector::Exact((*text).into()), KeySelector::Prefix((*text).into())]
        });
        let mut topic = TopicSubscribers::default();
        let subscribers: Vec<_> =
            (0..).zip(selectors).map(|(id, keys)| (id, keys, Mailbox::new(4096))).collect();
        for (id, keys, mailbox) in &subscribers {
            topic.insert(*id, keys, Arc::clone(mailbox));
        }
        for key in texts {
            topic.deliver(&change(key));
            for (_, keys, mailbox) in &subscribers {
                let is_selected = match keys {
                    KeySelector::Exact(exact) => key == exact,
                    KeySelector::Prefix(prefix) => key.starts_with(prefix),
                };
                assert_eq!(mailbox.pop().is_some(), is_selected, "{key} and {keys:?}");
                assert_eq!(mailbox.pop(), None);
            }
        }
        subscribers.iter().for_each(|(id, keys, _)| topic.remove(*id, keys));
        assert!(topic.is_empty() && topic.prefix_lengths.is_empty());
    }

    #[test]
    fn a_full_mailbox_drops_its_changes_and_reports_the_overflow_once() {
        let mailbox = Mailbox::new(1024);
        (0..100).for_each(|_| mailbox.push(&change("k")));
        assert_eq!(mailbox.pop(), Some(Notice::Overflowed));
        assert_eq!(mailbox.pop(), None);
        mailbox.push(&change("k"));
        assert_eq!(mailbox.pop(), Some(Notice::Change(change("k"))));
    }
}
