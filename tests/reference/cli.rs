//! Generator of `docs/reference/cli.md` from clap's command tree. Hidden commands and flags are
//! omitted, as they are in `--help`.

use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::Cli;
use quorate_reference::assert_up_to_date;
use quorate_reference::markdown::{code_list, escape, header, punctuate, table};

/// The page under construction.
struct Page {
    text: String,
    /// The commands and arguments that have no help text.
    undocumented: Vec<String>,
}

impl Page {
    /// Adds the sections of `command` and its subcommands. `inherited` contains the global options
    /// that the section of a parent command already lists.
    fn add_command(&mut self, command: &Command, depth: usize, inherited: &[&Arg]) {
        let name = full_name(command);
        let about = command.get_long_about().or(command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();
        if about.is_empty() {
            self.undocumented.push(name.to_owned());
        }
        let level = if depth < 2 { "##" } else { "###" };
        let usage = command.clone().render_usage().to_string();
        let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        self.text += &format!("\n{level} `{name}`\n\n{}\n", escape(&punctuate(&about)));
        self.text += &format!("\n```text\n{}\n```\n", usage.join("\n"));
        let aliases = code_list(command.get_visible_aliases());
        if !aliases.is_empty() {
            self.text += &format!("\nAliases: {aliases}.\n");
        }

        let is_inherited = |arg: &Arg| {
            arg.is_global_set() && inherited.iter().any(|it| it.get_id() == arg.get_id())
        };
        let arguments: Vec<_> =
            command.get_arguments().filter(|arg| is_listed(arg) && !is_inherited(arg)).collect();
        let rows: Vec<_> = arguments.iter().map(|arg| self.argument_row(name, arg)).collect();
        self.text += &table(["Argument", "Description"], &rows);
        let rows: Vec<_> = subcommands(command).map(subcommand_row).collect();
        self.text += &table(["Command", "Description"], &rows);
        if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
            self.text += &format!("\n```text\n{}\n```\n", notes.to_string().trim_end());
        }

        let mut inherited = inherited.to_vec();
        inherited.extend(arguments.into_iter().filter(|arg| arg.is_global_set()));
        for subcommand in subcommands(command) {
            self.add_command(subcommand, depth + 1, &inherited);
        }
    }

    fn argument_row(&mut self, command: &str, arg: &Arg) -> [String; 2] {
        let help = arg.get_long_help().or(arg.get_help());
        let help = help.map(ToString::to_string).unwrap_or_default();
        if help.is_empty() {
            self.undocumented.push(format!("{command} {arg}"));
        }
        let mut sentences = vec![punctuate(&help)];
        if arg.is_required_set() && !arg.is_positional() {
            sentences.push("Required.".to_owned());
        }
        if arg.get_action().takes_values() {
            sentences.extend(describe_values(arg));
        }
        if let Some(variable) = arg.get_env() {
            sentences.push(format!("Environment variable: `{}`.", variable.display()));
        }
        if let Some(aliases) = arg.get_visible_aliases().filter(|aliases| !aliases.is_empty()) {
            let aliases = aliases.iter().map(|alias| format!("--{alias}"));
            sentences.push(format!("Aliases: {}.", code_list(aliases)));
        }
        let short = arg.get_long().and(arg.get_short()).map(|short| format!("-{short}"));
        [code_list(short.into_iter().chain([arg.to_string()])), sentences.join(" ")]
    }
}

/// Returns sentences that give the possible values and the default value of `arg`.
fn describe_values(arg: &Arg) -> Vec<String> {
    let mut sentences = Vec::new();
    let values: Vec<_> = arg
        .get_possible_values()
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        })
        .collect();
    if !values.is_empty() && !arg.is_hide_possible_values_set() {
        sentences.push(format!("Values: {}.", values.join(", ")));
    }
    let defaults = code_list(arg.get_default_values().iter().map(|value| value.to_string_lossy()));
    if !defaults.is_empty() && !arg.is_hide_default_value_set() {
        sentences.push(format!("Default: {defaults}."));
    }
    sentences
}

fn subcommand_row(command: &Command) -> [String; 2] {
    let link = format!("[`{}`](#{})", command.get_name(), full_name(command).replace(' ', "-"));
    [link, punctuate(&command.get_about().map(ToString::to_string).unwrap_or_default())]
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn is_listed(arg: &Arg) -> bool {
    !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help)
}

#[test]
fn cli_reference_is_up_to_date() {
    let mut root = Cli::command();
    root.build();
    let mut text = header(
        "Command-line reference",
        "This page lists every `quorate` command with its arguments, defaults and environment variables.",
        "the help texts in `src/cli/`",
    );
    text += "\nEvery command accepts `--help` and the options of [`quorate`](#quorate) itself, except \
             `--version`. An option on the command line overrides its environment variable.\n";
    let mut page = Page { text, undocumented: Vec::new() };
    page.add_command(&root, 0, &[]);

    assert_up_to_date("docs/reference/cli.md", &page.text);
    assert!(page.undocumented.is_empty(), "help text is missing for {:?}", page.undocumented);
}
