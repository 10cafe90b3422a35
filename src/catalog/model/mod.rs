//! The object model that all operations share: names, records, preconditions and locks.

pub(crate) mod condition;
pub(crate) mod locks;
pub(crate) mod pagination;
pub(crate) mod records;
pub(crate) mod row_keys;
pub(crate) mod version_name;
