//! The entry points of this crate.

use quorate_catalog::Catalog;

/// Operations that deliver pending changes and report their backlogs.
#[derive(Clone, Copy)]
pub struct Outboxes<'a> {
    pub(crate) catalog: &'a Catalog,
}

/// Operations that send, receive, compare and heal exact replicas.
#[derive(Clone, Copy)]
pub struct ExactReplication<'a> {
    pub(crate) catalog: &'a Catalog,
}

/// The access to the delivery of the changes of a catalog.
pub trait ChangeDelivery {
    /// Returns the entry point to the outboxes.
    fn outboxes(&self) -> Outboxes<'_>;

    /// Returns the entry point to exact replication.
    fn exact_replication(&self) -> ExactReplication<'_>;
}

impl ChangeDelivery for Catalog {
    fn outboxes(&self) -> Outboxes<'_> {
        Outboxes { catalog: self }
    }

    fn exact_replication(&self) -> ExactReplication<'_> {
        ExactReplication { catalog: self }
    }
}
