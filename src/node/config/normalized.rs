//! The effective configuration in a normalized format, as `quorate config check` prints it.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_admin::admin_api::redact_urls;
use quorate_base::types::{ByteCount, format_duration};

use super::sections::{Config, LogFormat};

/// A key in the form `section.key`, and its formatted value.
type Setting = (&'static str, String);

impl Config {
    /// Returns the settings that differ from the defaults, with normalized values. Secrets are
    /// omitted.
    #[must_use]
    pub fn changed_settings(&self) -> Vec<(&'static str, String)> {
        let defaults = Self::default().settings();
        let changed = self.settings().into_iter().filter(|setting| !defaults.contains(setting));
        changed.map(|(key, value)| (key, redact_urls(&value))).collect()
    }

    pub(super) fn settings(&self) -> Vec<Setting> {
        let identity = [self.oidc.shown(), self.ldap.shown(), self.audit.settings()];
        [self.node_settings(), self.listener_settings(), self.storage_settings(), identity.concat()]
            .concat()
    }

    fn node_settings(&self) -> Vec<Setting> {
        let Self { node, cluster, .. } = self;
        vec![
            ("node.name", node.name.clone()),
            ("node.zone", node.zone.clone()),
            ("node.capacity", bytes(node.capacity)),
            ("node.data_dir", node.data_dir.display().to_string()),
            ("node.disks", paths(&node.disks)),
            ("node.capacity_is_limit", node.capacity_is_limit.to_string()),
            ("node.server", node.server.clone().unwrap_or_default()),
            ("node.fast_disks", paths(&node.fast_disks)),
            ("node.volumes", list(&node.volumes)),
            ("node.drain_time", format_duration(node.drain_time)),
            ("node.stop_timeout", format_duration(node.stop_timeout)),
            ("node.accept_no_redundancy", node.accept_no_redundancy.to_string()),
            ("node.metadata_backup_dir", file(node.metadata_backup_dir.as_ref())),
            ("node.metadata_backup_interval", format_duration(node.metadata_backup_interval)),
            ("cluster.secret_file", file(cluster.secret_file.as_ref())),
            ("cluster.previous_secret_file", file(cluster.previous_secret_file.as_ref())),
            ("cluster.peers", list(&cluster.peers)),
            ("cluster.expect", cluster.expect.to_string()),
            ("cluster.partitions", cluster.partitions.to_string()),
            ("cluster.auth_stale_max", format_duration(cluster.auth_stale_max)),
        ]
    }

    fn listener_settings(&self) -> Vec<Setting> {
        let Self { peer, s3, classes, kv, admin, vault, .. } = self;
        let ignored_headers: Vec<&str> = s3.ignored_headers.iter().map(|it| it.as_str()).collect();
        vec![
            ("peer.listen", address(peer.listen)),
            (
                "peer.advertise",
                peer.advertise.as_ref().map(ToString::to_string).unwrap_or_default(),
            ),
            ("peer.tcp", peer.tcp.to_string()),
            ("s3.listen", address(s3.listen)),
            ("s3.tls_listen", s3.tls_listen.map(address).unwrap_or_default()),
            ("s3.tls_cert", file(s3.tls_cert.as_ref())),
            ("s3.tls_key", file(s3.tls_key.as_ref())),
            ("s3.region", s3.region.clone().unwrap_or_default()),
            ("s3.root_domains", list(&s3.root_domains)),
            ("s3.trusted_proxies", list(&s3.trusted_proxies)),
            ("s3.default_level", s3.default_level.to_string()),
            ("s3.lifecycle_day", format_duration(s3.lifecycle_day)),
            ("s3.ignored_headers", list(&ignored_headers)),
            ("s3.private_buckets", s3.private_buckets.to_string()),
            ("s3.cors_origins", s3.cors_origins.join(", ")),
            ("s3.abort_uploads_after", format_duration(s3.abort_uploads_after)),
            ("s3.signature_v2", s3.signature_v2.to_string()),
            ("classes", classes.schemes.to_string()),
            ("classes.*.media", classes.media.to_string()),
            ("classes.*.code", classes.automatic.to_string()),
            ("kv.listen", address(kv.listen)),
            ("kv.tls_listen", kv.tls_listen.map(address).unwrap_or_default()),
            ("website.listen", self.website.listen.map(address).unwrap_or_default()),
            ("website.tls_listen", self.website.tls_listen.map(address).unwrap_or_default()),
            ("website.root_domains", list(&self.website.root_domains)),
            ("admin.listen", address(admin.listen)),
            ("admin.token_file", file(admin.token_file.as_ref())),
            ("admin.tls_listen", admin.tls_listen.map(address).unwrap_or_default()),
            ("admin.read_only_token_file", file(admin.read_only_token_file.as_ref())),
            ("console.tls_listen", self.console.tls_listen.map(address).unwrap_or_default()),
            (
                "console.administrators",
                self.console.administrators.map(|it| it.to_string()).unwrap_or_default(),
            ),
            ("vault.url", vault.url.clone().unwrap_or_default()),
            ("vault.token_file", file(vault.token_file.as_ref())),
            ("vault.mount", vault.mount.clone()),
            ("vault.ca_file", file(vault.ca_file.as_ref())),
        ]
    }

    fn storage_settings(&self) -> Vec<Setting> {
        let Self { store, packing, hints, repair, limits, log, .. } = self;
        vec![
            ("store.block_cache", store.block_cache.map(bytes).unwrap_or_default()),
            ("store.write_buffers", bytes(store.write_buffers)),
            ("store.blob_files", store.blob_files.to_string()),
            ("store.segment_size", bytes(store.segment_size)),
            ("store.inline_max", bytes(store.inline_max)),
            ("store.attached_max", bytes(store.attached_max)),
            ("store.read_grace", format_duration(store.read_grace)),
            ("store.scrub_interval", format_duration(store.scrub_interval)),
            ("packing.enabled", packing.enabled.to_string()),
            ("packing.age", format_duration(packing.age)),
            ("packing.size", bytes(packing.size)),
            ("packing.repack_below", packing.repack_below.to_string()),
            ("packing.repack_after", format_duration(packing.repack_after)),
            ("hints.bytes_max", bytes(hints.bytes_max)),
            ("hints.age_max", format_duration(hints.age_max)),
            ("index.split_size", bytes(self.index.split_size)),
            ("repair.interval", format_duration(repair.interval)),
            ("repair.purge_lag", format_duration(repair.purge_lag)),
            ("repair.fetch_rate", repair.fetch_rate.map(bytes).unwrap_or_default()),
            ("repair.out_after", format_duration(repair.out_after)),
            ("repair.in_after", format_duration(repair.in_after)),
            ("repair.rebuild_after", format_duration(repair.rebuild_after)),
            ("repair.maintenance_window", repair.maintenance_window.to_string()),
            ("limits.memory", limits.memory.map(bytes).unwrap_or_default()),
            ("limits.read_cache", limits.read_cache.map(bytes).unwrap_or_default()),
            ("limits.requests", limits.requests.to_string()),
            ("limits.body_bytes", bytes(limits.body_bytes)),
            ("limits.connections", limits.connections.to_string()),
            ("limits.request_deadline", format_duration(limits.request_deadline)),
            ("log.format", if log.format == LogFormat::Json { "json" } else { "text" }.to_owned()),
            ("log.filter", log.filter.clone()),
        ]
    }
}

/// Formats a size together with its exact byte count, because `1.8 TiB` alone does not show that
/// the input was 2 TB.
pub(super) fn bytes(count: ByteCount) -> String {
    match count.0 {
        0..1024 => count.to_string(),
        exact => format!("{count} ({exact} bytes)"),
    }
}

pub(super) fn address(address: SocketAddr) -> String {
    match address.ip().is_unspecified() {
        true => format!("{address} (all addresses of this machine)"),
        false => address.to_string(),
    }
}

pub(super) fn file(path: Option<&PathBuf>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

fn paths(paths: &[PathBuf]) -> String {
    list(&paths.iter().map(|path| path.display()).collect::<Vec<_>>())
}

fn list(items: &[impl Display]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::Config;
    use crate::config::Secret;
    use crate::config::keys::{keys_of, sections};
    use crate::config::variables::apply;
    use quorate_base::types::ByteCount;

    #[test]
    fn every_setting_but_secrets_is_shown() {
        let settings = Config::default().settings();
        let shown: Vec<&str> = settings.iter().map(|(key, _)| *key).collect();
        for section in sections() {
            for key in keys_of(section).unwrap() {
                let setting = format!("{section}.{key}");
                let is_secret = [
                    "cluster.secret",
                    "cluster.previous_secret",
                    "admin.token",
                    "admin.read_only_token",
                    "vault.token",
                    "oidc.console_client_secret",
                    "ldap.bind_password",
                    "audit.webhook_authorization",
                ]
                .contains(&&*setting);
                // All storage classes are shown in a single line.
                let is_shown = shown.contains(&&*setting) || shown.contains(section);
                assert_eq!(is_shown, !is_secret, "{setting}");
            }
        }
    }

    #[test]
    fn non_default_settings_are_shown_normalized() {
        let mut config = Config::default();
        config.node.capacity = ByteCount(2_000_000_000_000);
        config.admin.listen = "0.0.0.0:9001".parse().unwrap();
        config.admin.token = Some(Secret::new("0123456789abcdef"));

        let settings = config.changed_settings();

        let text = |(key, value): &(&str, String)| format!("{key} = {value}");
        assert_eq!(
            settings.iter().map(text).collect::<Vec<_>>(),
            [
                "node.capacity = 1.8 TiB (2000000000000 bytes)",
                "admin.listen = 0.0.0.0:9001 (all addresses of this machine)"
            ]
        );
    }

    #[test]
    fn every_default_value_is_accepted_from_an_environment_variable() {
        let settings = Config::default().settings();
        for (name, value) in
            settings.iter().filter(|(name, _)| name.contains('.') && !name.contains('*'))
        {
            let variable = format!("QUORATE_{}", name.replace('.', "__").to_uppercase());
            let without_explanation = value.split(" (").next().unwrap();
            let applied = apply(&mut toml::Table::new(), &variable, without_explanation);
            assert!(applied.is_ok(), "{applied:?}");
        }
    }
}
