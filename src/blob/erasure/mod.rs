//! Erasure coding of extents. With a [`Code`](quorate_base::types::Code) `k+m`, an extent has k data
//! fragments and m parity fragments, each on a different node. Any k fragments can reconstruct the
//! extent.
//!
//! Data chunk j is stored unchanged in fragment 1 + (j mod k). A small range read therefore
//! contacts one node, and a server that has all data fragments decodes nothing. An extent with fewer
//! than k chunks is replicated instead.
//!
//! # Invariants
//! 1. An erasure-coded extent counts as written when all nodes but one have synced their fragments
//!    and seals (commit records). If m = 1, all nodes must have synced them
//!    ([`fragment_write_quorum`]). With m > 1, one unavailable node therefore does not block
//!    writes. An acknowledged extent tolerates m - 1 losses immediately, and m losses once the last
//!    node has its fragment. If one zone holds m fragments, an extent that lacks a fragment is
//!    stored as replicas instead ([`zone_safe_fragment_count`]).
//! 2. A node stores at most one fragment of an extent, and only its own disk records the fragment
//!    number. The layout does not record it, so replicas may change positions in the replica set.
//!    Other nodes guess the number from the replica's position, and learn the actual number from
//!    each response.
//! 3. Only chunks that match their checksum enter a decoder. Every seal contains the checksums of
//!    all data chunks, and decoded data is served or stored only if it matches them.
//!
//! # Failure handling
//! - *Too many replicas are down for a PUT.* An extent's id determines its replica set, so the
//!   writer tries other ids, as it does for replicated extents. If no replica set has enough live
//!   nodes, the extent is replicated.
//! - *Nodes fail during a PUT.* If k fragments are sealed, the writer reads the extent back and
//!   replicates it.
//! - *The node with a data fragment is down or slow, or its chunk is corrupt.* The reader requests
//!   other fragments and decodes the missing chunks.
//! - *A joining replica has no fragment.* It takes the fragment that no other replica has. It
//!   copies that fragment from the leaving node if that node is up, and otherwise has a peer decode
//!   it from k other fragments ([`FragmentRebuilder`]).
//! - *A writer crashed before k fragments were sealed.* The extent cannot be decoded, and no object
//!   record refers to it. A leaving node waits only until some replica has its fragment, and
//!   garbage collection frees all fragments.
//! - *Two joining replicas choose at the same time.* Each takes the fragment for its own position,
//!   or for its rank among the replicas without a fragment. If they still choose the same fragment,
//!   the replica that is later in the replica set switches to another fragment.

mod delegation;
mod kernel;
mod offline;
mod parity;
mod read;
mod rebuild;
mod reed_solomon;
mod source;
mod streams;
mod stripes;
mod windows;
mod write;

pub use offline::OfflineExtent;
pub(super) use read::deliver_erasure_coded;
pub(super) use rebuild::FragmentRebuilder;
pub(super) use source::FragmentSource;
pub(super) use stripes::Stripes;
pub(super) use windows::read_ahead_chunks;
pub use write::fragment_write_quorum;
pub(super) use write::{StripeEncoder, zone_safe_fragment_count};
