//! The choice of the one node that writes and restores archives.

use quorate_base::types::NodeId;
use quorate_catalog::Catalog;

/// Returns the member that runs the backup and the restores.
pub(crate) fn leader(catalog: &Catalog) -> Option<NodeId> {
    let (coordinator, layout) = (catalog.coordinator(), catalog.coordinator().layout().ok()?);
    coordinator.first_live(layout.members().iter().map(|member| &member.node))
}

/// Returns whether this node is the [`leader`], and has a current registry.
pub(crate) fn is_leader(catalog: &Catalog) -> bool {
    leader(catalog) == Some(catalog.coordinator().context().node)
        && catalog.registry().unready().is_none()
}
