//! Shell completions and man pages for packages to install. Both are generated from the clap
//! definitions.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Cli;
use super::report::Report;

#[derive(Args, Debug)]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for
    shell: Shell,
}

#[derive(Args, Debug)]
pub(super) struct ManualArgs {
    /// Output directory, which must exist
    folder: PathBuf,
}

/// Generates the completion script for a shell.
pub(super) fn completions(args: &CompletionsArgs) -> Report {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "quorate", &mut script);
    Report::text(String::from_utf8_lossy(&script))
}

/// Writes a man page for each command.
pub(super) fn write(args: &ManualArgs) -> anyhow::Result<Report> {
    clap_mangen::generate_to(Cli::command(), &args.folder)
        .with_context(|| format!("cannot write man pages to '{}'", args.folder.display()))?;
    Ok(Report::text(""))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use clap_complete::Shell;

    use super::{CompletionsArgs, ManualArgs, completions, write};
    use crate::Cli;

    #[test]
    fn every_command_has_a_man_page_and_completions() {
        let directory = tempfile::tempdir().unwrap();
        write(&ManualArgs { folder: directory.path().to_owned() }).unwrap();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = completions(&CompletionsArgs { shell }).text;
            for command in
                Cli::command().get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
            {
                let name = command.get_name();
                assert!(script.contains(name), "{shell}: {name}");
                let page = directory.path().join(format!("quorate-{name}.1"));
                let text = std::fs::read_to_string(page).unwrap();
                assert!(text.contains(".SH SYNOPSIS"), "{name}: {text}");
            }
        }
    }
}
