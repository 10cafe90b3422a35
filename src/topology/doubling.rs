//! Ring doubling as part of a plan: staging it, checking that it is possible, and suggesting it.
//!
//! # Invariants
//! 1. The ring doubles in the layout version that starts the plan, and the plan's target is computed
//!    from the doubled layout. A layout and its target therefore have the same partitions.
//! 2. Neither the staged doubling nor the doubled ring reaches a member that cannot decode it.

use std::borrow::Cow;

use quorate_base::reconfiguration::{SplitBuilder, SplitError};
use quorate_base::ring::{Layout, LayoutDraft, Splits};
use quorate_macros::boxed;

use super::outlook::PlanPreview;
use super::plan::DangerPolicy;
use super::proposal::TopologyError;
use super::report::{LayoutInfo, PlanReport};
use super::service::Topology;

/// The command that stages a doubling.
pub const DOUBLING_COMMAND: &str = "quorate layout stage double-partitions";

/// The number of ring partitions per storage node below which a plan suggests a doubling.
const PARTITIONS_PER_NODE_MIN: usize = 32;

/// Returns the description of the staged doubling, if there is one.
pub(super) fn staged_doubling(layout: &Layout) -> Option<String> {
    let size = layout.ring_size().get();
    let description = || format!("double the partitions from {size} to {}", 2 * size);
    layout.rebalance().is_doubling_staged.then(description)
}

/// Returns whether the staged doubling must wait for a plan that started after it was staged. It
/// then stays staged, so that it does not block other changes.
fn is_postponed(layout: &Layout) -> bool {
    layout.rebalance().is_doubling_staged && layout.rebalance().goal.is_some()
}

/// Returns the advice to double the ring if `target` has too few partitions for its nodes.
pub(super) fn doubling_advice(target: &Layout) -> Option<String> {
    let (size, nodes) = (target.ring_size().get() as usize, target.storage_nodes());
    let doubled = Splits { doublings: target.splits().doublings + 1, ..Splits::default() };
    let is_advised = nodes > 1
        && size < nodes * PARTITIONS_PER_NODE_MIN
        && doubled.ring_size(target.partitions()).is_ok();
    is_advised.then(|| {
        format!(
            "{size} partitions are fewer than {PARTITIONS_PER_NODE_MIN} for each of {nodes} \
             storage nodes, so the nodes may fill unevenly; to double them, run: {DOUBLING_COMMAND}"
        )
    })
}

impl Topology {
    /// Stages a doubling of the ring. The ring does not change until the plan is committed.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if the ring cannot double now.
    #[boxed]
    pub async fn stage_doubling(&self) -> Result<LayoutInfo, TopologyError> {
        let stage = |layout: &Layout| {
            self.doubled(layout)?;
            let mut next = layout.successor();
            (next.rebalance.is_doubling_staged, next.rebalance.nonce) = (true, self.layout_nonce());
            Ok(next)
        };
        Ok(self.info(&*self.change(&stage).await?))
    }

    /// Returns the successor of `layout` with twice as many ring partitions.
    fn doubled(&self, layout: &Layout) -> Result<Layout, TopologyError> {
        let refuse =
            |cause| TopologyError::Refused(format!("cannot double the partitions: {cause}"));
        let builder = SplitBuilder::new(layout, self.layout_nonce());
        let mut next =
            builder.and_then(SplitBuilder::double_ring).map_err(|error| match error {
                SplitError::Layout(_) => refuse(format!(
                    "the ring has reached its maximum of {} partitions",
                    layout.ring_size().get()
                )),
                error => refuse(format!("{error} (see 'quorate transfers')")),
            })?;
        next.rebalance.is_doubling_staged = false;
        Ok(layout.succeeded(next)?)
    }

    /// Returns the layout from which the staged plan starts.
    fn plan_base<'a>(&self, layout: &'a Layout) -> Result<Cow<'a, Layout>, TopologyError> {
        match layout.rebalance().is_doubling_staged && !is_postponed(layout) {
            true => self.doubled(layout).map(Cow::Owned),
            false => Ok(Cow::Borrowed(layout)),
        }
    }

    /// Reports the effects of committing the staged changes.
    ///
    /// # Errors
    /// Returns [`TopologyError::Refused`] if the changes do not yield a valid layout.
    pub fn plan(&self, layout: &Layout) -> Result<PlanReport, TopologyError> {
        Ok(self.preview(layout)?.report)
    }

    pub(super) fn preview(&self, layout: &Layout) -> Result<PlanPreview, TopologyError> {
        let base = self.plan_base(layout)?;
        let plan = self.staged_plan(&base)?;
        let mut report = self.plan_report(&base, &plan);
        if is_postponed(layout) {
            report.warnings.push(
                "the doubling stays staged because a plan is in progress; commit it when 'quorate \
                 transfers' shows no rebalance"
                    .to_owned(),
            );
        } else if layout.rebalance().is_doubling_staged {
            report.staged = self.staged(layout);
            report.members.iter_mut().for_each(|member| member.before /= 2);
            report.warnings.push(
                "doubling the partitions cannot be undone; 'quorate layout cancel' restores only \
                 the members"
                    .to_owned(),
            );
        }
        Ok(PlanPreview { report, outlook: self.plan_outlook(&base, &plan) })
    }

    /// Returns the next layout, which applies the staged changes.
    pub(super) fn with_staged_plan(
        &self,
        layout: &Layout,
        policy: DangerPolicy,
    ) -> Result<LayoutDraft, TopologyError> {
        // The doubling is the first staged change.
        let staged = self.staged(layout).into_iter().skip(usize::from(is_postponed(layout)));
        let descriptions: Vec<String> = staged.map(|it| it.what).collect();
        if descriptions.is_empty() && is_postponed(layout) {
            let reason = format!("cannot double the partitions: {}", SplitError::PlanInProgress);
            return Err(TopologyError::Refused(reason));
        }
        if descriptions.is_empty() {
            let reason = "nothing is staged; stage a change first, for example with 'quorate \
                 layout stage add NODE'";
            return Err(TopologyError::Refused(reason.to_owned()));
        }
        let base = self.plan_base(layout)?;
        let plan = self.staged_plan(&base)?;
        let dangers = self.dangers(&base, &plan);
        if policy == DangerPolicy::Refused && !dangers.is_empty() {
            return Err(TopologyError::Dangerous(dangers.join("; ")));
        }
        let mut next = self.start_plan(&base, plan, descriptions)?;
        if let (Cow::Owned(doubled), Some(entry)) = (&base, next.rebalance.history.last_mut()) {
            // The draft takes the place of the doubled layout, whose version and nonce the new
            // epochs contain (invariant 1).
            (entry.version, next.rebalance.nonce) = (doubled.version(), doubled.rebalance().nonce);
        }
        Ok(next)
    }
}
