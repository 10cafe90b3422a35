//! The state that writes leave for subscriptions: stamps, outbox entries and delivery progress. The
//! dispatcher that delivers the changes is in `outbox`.

pub(crate) mod delivery_marks;
pub(crate) mod delivery_request;
pub(crate) mod delivery_state;
pub(crate) mod delivery_watermarks;
pub(crate) mod outbox_index;
pub(crate) mod outbox_rows;
pub(crate) mod outbox_state;
pub(crate) mod stamper;
pub(crate) mod write_context;
