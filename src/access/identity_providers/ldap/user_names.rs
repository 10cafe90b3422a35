//! The attributes that hold a user's names, as the user filter reveals them.
//!
//! A directory finds `ada` for `Ada` or for her mail address, but it compares `memberUid` exactly. The
//! entered name therefore serves only to find the entry, and all later steps use the entry's names.

use quorate_base::types::SortSmall;

use super::filter::Placeholders;

/// The attributes that hold a login name by convention, in lowercase.
const LOGIN_ATTRIBUTES: [&str; 3] = ["uid", "userid", "samaccountname"];

/// An attribute that the user filter compares with the user name, as in `(mail=%s@example.org)`.
pub(super) struct NameAttribute {
    /// The name of the attribute, in lowercase.
    pub(super) name: String,
    /// The literal text directly before the user name, in lowercase.
    prefix: String,
    /// The literal text directly after the user name, in lowercase.
    suffix: String,
}

impl NameAttribute {
    /// Returns the attributes of a valid filter in their order, except that login names come first.
    pub(super) fn all_in(filter: &str) -> Vec<Self> {
        let mut attributes: Vec<Self> = filter.split(['(', ')']).filter_map(Self::parse).collect();
        attributes.sort_small_by_key(|it| !LOGIN_ATTRIBUTES.contains(&it.name.as_str()));
        attributes
    }

    fn parse(comparison: &str) -> Option<Self> {
        let (left, value) = comparison.split_once('=')?;
        let (before, after) = value.split_once("%s")?;
        let name = left.split([':', '~', '<', '>']).next().filter(|name| !name.is_empty())?;
        let literal = |text: &str| {
            let bytes = Placeholders { username: "", dn: "" }.value(text)?;
            String::from_utf8(bytes.to_ascii_lowercase()).ok()
        };
        Some(Self {
            name: name.to_ascii_lowercase(),
            prefix: literal(before.rsplit('*').next()?)?,
            suffix: literal(after.split('*').next()?)?,
        })
    }

    /// Returns the user name within a value of the attribute.
    pub(super) fn user_name<'a>(&self, value: &'a str) -> Option<&'a str> {
        let lowercase = value.to_ascii_lowercase();
        let start = lowercase.find(&self.prefix)? + self.prefix.len();
        value.get(start..lowercase.rfind(&self.suffix)?).filter(|name| !name.is_empty())
    }
}
