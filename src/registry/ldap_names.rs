//! The normal form of LDAP user names and distinguished names (RFC 4514).
//!
//! A directory accepts many spellings of one name, and returns whichever it prefers. Names from the
//! configuration, from policies and from the directory are therefore compared in normal form.

use std::borrow::Cow;

use crate::settings::policy::ConditionKey;

/// The attribute types of RFC 4514: the short name, the long name and the object identifier.
const ATTRIBUTE_TYPES: [[&str; 3]; 9] = [
    ["c", "countryname", "2.5.4.6"],
    ["cn", "commonname", "2.5.4.3"],
    ["dc", "domaincomponent", "0.9.2342.19200300.100.1.25"],
    ["l", "localityname", "2.5.4.7"],
    ["o", "organizationname", "2.5.4.10"],
    ["ou", "organizationalunitname", "2.5.4.11"],
    ["st", "stateorprovincename", "2.5.4.8"],
    ["street", "streetaddress", "2.5.4.9"],
    ["uid", "userid", "0.9.2342.19200300.100.1.1"],
];

/// Returns a user name or an attribute value in lowercase and without redundant spaces.
#[must_use]
pub fn normalize_name(name: &str) -> String {
    let words = name.split(' ').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().flat_map(char::to_lowercase).collect()
}

/// Returns the normal form of a distinguished name. The text may also be a pattern that has
/// wildcards in place of some components.
#[must_use]
pub fn normalize_dn(dn: &str) -> String {
    let component = |text: &str| {
        let mut attributes: Vec<String> = split(text, "+").map(normalize_attribute).collect();
        attributes.sort();
        attributes.join("+")
    };
    split(dn, ",;").map(component).collect::<Vec<_>>().join(",")
}

/// Returns a distinguished name as MinIO spells it: with lowercase attribute types, with the
/// directory's letter case in values, and with `\,` in place of `\2C`. Keys such as `aws:groups` can
/// also hold other names, so conditions compare them exactly.
#[must_use]
pub fn conventional_dn(dn: &str) -> String {
    let attribute = |text: &str| {
        let (name, value) = text.split_once('=')?;
        let mut spelled = normalize_name(name) + "=";
        for c in unescape(value)?.chars() {
            spelled.extend("\\,;+\"<>".contains(c).then_some('\\'));
            spelled.push(c);
        }
        Some(spelled)
    };
    let component =
        |text: &str| Some(split(text, "+").map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    let components: Option<Vec<String>> = split(dn, ",;").map(component).collect();
    components.map_or_else(|| dn.to_owned(), |components| components.join(","))
}

/// Returns whether the text is a distinguished name whose values are strings.
#[must_use]
pub fn is_valid_dn(dn: &str) -> bool {
    split(dn, ",;+").all(|attribute| {
        let Some((name, value)) = attribute.split_once('=') else { return false };
        let name = name.trim();
        !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
            && !value.trim_start().starts_with('#')
            && unescape(value).is_some()
    })
}

/// Splits a list of distinguished names at its semicolons, as MinIO does.
#[must_use]
pub fn split_dn_list(list: &str) -> Vec<&str> {
    split(list, ";").map(str::trim).filter(|dn| !dn.is_empty()).collect()
}

/// Returns whether the subtree `base` can contain `dn`. The empty base, and a base in a server's own
/// syntax such as `<GUID=...>`, can contain every name.
#[must_use]
pub fn may_contain(base: &str, dn: &str) -> bool {
    let with_separator = |name: &str| format!(",{}", normalize_dn(name));
    !is_valid_dn(base) || with_separator(dn).ends_with(&with_separator(base))
}

/// Returns the form in which a condition compares a value of `key`, whether the value comes from
/// the policy or from the request.
#[must_use]
pub fn comparable<'a>(key: &ConditionKey, text: &'a str) -> Cow<'a, str> {
    let ConditionKey::Named(name) = key else { return text.into() };
    match name.as_str() {
        "ldap:username" => normalize_name(text).into(),
        "ldap:user" | "ldap:groups" => normalize_dn(text).into(),
        _ => text.into(),
    }
}

