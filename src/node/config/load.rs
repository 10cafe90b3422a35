//! Loading of the configuration from its file and from environment variables.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::de::{DeTable, Deserializer};
use toml::{Table, Value};

use quorate_base::types::{TextDecodeError, decode_text, trim_value};

use super::budget::UnsetKeys;
use super::check::Fault;
use super::keys::{keys_of, nearest, sections};
use super::sections::Config;
use super::values::Secret;
use super::variables;

/// An error in loading or validating a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read '{}': {source}", path.display())]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file is not in a supported text encoding.
    #[error("'{}': {source}", path.display())]
    NoText {
        /// The path of the file.
        path: PathBuf,
        /// The encoding error, which includes the remedy.
        source: TextDecodeError,
    },
    /// The file is not valid TOML, or a value has the wrong format.
    #[error("{origin}: {reason}")]
    Malformed {
        /// The file and line, or the variable, that contains the error.
        origin: String,
        /// The description of the error.
        reason: String,
    },
    /// A section or key is unknown.
    #[error("{origin}: unknown {kind} '{name}'{}", meant(.nearest))]
    Unknown {
        /// The file and line, or the variable, that contains the name.
        origin: String,
        /// `section` or `key`.
        kind: &'static str,
        /// The unknown name.
        name: String,
        /// The most similar known name, if there is one.
        nearest: Option<&'static str>,
    },
    /// An unknown environment variable closely resembles a known one.
    #[error("unknown variable {variable}; did you mean {meant}?")]
    Misspelt {
        /// The unknown variable.
        variable: String,
        /// The variable that was probably intended.
        meant: String,
    },
    /// A secret is set both directly and through a file.
    #[error("[{section}] sets both '{key}' and '{key}_file': remove one of them")]
    Twice {
        /// The name of the section.
        section: &'static str,
        /// The key without `_file`.
        key: &'static str,
    },
    /// One or more values are invalid.
    #[error("invalid configuration:{}", list(.0))]
    Unusable(Vec<Fault>),
}

fn meant(nearest: &Option<&'static str>) -> String {
    nearest.map_or_else(String::new, |name| format!("; did you mean '{name}'?"))
}

fn list(faults: &[Fault]) -> String {
    faults.iter().map(|fault| format!("\n  {fault}")).collect()
}

impl Config {
    /// Loads the file at `path`, if there is one, and overrides it with the `QUORATE_SECTION__KEY`
    /// variables in `environment`. Secrets are then read from their files. This method does not
    /// call [`check`](Self::check).
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the file and line, or the variable.
    pub fn load(
        path: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut table = match path {
            Some(path) => read_file(path)?,
            None => Table::new(),
        };
        for (variable, text) in environment {
            variables::apply(&mut table, &variable, &text)?;
        }
        let mut loaded = Self::from_table(table).map_err(|error| ConfigError::Malformed {
            origin: "configuration".to_owned(),
            reason: error.to_string(),
        })?;
        loaded.read_secrets()?;
        Ok(loaded)
    }

    pub(super) fn from_table(table: Table) -> Result<Self, toml::de::Error> {
        let unset = UnsetKeys::of(&table);
        Ok(Self { unset, ..Self::deserialize(Value::Table(table))? })
    }

    fn read_secrets(&mut self) -> Result<(), ConfigError> {
        let (oidc, ldap) = (&mut self.oidc, &mut self.ldap);
        let client_file = oidc.console_client_secret_file.as_deref();
        read_secret("oidc", "console_client_secret", &mut oidc.console_client_secret, client_file)?;
        let password_file = ldap.bind_password_file.as_deref();
        read_secret("ldap", "bind_password", &mut ldap.bind_password, password_file)?;
        let Self { audit, cluster, admin, vault, .. } = self;
        read_secret("cluster", "secret", &mut cluster.secret, cluster.secret_file.as_deref())?;
        let previous_file = cluster.previous_secret_file.as_deref();
        read_secret("cluster", "previous_secret", &mut cluster.previous_secret, previous_file)?;
        let file = audit.webhook_authorization_file.as_deref();
        read_secret("audit", "webhook_authorization", &mut audit.webhook_authorization, file)?;
        read_secret("vault", "token", &mut vault.token, vault.token_file.as_deref())?;
        read_secret("admin", "token", &mut admin.token, admin.token_file.as_deref())?;
        let file = admin.read_only_token_file.as_deref();
        read_secret("admin", "read_only_token", &mut admin.read_only_token, file)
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
    if trim_value(&text).is_empty() {
        let reason = format!("the file is empty, but it must contain {section}.{key}");
        return Err(ConfigError::Malformed { origin: path.display().to_string(), reason });
    }
    *secret = Some(Secret::new(trim_value(&text)));
    Ok(())
}

fn read(path: &Path) -> Result<String, ConfigError> {
    let bytes = std::fs::read(path)
        .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    decode_text(bytes).map_err(|source| ConfigError::NoText { path: path.to_owned(), source })
}

/// Parses the file into a table, and checks that all names are known and all values are well
/// formed.
fn read_file(path: &Path) -> Result<Table, ConfigError> {
    let text = read(path)?;
    let at = |span: Option<std::ops::Range<usize>>| Origin { path, line: line_of(&text, span) };
    let malformed = |error: toml::de::Error| ConfigError::Malformed {
        origin: at(error.span()).to_string(),
        reason: error.message().to_owned(),
    };
    let document = DeTable::parse(&text).map_err(|error| {
        let line = line_of(&text, error.span()).and_then(|line| text.lines().nth(line - 1));
        let reason = format!("{}{}", error.message(), line.map(paste_hint).unwrap_or_default());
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
    // Parse into the structs to get errors with line numbers, and then into a table that variables
    // can override.
    Config::deserialize(Deserializer::from(document)).map_err(malformed)?;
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

/// Returns a hint for a line that was pasted from a web page with a code fence, typographic quotes
/// or non-breaking spaces. Returns an empty string for any other line.
fn paste_hint(line: &str) -> String {
    if line.trim_start().starts_with("```") {
        return "; this line is a Markdown code fence: delete it".to_owned();
    }
    let typographic = line.chars().find(|c| "“”„‘’«»\u{a0}\u{202f}".contains(*c));
    typographic.map_or_else(String::new, |c| {
        format!(
            "; this line contains U+{:04X}, a typographic quote or space: replace it with the \
             ASCII character",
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
