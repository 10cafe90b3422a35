//! The backend of `quorate secret`: reports the state of a cluster secret rotation on all members,
//! and checks the preconditions of each step.

use futures_util::future::join_all;

use crate::admin_api::{
    AdminError, ErrorKind, NodeSecret, RotationStage, SecretChange, SecretReport,
};
use quorate_base::env::log;
use quorate_base::types::{SortSmall, SortedSet, name_of};
use quorate_cluster::membership::Feature;
use quorate_registry::SecretState;
use quorate_registry::settings::SecretOnDisks;

use super::control::AdminBackend;

/// Returns the comma-separated names of the members whose state matches.
fn names_where(nodes: &[NodeSecret], matches: impl Fn(Option<&SecretState>) -> bool) -> String {
    let matching = nodes.iter().filter(|node| matches(node.state.as_ref()));
    matching.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Returns the rotation stage, which is the first remaining obstacle to dropping the previous
/// secret. Obstacles are checked in the order in which the operator must resolve them.
fn stage_of(nodes: &[NodeSecret], previous_root: Option<&str>) -> RotationStage {
    let states: Vec<&SecretState> = nodes.iter().filter_map(|node| node.state.as_ref()).collect();
    let secrets: SortedSet<&str> = states.iter().map(|state| state.current.as_str()).collect();
    let any = |matches: fn(&SecretState) -> bool| states.iter().any(|state| matches(state));
    if states.len() < nodes.len() {
        RotationStage::Unknown
    } else if secrets.len() > 1 {
        RotationStage::Restarting
    } else if any(|state| state.unreadable.count > 0) {
        RotationStage::Unreadable
    } else if any(|state| state.seals_under_previous || state.under_previous.count > 0) {
        RotationStage::NeedsRewrap
    } else if previous_root.is_some() {
        RotationStage::PreviousRootExists
    } else if any(|state| state.previous.is_some()) {
        RotationStage::SafeToDrop
    } else {
        RotationStage::Idle
    }
}

/// Builds the report. If the report advises dropping the previous secret, that advice starts with
/// `first_step`.
fn report_of(
    nodes: Vec<NodeSecret>,
    previous_root: Option<String>,
    first_step: &str,
) -> SecretReport {
    const DO_NOT_DROP: &str = "Do not drop the previous secret";
    let stage = stage_of(&nodes, previous_root.as_deref());
    let root = previous_root.as_deref().unwrap_or_default();
    let (summary, next) = match stage {
        RotationStage::Idle => (
            "All members have the same secret. No rotation is in progress.".to_owned(),
            String::new(),
        ),
        RotationStage::Unknown => (
            format!("{DO_NOT_DROP}: {} did not respond.", names_where(&nodes, |state| state.is_none())),
            "start or upgrade these nodes, or remove them from the cluster; 'quorate status' shows wrong secrets"
                .to_owned(),
        ),
        RotationStage::Restarting => (
            format!("{DO_NOT_DROP}: the members do not all have the same cluster.secret."),
            "restart the remaining nodes one at a time, with the new cluster.secret and the old one as \
             cluster.previous_secret"
                .to_owned(),
        ),
        RotationStage::Unreadable => (
            format!(
                "{DO_NOT_DROP}: {} cannot decrypt some credentials or keys with the configured secrets.",
                names_where(&nodes, |state| state.is_some_and(|state| state.unreadable.count > 0))
            ),
            "on these nodes, set cluster.previous_secret to the secret that encrypted those \
             credentials and keys, and restart the nodes"
                .to_owned(),
        ),
        RotationStage::NeedsRewrap => (
            format!("{DO_NOT_DROP}: credentials and encryption keys are still encrypted under it."),
            "quorate secret rewrap".to_owned(),
        ),
        RotationStage::PreviousRootExists => (
            format!("{DO_NOT_DROP} yet: the root credential {root} is derived from it, and still works."),
            format!("give clients the new root credential from 'quorate env', then run: quorate key delete {root}"),
        ),
        RotationStage::SafeToDrop => (
            "It is safe to drop the previous secret: nothing depends on it.".to_owned(),
            format!(
                "{first_step}remove cluster.previous_secret where it is set, and restart {} one at a time",
                names_where(&nodes, |state| state.is_some_and(|state| state.previous.is_some()))
            ),
        ),
    };
    SecretReport { stage, summary, next, nodes, previous_root, rewrapped: 0 }
}

/// Returns the error for a step that the current rotation stage does not allow.
fn wrong_stage_error(step: &str, report: &SecretReport) -> AdminError {
    AdminError::new(ErrorKind::Conflict, format!("cannot {step}. {}", report.summary))
        .next(&report.next)
}

impl AdminBackend {
    /// Applies `change`, if any, and reports the state of all members.
    pub(super) async fn change_secret(
        &self,
        change: Option<SecretChange>,
    ) -> Result<SecretReport, AdminError> {
        let report = self.secret_report().await?;
        match change {
            None => Ok(report),
            Some(SecretChange::Rewrap) => self.rewrap_secrets(report).await,
            Some(SecretChange::Generate) => self.generate_secret(report).await,
            Some(SecretChange::DropPrevious) => self.drop_previous_secret(report).await,
        }
    }

    async fn secret_report(&self) -> Result<SecretReport, AdminError> {
        let (layout, names) = (self.node.current_layout()?, &self.node.names());
        let members = layout.members().iter().map(|member| member.node);
        let members = members.filter(|node| !layout.rebalance().lost.contains(node));
        let queries = members.map(|node| async move {
            let name = name_of(names, node);
            match self.node.registry.secret_state_of(node).await {
                Ok(state) => NodeSecret { name, state: Some(state), error: None },
                Err(error) => {
                    let error = Some(error.to_string());
                    NodeSecret { name, state: None, error }
                }
            }
        });
        let mut nodes = join_all(queries.collect::<Vec<_>>()).await;
        nodes.sort_small_by(|a, b| a.name.cmp(&b.name));
        let root = self.process.previous_root_key();
        let root = root.filter(|id| self.node.registry.credential(id).is_some());
        let is_stored = self.process.stores_previous_secret();
        let first_step = if is_stored.await? { "run 'quorate secret drop', " } else { "" };
        Ok(report_of(nodes, root, first_step))
    }

    async fn rewrap_secrets(&self, report: SecretReport) -> Result<SecretReport, AdminError> {
        let holders = names_where(&report.nodes, |it| it.is_some_and(|it| it.exposes_previous));
        if !holders.is_empty() && !self.node.registry.secret_state().exposes_previous {
            let message = format!(
                "cannot rewrap on this node, because the old secret would stay on the disks of {holders}"
            );
            return Err(AdminError::new(ErrorKind::Conflict, message).next("run the command there"));
        }
        match report.stage {
            RotationStage::NeedsRewrap => {}
            RotationStage::Unknown | RotationStage::Restarting | RotationStage::Unreadable => {
                return Err(wrong_stage_error("rewrap", &report));
            }
            RotationStage::Idle => return Ok(report),
            RotationStage::PreviousRootExists | RotationStage::SafeToDrop => {
                return self.finish_rewrap(report).await;
            }
        }
        let rewrapped = self
            .node
            .registry
            .rewrap_secrets()
            .await
            .map_err(|error| self.registry_error(error))?;
        log::info!(rewrapped, "rewrapped credentials and keys under the current cluster secret");
        let report = SecretReport { rewrapped, ..self.secret_report().await? };
        match report.stage {
            RotationStage::PreviousRootExists | RotationStage::SafeToDrop => {
                self.finish_rewrap(report).await
            }
            _ => Ok(report),
        }
    }

    /// Erases what the previous secret encrypted from the files of all members. If a configured secret
    /// has replaced one in the data directory, that secret is removed too.
    async fn finish_rewrap(&self, report: SecretReport) -> Result<SecretReport, AdminError> {
        let (registry, failed) = (&self.node.registry, |error| self.registry_error(error));
        let moves = registry.secret_on_disks() != SecretOnDisks::Current
            && self.process.stores_previous_secret().await?;
        if moves {
            // A disk that was replaced earlier still reveals the existing generations.
            let names: SortedSet<_> = registry.named_keys().into_iter().map(|it| it.name).collect();
            for name in names {
                registry.rotate_key(&name).await.map_err(failed)?;
            }
            self.process.remove_previous_secret().await?;
            self.process.share_generated_settings().await?;
        }
        let layout = self.node.current_layout()?;
        let members = layout.members().iter().map(|member| member.node);
        let members = members.filter(|node| !layout.rebalance().lost.contains(node));
        let erasures: Vec<_> = members.map(|node| registry.erase_old_secrets_of(node)).collect();
        let erased: Result<(), _> = join_all(erasures).await.into_iter().collect();
        // The previous release does not know the request. Its upgrade erases the rows by the deadline.
        if self.node.coordinator.supports(Feature::SafeDefaults) {
            erased.map_err(|error| failed(error).next("quorate secret rewrap"))?;
        }
        if !moves {
            return Ok(report);
        }
        let summary = "The old secret has left the data disks. Keep a copy of the new one elsewhere, \
                       because the data cannot be opened without it.";
        let next = if report.previous_root.is_some() { report.next.clone() } else { String::new() };
        Ok(SecretReport { summary: summary.to_owned(), next, ..report })
    }

    async fn generate_secret(&self, report: SecretReport) -> Result<SecretReport, AdminError> {
        if report.nodes.len() > 1
            && !report.nodes.iter().all(|it| self.process.supervisor_runs(&it.name))
        {
            let message = "cannot generate a secret: the cluster has several members, and all of them need \
                 the same new secret";
            let next = "generate a secret with 'openssl rand -hex 32', set it as cluster.secret, and \
                 set the old secret as cluster.previous_secret";
            return Err(AdminError::new(ErrorKind::Conflict, message).next(next));
        }
        if report.stage != RotationStage::Idle {
            return Err(wrong_stage_error(
                "start another rotation before this one is finished",
                &report,
            ));
        }
        self.process.generate_secret().await?;
        self.process.share_generated_settings().await?;
        Ok(SecretReport {
            stage: RotationStage::Restarting,
            summary: "A new secret was saved in the data directory. The node does not use it yet."
                .to_owned(),
            next: "restart the node, then run: quorate secret rewrap".to_owned(),
            ..report
        })
    }

    async fn drop_previous_secret(&self, report: SecretReport) -> Result<SecretReport, AdminError> {
        if report.stage != RotationStage::SafeToDrop {
            return Err(wrong_stage_error("drop the previous secret", &report));
        }
        let removed = self.process.remove_previous_secret().await?;
        let report = self.secret_report().await?;
        if !removed {
            let message =
                "cannot drop the previous secret: this node's data directory does not store it";
            return Err(AdminError::new(ErrorKind::Conflict, message).next(report.next));
        }
        self.process.share_generated_settings().await?;
        let summary = "The previous secret was removed from the data directory. The node accepts it until it restarts.";
        Ok(SecretReport { summary: summary.to_owned(), ..report })
    }
}
