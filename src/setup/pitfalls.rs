//! The values that S3 accepts although they almost never do what their author meant, such as a prefix
//! with a wildcard. A setup file stores them only with `--force`.

use serde_json::Value;

use super::input::{Input, Parsed};
use super::plan::{Action, EntityPlan};

pub(super) const SEVERAL_VALUES: &str =
    "this string has several values; write each as its own item, as in [\"a\", \"b\"]";

/// Describes the first character of `text` that looks like a space or like nothing, and is neither.
pub(super) fn invisible_character(text: &str) -> Option<String> {
    let is_invisible = |it: &char| {
        (it.is_whitespace() && !it.is_ascii())
            || matches!(it, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}')
    };
    let found = text.chars().find(is_invisible)?;
    let name = match found {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        _ if found.is_whitespace() => "a non-ASCII space",
        _ => "an invisible character",
    };
    Some(format!("{name} (U+{:04X}); delete it, or type an ordinary space", u32::from(found)))
}

fn origin_pitfall(origin: &str) -> Option<&'static str> {
    let Some((scheme, host)) = origin.split_once("://") else {
        let matches_schemes = origin.starts_with('*') || origin.starts_with("http*");
        return (!matches_schemes && origin != "null")
            .then_some("an origin needs a scheme, as in \"https://example.com\"");
    };
    if host.contains('/') {
        Some("an origin has no path and no trailing slash")
    } else if matches!(
        (scheme, host.rsplit(':').next()),
        ("http", Some("80")) | ("https", Some("443"))
    ) {
        Some("browsers omit the default port from an origin; remove it")
    } else {
        None
    }
}

/// Returns the reason why `text` is an unlikely value for the key `name`.
fn pitfall(name: &str, text: &str) -> Option<&'static str> {
    match name {
        "policies" | "groups" if text.contains(", ") => Some(SEVERAL_VALUES),
        "origins" | "headers" | "expose_headers" if text.contains([',', ';', ' ']) => {
            Some(SEVERAL_VALUES)
        }
        "origins" => origin_pitfall(text),
        "prefix" | "suffix" if text.contains('*') => {
            Some("* is not a wildcard here, and matches only an asterisk; remove it")
        }
        "prefix" | "error" if text.starts_with('/') || text.starts_with("s3://") => {
            Some("an object's key starts after the bucket's name and its slash; remove the start")
        }
        "prefix" | "suffix" | "index" | "error" if text.trim() != text => {
            Some("the text starts or ends with a space; remove it")
        }
        _ => None,
    }
}

fn check_value(name: &str, input: &Input<'_>) -> Parsed<()> {
    match input.value {
        _ if matches!(name, "tags" | "name" | "description" | "id") => Ok(()),
        Value::Array(_) => input.items()?.iter().try_for_each(|it| check_value(name, it)),
        Value::Object(_) => input.entries()?.iter().try_for_each(|(key, it)| check_value(key, it)),
        Value::String(text) => {
            let invisible = invisible_character(text).map(|it| format!("the text contains {it}"));
            let found = invisible.or(pitfall(name, text).map(str::to_owned));
            let remedy = "'quorate apply --force' stores it as written";
            found.map_or(Ok(()), |it| Err(input.problem(format!("{it} ({remedy})"))))
        }
        _ => Ok(()),
    }
}

/// Fails if a plan stores an unlikely value. Values that the cluster already has are accepted.
pub(super) fn check(plans: &[EntityPlan]) -> Parsed<()> {
    for plan in plans {
        for it in
            plan.fields.iter().filter(|it| matches!(it.action, Action::Create | Action::Update))
        {
            let input = plan.entity.input(it.field, &it.after);
            let stored = it.before.as_array().map(Vec::as_slice).unwrap_or_default();
            let items = if it.after.is_array() { input.items()? } else { vec![input] };
            for item in items.iter().filter(|item| !stored.contains(item.value)) {
                check_value(it.field, item)?;
            }
        }
    }
    Ok(())
}
