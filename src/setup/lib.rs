//! Setup files, which declare buckets, identities and targets for `quorate apply` and for a starting
//! node.
//!
//! `file` converts a file, and `scope` converts the registry, into the same form (`schema`). `plan`
//! compares the two, and `apply` checks the result and writes it.
//!
//! # Invariants
//! 1. The registry is the only source of truth. No request consults a file or its history.
//! 2. A file at startup never undoes a later change, and never revives a revoked key (`plan`).
//! 3. No report, export, log line or error contains a secret.

mod apply;
mod bucket_state;
mod buckets;
mod error;
mod export;
mod file;
mod history;
mod identities;
mod input;
mod lease;
mod plan;
mod policies;
mod render;
mod report;
mod rules;
mod schema;
mod scope;
mod source;
mod targets;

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
use plan::Mode;
use scope::Scope;

pub use error::SetupError;
pub use policies::PublicAccess;
pub use source::SetupFile;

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
        if file.state.is_empty() && request.prune && !request.force && !request.dry_run {
            let message = "the file declares nothing, so pruning would remove everything; check \
                           the result with --dry-run, and add --force";
            return Err(SetupError::without_line(message));
        }
        let run = Run {
            scope: self.scope_of(&file, default_level)?,
            file: &file,
            mode: Mode::Command { prune: request.prune, force: request.force },
            modified: self.catalog.coordinator().context().clock.wall().0,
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

    fn scope_of(
        &self,
        file: &file::Declaration,
        default_level: Level,
    ) -> Result<Scope<'_>, SetupError> {
        Scope::new(*self, file.account.as_deref(), default_level).map_err(|error| match error {
            SetupError::Invalid { message, .. } => {
                SetupError::Invalid { line: file.lines.of("account"), message }
            }
            other => other,
        })
    }

    /// Applies the file of a starting node, and retries until that succeeds.
    #[boxed]
    pub async fn apply_at_startup(&self, file: &SetupFile, default_level: Level) {
        let (clock, mut reported) = (&self.catalog.coordinator().context().clock, None);
        loop {
            // A time in the future would make all later files look older.
            let (modified, file) = (file.modified.min(clock.wall().0), &file.declaration);
            let result = match self.scope_of(file, default_level) {
                Ok(scope) => Run { scope, file, mode: Mode::Startup, modified }.apply().await,
                Err(error) => Err(error),
            };
            let error = match result {
                Ok(report) => return report.changes.iter().for_each(log_change),
                Err(error) => error,
            };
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

fn log_change(SetupChange { item, action, line, reason, .. }: &SetupChange) {
    match action {
        SetupAction::Keep => log::warn!(
            item,
            line,
            reason,
            "skipped a difference from the setup file; 'quorate apply FILE' overrides the cluster"
        ),
        SetupAction::Undeclared => log::warn!(
            item,
            "kept something that the setup file no longer declares; 'quorate apply --prune FILE' removes it"
        ),
        _ => log::info!(item, "applied a change from the setup file"),
    }
}
