//! Bytes kept as fragments instead of copies: with a [`Code`](crate::types::Code) `k+m` an extent has k fragments of
//! data and m of parity, each on another of its owners, and any k of them bring all bytes back.
//!
//! Data chunk j lies whole in fragment 1 + (j mod k), so that a small range asks one node, and nothing is decoded while
//! the owners of the data are there. What has fewer chunks than fragments of data is kept as copies.
//!
//! # Invariants
//! 1. A coded extent counts as written when all owners but one have synced their fragments and seals, and with one
//!    fragment of parity when all have ([`needed_for`]). So one owner that is away stops nobody, and what was
//!    acknowledged bears m - 1 losses at once, and m as soon as the last owner has its fragment. Where one zone
//!    holds m fragments, an extent that lacks a fragment is stored as replicas instead ([`wanted_for`]).
//! 2. A node keeps at most one fragment of an extent. Which one, only its own disk says: no layout remembers it, so
//!    owners may change their places. Others guess it by the owner's place, and hear it with each answer.
//! 3. Only chunks that match their checksum enter a decoder. Every seal has the checksums of all data chunks, and what
//!    was decoded is served, or stored, only if it matches these.
//!
//! # What can go wrong, and what answers it
//! - *More owners are away than a put can do without.* Other ids are drawn, as for copies; if no set of owners is whole
//!   enough, these bytes are kept as copies.
//! - *An owner of data is away, or slow, or its chunk is damaged.* Others are asked, and what is missing is decoded.
//! - *A newcomer has no fragment.* It takes the one that no owner has: from the node that leaves if that is there, else
//!   decoded from k others ([`bringing`]).
//! - *A writer died before k fragments were sealed.* Nothing can be decoded, and no head names the extent. A node that
//!   leaves waits only until an owner has its fragment, and the collector frees them all.
//! - *Two newcomers choose at once.* Each takes the one of its own place, or of its rank among those that have none. If
//!   both have the same one all the same, the later in the list gives way.

mod bringing;
mod coder;
mod gathering;
mod kernel;
mod serving;
mod stripes;
mod writing;

pub(super) use bringing::FragmentRebuilder;
pub(super) use gathering::deliver_coded;
pub(super) use serving::FragmentSource;
pub(super) use stripes::Stripes;
pub(crate) use writing::needed_for;
pub(super) use writing::{Coding, wanted_for};
