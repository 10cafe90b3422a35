//! Translation of MinIO's `MINIO_AUDIT_WEBHOOK_*` variables into the `[audit]` section.
//!
//! Each variable may end in `_ID`, where `ID` names one of several targets. As in MinIO, a target
//! is used only if its `ENABLE` variable is on.

use std::collections::BTreeMap;

use quorate_migration::parse_switch;

use super::minio::{MinioError, rejected};

const PREFIX: &str = "MINIO_AUDIT_WEBHOOK_";
const ENABLE: &str = "MINIO_AUDIT_WEBHOOK_ENABLE";

/// Each setting of a target, the variable that it becomes, and its default in MinIO.
const SETTINGS: [(&str, &str, Option<&str>); 3] = [
    ("ENDPOINT", "QUORATE_AUDIT__WEBHOOK_URL", None),
    ("AUTH_TOKEN", "QUORATE_AUDIT__WEBHOOK_AUTHORIZATION", None),
    // A receiver that was written for MinIO expects one event in each request.
    ("BATCH_SIZE", "QUORATE_AUDIT__WEBHOOK_BATCH_SIZE", Some("1")),
];

/// Returns the target suffix of `name`, which is empty or starts with `_`, if `name` is a variable
/// for `setting`.
fn target_of<'a>(name: &'a str, setting: &str) -> Option<&'a str> {
    let suffix = name.strip_prefix(PREFIX)?.strip_prefix(setting)?;
    (suffix.is_empty() || suffix.starts_with('_')).then_some(suffix)
}

/// Returns whether Quorate applies the variable `name`.
pub(super) fn is_supported(name: &str) -> bool {
    let mut settings = SETTINGS.iter().map(|(setting, ..)| *setting).chain(["ENABLE"]);
    settings.any(|setting| target_of(name, setting).is_some())
}

/// Returns the Quorate variables for the enabled target, if there is one.
///
/// # Errors
/// Returns a [`MinioError`] if a switch is invalid, if several targets are enabled, or if the
/// enabled target has no endpoint.
pub(super) fn translate(
    variables: &BTreeMap<String, String>,
) -> Result<Vec<(String, String)>, MinioError> {
    let mut enabled = None;
    for (name, value) in variables {
        let Some(target) = target_of(name, "ENABLE") else { continue };
        let invalid = || rejected(name, format!("expected on or off, but found '{value}'"));
        if parse_switch(value).ok_or_else(invalid)?
            && let Some(other) = enabled.replace(target)
        {
            let reason = format!(
                "{ENABLE}{other} is also on, but Quorate posts its audit log to one webhook. \
                 Disable one target, and let the receiver forward the lines"
            );
            return Err(rejected(name, reason));
        }
    }
    let Some(target) = enabled else { return Ok(Vec::new()) };
    let value = |setting: &str| variables.get(&format!("{PREFIX}{setting}{target}"));
    if value("ENDPOINT").is_none() {
        let reason = format!("{PREFIX}ENDPOINT{target} is not set");
        return Err(rejected(&format!("{ENABLE}{target}"), reason));
    }
    let translated = SETTINGS.into_iter().filter_map(|(setting, variable, default)| {
        Some((variable.to_owned(), value(setting).map(String::as_str).or(default)?.to_owned()))
    });
    Ok(translated.collect())
}

#[cfg(test)]
mod tests {
    use super::{PREFIX, is_supported};

    fn translate(variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let named =
            variables.iter().map(|(name, it)| (format!("{PREFIX}{name}"), (*it).to_owned()));
        let translated = super::translate(&named.collect()).map_err(|error| error.to_string())?;
        Ok(translated.into_iter().map(|(_, value)| value).collect())
    }

    #[test]
    fn only_the_enabled_target_is_translated() {
        let variables = [
            ("ENABLE", "off"),
            ("ENDPOINT", "http://a"),
            ("AUTH_TOKEN", "Bearer a"),
            ("ENABLE_two", "on"),
            ("ENDPOINT_two", "http://b"),
        ];

        assert_eq!(translate(&variables).unwrap(), ["http://b", "1"]);
        assert!(translate(&variables[..3]).unwrap().is_empty());
    }

    #[test]
    fn unusable_targets_are_rejected() {
        let error = |variables: &[(&str, &str)]| translate(variables).unwrap_err();

        assert!(error(&[("ENABLE", "yes please")]).contains("expected on or off"));
        assert!(error(&[("ENABLE_a", "on")]).contains("ENDPOINT_a is not set"));
        assert!(error(&[("ENABLE_a", "on"), ("ENABLE_b", "on")]).contains("one webhook"));
    }

    #[test]
    fn other_settings_are_reported_as_ignored() {
        assert!(is_supported("MINIO_AUDIT_WEBHOOK_AUTH_TOKEN_splunk"));
        assert!(!is_supported("MINIO_AUDIT_WEBHOOK_QUEUE_DIR"));
    }
}
