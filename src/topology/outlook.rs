//! The usable space and the failures survived before and after a plan.

use serde::{Deserialize, Serialize};

use quorate_base::reconfiguration::Protection;
use quorate_base::ring::{FailuresSurvived, Layout};
use quorate_base::types::{ByteCount, counted};

use super::plan::Plan;
use super::report::PlanReport;
use super::service::{DEFAULT_REPLICATION_FACTOR, Topology};

/// A plan warns if a smaller share of the raw capacity can be filled.
const FILLED_SHARE_MIN: f64 = 0.8;

/// A preview of a commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "PlanReport")]
pub struct PlanPreview {
    /// The changes, the data to move and the risks.
    #[serde(flatten)]
    pub report: PlanReport,
    /// The effect on space and redundancy. An earlier release does not report it.
    #[serde(default)]
    pub outlook: Option<PlanOutlook>,
}

/// The effect of a plan on `STANDARD` objects in a bucket with the default settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanOutlook {
    /// The current layout, or the target of the running plan.
    pub before: LayoutOutlook,
    /// The layout once the plan and its re-encoding have finished.
    pub after: LayoutOutlook,
    /// Descriptions of the re-encoding that the plan causes. They are also among the warnings.
    pub reencoding: Vec<String>,
}

/// The space and redundancy of one layout while all its members are up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutOutlook {
    /// The form of large objects, such as `8+4` or `3 replicas`.
    pub scheme: String,
    /// Whether the nodes are the disks of servers.
    pub has_servers: bool,
    /// The total capacity of the nodes.
    pub raw: ByteCount,
    /// The total size of the large objects that fit before the first node is full.
    pub usable: ByteCount,
    /// The failures that lose no large or packed object.
    pub large_objects: PlanTolerance,
    /// The failures that lose no small object that is not packed yet.
    pub small_objects: PlanTolerance,
    /// The failures during which all replica sets keep their majorities and all objects are readable.
    pub requests: PlanTolerance,
}

/// The numbers of simultaneous failures that are survived. They are alternatives and do not add up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanTolerance {
    /// The number of nodes. Each disk of a server is one node.
    pub nodes: u64,
    /// The number of servers.
    pub servers: u64,
    /// The number of zones.
    pub zones: u64,
}

impl From<FailuresSurvived> for PlanTolerance {
    fn from(FailuresSurvived { disks, servers, zones }: FailuresSurvived) -> Self {
        Self { nodes: disks as u64, servers: servers as u64, zones: zones as u64 }
    }
}

fn scheme(protection: &Protection) -> String {
    let replicas = || counted(protection.replicas as u64, "replica");
    protection.code.map_or_else(replicas, |code| code.to_string())
}

/// Returns the raw bytes that each byte of a large object occupies.
fn overhead(protection: &Protection) -> f64 {
    let replicas = protection.replicas.max(1) as f64;
    protection.code.map_or(replicas, |code| code.fragments() as f64 / code.data() as f64)
}

impl Topology {
    /// Returns the failures during which requests are served. Except on servers, small
    /// objects need a majority of their ordinary replicas.
    #[must_use]
    pub fn requests_survive(layout: &Layout, protection: &Protection) -> FailuresSurvived {
        if protection.is_uniform {
            return protection.metadata.weaker(protection.data);
        }
        let ordinary = Protection::of(layout, None, protection.replicas).metadata;
        protection.metadata.weaker(protection.data).weaker(ordinary)
    }

    fn protection(&self, layout: &Layout) -> Option<Protection> {
        self.reencoder.get()?.standard_protection(layout, DEFAULT_REPLICATION_FACTOR)
    }

