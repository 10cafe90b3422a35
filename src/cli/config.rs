//! The `quorate config` commands, and the validation of a file without starting a node.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Subcommand;

use quorate_node::config::{ConfigError, with_minio_env_file};
use quorate_node::preflight;

use super::config_source::{ConfigSource, ResolvedConfig};
use super::report::Report;
use super::supervisor::ExistingNode;
use super::{GlobalArgs, settings};

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Check that a node can start with a configuration file and the current environment variables
    Check {
        /// Path of the configuration file
        file: PathBuf,
    },
    /// Show the effective settings of all nodes and the differences between them, without secrets
    Show(settings::ShowArgs),
    /// Make every node reread its configuration file and TLS certificate
    ///
    /// If a file is invalid, no node changes anything. The exit code is 3 if a changed key needs a
    /// restart, or if a node did not respond.
    Reload,
}

/// Returns the `QUORATE_*` and `MINIO_*` environment variables. Other variables are ignored, so
/// they need not be valid UTF-8.
///
/// # Errors
/// Returns an error if a selected value is not valid UTF-8, or if MinIO's environment file cannot
/// be read.
pub(super) fn relevant_variables(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> anyhow::Result<impl Iterator<Item = (String, String)>> {
    let mut found = Vec::new();
    for (variable, value) in environment {
        let is_relevant = |name: &&str| name.starts_with("QUORATE_") || name.starts_with("MINIO_");
        let Some(name) = variable.to_str().filter(is_relevant) else {
            continue;
        };
        let value =
            value.into_string().map_err(|_| anyhow!("the value of {name} is not valid UTF-8"))?;
        found.push((name.to_owned(), value));
    }
    Ok(with_minio_env_file(found)?.into_iter())
}

/// Runs `quorate config`.
pub(super) async fn run(global: &GlobalArgs, command: ConfigCommand) -> anyhow::Result<Report> {
    match command {
        ConfigCommand::Check { file } => Box::pin(check(file)).await,
        ConfigCommand::Show(args) => settings::show(&global.admin()?, args, global.output).await,
        ConfigCommand::Reload => {
            if global.admin_url.is_none() && global.token.is_none() {
                ConfigSource::check_local_file()?;
            }
            settings::reload(&global.admin()?, global.output).await
        }
    }
}

async fn check(file: PathBuf) -> anyhow::Result<Report> {
    let source = ConfigSource::from_file(file.clone());
    let ResolvedConfig { config, .. } =
        source.resolve_for_start()?.checked(ExistingNode::Adopt)?.into_config();
    let mut with_all_disks = config.clone();
    with_all_disks.node.add_fast_disks()?;
    if !config.node.volumes.is_empty() && config.cluster.peers.is_empty() {
        // Like a single node, a sole server can start without a routable address.
        with_all_disks.cluster.expect = 1;
    }
    let problems = preflight(&with_all_disks).await;
    if !problems.is_empty() {
        return Err(ConfigError::Unusable(problems).into());
    }
    let mut text = format!("{} is valid. Effective settings:\n", file.display());
    for (setting, value) in config.with_memory_shares().changed_settings() {
        text += &format!("  {setting} = {value}\n");
    }
    text += &format!("Next: quorate server --config {}\n", file.display());
    Ok(Report::text(text))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use super::relevant_variables;

    #[test]
    fn unrelated_non_utf8_variable_is_ignored() {
        let variable =
            |name: &str, value: &[u8]| (OsString::from(name), OsString::from_vec(value.to_owned()));
        let others = [variable("GREETING", b"gr\xfc\xdfe"), variable("QUORATE_S3__REGION", b"eu")];
        let ours = [variable("QUORATE_NODE__DATA_DIR", b"/srv/\xfc")];

        let found: Vec<(String, String)> =
            relevant_variables(others.into_iter()).unwrap().collect();
        let error = relevant_variables(ours.into_iter()).err().unwrap().to_string();

        assert_eq!(found, [("QUORATE_S3__REGION".to_owned(), "eu".to_owned())]);
        assert!(error.contains("QUORATE_NODE__DATA_DIR"), "{error}");
    }
}
