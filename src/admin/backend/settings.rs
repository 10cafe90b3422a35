//! The backend of `quorate config show` and `quorate config reload`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::admin_api::{
    NodeReload, ReloadReport, ReloadState, SettingInfo, SettingValue, SettingsReport,
};
use quorate_base::env::blocking;
use quorate_base::types::{SortSmall, SortedMap, SortedSet};

use super::control::AdminBackend;
use super::local_node::ProcessControl;
use super::peer_queries::PeerQuery;

/// One node's settings. The node removes its secrets before it sends them.
#[derive(Serialize, Deserialize)]
pub(super) struct LocalSettings {
    state: ReloadState,
    values: BTreeMap<String, String>,
}

/// A blocking step of a reload.
type ReloadStep = fn(&dyn ProcessControl) -> Result<NodeReload, String>;

impl AdminBackend {
    /// Returns the settings of all nodes.
    pub(super) async fn settings_report(&self) -> SettingsReport {
        let (nodes, missing) = self.ask_all::<LocalSettings>(PeerQuery::Settings).await;
        let keys: SortedSet<&String> = nodes.iter().flat_map(|node| node.values.keys()).collect();
        let settings = keys.into_iter().map(|key| compare(key, &nodes, &*self.process)).collect();
        SettingsReport {
            settings,
            nodes: nodes.into_iter().map(|node| node.state).collect(),
            missing,
        }
    }

    /// Reloads all nodes, unless one of them has an invalid configuration. A node that is down does
    /// not prevent the reload, because operators raise the repair rate in just that situation.
    pub(super) async fn reload_cluster(&self) -> ReloadReport {
        let (nodes, missing) = self.ask_all::<NodeReload>(PeerQuery::CheckConfiguration).await;
        if nodes.iter().any(|node| node.error.is_some()) {
            return ReloadReport { applied: false, nodes, missing };
        }
        let (nodes, missing) = self.ask_all(PeerQuery::Reload).await;
        ReloadReport { applied: true, nodes, missing }
    }

    pub(super) fn local_settings(&self) -> LocalSettings {
        LocalSettings {
            state: self.process.reload_state(),
            values: self.process.effective_settings(),
        }
    }

    pub(super) async fn check_locally(&self) -> NodeReload {
        self.run_reload_step(|process| {
            process.check_configuration().map(|()| NodeReload::default())
        })
        .await
    }

    pub(super) async fn reload_locally(&self) -> NodeReload {
        self.run_reload_step(|process| process.reload()).await
    }

    async fn run_reload_step(&self, step: ReloadStep) -> NodeReload {
        let process = Arc::clone(&self.process);
        let result = blocking(&self.node.tasks, move || step(&*process)).await;
        let name = self.node.name.clone();
        match result.unwrap_or_else(|| Err("the node is stopping".to_owned())) {
            Ok(reloaded) => NodeReload { name, ..reloaded },
            Err(error) => NodeReload { name, error: Some(error), ..NodeReload::default() },
        }
    }
}

/// Groups `nodes` by their value of `key`.
fn compare(key: &str, nodes: &[LocalSettings], process: &dyn ProcessControl) -> SettingInfo {
    let mut groups: SortedMap<String, Vec<String>> = SortedMap::new();
    for node in nodes {
        let value = node.values.get(key).cloned().unwrap_or_default();
        groups.entry(value).or_default().push(node.state.name.clone());
    }
    let mut values: Vec<_> =
        groups.into_iter().map(|(value, nodes)| SettingValue { value, nodes }).collect();
    values.sort_small_by_key(|it| (Reverse(it.nodes.len()), it.nodes.first().cloned()));
    SettingInfo { key: key.to_owned(), reloadable: process.is_reloadable(key), values }
}
