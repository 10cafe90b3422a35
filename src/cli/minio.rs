//! Compatibility with MinIO's command line. A Compose file that runs `minio --quiet server /data`
//! still works if the user changes only the image.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;

use quorate_base::env::log;
use quorate_migration::{MIGRATION_GUIDE, https_remedy};
use quorate_node::config::{Config, minio_certificates};
use quorate_supervisor::ConfigSource;

/// MinIO's flags that may precede `server`.
const GLOBAL_SWITCHES: [&str; 5] = ["--quiet", "--anonymous", "--json", "--compat", "--no-compat"];
/// MinIO's options that take a value and may precede `server`.
const GLOBAL_OPTIONS: [&str; 4] = ["--certs-dir", "-S", "--config-dir", "-C"];

/// The flags of `minio server`. They are hidden, because they exist only for compatibility.
#[derive(Args, Debug)]
pub(super) struct MinioFlags {
    /// Set s3.listen
    #[arg(long, hide = true)]
    address: Option<String>,
    /// Ignored with a warning; the console is served at admin.listen
    #[arg(long, hide = true)]
    console_address: Option<String>,
    /// Log only warnings and errors, and print no banner
    #[arg(long, hide = true)]
    quiet: bool,
    /// Do not print secrets
    #[arg(long, hide = true)]
    anonymous: bool,
    /// Log in JSON format, and print no banner
    #[arg(long, hide = true)]
    json: bool,
    /// Require s3.tls_cert if this directory contains public.crt
    #[arg(long, short = 'S', hide = true)]
    certs_dir: Option<PathBuf>,
    /// Require s3.tls_cert if this directory contains certs/public.crt
    #[arg(long, short = 'C', hide = true)]
    config_dir: Option<PathBuf>,
    /// Ignored, because ETags are always S3-compatible
    #[arg(long, hide = true, alias = "no-compat")]
    compat: bool,
    /// Ignored with a warning, like MinIO's other tuning flags
    #[arg(long = "idle-timeout", hide = true, aliases = [
        "read-header-timeout", "shutdown-timeout", "conn-user-timeout", "dns-cache-ttl", "listeners",
        "max-idle-conns-per-host", "memlimit", "send-buf-size", "recv-buf-size",
    ])]
    tuning: Vec<String>,
}

impl MinioFlags {
    /// Applies the flags that have a Quorate equivalent.
    pub(super) fn apply(&self, mut source: ConfigSource) -> ConfigSource {
        if let Some(address) = &self.address {
            source = source.with_variable("QUORATE_S3__LISTEN", address);
        }
        if self.quiet {
            source = source.with_variable("QUORATE_LOG__FILTER", "warn");
        }
        if self.json {
            source = source.with_variable("QUORATE_LOG__FORMAT", "json");
        }
        source
    }

    fn certificate_directory(&self) -> Option<PathBuf> {
        self.certs_dir.clone().or_else(|| Some(self.config_dir.as_ref()?.join("certs")))
    }

    /// Returns the directory of the certificate with which MinIO would serve HTTPS.
    pub(super) fn certificates(&self) -> Option<PathBuf> {
        minio_certificates(self.certificate_directory())
    }

    /// Fails if the flags ask for HTTPS, but the node would serve only plain HTTP. A certificate in
    /// MinIO's default directory may belong to another server, so it causes only a warning.
    pub(super) fn check_https(&self, config: &Config) -> anyhow::Result<()> {
        let Some(directory) = self.certificates().filter(|_| !config.has_own_https()) else {
            return Ok(());
        };
        let remedy = https_remedy(&directory);
        ensure!(
            self.certificate_directory().is_none(),
            "cannot apply --certs-dir: Quorate serves HTTPS on a separate port; {remedy} (see {MIGRATION_GUIDE})"
        );
        log::warn!(remedy, "ignored MinIO's certificate");
        Ok(())
    }

    /// Returns whether the banner, which contains the root credential, may be printed.
    pub(super) const fn allow_banner(&self) -> bool {
        !(self.quiet || self.anonymous || self.json)
    }

    /// Logs a warning for the flags that have no effect.
    pub(super) fn warn_about_ignored_flags(&self) {
        if self.console_address.is_some() {
            log::warn!(
                "ignored --console-address; the console is served at admin.listen and \
                 console.tls_listen"
            );
        }
        if self.compat || !self.tuning.is_empty() {
            log::warn!("ignored MinIO's flags for timeouts, buffers and compatibility");
        }
    }
}

/// Converts a MinIO-style `server` command line to Quorate's syntax. Removes a leading `minio`,
/// which the entry point of MinIO's image accepts. Also moves MinIO's global flags to the position
/// after `server`. Other commands are unchanged.
pub(super) fn normalize_args(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let is_minio = |word: &OsString| word == "minio" || word == "/usr/bin/minio";
    let first = 1 + usize::from(arguments.get(1).is_some_and(is_minio));
    let mut command = first;
    while let Some(word) = arguments.get(command).and_then(|word| word.to_str()) {
        let flag = word.split_once('=').map_or(word, |(flag, _)| flag);
        if GLOBAL_OPTIONS.contains(&word) {
            command += 2;
        } else if GLOBAL_SWITCHES.contains(&word) || GLOBAL_OPTIONS.contains(&flag) {
            command += 1;
        } else {
            break;
        }
    }
    if arguments.get(command).is_some_and(|word| word == "server") {
        arguments[first..=command].rotate_right(1);
        arguments.drain(1..first);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::normalize_args;

    #[test]
    fn only_the_server_command_is_rewritten() {
        for (input, expected) in [
            ("q minio server /data", "q server /data"),
            ("q minio --quiet -S /certs server /data", "q server --quiet -S /certs /data"),
            ("q --certs-dir=/certs server minio", "q server --certs-dir=/certs minio"),
            ("q bucket create minio", "q bucket create minio"),
            ("q --quiet status", "q --quiet status"),
            ("q minio -S", "q minio -S"),
            ("q", "q"),
        ] {
            let rewritten = normalize_args(input.split(' ').map(OsString::from));
            assert_eq!(rewritten, expected.split(' ').collect::<Vec<_>>(), "{input}");
        }
    }
}
