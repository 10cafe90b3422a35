//! Wiring of `quorate_sync`: notifications, bucket replication, imports and sites.

pub(crate) mod deliveries;
pub(crate) mod imports;
pub(crate) mod notifications;
pub(crate) mod placements;
pub(crate) mod sites;
