//! A trace session, which filters events and either buffers or counts them between two polls.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_access::audit::Event;
use quorate_access::audit::trace::{LoadCounts, LoadGrouping, LoadOrder, TraceFilter, TraceQuery};
use quorate_base::env::Monotonic;
use quorate_base::env::timeline::Resource;
use quorate_network::signature::percent;

use super::description::{BufferedRequest, error_of, principal_of, target_of};

/// The maximum number of names that a session counts. A full table drops its lower half.
pub(super) const NAMES_MAX: usize = 2_048;

/// The requests of one session since its last poll.
pub(super) struct Session {
    pub(super) query: TraceQuery,
    pub(super) started: Monotonic,
    pub(super) requests: Vec<BufferedRequest>,
    free_bytes: usize,
    pub(super) dropped: u64,
    pub(super) counts: LoadTable,
    pub(super) total: LoadCounts,
    /// The longest operation of each slow disk.
    pub(super) slow_disks: BTreeMap<Resource, Duration>,
}

impl Session {
    pub(super) fn new(query: TraceQuery, free_bytes: usize, started: Monotonic) -> Self {
        let (requests, dropped, counts, total, slow_disks) = Default::default();
        Self { query, started, requests, free_bytes, dropped, counts, total, slow_disks }
    }

    pub(super) fn add(&mut self, event: &Event) {
        if !matches(&self.query.filter, event) {
            return;
        }
        let counts = LoadCounts {
            name: self.query.by.map(|by| name_of(event, by)).unwrap_or_default(),
            requests: 1,
            errors: u64::from(error_of(event).is_some() || event.status.is_none_or(|it| it >= 400)),
            bytes_received: event.bytes_received,
            bytes_sent: event.bytes_sent,
            duration_us: event.duration_us,
        };
        add_counts(&mut self.total, &counts);
        if self.query.by.is_some() {
            if self.counts.0.len() >= NAMES_MAX {
                let highest = self.counts.take_highest(self.query.sort, NAMES_MAX / 2);
                highest.into_iter().for_each(|it| self.counts.add(it));
            }
            self.counts.add(counts);
        } else if self.free_bytes == 0 {
            self.dropped += 1;
        } else {
            let request = BufferedRequest::of(event);
            self.free_bytes = self.free_bytes.saturating_sub(request.size());
            self.requests.push(request);
        }
    }
}

fn name_of(event: &Event, by: LoadGrouping) -> String {
    let name = match by {
        LoadGrouping::Bucket => event.bucket.clone(),
        LoadGrouping::Key => Some(target_of(event)),
        LoadGrouping::Principal => principal_of(event),
        LoadGrouping::Client => event.source_ip.map(|address| address.to_string()),
    };
    name.unwrap_or_else(|| "-".to_owned())
}

fn matches(filter: &TraceFilter, event: &Event) -> bool {
    let has_key = |id: &String| {
        let callers = event.principal.iter().chain(&event.acting_as);
        let ids = callers.flat_map(|it| [&it.access_key_id, &it.parent_access_key_id]);
        ids.chain([&event.claimed_access_key_id]).flatten().any(|it| it == id)
    };
    let has_prefix = |prefix: &str| {
        let listed = event.query.iter().flat_map(|query| query.split('&'));
        let mut listed =
            listed.filter_map(|pair| percent::decode(pair.strip_prefix("prefix=")?).ok());
        let mut keys = event.key.iter().chain(event.objects.iter().map(|it| &it.key));
        keys.any(|key| key.starts_with(prefix)) || listed.any(|key| key.starts_with(prefix))
    };
    // A bulk deletion reports its denied keys in a response with the status 200.
    let denied = (error_of(event) == Some("AccessDenied")).then_some(403);
    let has_status = |&(low, high): &(u16, u16)| {
        event.status.iter().chain(&denied).any(|it| (low..=high).contains(it))
    };
    event.duration_us >= filter.min_duration_us
        && (filter.bucket.is_none() || filter.bucket == event.bucket)
        && (filter.statuses.is_empty() || filter.statuses.iter().any(has_status))
        && filter.access_key.as_ref().is_none_or(has_key)
        && filter.prefix.as_deref().is_none_or(has_prefix)
}

pub(super) const fn add_counts(sum: &mut LoadCounts, more: &LoadCounts) {
    sum.requests = sum.requests.saturating_add(more.requests);
    sum.errors = sum.errors.saturating_add(more.errors);
    sum.bytes_received = sum.bytes_received.saturating_add(more.bytes_received);
    sum.bytes_sent = sum.bytes_sent.saturating_add(more.bytes_sent);
    sum.duration_us = sum.duration_us.saturating_add(more.duration_us);
}

/// Counts by name. Only the key holds the name.
#[derive(Default)]
pub(super) struct LoadTable(BTreeMap<String, LoadCounts>);

impl LoadTable {
    pub(super) fn add(&mut self, mut counts: LoadCounts) {
        add_counts(self.0.entry(std::mem::take(&mut counts.name)).or_default(), &counts);
    }

    /// Empties the table, and returns its `limit` highest rows.
    pub(super) fn take_highest(&mut self, order: LoadOrder, limit: usize) -> Vec<LoadCounts> {
        let rows = std::mem::take(&mut self.0).into_iter();
        let mut rows: Vec<_> = rows.map(|(name, counts)| LoadCounts { name, ..counts }).collect();
        rows.sort_by_key(|row| {
            Reverse(match order {
                LoadOrder::Requests => row.requests,
                LoadOrder::Bytes => row.bytes_received.saturating_add(row.bytes_sent),
                LoadOrder::Time => row.duration_us,
            })
        });
        rows.truncate(limit);
        rows
    }
}
