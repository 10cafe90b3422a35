//! Cancellation of a running plan (a membership change). A cancellation is itself a plan, and its
//! target is the previous member list.
//!
//! A cancellation removes the nodes that the running plan added. These nodes may already be the
//! only replicas of some data, so a cancellation gets the same safety checks as any other removal.

use std::collections::BTreeSet;

use quorate_base::ring::Layout;
use quorate_macros::boxed;

use super::outlook::PlanPreview;
use super::plan::{DangerPolicy, Plan};
use super::proposal::TopologyError;
use super::range_planner::is_placement_plan;
use super::report::{LayoutInfo, StagedInfo};
use super::service::Topology;

impl Topology {
    fn cancellation(&self, layout: &Layout) -> Result<Plan, TopologyError> {
        if layout.rebalance().goal.is_none() {
            return Err(TopologyError::Refused("cannot cancel: no plan is in progress".to_owned()));
        }
        if is_placement_plan(layout) {
            let reason = "cannot cancel: the running plan only places index ranges or metadata \
                 voters and changes no member; 'quorate repair pause' stops its transfers";
            return Err(TopologyError::Refused(reason.to_owned()));
        }
        let rebalance = layout.rebalance();
        let plan = self.plan_for_members(
            layout,
            rebalance.origin.clone(),
            rebalance.healing.origin_out.clone(),
        )?;
        Ok(Plan { is_cancellation: true, is_automatic: rebalance.automatic, ..plan })
    }

    /// Reports the effects of cancelling the running plan.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if no plan is running.
    pub fn preview_cancellation(&self, layout: &Layout) -> Result<PlanPreview, TopologyError> {
        let plan = self.cancellation(layout)?;
        let members: BTreeSet<_> = plan.members.iter().map(|member| member.node).collect();
        let description = format!("cancel: restore the members {}", self.name_list(&members));
        let mut report = self.plan_report(layout, &plan);
        if plan.is_automatic && plan.out != layout.rebalance().healing.out {
            report.warnings.push(
                "the members that this plan marked out or took back in will be in maintenance for \
                 24 hours, so that the plan does not start again"
                    .to_owned(),
            );
        }
        report.staged = vec![StagedInfo { what: description }];
        Ok(PlanPreview { report, outlook: self.plan_outlook(layout, &plan) })
    }

    /// Restores the members from before the running plan.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if no plan is running, or [`TopologyError::Dangerous`] if
    /// the cancellation has dangers that the caller did not accept.
    #[boxed]
    pub async fn cancel(&self, policy: DangerPolicy) -> Result<LayoutInfo, TopologyError> {
        let cancel = |layout: &Layout| {
            let plan = self.cancellation(layout)?;
            let dangers = self.dangers(layout, &plan);
            if policy == DangerPolicy::Refused && !dangers.is_empty() {
                return Err(TopologyError::Dangerous(dangers.join("; ")));
            }
            let mut next = self.start_plan(layout, plan, vec!["cancel".to_owned()])?;
            self.hold_cancelled_members(layout, &mut next);
            Ok(next)
        };
        Ok(self.info(&*self.change(&cancel).await?))
    }
}
