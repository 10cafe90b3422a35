//! Retirement of a key generation. A retirement counts the references and then sets a *fence*,
//! which makes every member reject new references. It then counts again and deletes the generation.

use futures_util::future::join_all;

use crate::handles::KeyRotation;
use quorate_base::env::log;
use quorate_base::types::{NodeId, OperationId};
use quorate_catalog::keys::{KeyRequest, storage_members};
use quorate_catalog::{CatalogError, KeyGeneration};
use quorate_macros::boxed;
use quorate_registry::{KeyName, RegistryError};

use super::census::KeyCensus;

/// The action to take if records depend on the generation, or if the count is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenInUse {
    /// Keep the generation.
    Refuse,
    /// Delete the generation, which makes the dependent records permanently unreadable.
    LoseData,
}

/// An error that prevented the retirement of a generation.
#[derive(Debug, thiserror::Error)]
pub enum RetireError {
    /// Records depend on the generation, or the count is incomplete.
    #[error("records may still depend on this key generation")]
    InUse(KeyCensus),
    /// The generation does not exist or is the current one, or the change could not be stored.
    #[error(transparent)]
    Directory(#[from] RegistryError),
    /// The count could not be started.
    #[error(transparent)]
    Count(#[from] CatalogError),
}

impl KeyCensus {
    fn proves_unused(&self) -> bool {
        self.dependents.is_empty() && self.gaps.is_empty()
    }
}

impl<'a> KeyRotation<'a> {
    /// Permanently deletes a generation of a cluster key. Returns the counts of the records that
    /// became unreadable.
    ///
    /// # Errors
    /// Returns a [`RetireError`] if the generation was not deleted.
    #[boxed('a)]
    pub async fn retire(
        self,
        name: &KeyName,
        generation: u32,
        when_in_use: WhenInUse,
    ) -> Result<KeyCensus, RetireError> {
        self.catalog.registry().check_retirable(name, generation)?;
        let key = KeyGeneration::of_cluster(name.clone(), generation);
        // The first count is not fenced, because a fence delays the repair of rows that depend on
        // the generation.
        let mut census = self.census_of(&key).await?;
        if census.proves_unused() {
            census = self.fenced_census_of(&key).await?;
        }
        if !census.proves_unused() && when_in_use == WhenInUse::Refuse {
            return Err(RetireError::InUse(census));
        }
        self.catalog.registry().retire_key(name, generation).await?;
        match census.proves_unused() {
            true => log::info!(%name, generation, "retired an unused key generation"),
            false => {
                log::warn!(%name, generation, ?census, "retired a key generation by force")
            }
        }
        Ok(census)
    }

    async fn census_of(&self, key: &KeyGeneration) -> Result<KeyCensus, CatalogError> {
        let mut census = self.census(None).await?;
        census.dependents.retain(|(used, _), _| used == key);
        Ok(census)
    }

    /// Counts while every member rejects new references. If the generation is unused, the fences
    /// stay in place to reject writes that are still in flight.
    async fn fenced_census_of(&self, key: &KeyGeneration) -> Result<KeyCensus, CatalogError> {
        let id = OperationId::from_bytes(self.catalog.coordinator().context().entropy.next_id());
        let members = storage_members(self.catalog.coordinator())?;
        let fence = KeyRequest::SetKeyFence { id, key: key.clone() };
        let mut census =
            KeyCensus { gaps: self.run_on_each(&members, fence).await, ..<_>::default() };
        if census.proves_unused() {
            census = self.census_of(key).await?;
        }
        if census.proves_unused() {
            census.gaps = self.run_on_each(&members, KeyRequest::ConfirmKeyFence { id }).await;
        }
        if storage_members(self.catalog.coordinator())? != members {
            census.gaps.push("the cluster's members changed during the count".to_owned());
        }
        if !census.proves_unused() {
            // A fence that cannot be lifted expires.
            self.run_on_each(&members, KeyRequest::LiftKeyFence { id }).await;
        }
        Ok(census)
    }

    /// Runs a request on each node. Returns one message per failure.
    async fn run_on_each(&self, nodes: &[NodeId], request: KeyRequest) -> Vec<String> {
        let calls = nodes.iter().map(|node| self.run_key_request(*node, request.clone()));
        let replies = nodes.iter().zip(join_all(calls).await);
        let peers = self.catalog.coordinator().peers();
        replies
            .filter_map(|(node, reply)| Some(reply.err()?.about_node(&peers.name_of(*node))))
            .collect()
    }
}
