//! Tests for strong buckets: each race has one winner, a minority serves no requests, and a result
//! that a client has observed remains visible through every node.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod changes;
mod corruption;
mod harness;
mod outages;
mod races;
mod registers;
mod registry;
mod rules;
mod uploads;
