//! Translation of MinIO's `MINIO_NOTIFY_WEBHOOK_*` variables into targets.
//!
//! Each variable may end in `_ID`, and `ID` becomes the name of the target. Without that suffix the
//! name is `_`, as in MinIO's ARNs. A target is defined only if its `ENABLE` variable is on.

use std::collections::BTreeMap;

use quorate_base::types::trim_value;
use quorate_migration::parse_switch;
use quorate_registry::identities::Secret;
use quorate_registry::{Protocol, Target, TargetUrl};

use super::minio::{MinioError, rejected};

const PREFIX: &str = "MINIO_NOTIFY_WEBHOOK_";

/// Returns the suffix of `name`, which is empty or starts with `_`, if `name` is a variable for
/// `setting`.
fn suffix_of<'a>(name: &'a str, setting: &str) -> Option<&'a str> {
    let suffix = name.strip_prefix(PREFIX)?.strip_prefix(setting)?;
    (suffix.is_empty() || suffix.starts_with('_')).then_some(suffix)
}

/// Returns whether Quorate applies the variable `name`.
pub(super) fn is_supported(name: &str) -> bool {
    ["ENABLE", "ENDPOINT", "AUTH_TOKEN"].iter().any(|setting| suffix_of(name, setting).is_some())
}

/// Returns the enabled webhooks.
///
/// # Errors
/// Returns a [`MinioError`] if a switch is invalid, or if an enabled webhook is incomplete.
pub(super) fn targets(variables: &BTreeMap<String, String>) -> Result<Vec<Target>, MinioError> {
    let mut targets = Vec::new();
    for (switch, value) in variables {
        let Some(suffix) = suffix_of(switch, "ENABLE") else { continue };
        let invalid = || rejected(switch, format!("expected on or off, but found '{value}'"));
        if !parse_switch(value).ok_or_else(invalid)? {
            continue;
        }
        let endpoint = format!("{PREFIX}ENDPOINT{suffix}");
        let url = variables.get(&endpoint);
        let url = url.ok_or_else(|| rejected(switch, format!("{endpoint} is not set")))?;
        let url = trim_value(url).parse::<TargetUrl>();
        let url = url.map_err(|error| rejected(&endpoint, error.to_string()))?;
        if url.protocol() != Protocol::Http {
            return Err(rejected(&endpoint, "a webhook needs an http or https URL"));
        }
        let token = variables.get(&format!("{PREFIX}AUTH_TOKEN{suffix}")).map(|it| trim_value(it));
        let auth_token = token.filter(|it| !it.is_empty()).map(|it| Secret(it.to_owned()));
        let target = Target { auth_token, ..Target::new(suffix.get(1..).unwrap_or("_"), url) };
        target.validate().map_err(|error| rejected(switch, error.to_string()))?;
        targets.push(target);
    }
    Ok(targets)
}

/// Returns the names of the webhooks that are switched off.
pub(crate) fn disabled_webhooks(variables: &[(String, String)]) -> Vec<String> {
    let switches = variables.iter().filter(|it| parse_switch(&it.1) == Some(false));
    let suffixes = switches.filter_map(|it| suffix_of(&it.0, "ENABLE"));
    suffixes.map(|suffix| suffix.get(1..).unwrap_or("_").to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::PREFIX;

    fn names(variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let named =
            variables.iter().map(|(name, it)| (format!("{PREFIX}{name}"), (*it).to_owned()));
        let targets = super::targets(&named.collect()).map_err(|error| error.to_string())?;
        Ok(targets.into_iter().map(|target| target.name).collect())
    }

    #[test]
    fn enabled_webhooks_are_named_by_their_suffix() {
        let variables = [
            ("ENABLE", "on"),
            ("ENDPOINT", "http://a"),
            ("ENABLE_MY_HOOK", "on"),
            ("ENDPOINT_MY_HOOK", "http://b"),
            ("ENDPOINT_disabled", "http://c"),
        ];
        assert_eq!(names(&variables).unwrap(), ["_", "MY_HOOK"]);
    }

    #[test]
    fn unusable_webhooks_are_rejected() {
        assert!(names(&[("ENABLE_a", "on")]).unwrap_err().contains("ENDPOINT_a is not set"));
        let broker = [("ENABLE", "on"), ("ENDPOINT", "nats://h/s")];
        assert!(names(&broker).unwrap_err().contains("http or https"));
    }
}
