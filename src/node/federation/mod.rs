//! Wiring of the identity providers: their network clients, workers and health findings.

mod connector;
mod fetcher;
mod health;
mod start;

pub(super) use health::findings;
pub(super) use start::start;
