//! The flags with which an operator accepts losses.

use clap::Args;

use quorate_sync::bucket_import::migration::LossKind;

use crate::value_parsers::boolean;

#[derive(Args, Debug)]
pub(crate) struct SkipFailed {
    /// Accept these kinds of losses for the keys that the last comparison reported: attributes (the
    /// bytes are kept), versions (unreadable ones) or changes (of the source); all if none is named
    #[arg(long, value_name = "KINDS", num_args = 0..=1, require_equals = true, default_missing_value = "attributes,versions,changes")]
    skip_failed: Vec<String>,
}

impl SkipFailed {
    pub(crate) fn kinds(&self) -> anyhow::Result<Vec<LossKind>> {
        Ok(LossKind::parse(&self.skip_failed.join(","), &LossKind::FOUND)?)
    }
}

/// Parses the values of `--skip-unsupported`. Its variable can also be a switch.
pub(super) fn planned(values: &[String]) -> anyhow::Result<Vec<LossKind>> {
    let names = values.iter().filter(|it| boolean(it) == Ok(true)).map(|it| {
        let is_switch =
            ["1", "y", "yes", "t", "true", "on"].contains(&&*it.trim().to_ascii_lowercase());
        if is_switch { "settings" } else { it }
    });
    Ok(LossKind::parse(&names.collect::<Vec<_>>().join(","), &LossKind::PLANNED)?)
}
