//! The reloader, which rereads the configuration and passes it to the running components.
//!
//! # Invariants
//! 1. A configuration is validated as a whole before any component receives it, and applying it
//!    cannot fail. An invalid file therefore changes nothing.
//! 2. The reported value of a key is the one in effect. A key outside [`RELOADABLE`] keeps the value
//!    from startup, and is reported as needing a restart for as long as the file differs.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::IntGauge;

use quorate_admin::admin_api::{NodeReload, ReloadState, redact_urls};
use quorate_base::env::{PerNode, log, metrics};
use quorate_base::types::with_causes;

use crate::config::Config;

/// The keys that the subscribers apply.
const RELOADABLE: [&str; 7] = [
    "limits.connections",
    "limits.requests",
    "log.filter",
    "repair.fetch_rate",
    "repair.in_after",
    "repair.out_after",
    "repair.rebuild_after",
];

static RELOAD_FAILED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_config_reload_failed",
        "1 if the latest reload found an invalid configuration, otherwise 0.",
    )
});
static PENDING_RESTART: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_config_keys_pending_restart",
        "Number of changed configuration keys that the latest successful reload could not apply.",
    )
});

type Loader = Box<dyn Fn() -> anyhow::Result<Config> + Send>;
type Subscriber = Box<dyn Fn(&Config) + Send>;

/// The configuration of a running node.
pub struct Reloader {
    /// The configuration with which the node started.
    pub(crate) initial: Config,
    /// The lock is held for a whole reload, so that an older file never replaces a newer one.
    loader: Mutex<Loader>,
    state: Mutex<State>,
}

struct State {
    /// The latest valid configuration.
    latest: Config,
    has_failed: bool,
    subscribers: Vec<Subscriber>,
}

impl Reloader {
    /// Creates the reloader of a node that starts with `initial`. `loader` rereads and validates the
    /// configuration, and may block.
    pub fn new(
        initial: Config,
        loader: impl Fn() -> anyhow::Result<Config> + Send + 'static,
    ) -> Arc<Self> {
        RELOAD_FAILED.set(0);
        PENDING_RESTART.set(0);
        let initial = initial.with_memory_shares();
        let state = State { latest: initial.clone(), has_failed: false, subscribers: Vec::new() };
        Arc::new(Self { initial, loader: Mutex::new(Box::new(loader)), state: Mutex::new(state) })
    }

    /// Creates the reloader of an embedded node, whose configuration has no source to reread.
    pub(crate) fn fixed(config: Config) -> Arc<Self> {
        Self::new(config.clone(), move || Ok(config.clone()))
    }

    /// Calls `apply` now and after each reload that changes a reloadable key. It must read only such keys.
    pub fn subscribe(&self, apply: impl Fn(&Config) + Send + 'static) {
        let mut state = self.state.lock();
        apply(&state.latest);
        state.subscribers.push(Box::new(apply));
    }

    /// Reads and validates the configuration without applying it. This method blocks.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.load(&self.loader.lock()).map(drop)
    }

    /// Reads, validates and applies the configuration, and logs the result. This method blocks.
    pub(crate) fn reload(&self) -> Result<NodeReload, String> {
        let loader = self.loader.lock();
        let loaded = self.load(&loader)?;
        let needs_restart = self.needs_restart(&loaded);
        let mut state = self.state.lock();
        let differing = state.latest.differing_keys(&loaded).into_iter();
        let changed: Vec<String> = differing.filter(|key| is_reloadable(key)).collect();
        if !changed.is_empty() {
            state.subscribers.iter().for_each(|apply| apply(&loaded));
        }
        state.latest = loaded;
        drop(state);
        PENDING_RESTART.set(i64::try_from(needs_restart.len()).unwrap_or(i64::MAX));
        log::info!(changed = %changed.join(","), "reloaded the configuration");
        if !needs_restart.is_empty() {
            log::warn!(keys = %needs_restart.join(","), "skipped changed keys that need a restart");
        }
        Ok(NodeReload { changed, needs_restart, ..NodeReload::default() })
    }

    fn load(&self, loader: &Loader) -> Result<Config, String> {
        let loaded = loader().map_err(|error| redact_urls(&with_causes(error.as_ref())));
        if let Err(error) = &loaded {
            log::error!(%error, "failed to reload the configuration; kept the previous settings");
        }
        self.state.lock().has_failed = loaded.is_err();
        RELOAD_FAILED.set(loaded.is_err().into());
        loaded.map(Config::with_memory_shares)
    }

    fn needs_restart(&self, loaded: &Config) -> Vec<String> {
        self.initial.differing_keys(loaded).into_iter().filter(|key| !is_reloadable(key)).collect()
    }

    /// Returns the values that are in effect, without secrets.
    pub(crate) fn effective_values(&self) -> BTreeMap<String, String> {
        let (mut values, latest) = (self.initial.redacted(), self.state.lock().latest.redacted());
        values.extend(latest.into_iter().filter(|(key, _)| is_reloadable(key)));
        values
    }

    /// Returns the state of reloading. It omits the error, which may quote a misplaced secret.
    pub(crate) fn state(&self, name: String) -> ReloadState {
        let state = self.state.lock();
        ReloadState {
            name,
            reload_failed: state.has_failed,
            needs_restart: self.needs_restart(&state.latest),
        }
    }
}

/// Returns whether a reload applies a change of `key`.
pub(crate) fn is_reloadable(key: &str) -> bool {
    RELOADABLE.contains(&key)
}
