//! MinIO's server configuration, which `mc admin config` edits. The key `KEY` of `SUBSYSTEM:TARGET`
//! means the same as the variable `MINIO_SUBSYSTEM_KEY_TARGET`, so both have that name here.

use serde_json::Value;

use crate::admin_cipher::decrypt;
use crate::drives::Drives;
use crate::error::{DriveError, damaged};

/// The target of a subsystem that has no name.
const DEFAULT_TARGET: &str = "_";
/// The starts of the subsystems whose switch an export omits when it is on.
const SWITCHED: [&str; 6] = ["audit_", "compression", "identity_", "lambda_", "logger_", "notify_"];
/// The parts of the configuration that have files of their own: the file, a name in the form of a
/// variable, and a label.
const OTHER_FILES: [(&str, &str, &str); 2] = [
    ("tier-config.bin", "MINIO_TIERS", "remote tiers"),
    ("site-replication/state.json", "MINIO_SITE_REPLICATION", "site replication"),
];

/// A setting that has a value.
#[derive(Clone)]
pub struct Setting {
    /// The name of the variable that has the same meaning.
    pub variable: String,
    /// The name under which the operator knows it. The keys of a target with a switch share one.
    pub label: String,
    /// The value, which may be a secret.
    pub value: String,
}

/// The configuration of a server, without the targets that are switched off.
#[derive(Clone, Default)]
pub struct ServerConfig {
    /// The stored settings.
    pub stored: Vec<Setting>,
    /// The variables that override them, which only a running server reports.
    pub variables: Vec<(String, String)>,
}

impl ServerConfig {
    /// Reads the response of the admin operation `config`, which is encrypted with the caller's
    /// secret key. Returns `None` if it is malformed.
    #[must_use]
    pub fn from_export(secret_key: &str, message: &[u8]) -> Option<Self> {
        Some(Self::from_text(std::str::from_utf8(&decrypt(secret_key, message)?).ok()?))
    }

    fn from_text(text: &str) -> Self {
        let mut config = Self::default();
        for line in text.lines() {
            // A comment is either a variable or a target that is switched off.
            if let Some(comment) = line.strip_prefix("# ") {
                let variable = comment.split_once('=').filter(|it| it.0.starts_with("MINIO_"));
                config.variables.extend(variable.map(|(name, it)| (name.into(), it.into())));
            } else if let Some((name, rest)) = line.split_once(' ') {
                let (subsystem, target) = name.split_once(':').unwrap_or((name, DEFAULT_TARGET));
                let mut pairs = pairs_of(rest);
                if SWITCHED.iter().any(|it| subsystem.starts_with(it)) {
                    pairs.push(("enable", "on"));
                }
                config.add(subsystem, target, &pairs);
            }
        }
        config
    }

    fn from_json(document: &Value) -> Option<Self> {
        let mut config = Self::default();
        for (subsystem, targets) in document.as_object()? {
            for (target, keys) in targets.as_object()?.iter().filter(|it| !it.1.is_null()) {
                let keys = keys.as_array()?.iter();
                let pairs = keys.map(|it| it["key"].as_str().zip(it["value"].as_str()));
                config.add(subsystem, target, &pairs.collect::<Option<Vec<_>>>()?);
            }
        }
        Some(config)
    }

    fn add(&mut self, subsystem: &str, target: &str, pairs: &[(&str, &str)]) {
        if pairs.contains(&("enable", "off")) {
            return;
        }
        let (name, suffix) = match target {
            DEFAULT_TARGET => (subsystem.to_owned(), String::new()),
            _ => (format!("{subsystem}:{target}"), format!("_{target}")),
        };
        let has_switch = pairs.contains(&("enable", "on"));
        self.stored.extend(pairs.iter().filter(|it| !it.1.is_empty()).map(|(key, value)| {
            Setting {
                variable: format!("MINIO_{subsystem}_{key}").to_ascii_uppercase() + &suffix,
                label: if has_switch { format!("'{name}'") } else { format!("'{name} {key}'") },
                value: (*value).to_owned(),
            }
        }));
    }
}

/// Splits `a=1 b="2 3"` into keys and values.
fn pairs_of(mut text: &str) -> Vec<(&str, &str)> {
    let mut pairs = Vec::new();
    while let Some((key, rest)) = text.split_once('=') {
        let quoted = rest.strip_prefix('"').and_then(|it| it.split_once("\" "));
        let (value, rest) = quoted.or_else(|| rest.split_once(' ')).unwrap_or((rest, ""));
        // A value with a quotation mark ends early, and its remainder must not be shown as a key.
        pairs.push((key.rsplit(' ').next().unwrap_or(key), value));
        text = rest;
    }
    pairs
}

impl Drives {
    /// Returns the server's stored configuration.
    ///
    /// # Errors
    /// Returns an error if it exists but cannot be read.
    pub fn server_config(&self) -> Result<ServerConfig, DriveError> {
        let mut config = match self.read_json("config/config.json")? {
            None => ServerConfig::default(),
            Some(document) => ServerConfig::from_json(&document)
                .ok_or_else(|| damaged("MinIO's config/config.json has an unknown format"))?,
        };
        for (file, variable, label) in OTHER_FILES {
            if self.read_own(&format!("config/{file}"))?.is_some() {
                let (variable, label) = (variable.to_owned(), label.to_owned());
                config.stored.push(Setting { variable, label, value: "on".to_owned() });
            }
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::ServerConfig;

    #[test]
    fn an_export_and_the_stored_document_yield_the_same_variables() {
        let exported = ServerConfig::from_text(
            "# MINIO_API_ROOT_ACCESS=off\napi cors_allow_origin=\"a, b\" region= \n\
             # notify_kafka enable=off topic=t \nnotify_webhook:a endpoint=http://h/?b=c \n",
        );
        let pair = |key: &str, value: &str| serde_json::json!({"key": key, "value": value});
        let stored = ServerConfig::from_json(&serde_json::json!({
            "api": {"_": [pair("cors_allow_origin", "a, b"), pair("region", "")]},
            "heal": {"_": null},
            "notify_kafka": {"_": [pair("enable", "off"), pair("topic", "t")]},
            "notify_webhook": {"a": [pair("endpoint", "http://h/?b=c"), pair("enable", "on")]},
        }));

        assert_eq!(exported.variables, [("MINIO_API_ROOT_ACCESS".to_owned(), "off".to_owned())]);
        for config in [exported, stored.unwrap()] {
            let lines = config.stored.iter().map(|it| format!("{}={}", it.variable, it.value));
            assert_eq!(
                lines.collect::<Vec<_>>(),
                [
                    "MINIO_API_CORS_ALLOW_ORIGIN=a, b",
                    "MINIO_NOTIFY_WEBHOOK_ENDPOINT_a=http://h/?b=c",
                    "MINIO_NOTIFY_WEBHOOK_ENABLE_a=on"
                ]
            );
        }
    }
}
