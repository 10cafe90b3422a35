//! The `quorate config` commands, and the validation of a file without starting a node.

use std::path::PathBuf;

use clap::Subcommand;

use quorate_macros::boxed;
use quorate_node::config::ConfigError;
use quorate_node::preflight;
use quorate_supervisor::{ConfigSource, ExistingNode, ResolvedConfig};

use super::local_node::check_local_file;
use super::report::Report;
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

/// Runs `quorate config`.
#[boxed]
pub(super) async fn run(global: &GlobalArgs, command: ConfigCommand) -> anyhow::Result<Report> {
    match command {
        ConfigCommand::Check { file } => check(file).await,
        ConfigCommand::Show(args) => settings::show(&global.admin()?, args, global.output).await,
        ConfigCommand::Reload => {
            if global.admin_url.is_none() && global.token.is_none() {
                check_local_file()?;
            }
            settings::reload(&global.admin()?, global.output).await
        }
    }
}

#[boxed]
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