    /// Describes all re-encoding that a plan causes, including that of replicated objects.
    pub(super) fn all_reencoding_notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        let mut notes = self.reencoding_notes(layout, target);
        let code_in = |layout: &Layout| self.protection(layout)?.code;
        if let Some(code) = code_in(target)
            && code_in(layout.target()).is_none()
            && target.fragment_placement().is_zone_safe(code)
        {
            notes.push(format!(
                "replicated STANDARD objects are re-encoded to {code} once the plan has finished, \
                 and need the space of {DEFAULT_REPLICATION_FACTOR} replicas until then"
            ));
        }
        notes
    }

    pub(super) fn plan_outlook(&self, layout: &Layout, plan: &Plan) -> Option<PlanOutlook> {
        Some(PlanOutlook {
            before: self.layout_outlook(layout.target())?,
            after: self.layout_outlook(&plan.target)?,
            reencoding: self.all_reencoding_notes(layout, &plan.target),
        })
    }

    fn layout_outlook(&self, layout: &Layout) -> Option<LayoutOutlook> {
        let protection = self.protection(layout)?;
        Some(LayoutOutlook {
            scheme: scheme(&protection),
            has_servers: layout.has_servers(),
            raw: self.actual_space(layout, protection.raw),
            usable: self.usable_and_free(layout, &protection).0,
            large_objects: protection.data.into(),
            small_objects: protection.replicated.into(),
            requests: Self::requests_survive(layout, &protection).into(),
        })
    }

    /// Returns a warning if all data would survive fewer disks, during the plan or after it.
    pub(super) fn protection_warning(&self, layout: &Layout, target: &Layout) -> Option<String> {
        let replicas = usize::from(layout.server_replicas()?).min(layout.storage_nodes());
        let readable = |layout: &Layout| {
            let protection = self.protection(layout)?;
            Some(match protection.is_uniform && layout.is_sole_server() {
                true => protection.data.disks,
                false => Self::requests_survive(layout, &protection).disks,
            })
        };
        let (before, after) = (readable(layout)?, readable(target)?);
        let during = replicas - target.read_quorum(replicas);
        let (disks, time) = match after < before {
            true => (after, "after the plan"),
            false => (during, "until the metadata has gained replicas"),
        };
        (disks < before).then(|| {
            let disks = counted(disks as u64, "disk");
            format!("{time}, all data stays readable without only {disks} instead of {before}")
        })
    }

    /// Returns the warnings about nodes that would fill up long before the others.
    pub(super) fn imbalance_warnings(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        let Some(after) = target.has_servers().then(|| self.protection(target)).flatten() else {
            return self.overload_warnings(layout, target);
        };
        let share = after.usable.0 as f64 * overhead(&after) / after.raw.0.max(1) as f64;
        let warning = format!(
            "only {:.0}% of the raw capacity can be filled with {}, because the smaller disks or \
             servers fill up first",
            share * 100.0,
            scheme(&after)
        );
        Vec::from_iter((share < FILLED_SHARE_MIN).then_some(warning))
    }

    /// Returns a danger if `used` raw bytes would not fit in the form that they take after the
    /// plan. Self-healing has its own check, and re-encodes nothing.
    pub(super) fn coded_space_danger(
        &self,
        layout: &Layout,
        plan: &Plan,
        used: u64,
    ) -> Option<String> {
        if !plan.target.has_servers()
            || plan.out.keys().any(|node| !layout.rebalance().is_out(*node))
        {
            return None;
        }
        let (before, after) = (self.protection(layout.target())?, self.protection(&plan.target)?);
        let stored = ByteCount((used as f64 / overhead(&before)) as u64);
        // Replicated objects first gain their replicas, and are re-encoded only after the plan.
        let after = match before.code.is_none() && after.replicas > before.replicas {
            true => Protection::of(&plan.target, None, after.replicas),
            false => after,
        };
        let usable = self.actual_space(&plan.target, after.usable);
        (usable < stored.min(self.actual_space(layout.target(), before.usable))).then(|| {
            let scheme = scheme(&after);
            format!("the cluster stores about {stored}, but only {usable} would fit as {scheme}")
        })
    }
}
