//! Health findings about the sites of buckets.

use crate::admin_api::Finding;
use crate::backend::LocalNode;
use quorate_sync::sites::PlacementProblem;

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

impl dyn LocalNode {
    /// Returns the findings about the placements of buckets.
    pub(super) fn placement_findings(&self) -> Vec<Finding> {
        let problems = self.started_placements().map(|it| it.problems()).unwrap_or_default();
        let finding = |(problem, names): (PlacementProblem, Vec<String>)| {
            let (code, summary, next) = match problem {
                PlacementProblem::Frozen => (
                    HealthCode::BucketFrozen,
                    "a switch between sites has paused the writes to these buckets",
                    "wait for the switch, run it again, or end it with 'quorate site switch BUCKET \
                     --cancel'",
                ),
                PlacementProblem::HomeDown => (
                    HealthCode::BucketHomeDown,
                    "the home site of these buckets is unreachable",
                    "restore the site, or see what 'quorate site failover SITE' would lose",
                ),
                PlacementProblem::FailedOver => (
                    HealthCode::BucketFailedOver,
                    "the former home of these buckets has not returned since their failover",
                    "start the failed site, or give it up with 'quorate site remove SITE'",
                ),
                PlacementProblem::Differs => (
                    HealthCode::BucketCopyDiffers,
                    "a copy of these buckets has lost data, or differed in the last comparison",
                    "quorate site verify --repair",
                ),
                PlacementProblem::Conflicts => (
                    HealthCode::SiteWriteConflicts,
                    "these sites have set aside writes that conflicted after a failover",
                    "quorate site conflicts",
                ),
            };
            code.finding(format!("{summary}: {}", abbreviated_list(&names)), next)
        };
        problems.into_iter().map(finding).collect()
    }
}