/// Splits at each separator that is neither escaped nor quoted.
fn split<'a>(text: &'a str, separators: &'a str) -> impl Iterator<Item = &'a str> {
    let (mut is_escaped, mut is_quoted) = (false, false);
    text.split(move |c: char| {
        let is_syntax = !is_escaped;
        is_escaped = is_syntax && c == '\\';
        is_quoted ^= is_syntax && c == '"';
        is_syntax && !is_quoted && separators.contains(c)
    })
}

fn normalize_attribute(text: &str) -> String {
    let Some((name, value)) = text.split_once('=') else { return normalize_value(text) };
    let name = normalize_name(name);
    let known = ATTRIBUTE_TYPES.iter().find(|names| names.contains(&name.as_str()));
    format!("{}={}", known.map_or(name.as_str(), |names| names[0]), normalize_value(value))
}

/// Normalizes a value. Separators get hexadecimal escapes, so that a pattern such as `*,ou=staff`
/// cannot match a comma inside a value.
fn normalize_value(text: &str) -> String {
    let mut normal = String::new();
    for c in normalize_name(unescape(text).as_deref().unwrap_or(text)).chars() {
        match c {
            '\\' | ',' | ';' | '+' | '"' => normal.push_str(&format!("\\{:02x}", u32::from(c))),
            _ => normal.push(c),
        }
    }
    normal
}

/// Removes the quotes and decodes the escapes of a value. Returns `None` if they are malformed.
fn unescape(text: &str) -> Option<String> {
    let quoted = text.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let (mut value, mut rest) = (Vec::new(), quoted.unwrap_or(text).as_bytes());
    loop {
        let (byte, after) = match rest {
            [] => return String::from_utf8(value).ok(),
            [b'\\', byte, after @ ..] if !byte.is_ascii_alphanumeric() => (*byte, after),
            [b'\\', high, low, after @ ..] => (hex::decode([*high, *low]).ok()?.pop()?, after),
            [b'\\' | b'"', ..] => return None,
            [byte, after @ ..] => (*byte, after),
        };
        value.push(byte);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::{is_valid_dn, may_contain, normalize_dn, split_dn_list};

    #[test]
    fn bases_are_split_and_compared_by_component() {
        assert_eq!(split_dn_list(r"ou=a\;b,dc=x; dc=y;"), [r"ou=a\;b,dc=x", "dc=y"]);
        assert_eq!(split_dn_list("o=a;o=b;"), ["o=a", "o=b"]);
        assert!(may_contain("OU=a, dc=x", "cn=b,ou=a,dc=x") && may_contain("", "dc=x"));
        assert!(!may_contain("ou=a,dc=x", r"cn=b\,ou=a,dc=x"));
    }

    #[test]
    fn spellings_of_one_name_have_one_normal_form() {
        for dn in [
            r"cn=Gäste\, EU+ou=a,dc=x",
            r"OU=A + CN = G\C3\84STE\2C  EU , DC=x",
            r#"2.5.4.3="Gäste, EU"+ou=a;domainComponent=x"#,
        ] {
            assert!(is_valid_dn(dn), "{dn}");
            assert_eq!(normalize_dn(dn), r"cn=gäste\2c eu+ou=a,dc=x");
        }
    }

    #[test]
    fn an_escaped_separator_is_part_of_its_value() {
        assert_eq!(normalize_dn(r"cn=a\,dc=x"), r"cn=a\2cdc=x");
        assert_eq!(normalize_dn(r"cn=a\\,dc=x"), r"cn=a\5c,dc=x");
    }

    #[test]
    fn malformed_names_are_invalid() {
        for dn in ["", "guests", "cn=Guests, EU,dc=x", "cn=a,", r"cn=a\", r"cn=\ff", "cn=\"a"] {
            assert!(!is_valid_dn(dn), "{dn}");
        }
    }
}
