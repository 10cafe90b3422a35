//! Reading the file and the environment.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::de::DeTable;
use toml::{Table, Value};

use crate::types::{NotText, bare, text_of};

use super::check::Fault;
use super::keys::{keys_of, nearest, sections};
use super::sections::Config;
use super::values::Secret;
use super::variables;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read '{}': {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A file holds no text.
    #[error("'{}': {source}", path.display())]
    NoText {
        /// The file.
        path: PathBuf,
        /// How to save it.
        source: NotText,
    },
    /// The file is not TOML, or a value has the wrong form.
    #[error("{origin}: {reason}")]
    Malformed {
        /// The file and line, or the variable.
        origin: String,
        /// What is wrong.
        reason: String,
    },
    /// Nothing reads this key.
    #[error("{origin}: unknown {kind} '{name}'{}", meant(.nearest))]
    Unknown {
        /// The file and line, or the variable.
        origin: String,
        /// `section` or `key`.
        kind: &'static str,
        /// What was written.
        name: String,
        /// What was probably meant.
        nearest: Option<&'static str>,
    },
    /// A variable that nothing reads is nearly one that sets something.
    #[error("{variable} is read by nothing; did you mean {meant}?")]
    Misspelt {
        /// What was written.
        variable: String,
        /// What was probably meant.
        meant: String,
    },
    /// A secret is given twice.
    #[error("[{section}] has both '{key}' and '{key}_file': give one of them")]
    Twice {
        /// The section.
        section: &'static str,
        /// The key without `_file`.
        key: &'static str,
    },
    /// Values that cannot be used, all of them.
    #[error("the configuration cannot be used:{}", list(.0))]
    Unusable(Vec<Fault>),
}

fn meant(nearest: &Option<&'static str>) -> String {
    nearest.map_or_else(String::new, |name| format!("; did you mean '{name}'?"))
}

fn list(faults: &[Fault]) -> String {
    faults.iter().map(|fault| format!("\n  {fault}")).collect()
}

impl Config {
    /// Reads the file, if one is given, and then the variables `QUORATE_SECTION__KEY` of
    /// `environment`, which win; reads secrets from their files; does not [`check`](Self::check).
    ///
    /// # Errors
    /// [`ConfigError`] naming the file and line, or the variable.
    pub fn load(
        path: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let table = match path {
            Some(path) => read_file(path)?,
            None => Table::new(),
        };
        Self::with_variables(table, environment)
    }

    /// As [`load`](Self::load), with `table` in place of a file: sections of keys as a file has them.
    ///
    /// # Errors
    /// [`ConfigError`] naming the variable.
    pub(super) fn with_variables(
        mut table: Table,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        for (variable, text) in environment {
            variables::put(&mut table, &variable, &text)?;
        }
        let mut config = Self::deserialize(Value::Table(table)).map_err(|error| {
            ConfigError::Malformed { origin: "configuration".to_owned(), reason: error.to_string() }
        })?;
        config.read_secrets()?;
        Ok(config)
    }

    fn read_secrets(&mut self) -> Result<(), ConfigError> {
        let Self { cluster, admin, vault, .. } = self;
        read_secret("cluster", "secret", &mut cluster.secret, cluster.secret_file.as_deref())?;
        let previous_file = cluster.previous_secret_file.as_deref();
        read_secret("cluster", "previous_secret", &mut cluster.previous_secret, previous_file)?;
        read_secret("vault", "token", &mut vault.token, vault.token_file.as_deref())?;
        read_secret("admin", "token", &mut admin.token, admin.token_file.as_deref())
    }
}

fn read_secret(
    section: &'static str,
    key: &'static str,
    secret: &mut Option<Secret>,
    file: Option<&Path>,
) -> Result<(), ConfigError> {
    let Some(path) = file else { return Ok(()) };
    if secret.is_some() {
        return Err(ConfigError::Twice { section, key });
    }
    let text = read(path)?;
    if bare(&text).is_empty() {
        let reason = format!("is empty: it is to hold {section}.{key}");
        return Err(ConfigError::Malformed { origin: path.display().to_string(), reason });
    }
    *secret = Some(Secret::new(bare(&text)));
    Ok(())
}

fn read(path: &Path) -> Result<String, ConfigError> {
    let bytes = std::fs::read(path)
        .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    text_of(bytes).map_err(|source| ConfigError::NoText { path: path.to_owned(), source })
}

/// The file as a table whose names are known and whose values have the right form.
fn read_file(path: &Path) -> Result<Table, ConfigError> {
    let text = read(path)?;
    let at = |span: Option<std::ops::Range<usize>>| Origin { path, line: line_of(&text, span) };
    let malformed = |error: toml::de::Error| ConfigError::Malformed {
        origin: at(error.span()).to_string(),
        reason: error.message().to_owned(),
    };
    let document = DeTable::parse(&text).map_err(|error| {
        let line = line_of(&text, error.span()).and_then(|line| text.lines().nth(line - 1));
        let reason = format!("{}{}", error.message(), line.map(copied).unwrap_or_default());
        ConfigError::Malformed { origin: at(error.span()).to_string(), reason }
    })?;
    for (section, value) in document.get_ref() {
        let origin = at(Some(section.span())).to_string();
        let keys = known_section(section.get_ref(), origin)?;
        let Some(table) = value.get_ref().as_table() else { continue };
        for key in table.keys() {
            known_key(key.get_ref(), keys, at(Some(key.span())).to_string())?;
        }
    }
    // Once as the struct, for errors with a line; once as a table, to be overridden.
    toml::from_str::<Config>(&text).map_err(malformed)?;
    text.parse().map_err(malformed)
}

pub(super) fn known_section(
    section: &str,
    origin: String,
) -> Result<&'static [&'static str], ConfigError> {
    keys_of(section).ok_or_else(|| ConfigError::Unknown {
        origin,
        kind: "section",
        name: section.to_owned(),
        nearest: nearest(section, sections()),
    })
}

pub(super) fn known_key(
    key: &str,
    keys: &'static [&'static str],
    origin: String,
) -> Result<(), ConfigError> {
    if keys.contains(&key) {
        return Ok(());
    }
    let nearest = nearest(key, keys);
    Err(ConfigError::Unknown { origin, kind: "key", name: key.to_owned(), nearest })
}

/// What to say of a line that was copied with what surrounds it in a page, or with the quotes and blanks of one.
fn copied(line: &str) -> String {
    if line.trim_start().starts_with("```") {
        return "; the line marks code in Markdown: delete it".to_owned();
    }
    let set = line.chars().find(|c| "“”„‘’«»\u{a0}\u{202f}".contains(*c));
    set.map_or_else(String::new, |c| {
        format!(
            "; the line holds U+{:04X}, a typographic quote or blank: type plain ones",
            u32::from(c)
        )
    })
}

struct Origin<'a> {
    path: &'a Path,
    line: Option<usize>,
}

impl fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}", self.path.display()),
            None => write!(f, "{}", self.path.display()),
        }
    }
}

fn line_of(text: &str, span: Option<std::ops::Range<usize>>) -> Option<usize> {
    let before = text.get(..span?.start)?;
    Some(before.matches('\n').count() + 1)
}
