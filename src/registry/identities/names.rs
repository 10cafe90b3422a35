//! Validation of the names, paths, descriptions and tags of identities (IAM user guide, "IAM and AWS
//! STS quotas").

use std::collections::BTreeSet;

use super::account::TagMap;
use super::error::IamError;
use super::limits::TAGS_MAX;

/// The length of a file name, under which MinIO stores each entity.
const MINIO_NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 512;
const DESCRIPTION_CHARS_MAX: usize = 1_000;
const TAG_KEY_CHARS_MAX: usize = 128;
const TAG_VALUE_CHARS_MAX: usize = 256;

/// Checks a name of up to `length_max` characters. A name cannot contain a slash, a colon or a
/// wildcard, so it cannot change the meaning of an ARN.
pub(super) fn check_name(noun: &str, name: &str, length_max: usize) -> Result<(), IamError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    match (1..=length_max).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(IamError::ValidationError(format!(
            "The name of a {noun} must have 1 to {length_max} letters, digits or characters of +=,.@_-"
        ))),
    }
}

/// Checks a name that MinIO's admin API gives to a user, a group or a policy. It is the last segment
/// of an ARN, so only a slash, a wildcard or the separator of a pinned ID could change its meaning.
/// Commas separate names in lists, and commands take a text that starts with `arn:` for an ARN.
pub(super) fn check_minio_name(noun: &str, name: &str) -> Result<(), IamError> {
    let is_reserved =
        |c: char| c.is_control() || "/*?,".contains(c) || (c == '#' && noun == "user");
    let is_valid = (1..=MINIO_NAME_BYTES_MAX).contains(&name.len())
        && name.trim() == name
        && !name.starts_with("arn:")
        && !name.contains(is_reserved);
    match is_valid {
        true => Ok(()),
        false => check_name(noun, name, MINIO_NAME_BYTES_MAX),
    }
}

pub(super) fn check_path(path: &str) -> Result<(), IamError> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"*?".contains(&byte);
    let is_delimited = path.starts_with('/') && path.ends_with('/');
    match is_delimited && path.len() <= PATH_BYTES_MAX && path.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(IamError::ValidationError(format!(
            "A path must start and end with / and have up to {PATH_BYTES_MAX} printable ASCII \
             characters, without spaces or wildcards."
        ))),
    }
}

pub(super) fn check_description(text: &str) -> Result<(), IamError> {
    let is_allowed = |c: char| !c.is_control() || matches!(c, '\t' | '\n' | '\r');
    match text.chars().count() <= DESCRIPTION_CHARS_MAX && text.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(IamError::ValidationError(format!(
            "A description must have at most {DESCRIPTION_CHARS_MAX} characters, and no control \
             characters."
        ))),
    }
}

/// Checks a complete set of tags. Condition keys ignore case, so the keys must differ in more.
pub(super) fn check_tags(tags: &TagMap) -> Result<(), IamError> {
    IamError::check_room(tags.len().saturating_sub(1), TAGS_MAX, "tags")?;
    let is_text = |text: &str, length_max| {
        let is_allowed = |c: char| c.is_alphanumeric() || " _.:/=+-@".contains(c);
        text.chars().count() <= length_max && text.chars().all(is_allowed)
    };
    let mut seen = BTreeSet::new();
    for (key, value) in tags {
        let lowercase = key.to_ascii_lowercase();
        let is_key =
            !key.is_empty() && !lowercase.starts_with("aws:") && is_text(key, TAG_KEY_CHARS_MAX);
        if !is_key || !is_text(value, TAG_VALUE_CHARS_MAX) || !seen.insert(lowercase) {
            return Err(IamError::ValidationError(format!(
                "A tag needs a unique key of 1 to {TAG_KEY_CHARS_MAX} characters that does not start \
                 with aws:, and a value of up to {TAG_VALUE_CHARS_MAX}. Both may contain letters, \
                 digits, spaces and _.:/=+-@"
            )));
        }
    }
    Ok(())
}
