//! The parser of `procedures.txt` and `identity_procedures.txt`.
//!
//! A procedure starts with `[name]` and its [`Flag`]s. Each further line has a [`Role`], a request
//! for `Run::call`, and optionally `=>` with an [`Effect`]. An
//! indented line continues the previous one. `$name` is a variable of the assignment.

use anyhow::{Context, bail};

/// A property of a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    /// The procedure needs a backup.
    Backup,
    /// Other commands and requests may fail because of it.
    Disruptive,
    /// It changes only one cluster, so all of its requests go to the same node.
    Local,
    /// It may replace the principal by force.
    Promoting,
    /// An import of the registry rightly undoes its deletions, so the two never share a run.
    Revivable,
    /// It imports the registry.
    Reviving,
    /// Its revocations survive a forced promotion, even if only the former principal had them.
    Revoking,
    /// It needs a root credential, which the simulated clusters lack at first.
    Root,
    /// It needs several sites.
    Sites,
    /// An export does not contain its setting.
    Unexported,
}

/// The purpose of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A preparation at the backup cluster.
    Remote,
    /// A preparation before the incident.
    Before,
    /// The request that shows the setting. `RECORD name` is a node's own record of a bucket, because
    /// an S3 request would be forwarded to the home.
    Probe,
    /// A command during the incident. After the last one, the next cycle starts.
    Step,
    /// A step that even a healthy cluster may refuse.
    Try,
    /// A command that ends a state which would disturb later rounds.
    Undo,
}

/// A text that the result of the probe contains after a command, or lacks if it starts with `!`.
#[derive(Clone, Debug)]
pub(super) struct Effect(pub(super) String);

impl Effect {
    pub(super) fn is_removal(&self) -> bool {
        self.0.starts_with('!')
    }

    pub(super) fn is_shown_by(&self, result: &str) -> bool {
        result.contains(self.0.trim_start_matches('!')) != self.is_removal()
    }
}

/// One request of a procedure.
pub(super) struct Line {
    pub(super) role: Role,
    pub(super) request: String,
    pub(super) effect: Option<Effect>,
}

/// The commands for one setting or task.
pub(super) struct Procedure {
    pub(super) name: String,
    flags: Vec<Flag>,
    lines: Vec<Line>,
}

impl Procedure {
    pub(super) fn is(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    pub(super) fn lines(&self, role: Role) -> Vec<&Line> {
        self.lines.iter().filter(|line| line.role == role).collect()
    }

    pub(super) fn steps(&self) -> Vec<&Line> {
        self.lines.iter().filter(|line| matches!(line.role, Role::Step | Role::Try)).collect()
    }
}

pub(super) fn procedures() -> anyhow::Result<Vec<Procedure>> {
    let text = concat!(include_str!("procedures.txt"), include_str!("identity_procedures.txt"))
        .replace("\n  ", " ");
    let mut procedures = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((name, flags)) => procedures.push(Procedure {
                name: name.to_owned(),
                flags: flags.split_whitespace().map(parse_flag).collect::<Result<_, _>>()?,
                lines: Vec::new(),
            }),
            None => procedures.last_mut().context("no procedure")?.lines.push(parse_line(line)?),
        }
    }
    Ok(procedures)
}

fn parse_flag(word: &str) -> anyhow::Result<Flag> {
    Ok(match word {
        "backup" => Flag::Backup,
        "disruptive" => Flag::Disruptive,
        "local" => Flag::Local,
        "promoting" => Flag::Promoting,
        "revivable" => Flag::Revivable,
        "reviving" => Flag::Reviving,
        "revoking" => Flag::Revoking,
        "root" => Flag::Root,
        "sites" => Flag::Sites,
        "unexported" => Flag::Unexported,
        _ => bail!("unknown flag of a procedure: {word}"),
    })
}

fn parse_line(line: &str) -> anyhow::Result<Line> {
    let (role, rest) = match line.split_once(' ') {
        Some(("remote", rest)) => (Role::Remote, rest),
        Some(("before", rest)) => (Role::Before, rest),
        Some(("probe", rest)) => (Role::Probe, rest),
        Some(("step", rest)) => (Role::Step, rest),
        Some(("try", rest)) => (Role::Try, rest),
        Some(("undo", rest)) => (Role::Undo, rest),
        _ => bail!("invalid line in a procedure: {line}"),
    };
    let mut parts = rest.split(" => ").map(str::to_owned);
    Ok(Line { role, request: parts.next().unwrap_or_default(), effect: parts.next().map(Effect) })
}
