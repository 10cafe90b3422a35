//! Wiring of the identity providers: their network clients and workers.

mod connector;
mod fetcher;
mod health;
mod start;

pub(super) use start::start;
