//! The membership state that a node loads at startup.

use std::sync::Arc;

use crate::env::Entropy;
use crate::store::{MetaStore, StoreError};

use super::address_book::{AddressBook, OwnSigns};
use super::clocks::Clocks;
use super::identity::Identity;
use super::lives::Awakening;

/// All membership state other than the layout and the identity. Cloning is cheap.
#[derive(Clone)]
pub struct Memory {
    /// Readings of the peers' clocks.
    pub clocks: Arc<Clocks>,
    /// The records of all peers seen so far.
    pub book: Arc<AddressBook>,
    /// This node's liveness marker.
    pub signs: Arc<OwnSigns>,
    /// The state in which this incarnation started.
    pub awakening: Awakening,
}

impl Memory {
    /// Loads the state of the node that started with `identity`.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(
        meta: &Arc<dyn MetaStore>,
        identity: &Identity,
        entropy: &dyn Entropy,
        clocks: Arc<Clocks>,
    ) -> Result<Self, StoreError> {
        let signs = OwnSigns::open(Arc::clone(meta))?;
        let awakening = Awakening {
            boot: identity.boot,
            life: entropy.fork("life").next_u64(),
            found: signs.last(),
        };
        Ok(Self {
            clocks,
            book: AddressBook::open(Arc::clone(meta))?,
            signs: Arc::new(signs),
            awakening,
        })
    }
}
