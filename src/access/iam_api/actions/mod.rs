//! The handlers of the IAM actions. A handler runs after authorization and does no I/O. It reads or
//! edits one account, and returns the contents of the result element.

pub(super) mod attached;
pub(super) mod groups;
pub(super) mod identities;
pub(super) mod inline;
pub(super) mod keys;
pub(super) mod policies;
pub(super) mod providers;
pub(super) mod roles;
pub(super) mod summary;
pub(super) mod tags;
