//! Maintenance periods, during which self-healing leaves a member as it is.
//!
//! A period is stored in the layout as a wall-clock time, so it survives restarts and applies on
//! every node.

use std::time::Duration;

use quorate_macros::boxed;

use crate::plan::with_rebalance_change;
use crate::proposal::TopologyError;
use crate::service::Topology;
use quorate_base::ring::{Layout, LayoutDraft};
use quorate_base::types::{NodeId, Zone};

use super::report::HealingReport;

/// The longest maintenance period. The limit ensures that a forgotten period ends.
pub const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The maintenance period that follows the cancellation of an automatic plan.
const AFTER_CANCELLATION: Duration = Duration::from_secs(24 * 3_600);

/// The members that an operator names.
#[derive(Clone, Copy, Debug)]
pub enum MemberSelector<'a> {
    /// The member with this name or ID, or all members of the server with this name.
    Name(&'a str),
    /// All members of this zone.
    Zone(&'a str),
}

impl Topology {
    /// Returns the members that `selector` names.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if no member matches, or if a name is ambiguous.
    pub fn select_members(
        &self,
        layout: &Layout,
        selector: MemberSelector<'_>,
    ) -> Result<Vec<NodeId>, TopologyError> {
        let zone = match selector {
            MemberSelector::Name(name) => {
                let names = self.member_names(layout, name).into_iter();
                return names.map(|it| Ok(self.member(layout.members(), &it)?.node)).collect();
            }
            MemberSelector::Zone(zone) => Zone::new(zone),
        };
        let members = layout.members().iter().filter(|member| member.zone == zone);
        let nodes: Vec<NodeId> = members.map(|member| member.node).collect();
        if nodes.is_empty() {
            return Err(TopologyError::Refused(format!("no member is in zone {zone}")));
        }
        Ok(nodes)
    }

    fn time_after(&self, period: Duration) -> u64 {
        let millis = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        self.coordinator.context().time_of_day().0.saturating_add(millis)
    }

    /// Puts the member with this name or ID into maintenance for `period` from now. A period of
    /// zero ends its maintenance.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if the member is unknown or the period is too long.
    pub async fn set_maintenance(
        &self,
        name: &str,
        period: Duration,
    ) -> Result<HealingReport, TopologyError> {
        self.set_maintenance_of(MemberSelector::Name(name), period).await
    }

    /// Sets the maintenance period of all selected members in one layout change.
    ///
    /// # Errors
    /// Returns the errors of [`Topology::set_maintenance`].
    #[boxed]
    pub async fn set_maintenance_of(
        &self,
        selector: MemberSelector<'_>,
        period: Duration,
    ) -> Result<HealingReport, TopologyError> {
        let (MemberSelector::Name(name) | MemberSelector::Zone(name)) = selector;
        let reject = |cause: String| {
            TopologyError::Refused(format!("cannot change the maintenance of {name}: {cause}"))
        };
        if period > MAINTENANCE_MAX {
            return Err(reject("the period may be at most 30 days; extend it later".to_owned()));
        }
        let change = |layout: &Layout| {
            let nodes = self.select_members(layout, selector)?;
            Ok(with_rebalance_change(layout, |rebalance| {
                let periods = &mut rebalance.healing.maintenance;
                periods.retain(|node, _| !nodes.contains(node));
                if !period.is_zero() {
                    periods.extend(nodes.iter().map(|node| (*node, self.time_after(period))));
                }
            }))
        };
        let layout = self.change(&change).await?;
        self.wake_healer();
        Ok(self.healing_report(&layout))
    }

    /// Puts the members into maintenance whose state the cancellation `next` reverts. Otherwise the
    /// cancelled plan would start again at once.
    pub(crate) fn hold_cancelled_members(&self, layout: &Layout, next: &mut LayoutDraft) {
        let until = self.time_after(AFTER_CANCELLATION);
        for node in layout.members().iter().map(|member| member.node) {
            if layout.rebalance().automatic
                && layout.rebalance().is_out(node) != next.rebalance.is_out(node)
            {
                let end = next.rebalance.healing.maintenance.entry(node).or_default();
                *end = until.max(*end);
            }
        }
    }

    /// Removes the periods that have ended from the layout.
    pub(super) async fn forget_ended_maintenance(
        &self,
        layout: &Layout,
    ) -> Result<(), TopologyError> {
        let now = self.coordinator.context().time_of_day().0;
        let mut periods = layout.rebalance().healing.maintenance.clone();
        periods.retain(|node, until| *until > now && layout.member(*node).is_some());
        if periods == layout.rebalance().healing.maintenance {
            return Ok(());
        }
        let next = with_rebalance_change(layout, |it| it.healing.maintenance = periods);
        self.propose_layout(layout, next).await.map(drop)
    }
}
