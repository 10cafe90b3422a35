//! History export for third-party checkers. This module performs no I/O.
//!
//! # Invariants
//! 1. An export adds no information. Indeterminate operations stay indeterminate.
//! 2. A process never invokes another operation after an indeterminate one. Other checkers would
//!    misread that invocation as a completion or reject the history.

pub mod edn;
pub mod porcupine;

use std::collections::BTreeMap;

use crate::history::{Entry, Kind, NEMESIS};

/// The allocator of process numbers. Each named process gets a number, and a process gets a new
/// number after each indeterminate operation.
#[derive(Debug)]
struct ProcessNumbers {
    current: BTreeMap<String, u64>,
    next: u64,
}

impl ProcessNumbers {
    fn of(entries: &[Entry]) -> Self {
        let numbers = entries.iter().filter_map(|entry| entry.process.parse::<u64>().ok());
        Self { current: BTreeMap::new(), next: numbers.max().map_or(0, |most| most + 1) }
    }

    /// Returns the process number to export for an entry, or `None` for the nemesis.
    fn number(&mut self, entry: &Entry) -> Option<u64> {
        if entry.process == NEMESIS {
            return None;
        }
        let current = match self.current.get(&entry.process) {
            Some(number) => *number,
            None => entry.process.parse().unwrap_or_else(|_| self.fresh()),
        };
        let next = if entry.kind == Kind::Info { self.fresh() } else { current };
        self.current.insert(entry.process.clone(), next);
        Some(current)
    }

    /// Returns an unused process number.
    const fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }
}
