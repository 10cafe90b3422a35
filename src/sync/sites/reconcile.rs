//! The merge of a bucket that changed on both sides of a forced promotion. This module performs no
//! I/O.
//!
//! The principal's settings normally replace those of another site. A placement, however, says where
//! acknowledged writes are. A site whose placement contradicts the principal's therefore commits a
//! merged one at the principal before it stores anything.
//!
//! # Invariants
//! 1. The merged term is at least as high as both terms.
//! 2. A site that may have undelivered writes keeps its subscriptions until it has delivered them.
//! 3. A site that has deleted its data counts neither as the home nor as a complete copy.
//! 4. Versioning and object lock are never turned off.

use quorate_base::env::UnixMillis;
use quorate_cluster::tables::Level;
use quorate_registry::Entry;
use quorate_registry::settings::{Placement, PlacementChange};

use super::list::Membership;

/// Returns the value that must replace the principal's value `theirs`, if this site cannot adopt it.
pub(super) fn reconciled(
    own: &Membership,
    ours: Option<&Entry>,
    theirs: Option<&Entry>,
    now: UnixMillis,
) -> Option<Entry> {
    let (Some(Entry::Bucket(ours)), Some(Entry::Bucket(theirs))) = (ours, theirs) else {
        return None;
    };
    if ours.created != theirs.created {
        return None;
    }
    let mut merged = theirs.clone();
    merged.lock = theirs.lock.or(ours.lock);
    if theirs.versioning.is_never() || merged.lock != theirs.lock {
        merged.versioning = ours.versioning;
    }
    if let (Some(local), Some(placement)) =
        (&ours.settings.placement, &mut merged.settings.placement)
    {
        let are_rivals = local.term > placement.term
            || (local.term == placement.term && local.home != placement.home);
        // A home that has deleted its data cannot win, whatever its term.
        let is_empty_home =
            own.fork.is_some() && placement.home == own.local && !local.is_stored_at(&own.local);
        let may_win = own.list.site(&local.home).is_some();
        if may_win && (local.term > placement.term || is_empty_home) {
            **placement = merge_rivals(own, local, placement, now);
        } else if are_rivals {
            **placement = merge_rivals(own, placement, local, now);
        }
        if are_rivals || own.fork.is_some() {
            correct_own_role(&own.local, local, placement, now);
        }
    }
    if merged == *theirs {
        return None;
    }
    if merged.settings.has_site_copies() || !merged.versioning.is_never() {
        merged.level = Level::Strong;
    }
    Some(Entry::Bucket(merged))
}

/// Returns `winner` in a new term, with the sites that store the bucket according to `loser`.
fn merge_rivals(
    own: &Membership,
    winner: &Placement,
    loser: &Placement,
    now: UnixMillis,
) -> Placement {
    let term = winner.term.max(loser.term).saturating_add(1);
    let mut merged = Placement { term, frozen: None, verified: <_>::default(), ..winner.clone() };
    for site in loser.sites().filter(|it| *it != winner.home && !winner.dropping.contains(*it)) {
        if merged.copies.insert(site.to_owned()) {
            let state = if loser.leaving.contains(site) {
                &mut merged.leaving
            } else {
                &mut merged.filling
            };
            state.insert(site.to_owned());
        }
        if site == loser.home {
            merged.leaving.remove(site);
        }
        if site == loser.home || loser.failed.contains_key(site) {
            merged.failed.entry(site.to_owned()).or_insert(now);
        }
    }
    let unlisted = merged.copies.union(&merged.dropping).filter(|it| own.list.site(it).is_none());
    for site in unlisted.cloned().collect::<Vec<_>>() {
        // This transition has no precondition.
        drop(merged.apply(&PlacementChange::Forget(site)));
    }
    merged
}

/// Corrects the role of `site` in `merged`. Only the site itself knows for certain whether it has
/// data and whether it has accepted writes.
fn correct_own_role(site: &str, local: &Placement, merged: &mut Placement, now: UnixMillis) {
    if merged.home == site {
        return;
    }
    if local.dropping.contains(site) {
        // The deletion must finish, because its tombstones would hide the objects of a new copy.
        drop(merged.apply(&PlacementChange::Forget(site.to_owned())));
        merged.dropping.insert(site.to_owned());
    } else if !local.is_stored_at(site) {
        if merged.can_take_over(site) {
            merged.filling.insert(site.to_owned());
            merged.verified.remove(site);
        }
    } else if merged.copies.insert(site.to_owned()) {
        merged.dropping.remove(site);
        let state =
            if local.leaving.contains(site) { &mut merged.leaving } else { &mut merged.filling };
        state.insert(site.to_owned());
    }
    // A planned switch would have frozen this site first.
    if local.home == site && local.frozen.is_none() {
        merged.failed.entry(site.to_owned()).or_insert(now);
    }
}
