//! MinIO's command line, as a compose file has it after its image was replaced: `minio --quiet server /data`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;

use crate::node::config::MIGRATION_GUIDE;

use super::place::Place;

/// MinIO's flags that may precede `server`.
const GLOBAL_SWITCHES: [&str; 5] = ["--quiet", "--anonymous", "--json", "--compat", "--no-compat"];
/// The same for flags that take a value.
const GLOBAL_OPTIONS: [&str; 4] = ["--certs-dir", "-S", "--config-dir", "-C"];

/// The flags of `minio server`. They are hidden, because they exist only for compatibility.
#[derive(Args, Debug)]
pub(super) struct MinioFlags {
    /// Set s3.listen
    #[arg(long, hide = true)]
    address: Option<String>,
    /// Accepted and ignored with a warning
    #[arg(long, hide = true)]
    console_address: Option<String>,
    /// Log only warnings and errors, and print no banner
    #[arg(long, hide = true)]
    quiet: bool,
    /// Print no secrets
    #[arg(long, hide = true)]
    anonymous: bool,
    /// Log in JSON format, and print no banner
    #[arg(long, hide = true)]
    json: bool,
    /// Rejected if the directory holds a certificate
    #[arg(long, short = 'S', hide = true)]
    certs_dir: Option<PathBuf>,
    /// Rejected if the directory holds certs/public.crt
    #[arg(long, short = 'C', hide = true)]
    config_dir: Option<PathBuf>,
    /// Accepted and ignored, because ETags always follow S3
    #[arg(long, hide = true, alias = "no-compat")]
    compat: bool,
    /// Accepted and ignored with a warning
    #[arg(long = "idle-timeout", hide = true, aliases = [
        "read-header-timeout", "shutdown-timeout", "conn-user-timeout", "dns-cache-ttl", "listeners",
        "max-idle-conns-per-host", "memlimit", "send-buf-size", "recv-buf-size",
    ])]
    tuning: Vec<String>,
}

impl MinioFlags {
    /// Applies the flags that have an equivalent.
    ///
    /// # Errors
    /// If MinIO would have served HTTPS. The node would serve plain HTTP on the same port.
    pub(super) fn apply(&self, mut place: Place) -> anyhow::Result<Place> {
        let legacy = self.config_dir.as_ref().map(|directory| directory.join("certs"));
        let certificate = self.certs_dir.clone().or(legacy).map(|it| it.join("public.crt"));
        if let Some(certificate) = certificate.filter(|file| file.exists()) {
            bail!(
                "cannot follow --certs-dir: Quorate serves HTTPS on a separate port. Remove the \
                 flag, and set QUORATE_S3__TLS_LISTEN, QUORATE_S3__TLS_CERT={} and \
                 QUORATE_S3__TLS_KEY (see {MIGRATION_GUIDE})",
                certificate.display()
            );
        }
        if let Some(address) = &self.address {
            place = place.with("QUORATE_S3__LISTEN", address);
        }
        if self.quiet {
            place = place.with("QUORATE_LOG__FILTER", "warn");
        }
        if self.json {
            place = place.with("QUORATE_LOG__FORMAT", "json");
        }
        Ok(place)
    }

    /// Whether the banner, which contains the root credential, may be printed.
    pub(super) const fn allow_banner(&self) -> bool {
        !(self.quiet || self.anonymous || self.json)
    }

    /// Logs a warning for the flags that have no effect.
    pub(super) fn warn_of_ignored(&self) {
        if self.console_address.is_some() {
            tracing::warn!(
                "--console-address is not read: the console is at admin.listen, and at console.tls_listen"
            );
        }
        if self.compat || !self.tuning.is_empty() {
            tracing::warn!("ignored MinIO's flags for timeouts, buffers and compatibility");
        }
    }
}

/// Rewrites MinIO's spelling of `server` into Quorate's: removes the word `minio`, which the entry point of MinIO's
/// image accepts before the command, and moves MinIO's global flags behind `server`. Other commands are unchanged.
pub(super) fn normalized(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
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

    use super::normalized;

    #[test]
    fn only_the_server_command_is_rewritten() {
        for (given, expected) in [
            ("q minio server /data", "q server /data"),
            ("q minio --quiet -S /certs server /data", "q server --quiet -S /certs /data"),
            ("q --certs-dir=/certs server minio", "q server --certs-dir=/certs minio"),
            ("q bucket create minio", "q bucket create minio"),
            ("q --quiet status", "q --quiet status"),
            ("q minio -S", "q minio -S"),
            ("q", "q"),
        ] {
            let rewritten = normalized(given.split(' ').map(OsString::from));
            assert_eq!(rewritten, expected.split(' ').collect::<Vec<_>>(), "{given}");
        }
    }
}
