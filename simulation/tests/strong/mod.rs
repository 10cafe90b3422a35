//! Tests for strong buckets: each race has one winner, a minority serves no requests, and a result
//! that a client has observed remains visible through every node.

mod changes;
mod confirmations;
mod contention;
mod corruption;
mod damage;
mod foreign_store;
mod harness;
mod import;
mod offers;
mod outages;
mod outbox;
mod races;
mod registers;
mod registry;
mod replicas;
mod rollbacks;
mod rules;
mod silent_replica;
mod site_registry;
mod uploads;
