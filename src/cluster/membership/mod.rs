//! Cluster membership: node identity, gossip, failure detection and the active layout (Dynamo
//! §4.8).
//!
//! # Invariants
//! 1. Liveness is advisory. Gossip may be wrong, so only performance depends on it.
//! 2. Replica placement comes only from the decided [`Layout`](quorate_base::ring::Layout).
//! 3. A node that has a cluster ID rejects any other cluster ID.
//! 4. A node activates a layout only after storing it durably.
//! 5. A node never serves as a replica for data that it has lost. If its data directory was wiped,
//!    the node rejoins as *rebuilding*. If the directory is older than its peers' records, the node
//!    stops and never starts on that directory again.
//! 6. A node refuses peers that are older than the previous release.

mod address_book;
mod bootstrap;
mod bootstrap_error;
mod chitchat_gossip;
mod clocks;
mod clones;
mod cluster_clock;
mod confirmation;
mod conflicts;
mod disk_sizes;
pub mod facts;
mod features;
mod gossip;
mod gossip_admission;
mod gossip_digest;
mod gossip_engine;
mod gossip_socket;
mod gossip_view;
mod identity;
mod incarnations;
mod layout_delta;
mod layout_holder;
mod layout_sync;
mod local_gossip;
mod machine_votes;
mod messages;
mod older_peers;
mod peer_checks;
mod rebuild_approval;
mod rejoin;
mod server_gossip;
mod state;
mod testimony;
mod time_agreement;
mod timekeeping;
mod witness;

#[cfg(test)]
mod local_gossip_tests;

pub use address_book::{AddressBook, LivenessMarkerStore, PeerRecord};
pub use bootstrap::{
    MEMBERSHIP_SERVICE, Membership, MembershipEnvironment, initial_facts, member_of,
};
pub use bootstrap_error::{BootstrapError, MEMBERS_MAX};
pub use chitchat_gossip::{ChitchatGossip, GossipConfig, GossipError};
pub use clocks::{CLOCK_OFFSET_MAX, PeerClocks};
pub use clones::{clone_message, find_original};
pub use cluster_clock::{ClusterClock, ConfirmedTime, TimeFault, TimeVote};
pub use conflicts::{NodeConflict, find_node_conflict};
pub use disk_sizes::{DiskSize, new_member, usable_space};
pub use features::Feature;
pub use gossip::{Gossip, Liveness, PeerFacts, PeerState};
pub use identity::{IDENTITY_FILE, Identity, IdentityError};
pub use incarnations::{DataDirectoryState, IncarnationRecord, StartupState};
pub use layout_delta::LAYOUT_BYTES_MAX;
pub(crate) use layout_holder::{ActivationGuard, LayoutPreparer};
pub use layout_holder::{LAYOUT_KEY, LayoutHolder};
pub use local_gossip::{GossipHub, LocalGossip};
pub(crate) use machine_votes::ClusterSize;
pub use older_peers::{OlderPeer, RefusingGossip, check_member_releases};
pub use rebuild_approval::{ApprovalError, REBUILD_APPROVAL_LIFETIME, is_rebuild_approved};
pub use rejoin::{
    FormerMember, MemberLookup, PreviousIdentity, query_former_member, resolve_previous_identity,
};
pub use server_gossip::{HostedGossip, ServerGossip};
pub use state::MembershipState;
pub(crate) use testimony::Testimony;
pub use witness::Witness;

#[cfg(test)]
#[path = "../../../tests/fuzz/membership.rs"]
mod fuzz;
