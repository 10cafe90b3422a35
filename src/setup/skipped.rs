//! The values that starting nodes have skipped, for the health finding about them. A value counts
//! until the cluster has it, or until its node starts without declaring it.

use std::collections::BTreeSet;

use quorate_base::types::NodeId;
use quorate_cluster::tables::Level;
use quorate_registry::{Registry, RegistryError};

use super::Setup;
use super::author::Skip;
use super::error::SetupError;
use super::history::{Digest, History, parse_key};
use super::plan::Reason;
use super::scope::{Scope, VARIABLES_DOCUMENT};

impl Setup<'_> {
    /// Returns the names of the histories that this cluster keeps of setup files.
    pub(super) fn file_documents(&self) -> Vec<String> {
        let Ok(layout) = self.catalog.coordinator().layout() else { return Vec::new() };
        let mut names = self.catalog.registry().document_names(Registry::SETUP_DOCUMENT_PREFIX);
        names.retain(|name| name.ends_with(&format!("/{}", layout.cluster())));
        names
    }

    /// Describes the declared values that members have skipped, and that the cluster still lacks.
    #[must_use]
    pub fn skipped(&self) -> Vec<String> {
        let Ok(layout) = self.catalog.coordinator().layout() else { return Vec::new() };
        let mut found = BTreeSet::new();
        for name in self.file_documents().iter().map(String::as_str).chain([VARIABLES_DOCUMENT]) {
            let Ok(Some(history)) = self.catalog.registry().document::<History>(name) else {
                continue;
            };
            let is_member =
                |id: &str| id.parse::<NodeId>().is_ok_and(|it| layout.member(it).is_some());
            let starts = history.starts.iter().filter(|it| is_member(it.0));
            let skips = starts.flat_map(|it| &it.1.skipped);
            found.extend(skips.filter_map(|it| self.describe(&history, it)));
        }
        found.into_iter().collect()
    }

    fn describe(&self, history: &History, skip: &Skip) -> Option<String> {
        let (entity, field) = parse_key(&skip.key)?;
        let scope = Scope::of_owner(*self, history.owner.clone()?, Level::Strong);
        let state = scope.state(vec![entity.clone()]).ok()?;
        let is_lacking = match (state.get(&entity), skip.wanted) {
            (Some(fields), Some(wanted)) => Digest::of(field, fields.get(field)?) != wanted,
            (stored, wanted) => stored.is_none() && wanted.is_none(),
        };
        let is_attributed = history.local(&entity, "").is_some_and(|it| !it.files.is_empty());
        (is_lacking && !(skip.reason == Reason::Unattributed && is_attributed))
            .then(|| format!("{} ({})", entity.path(field), skip.reason.text()))
    }

    /// Forgets what this node has skipped in all histories of files except `current`.
    pub(super) async fn forget_skipped(&self, current: Option<&str>) -> Result<(), SetupError> {
        let registry = self.catalog.registry();
        let node = self.catalog.coordinator().context().node.to_string();
        let forget = |stored: &mut Option<History>| {
            if let Some(start) = stored.as_mut().and_then(|it| it.starts.get_mut(&node)) {
                start.skipped.clear();
            }
            Ok::<(), RegistryError>(())
        };
        for name in self.file_documents().iter().filter(|it| Some(it.as_str()) != current) {
            let Ok(Some(history)) = registry.document::<History>(name) else { continue };
            if history.starts.get(&node).is_some_and(|it| !it.skipped.is_empty()) {
                registry.change_document(name, forget).await?;
            }
        }
        Ok(())
    }
}
