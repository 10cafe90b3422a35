//! Tests for exact replication. Each site is a bucket of one simulated cluster, and the sites are
//! connected by the production dispatcher, sender and receiver.

mod buckets;
mod convergence;
mod entries;
mod expiry;
mod restore;
mod rules;
mod sites;
