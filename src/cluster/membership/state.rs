//! The membership state that a node loads at startup.

use std::sync::Arc;

use quorate_base::env::Entropy;
use quorate_store::{MetaStore, StoreError};

use super::address_book::{AddressBook, LivenessMarkerStore};
use super::clocks::PeerClocks;
use super::identity::Identity;
use super::incarnations::StartupState;

/// All membership state other than the layout and the identity. Cloning is cheap.
#[derive(Clone)]
pub struct MembershipState {
    /// Readings of the peers' clocks.
    pub clocks: Arc<PeerClocks>,
    /// The records of all peers seen so far.
    pub book: Arc<AddressBook>,
    /// This node's liveness marker.
    pub markers: Arc<LivenessMarkerStore>,
    /// The state in which this incarnation started.
    pub startup: StartupState,
}

impl MembershipState {
    /// Loads the state of the node that started with `identity`.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(
        meta: &Arc<dyn MetaStore>,
        identity: &Identity,
        entropy: &dyn Entropy,
        clocks: Arc<PeerClocks>,
    ) -> Result<Self, StoreError> {
        let markers = LivenessMarkerStore::open(Arc::clone(meta))?;
        let startup = StartupState {
            boot: identity.boot,
            life: entropy.fork("life").next_u64(),
            found: markers.last(),
        };
        Ok(Self {
            clocks,
            book: AddressBook::open(Arc::clone(meta))?,
            markers: Arc::new(markers),
            startup,
        })
    }
}
