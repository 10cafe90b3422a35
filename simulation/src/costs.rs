//! The rows, seeks and messages that the simulation on this thread has spent, by task name.
//!
//! Blocking work counts for the task that started it. The work that a node does for a peer counts
//! for `peer request` or `peer transfer`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_store::Family;

use crate::tasks::running_task;

/// Operation counts, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The number of rows that lookups and scans returned.
    pub rows_read: u64,
    /// The number of Merkle leaves that scans returned. They do not count as rows, because a tree
    /// has at most 1,024 leaves at any size.
    pub leaves_read: u64,
    /// The number of rows put, deleted or incremented.
    pub rows_written: u64,
    /// The size of the keys and values of those rows, in bytes.
    pub row_bytes_written: u64,
    /// The number of lookups, scans and jumps within scans, whether or not they found a row.
    pub index_seeks: u64,
    /// The number of opened files, and of reads and writes that did not continue the previous one.
    pub disk_seeks: u64,
    /// The number of bytes read from files, including the bytes that the page cache held.
    pub file_bytes_read: u64,
    /// The number of requests, responses and stream frames between nodes, excluding gossip.
    pub messages: u64,
    /// The total size of those messages, in bytes.
    pub bytes_sent: u64,
    /// The number of opened bulk streams.
    pub streams: u64,
    /// The number of requests over the network. Unlike their messages, they count for the caller.
    pub calls: u64,
}

/// The accesses to one column family, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FamilyCost {
    /// The number of point lookups.
    pub lookups: u64,
    /// The number of scans, which cannot use Bloom filters.
    pub scans: u64,
    /// The number of rows put, deleted or incremented.
    pub writes: u64,
}

/// The costs of a period.
#[derive(Clone, Debug, Default)]
pub struct Costs {
    /// The sum over all tasks.
    pub total: Cost,
    /// The cost of each task name.
    pub by_task: BTreeMap<&'static str, Cost>,
    /// The cost of each column family.
    pub by_family: BTreeMap<Family, FamilyCost>,
}

impl Costs {
    /// Returns the cost of the tasks with this name.
    #[must_use]
    pub fn of(&self, task: &str) -> Cost {
        self.by_task.get(task).copied().unwrap_or_default()
    }
}

std::thread_local! {
    static COSTS: RefCell<Option<Costs>> = const { RefCell::new(None) };
}

/// Adds to the cost of the running task.
pub(crate) fn count(add: impl Fn(&mut Cost)) {
    COSTS.with_borrow_mut(|costs| {
        if let Some(costs) = costs {
            add(&mut costs.total);
            add(costs.by_task.entry(running_task()).or_default());
        }
    });
}

/// Adds to the cost of a column family.
pub(crate) fn count_in(family: Family, add: impl FnOnce(&mut FamilyCost)) {
    COSTS.with_borrow_mut(|costs| {
        if let Some(costs) = costs {
            add(costs.by_family.entry(family).or_default());
        }
    });
}

/// Returns the costs since the previous call. Nothing is counted before the first call.
#[must_use]
pub fn take() -> Costs {
    COSTS.replace(Some(Costs::default())).unwrap_or_default()
}
