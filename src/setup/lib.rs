//! Setup files, which declare buckets, identities and targets for `quorate apply` and for a starting
//! node.
//!
//! `file` converts a file, and `scope` converts the registry, into the same form (`schema`). `plan`
//! compares the two with the `history` of earlier files, and `apply` checks the result and writes it.
//!
//! # Invariants
//! 1. The registry is the only source of truth. No request consults a file or its history.
//! 2. A file at startup never undoes an operator's change, and never revives a revoked key (`plan`).
//! 3. No report, export, log line or error contains a secret.

mod apply;
mod author;
mod bucket_state;
mod buckets;
mod error;
mod export;
mod file;
mod grants;
mod history;
mod identities;
mod input;
mod lease;
mod outcome;
mod pitfalls;
mod plan;
mod policies;
mod render;
mod report;
mod rules;
mod schema;
mod scope;
mod skipped;
mod source;
mod targets;
mod variables;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../tests/fuzz/setup.rs"]
mod fuzz;

use std::time::Duration;

use quorate_admin::admin_api::{SetupAction, SetupChange, SetupReport, SetupRequest};
use quorate_base::env::log;
use quorate_catalog::Catalog;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_sync::sites::Placements;

use apply::Run;
use author::Start;
use file::Declaration;
use history::History;
use plan::Mode;
use schema::State;
use scope::Scope;

pub use error::SetupError;
pub use policies::PublicAccess;
pub use source::SetupFile;
pub use variables::Variables;

/// The pause before a starting node tries again to reach a quorum, or to apply a rejected file.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const REJECTION_DELAY: Duration = Duration::from_secs(10);

/// The cluster to which setup files are applied.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The catalog, with its registry and its coordinator.
    pub catalog: &'a Catalog,
    /// The data plane of sites, which gives a new bucket its home.
    pub placements: Option<&'a Placements>,
}

impl Setup<'_> {
    /// Serves `POST /v1/setup`.
    ///
    /// # Errors
    /// Returns an error if the file is invalid, or if the cluster rejects or cannot store a change.
    #[boxed]
    pub async fn apply_request(
        &self,
        request: SetupRequest,
        default_level: Level,
    ) -> Result<SetupReport, SetupError> {
        let file = source::parse_request(&request)?;
        // A failed command that should have written the file must not remove every user.
        if (file.is_blank || file.state.is_empty() && request.prune)
            && !request.force
            && !request.dry_run
        {
            let message = "the file declares nothing, so it would withdraw or prune everything; check \
                           the result with --dry-run, and add --force";
            return Err(SetupError::without_line(message));
        }
        let run = Run {
            scope: self.scope_of(&file, default_level)?,
            file: &file,
            mode: Mode::Command { prune: request.prune, force: request.force },
            path: request.path.as_deref(),
            mtime: 0,
            confirmed: request.confirmed.as_deref(),
        };
        if request.dry_run { run.preview().await } else { run.apply().await }
    }

    /// Serves `GET /v1/setup`.
    ///
    /// # Errors
    /// Returns an error if the account is unknown, or if the registry is not loaded.
    pub fn export(&self, account: Option<&str>) -> Result<String, SetupError> {
        Scope::new(*self, account, Level::Strong)?.export(account)
    }

    fn scope_of(&self, file: &Declaration, default_level: Level) -> Result<Scope<'_>, SetupError> {
        Scope::new(*self, file.account.as_deref(), default_level).map_err(|error| match error {
            SetupError::Invalid { message, .. } => {
                SetupError::Invalid { line: file.lines.of("account"), message }
            }
            other => other,
        })
    }

    /// Applies the variables of a starting node.
    ///
    /// # Errors
    /// Returns an error if the cluster cannot store a change.
    #[boxed]
    pub async fn apply_variables(&self, variables: &Variables) -> Result<(), SetupError> {
        let scope = Scope::of_owner(*self, variables.owner.clone(), Level::Strong);
        let (file, scope) =
            (variables.declaration(&scope), Scope { is_of_variables: true, ..scope });
        let run = Run {
            scope,
            file: &file,
            mode: Mode::Variables,
            path: None,
            mtime: 0,
            confirmed: None,
        };
        match run.apply().await {
            Ok(report) => log_changes(&report, "variables"),
            Err(error @ SetupError::Invalid { .. }) => {
                log::error!(%error, "failed to apply the variables for buckets and webhooks");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Ends the findings about the file that this node had before it started without one.
    ///
    /// # Errors
    /// Returns an error if the cluster cannot store the change.
    #[boxed]
    pub async fn start_without_file(&self) -> Result<(), SetupError> {
        self.forget_skipped(None).await
    }

    #[boxed]
    async fn try_start(&self, file: &SetupFile, default_level: Level) -> Result<(), SetupError> {
        let run = Run {
            scope: self.scope_of(&file.declaration, default_level)?,
            file: &file.declaration,
            mode: Mode::Startup,
            path: file.request.path.as_deref(),
            mtime: file.modified,
            confirmed: None,
        };
        log_changes(&run.apply().await?, "setup file");
        self.leave_other_accounts(&run).await?;
        if file.declaration.is_blank {
            return Ok(());
        }
        self.forget_skipped(Some(&run.scope.document_name()?)).await
    }

    /// Withdraws what this node's earlier files declared for other accounts than that of `run`.
    #[boxed]
    async fn leave_other_accounts(&self, run: &Run<'_>) -> Result<(), SetupError> {
        let (registry, mut empty) = (self.catalog.registry(), Declaration::of_state(State::new()));
        empty.is_blank = run.file.is_blank;
        let has_access = |it: &Start| it.content != empty.content || !it.skipped.is_empty();
        let node = self.catalog.coordinator().context().node.to_string();
        for name in self.file_documents() {
            let Ok(Some(history)) = registry.document::<History>(&name) else { continue };
            if let Some(owner) = history.owner.as_ref().filter(|it| **it != run.scope.owner)
                && history.starts.get(&node).is_some_and(has_access)
                && registry.account(owner).is_ok()
            {
                let scope = Scope::of_owner(*self, owner.clone(), Level::Strong);
                log_changes(&Run { scope, file: &empty, ..*run }.apply().await?, "setup file");
            }
        }
        Ok(())
    }

    /// Applies the file of a starting node, and retries until that succeeds.
    #[boxed]
    pub async fn apply_at_startup(&self, file: &SetupFile, default_level: Level) {
        let (clock, mut reported) = (&self.catalog.coordinator().context().clock, None);
        while let Err(error) = self.try_start(file, default_level).await {
            let is_rejected = matches!(error, SetupError::Invalid { .. });
            if reported.as_ref() != Some(&error) && is_rejected {
                log::error!(%error, "failed to apply the setup file; correct it and restart the node");
            } else if reported.as_ref() != Some(&error) {
                log::warn!(%error, "failed to apply the setup file; retrying");
            }
            reported = Some(error);
            clock.sleep(if is_rejected { REJECTION_DELAY } else { RETRY_DELAY }).await;
        }
    }
}

fn log_changes(report: &SetupReport, source: &str) {
    for SetupChange { item, action, line, reason, .. } in &report.changes {
        match action {
            SetupAction::Keep => {
                log::warn!(item, source, line, reason, "skipped a difference from a declaration");
            }
            SetupAction::Undeclared => {
                log::info!(item, source, reason, "kept something that is not declared");
            }
            _ => log::info!(item, source, reason, "applied a declared change"),
        }
    }
}
