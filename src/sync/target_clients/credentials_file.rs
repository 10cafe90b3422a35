//! The parser for AWS's shared credentials file, and for the JSON output of a credential process.

use std::collections::BTreeMap;

use super::refresh::{CredentialError, IssuedKey};

/// Returns the credentials in `text`. A JSON document has no profiles.
pub(super) fn parse(text: &str, profile: &str) -> Result<IssuedKey, CredentialError> {
    if text.starts_with('{') {
        let problem = "the file is not a JSON object with AccessKeyId and SecretAccessKey";
        return serde_json::from_str(text).map_err(|_| CredentialError::Invalid(problem));
    }
    let (mut values, mut is_selected) = (BTreeMap::new(), false);
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_selected = section.strip_prefix("profile ").unwrap_or(section).trim() == profile;
        } else if is_selected && let Some((name, value)) = line.split_once('=') {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    let key = values.remove("aws_access_key_id").zip(values.remove("aws_secret_access_key"));
    let problem = "the profile is missing, or lacks aws_access_key_id or aws_secret_access_key";
    let (access_key_id, secret_access_key) = key.ok_or(CredentialError::Invalid(problem))?;
    let session_token = values.remove("aws_session_token");
    Ok(IssuedKey { access_key_id, secret_access_key, session_token, expiration: None })
}
