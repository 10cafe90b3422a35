//! A run of all procedures and runbooks without faults. During an incident, any command may be
//! refused, so only this run shows that each one is well-formed and has its effect.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use serde_json::Value;

use super::assignment::Assignment;
use super::table::{Flag, Procedure, Role};
use crate::entropy::Seed;
use crate::scenario::sites::responses::describe;
use crate::scenario::sites::{Run, coverage_of, generate_plan};
use crate::trace::TextLog;
use crate::world::simulate;

/// Issues every command of the simulated operator, and returns the names of their operations.
///
/// # Errors
/// Returns an error that lists the commands which failed or had no effect.
pub fn rehearse() -> anyhow::Result<BTreeSet<String>> {
    let (span, needs) =
        (Duration::from_secs(20), ["2 sites", "1 nodes", "Backup", "versioning Never"]);
    let is_suitable = |seed: &Seed| needs.iter().all(|it| coverage_of(*seed, span).contains(*it));
    let seed = (1..1_000).map(Seed).find(is_suitable).context("no seed is suitable")?;
    simulate(Box::pin(async {
        let run = Run::start(seed, &generate_plan(seed, span)).await?;
        run.judge(Box::pin(run.rehearse_all(seed)).await);
        run.diagnose().await;
        let issued = run.commands.issued.take();
        let report = run.finish(seed, TextLog::On);
        let is_clean = report.violations.is_empty();
        ensure!(is_clean, "{}\n\n{}", report.lines.join("\n"), report.violations.join("\n"));
        Ok(issued)
    }))?
}

impl Run {
    async fn rehearse_all(&self, seed: Seed) -> anyhow::Result<()> {
        Box::pin(self.set_up()).await?;
        self.place_copies().await?;
        self.settle().await?;
        for procedure in &self.commands.procedures {
            self.judge(Box::pin(self.rehearse_procedure(procedure, seed)).await);
        }
        Box::pin(self.add_site(seed)).await?;
        self.settle().await?;
        Box::pin(self.play_removal(seed)).await?;
        Box::pin(self.restore_backup(seed)).await
    }

    async fn rehearse_procedure(&self, procedure: &Procedure, seed: Seed) -> anyhow::Result<()> {
        let (site, prepared) = (self.home()?, Value::Null);
        let mut assignment = Assignment { run: self, procedure, seed, site, prepared };
        assignment.prepare().await?;
        let site = &assignment.site;
        for line in procedure.steps() {
            let response = assignment.step((site, 0)).await;
            let text = describe(&response);
            let may_be_refused = line.role == Role::Try && !text.contains("deserialize");
            let status = response?.status;
            if !(status.is_success() || (may_be_refused && status.is_client_error())) {
                self.judge(Err(anyhow!("{} got {text}", line.request)));
            }
            self.check_settings(std::slice::from_ref(site), &|it| it.name == procedure.name)
                .await?;
            if procedure.is(Flag::Sites) {
                self.settle().await?;
            }
        }
        assignment.undo(site).await
    }
}
