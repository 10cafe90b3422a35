//! The routine work of the operator, which continues during incidents: all admin commands and bucket
//! settings, sent to any node of any site. Two text files list the commands and their effects.

mod assignment;
mod identity_apis;
mod rehearsal;
mod requests;
mod settings;
mod table;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;

use super::Run;
use super::features::{Feature, Features};
use super::operator::Incident;
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::Site;
use assignment::Assignment;
use identity_apis::Keyring;
use settings::{Setting, Takeovers};
use table::{Flag, Procedure};

pub use rehearsal::rehearse;

/// The share of the procedures that a run uses, per 1,000.
const PROCEDURE_PERMILLE: u16 = 170;
/// The procedures that accompany every failover at a stale site.
const REVOCATIONS: [&str; 2] = ["key", "expiry-rule"];
/// The time within which connected sites must show the right settings.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(40);

/// Settings by the name of their procedure and by their probe.
type Settings = BTreeMap<(String, String), Setting>;

/// The state of the operator's routine work.
#[derive(Default)]
pub(super) struct Commands {
    procedures: Vec<Procedure>,
    /// The names of the procedures of this run. All rounds share them, so that a round changes the
    /// settings that an earlier one has made.
    pub(super) selected: BTreeSet<String>,
    keyring: Keyring,
    positions: RefCell<BTreeMap<String, usize>>,
    settings: RefCell<Settings>,
    takeovers: RefCell<Takeovers>,
    /// Whether no further step may start.
    pub(super) is_suspended: Cell<bool>,
    /// The names of all operations that were sent.
    issued: RefCell<BTreeSet<String>>,
}

impl Commands {
    pub(super) fn draw(seed: Seed) -> anyhow::Result<Self> {
        let (procedures, features) = (table::procedures()?, Features::draw(seed));
        let mut selected = Vec::from_iter(&procedures);
        selected.retain(|it| {
            seed.of("procedures").of(&it.name).happens(PROCEDURE_PERMILLE)
                && (!it.is(Flag::Sites) || features.sites > 1)
                && (!it.is(Flag::Backup) || features.has(Feature::Backup))
        });
        if selected.iter().any(|it| it.is(Flag::Reviving)) {
            selected.retain(|it| !it.is(Flag::Revivable));
        }
        let selected = selected.iter().map(|it| it.name.clone()).collect();
        Ok(Self { procedures, selected, ..Self::default() })
    }

    /// Returns whether this procedure may have changed its setting.
    pub(super) fn has_changed(&self, procedure: &str) -> bool {
        self.settings.borrow().keys().any(|subject| subject.0 == procedure)
    }

    pub(super) fn record_failover(&self, failed: &'static str, at: &'static str) {
        self.takeovers.borrow_mut().failovers.insert((failed, at));
    }
}

/// Returns whether requests and commands may fail because of one of the assignments.
pub(super) fn are_disruptive(assignments: &[Assignment<'_>]) -> bool {
    assignments.iter().any(|it| it.procedure.is(Flag::Disruptive))
}

impl Run {
    /// Chooses and prepares the procedures of a round. The first round has none, so that an edit of
    /// the table does not change the seeds that detect planted bugs.
    pub(super) async fn assign_procedures(
        &self,
        round: u64,
        incident: Incident,
        seed: Seed,
    ) -> anyhow::Result<Vec<Assignment<'_>>> {
        let (commands, sites, mut assignments) = (&self.commands, self.sites(), Vec::new());
        for procedure in commands.procedures.iter().filter(|_| round > 0) {
            let (name, seed) = (procedure.name.as_str(), seed.of("procedures").of(&procedure.name));
            let is_selected = commands.selected.contains(name)
                || (incident == Incident::StaleFailover && REVOCATIONS.contains(&name));
            let is_skipped = procedure.is(Flag::Disruptive)
                && (incident.is_final() || seed.of("skipped").happens(400));
            // A local procedure needs a node that stays a member.
            let unstable = usize::from(procedure.is(Flag::Local) && self.plan.changes_members());
            let candidates: Vec<&Site> = sites.iter().skip(unstable).collect();
            if !is_selected || is_skipped || candidates.is_empty() {
                continue;
            }
            let (site, prepared) = (pick(seed.of("site"), &candidates).clone(), Value::Null);
            let mut assignment = Assignment { run: self, procedure, seed, site, prepared };
            Box::pin(assignment.prepare()).await?;
            commands.takeovers.borrow_mut().is_contested |= procedure.is(Flag::Promoting);
            assignments.push(assignment);
        }
        Ok(assignments)
    }

    /// Judges and undoes the local procedures, whose states could keep the sites from settling.
    pub(super) async fn end_local_procedures(
        &self,
        assignments: &[Assignment<'_>],
    ) -> anyhow::Result<()> {
        for assignment in assignments.iter().filter(|it| it.procedure.is(Flag::Local)) {
            let (site, name) = (&assignment.site, &assignment.procedure.name);
            if self.sites().iter().any(|it| it.name == site.name) {
                self.check_settings(std::slice::from_ref(site), &|it| it.name == *name).await?;
                assignment.undo(site).await?;
            }
            self.commands.settings.borrow_mut().retain(|subject, _| subject.0 != *name);
        }
        Ok(())
    }

    /// Undoes the other procedures. This follows the audit, so a failback must succeed despite them.
    pub(super) async fn end_global_procedures(
        &self,
        assignments: &[Assignment<'_>],
    ) -> anyhow::Result<()> {
        for assignment in assignments.iter().filter(|it| !it.procedure.is(Flag::Local)) {
            assignment.undo(&self.sites()[0]).await?;
        }
        Ok(())
    }

    /// Judges the global settings at all sites, which must keep them from now on.
    pub(super) async fn audit_settings(&self) -> anyhow::Result<()> {
        let settled = self.check_settings(&self.sites(), &|it| !it.is(Flag::Local)).await?;
        self.commands.settings.borrow_mut().extend(settled);
        self.commands.takeovers.take();
        Ok(())
    }

    /// Judges the settings that a disaster must not affect, at the clusters that continue.
    pub(super) async fn check_surviving_settings(&self, sites: &[Site]) -> anyhow::Result<()> {
        let survives = |it: &Procedure| !it.is(Flag::Local) && !it.is(Flag::Unexported);
        self.check_settings(sites, &survives).await.map(drop)
    }

    async fn check_settings(
        &self,
        sites: &[Site],
        is_judged: &dyn Fn(&Procedure) -> bool,
    ) -> anyhow::Result<Settings> {
        let commands = &self.commands;
        commands.takeovers.borrow_mut().has_random_faults = self.ledger.borrow().has_random_faults;
        let mut settings = commands.settings.borrow().clone();
        settings.retain(|subject, _| {
            commands.procedures.iter().any(|it| it.name == subject.0 && is_judged(it))
        });
        let member = self.now().as_secs();
        for ((name, probe), setting) in &mut settings {
            let check = async || {
                let mut results = Vec::new();
                for site in sites {
                    results.push((site.name, commands.observe(site, member, probe).await?));
                }
                setting.check(&results, &commands.takeovers.borrow())
            };
            let checked = self.deployment.eventually(AGREEMENT_TIMEOUT, check).await;
            *setting = checked.with_context(|| format!("the procedure {name} probed {probe}"))?;
            self.count("settings");
        }
        Ok(settings)
    }
}
