//! The configuration keys that are stored outside [`Config`].
//!
//! `Config` and its sections are exported with public fields, so a new field would break the struct
//! literals of other crates. New keys are therefore fields of [`Extensions`], which the facade does
//! not export. Operators see no difference, because the keys share their sections and variables.
//!
//! To add a key, add a field here, list it in [`Extensions::settings`], and document it in
//! `config/quorate.toml`. The first such key of a section also needs an entry in
//! `keys::extension_keys`.

use std::time::Duration;

use std::path::PathBuf;

use serde::Deserialize;

use quorate_api::s3::IgnoredHeader;
use quorate_base::types::ByteCount;
use quorate_catalog::ClassMedia;
use quorate_topology::DEFAULT_REBUILD_AFTER;

use super::admin::AdminExtensions;
use super::budget::UnsetKeys;
use super::normalized::{address, bytes, file};
use super::oidc::OidcExtensions;
use super::sections::Config;
use super::values::{duration, flag, list};

/// All settings of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExtendedConfig {
    /// The keys that the exported structs hold.
    pub config: Config,
    /// All other keys.
    pub extensions: Extensions,
}

/// The keys that [`Config`] does not hold, by section. Deserialization skips all other keys.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Extensions {
    /// Further keys of the `[node]` section.
    pub node: NodeExtensions,
    /// The media in the `[classes]` section.
    #[serde(deserialize_with = "super::classes::media")]
    pub classes: ClassMedia,
    /// Further keys of the `[s3]` section.
    pub s3: S3Extensions,
    /// Further keys of the `[admin]` section.
    pub admin: AdminExtensions,
    /// Further keys of the `[oidc]` section.
    pub oidc: OidcExtensions,
    /// Further keys of the `[limits]` section.
    pub limits: LimitsExtensions,
    /// Further keys of the `[repair]` section.
    pub repair: RepairExtensions,
    /// The keys of [`Config`] that follow the memory budget.
    #[serde(skip)]
    pub(crate) unset: UnsetKeys,
}

/// Further keys of the `[s3]` section.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct S3Extensions {
    /// Unknown `x-amz-*` request headers that are ignored instead of rejected.
    #[serde(deserialize_with = "list")]
    pub ignored_headers: Vec<IgnoredHeader>,
    /// Whether new buckets have ACLs disabled and public access blocked.
    #[serde(deserialize_with = "flag")]
    pub private_buckets: bool,
}

/// Further keys of the `[limits]` section.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LimitsExtensions {
    /// The memory budget. If it is not set, it depends on the available memory.
    pub memory: Option<ByteCount>,
    /// Size of the cache for popular objects. If it is not set, it is a share of the budget.
    pub read_cache: Option<ByteCount>,
}

/// Further keys of the `[repair]` section.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RepairExtensions {
    /// Time for which a member must be out before it is written off. Zero means never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub rebuild_after: Duration,
}

impl Default for RepairExtensions {
    fn default() -> Self {
        Self { rebuild_after: DEFAULT_REBUILD_AFTER }
    }
}

/// Further keys of the `[node]` section.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeExtensions {
    /// Directories for the object data of the storage classes that use fast disks.
    #[serde(deserialize_with = "list")]
    pub fast_disks: Vec<PathBuf>,
    /// Time for which a stopping node is unready but still accepts requests.
    #[serde(deserialize_with = "duration::deserialize")]
    pub drain_time: Duration,
    /// Time that in-flight requests get to finish after the drain.
    #[serde(deserialize_with = "duration::deserialize")]
    pub stop_timeout: Duration,
}

impl Default for NodeExtensions {
    fn default() -> Self {
        Self {
            fast_disks: Vec::new(),
            drain_time: Duration::from_secs(5),
            stop_timeout: Duration::from_secs(10),
        }
    }
}

impl Extensions {
    /// Returns the settings that differ from the defaults, with normalized values.
    #[must_use]
    pub fn changed_settings(&self) -> Vec<(&'static str, String)> {
        let defaults = Self::default().settings();
        let changed = self.settings().into_iter().filter(|setting| !defaults.contains(setting));
        let media =
            (!self.classes.0.is_empty()).then(|| ("classes.*.media", self.classes.to_string()));
        changed.chain(media).collect()
    }

    /// Returns every key in the form `section.key`, with its normalized value.
    pub(super) fn settings(&self) -> Vec<(&'static str, String)> {
        let names: Vec<&str> = self.s3.ignored_headers.iter().map(IgnoredHeader::as_str).collect();
        let fast_disks: Vec<_> =
            self.node.fast_disks.iter().map(|it| it.display().to_string()).collect();
        vec![
            ("node.fast_disks", fast_disks.join(", ")),
            ("node.drain_time", duration::format_duration(self.node.drain_time)),
            ("node.stop_timeout", duration::format_duration(self.node.stop_timeout)),
            ("s3.ignored_headers", names.join(", ")),
            ("s3.private_buckets", self.s3.private_buckets.to_string()),
            ("admin.tls_listen", self.admin.tls_listen.map(address).unwrap_or_default()),
            ("admin.read_only_token_file", file(self.admin.read_only_token_file.as_ref())),
            ("oidc.console_userinfo", self.oidc.console_userinfo.as_str().to_owned()),
            ("repair.rebuild_after", duration::format_duration(self.repair.rebuild_after)),
            ("limits.memory", self.limits.memory.map(bytes).unwrap_or_default()),
            ("limits.read_cache", self.limits.read_cache.map(bytes).unwrap_or_default()),
        ]
    }
}
