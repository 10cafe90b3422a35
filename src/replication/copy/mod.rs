//! The local replica: this node's rows, their merge rules, the guards and write hooks that run on
//! each change, and this node's Paxos acceptor state.

pub(super) mod companion;
pub(super) mod digest;
pub(super) mod error;
pub(super) mod floors;
pub(super) mod guests;
pub(super) mod held;
pub(super) mod hint;
pub(super) mod hint_ledger;
pub(super) mod keepers;
pub(super) mod merging;
pub(super) mod message;
pub(super) mod noted_rows;
pub(super) mod parted;
pub(super) mod rebuilt;
pub(super) mod regime;
pub(super) mod replica;
pub(super) mod revision;
pub(super) mod scan;
pub(super) mod site;
mod slice_walk;
pub(super) mod standing;
pub(super) mod stored;
mod stretches;
pub(super) mod table;
pub(super) mod tenures;
pub(super) mod version;
pub(super) mod votes;
