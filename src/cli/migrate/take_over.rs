//! The flags with which `quorate server` takes over the drives of MinIO.

use anyhow::ensure;
use clap::Args;

use quorate_migration::TakeOver;
use quorate_node::config::MinioVariables;
use quorate_supervisor::{ConfigSource, relevant_variables};
use quorate_sync::bucket_import::migration::DirectoryKind;

use crate::bucket::parse_byte_limit;
use crate::value_parsers;

#[derive(Args, Debug)]
pub(crate) struct TakeOverArgs {
    /// Start on the drives of a stopped MinIO server, and migrate its buckets and identities; MinIO's
    /// files stay unchanged until 'quorate migrate finish'
    #[arg(long, env = "QUORATE_TAKE_OVER", value_parser = value_parsers::boolean)]
    take_over: bool,
    /// During a takeover, remove each object's old files once its copy is verified; this cannot be
    /// undone, and MinIO cannot use the drives again
    #[arg(long, env = "QUORATE_FREE_OLD_FILES", value_parser = value_parsers::boolean)]
    free_old_files: bool,
    /// Accept these kinds of losses in a takeover: settings (if none is named), access or buckets
    #[arg(long, env = "QUORATE_SKIP_UNSUPPORTED", value_name = "KINDS", num_args = 0..=1, require_equals = true, default_missing_value = "settings")]
    skip_unsupported: Vec<String>,
    /// Limit the background copy of each bucket to this many bytes per second [default: none]
    #[arg(long, env = "QUORATE_TAKE_OVER_BANDWIDTH", value_name = "BYTES", value_parser = parse_byte_limit)]
    take_over_bandwidth: Option<u64>,
}

impl TakeOverArgs {
    /// Returns the source of the configuration and the takeover that the flags request.
    pub(crate) fn apply(
        &self,
        source: ConfigSource,
    ) -> anyhow::Result<(ConfigSource, Option<TakeOver>)> {
        if !self.take_over {
            ensure!(!self.free_old_files, "--free-old-files needs --take-over");
            return Ok((source, None));
        }
        let source = source.taking_over();
        let kind =
            if self.free_old_files { DirectoryKind::Freed } else { DirectoryKind::TakenOver };
        let variables = MinioVariables::new(relevant_variables(std::env::vars_os())?);
        let mut take_over = TakeOver::new(source.drives()?, kind, variables.for_take_over()?);
        take_over
            .set_options(self.take_over_bandwidth, super::losses::planned(&self.skip_unsupported)?);
        Ok((source, Some(take_over)))
    }
}
