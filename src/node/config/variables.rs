//! Configuration overrides from environment variables of the form `QUORATE_SECTION__KEY`.
//!
//! # Failure handling
//! - *A variable is slightly misspelled*, such as `QUORATE_S3_LISTEN`. It is rejected with the
//!   correct spelling, because the node would otherwise start with an unintended setting.
//! - *Other software sets variables with the same prefix.* If a service is called `quorate`,
//!   Kubernetes sets `QUORATE_PORT` and similar variables in every container. Variables that
//!   resemble no setting are ignored.

use toml::{Table, Value};

use quorate_base::types::trim_value;

use super::keys::{keys_of, sections};
use super::load::{ConfigError, known_key, known_section};
use super::sections::Config;

const PREFIX: &str = "QUORATE_";

/// The names of Quorate's variables that do not correspond to a configuration key. The names omit
/// the `QUORATE_` prefix.
const NON_CONFIG_VARIABLES: [&str; 17] = [
    "ADMIN_CA_FILE",
    "ADMIN_TOKEN",
    "ADMIN_URL",
    "ACCEPT_LOSS",
    "ADOPT",
    "BUCKETS",
    "BUCKETS_FILE",
    "CONFIG",
    "KV_URL",
    "PAGE_CACHE_QUERIES",
    "REBUILD",
    "ROOT_ACCESS_KEY_ID",
    "ROOT_ACCESS_KEY_ID_FILE",
    "ROOT_SECRET_ACCESS_KEY",
    "ROOT_SECRET_ACCESS_KEY_FILE",
    "SETUP",
    "UPGRADE_HOLD",
];

/// Keys that hold lists, for which an empty variable means an empty list. Any other empty variable
/// counts as unset.
const LIST_KEYS: [&str; 8] = [
    "cors_origins",
    "disks",
    "fast_disks",
    "ignored_headers",
    "peers",
    "root_domains",
    "trusted_proxies",
    "volumes",
];

/// Maximum edit distance at which an unknown variable counts as a misspelling.
const EDIT_DISTANCE_MAX: usize = 2;

/// Applies one environment variable to `table`.
pub(super) fn apply(table: &mut Table, variable: &str, text: &str) -> Result<(), ConfigError> {
    let Some(name) = variable.strip_prefix(PREFIX) else { return Ok(()) };
    let Some((section, key)) = name.split_once("__") else {
        return match suggest_variable(name) {
            Some(suggestion) => {
                Err(ConfigError::Misspelt { variable: variable.to_owned(), meant: suggestion })
            }
            None => Ok(()),
        };
    };
    let section = section.to_ascii_lowercase();
    let keys = known_section(&section, variable.to_owned())?;
    // Storage class keys are uppercase, even in the configuration file.
    let known = keys.iter().find(|known| known.eq_ignore_ascii_case(key));
    let key = known.map_or_else(|| key.to_ascii_lowercase(), |known| (*known).to_owned());
    known_key(&key, keys, variable.to_owned())?;
    let text = trim_value(text);
    if text.is_empty() && !LIST_KEYS.contains(&key.as_str()) {
        return Ok(());
    }
    let values = table.entry(section.clone()).or_insert_with(|| Value::Table(Table::new()));
    let Some(values) = values.as_table_mut() else { return Ok(()) };
    // A variable for a secret overrides the `_file` variant of that key, and vice versa.
    match key.strip_suffix("_file") {
        Some(secret) => values.remove(secret),
        None => values.remove(&format!("{key}_file")),
    };
    values.insert(key, Value::String(text.to_owned()));
    // Validate the value immediately, so that the error can name the variable.
    let section_only = Table::from_iter([(section, Value::Table(values.clone()))]);
    match Config::from_table(section_only) {
        Ok(_) => Ok(()),
        Err(error) => Err(ConfigError::Malformed {
            origin: variable.to_owned(),
            reason: error.message().trim().to_owned(),
        }),
    }
}

/// Returns the known variables that the user may have meant by the unknown `name`. The recognized
/// mistakes are a single underscore instead of two, a missing section and a typo.
fn suggest_variable(name: &str) -> Option<String> {
    if NON_CONFIG_VARIABLES.contains(&name) {
        return None;
    }
    let settings: Vec<(&str, &str)> = sections()
        .iter()
        .flat_map(|section| {
            keys_of(section).unwrap_or_default().iter().map(move |key| (*section, *key))
        })
        .collect();
    let misspelled = name.to_ascii_lowercase();
    let variable_name = |(section, key): &(&str, &str)| {
        format!("{PREFIX}{}__{}", section.to_ascii_uppercase(), key.to_ascii_uppercase())
    };
    let without_section: Vec<String> =
        settings.iter().filter(|(_, key)| *key == misspelled).map(variable_name).collect();
    if !without_section.is_empty() {
        return Some(without_section.join(" or "));
    }
    let others = NON_CONFIG_VARIABLES
        .iter()
        .map(|other| (other.to_ascii_lowercase(), format!("{PREFIX}{other}")));
    settings
        .iter()
        .map(|setting| {
            (format!("{}_{}", setting.0, setting.1).to_ascii_lowercase(), variable_name(setting))
        })
        .chain(others)
        .map(|(candidate, variable_name)| {
            (strsim::damerau_levenshtein(&misspelled, &candidate), variable_name)
        })
        .filter(|(distance, _)| *distance <= EDIT_DISTANCE_MAX)
        .min()
        .map(|(_, variable_name)| variable_name)
}

#[cfg(test)]
mod tests {
    use super::suggest_variable;

    #[test]
    fn misspelled_variable_is_recognized() {
        for (misspelled, expected) in [
            ("S3_LISTEN", "QUORATE_S3__LISTEN"),
            ("CLUSTER_SECRET_FILE", "QUORATE_CLUSTER__SECRET_FILE"),
            ("S3_REGOIN", "QUORATE_S3__REGION"),
            ("DATA_DIR", "QUORATE_NODE__DATA_DIR"),
            ("FORMAT", "QUORATE_LOG__FORMAT"),
            ("ROOT_ACCES_KEY_ID", "QUORATE_ROOT_ACCESS_KEY_ID"),
            ("ADMIN_TOKN", "QUORATE_ADMIN_TOKEN"),
        ] {
            assert_eq!(suggest_variable(misspelled).as_deref(), Some(expected), "{misspelled}");
        }
        assert!(suggest_variable("LISTEN").unwrap().contains("QUORATE_KV__LISTEN or "));
    }

    #[test]
    fn cli_and_kubernetes_variables_are_ignored() {
        for name in super::NON_CONFIG_VARIABLES.into_iter().chain([
            "PORT",
            "SERVICE_HOST",
            "PORT_9000_TCP_ADDR",
            "S3_PORT",
            "S3_SERVICE_PORT",
            "ADMIN_PORT",
            "NODE_PORT",
            "LOG_PORT",
            "KV_PORT",
            "PEER_PORT",
            "BIN",
        ]) {
            assert_eq!(suggest_variable(name), None, "{name}");
        }
    }
}
