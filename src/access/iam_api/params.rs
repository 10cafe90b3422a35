//! The parameters of a query API request, which arrive in a form body, in the URL, or in both.
//!
//! A list is sent as `Name.member.1`, `Name.member.2` and so on. An empty list is sent as `Name`
//! with an empty value.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_network::signature::{Query, percent};
use quorate_registry::identities::{IamError, TagMap};

use super::error::{Code, QueryError, excerpt};

/// Maximum number of parameters in one request.
const PARAMETERS_MAX: usize = 512;
/// Maximum length of a value, in bytes. It bounds the text that policies are matched against.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// The parameters that may be longer, because their parsers have limits of their own.
const LONG_VALUES: [&str; 4] =
    ["AssumeRolePolicyDocument", "Policy", "PolicyDocument", "WebIdentityToken"];

/// The decoded parameters of a request. The type has no `Debug` implementation, because values can
/// be passwords or tokens.
#[derive(Clone, Default)]
pub(super) struct Params(BTreeMap<String, String>);

impl Params {
    /// Combines the parameters of the URL and of the form `body`. The parameters of a presigned
    /// URL's signature are left out.
    ///
    /// # Errors
    /// Returns an error if the body is malformed, a name is repeated or there are too many names.
    pub(super) fn parse(query: &Query, body: &[u8]) -> Result<Self, QueryError> {
        let malformed = || {
            let message = "The request body is not valid application/x-www-form-urlencoded text.";
            QueryError::new(Code::MalformedQueryString, message)
        };
        let mut params = Self::default();
        for (name, value) in query.pairs.iter().filter(|(name, _)| !name.starts_with("X-Amz-")) {
            params.insert(name.clone(), value.clone().unwrap_or_default())?;
        }
        let body = std::str::from_utf8(body).map_err(|_| malformed())?;
        for pair in body.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decode = |text| percent::decode_query(text).map_err(|_| malformed());
            params.insert(decode(name)?, decode(value)?)?;
        }
        Ok(params)
    }

    fn insert(&mut self, name: String, value: String) -> Result<(), QueryError> {
        if self.0.len() == PARAMETERS_MAX {
            let message = format!("The request has more than {PARAMETERS_MAX} parameters.");
            return Err(QueryError::validation(message));
        }
        // MinIO's clients repeat parameters in the URL and in the body, with the same values.
        if self.0.get(&name).is_some_and(|earlier| *earlier != value) {
            let message = format!("The parameter {} has two different values.", excerpt(&name));
            return Err(QueryError::validation(message));
        }
        self.0.insert(name, value);
        Ok(())
    }

    /// Rejects every parameter that is too long or is not in `supported`. An entry that ends in `[]`
    /// is a list.
    pub(super) fn check_supported(&self, supported: &[&str]) -> Result<(), IamError> {
        for (name, value) in &self.0 {
            let is_supported = matches!(name.as_str(), "Action" | "Version")
                || supported.iter().any(|entry| matches_entry(entry, name, value));
            let message = if !is_supported {
                format!("Quorate does not support the parameter {} for this action.", excerpt(name))
            } else if value.len() > VALUE_BYTES_MAX && !LONG_VALUES.contains(&name.as_str()) {
                format!("The parameter {} exceeds {VALUE_BYTES_MAX} bytes.", excerpt(name))
            } else {
                continue;
            };
            return Err(IamError::ValidationError(message));
        }
        Ok(())
    }

    /// Returns the value of a parameter, which may be empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the value of a parameter that must be present and must not be empty.
    pub(super) fn required(&self, name: &str) -> Result<&str, IamError> {
        self.get(name)
            .filter(|value| !value.is_empty())
            .ok_or_else(|| IamError::ValidationError(format!("The parameter {name} is required.")))
    }

    /// Returns the value of an optional integer parameter, which must be in `range`.
    pub(super) fn number(
        &self,
        name: &str,
        range: RangeInclusive<u32>,
    ) -> Result<Option<u32>, IamError> {
        let parse = |text: &str| {
            text.parse::<u32>().ok().filter(|number| range.contains(number)).ok_or_else(|| {
                let (min, max) = (range.start(), range.end());
                let message = format!("The parameter {name} must be a number from {min} to {max}.");
                IamError::ValidationError(message)
            })
        };
        self.get(name).map(parse).transpose()
    }

    /// Returns the value of an optional parameter, which must be one of `choices`.
    pub(super) fn choice(&self, name: &str, choices: &[&str]) -> Result<Option<&str>, IamError> {
        match self.get(name) {
            Some(value) if !choices.contains(&value) => Err(IamError::ValidationError(format!(
                "The parameter {name} must be one of: {}.",
                choices.join(", ")
            ))),
            value => Ok(value),
        }
    }

    /// Returns the value of a boolean parameter, which is false by default.
    pub(super) fn flag(&self, name: &str) -> Result<bool, IamError> {
        Ok(self.choice(name, &["true", "false"])? == Some("true"))
    }

    /// Returns the members of a list of strings.
    pub(super) fn list(&self, name: &str) -> Result<Vec<&str>, IamError> {
        let members: Vec<&str> = (1..=PARAMETERS_MAX)
            .map_while(|index| self.get(&format!("{name}.member.{index}")))
            .collect();
        self.check_complete(name, members.len())?;
        Ok(members)
    }

    /// Returns the keys and values of a list of tags.
    pub(super) fn tags(&self, name: &str) -> Result<TagMap, IamError> {
        let tag = |index: usize| {
            let part = |part: &str| self.get(&format!("{name}.member.{index}.{part}"));
            Some((part("Key")?.to_owned(), part("Value")?.to_owned()))
        };
        let tags: TagMap = (1..=PARAMETERS_MAX).map_while(tag).collect();
        self.check_complete(name, tags.len() * 2)?;
        Ok(tags)
    }

    /// Checks that the list `name` consists of exactly the `read` parameters that were read.
    fn check_complete(&self, name: &str, read: usize) -> Result<(), IamError> {
        let prefix = format!("{name}.member.");
        match self.0.keys().filter(|key| key.starts_with(&prefix)).count() == read {
            true => Ok(()),
            false => Err(IamError::ValidationError(format!(
                "The members of {name} must be complete, distinct and numbered from 1 without gaps."
            ))),
        }
    }
}

/// Returns whether the parameter `name` belongs to an entry of an action's parameter list.
fn matches_entry(entry: &str, name: &str, value: &str) -> bool {
    match entry.strip_suffix("[]") {
        None => entry == name,
        Some(list) => name.strip_prefix(list).is_some_and(|rest| {
            rest.starts_with(".member.") || (rest.is_empty() && value.is_empty())
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::{PARAMETERS_MAX, Params, VALUE_BYTES_MAX};
    use quorate_network::signature::Query;

    fn parse(body: &str) -> Option<Params> {
        Params::parse(&Query::default(), body.as_bytes()).ok()
    }

    #[test]
    fn form_values_are_decoded_and_merged_with_the_url() {
        let pair = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        let query = Query { pairs: vec![pair("Action", "GetUser"), pair("X-Amz-Date", "1")] };

        let params = Params::parse(&query, b"UserName=a+b%2Bc&Action=GetUser").unwrap();

        assert_eq!(params.get("UserName"), Some("a b+c"));
        assert_eq!(params.get("Action"), Some("GetUser"));
        assert_eq!(params.get("X-Amz-Date"), None);
        assert!(Params::parse(&query, b"Action=DeleteUser").is_err());
    }

    #[test]
    fn malformed_and_oversized_forms_are_rejected() {
        let many = |count: usize| (0..count).map(|it| format!("p{it}=&")).collect::<String>();

        assert!(parse("a=%zz").is_none() && parse("a=%ff").is_none());
        assert!(parse(&many(PARAMETERS_MAX)).is_some());
        assert!(parse(&many(PARAMETERS_MAX + 1)).is_none());
    }

    #[test]
    fn no_list_member_is_dropped_silently() {
        let list = parse("L.member.2=b&L.member.1=a").unwrap();
        assert_eq!(list.list("L").unwrap(), ["a", "b"]);
        assert!(parse("L.member.1=a&L.member.3=c").unwrap().list("L").is_err());
        assert!(parse("L.member.01=a").unwrap().list("L").is_err());
        assert!(parse("T.member.1.Key=k").unwrap().tags("T").is_err());
        let tags = parse("T.member.1.Key=k&T.member.1.Value=").unwrap().tags("T").unwrap();
        assert_eq!(tags, [("k".to_owned(), String::new())].into());
        let twice = "T.member.1.Key=k&T.member.1.Value=a&T.member.2.Key=k&T.member.2.Value=b";
        assert!(parse(twice).unwrap().tags("T").is_err());
    }

    #[test]
    fn unsupported_parameters_are_rejected() {
        let check = |body: &str| parse(body).unwrap().check_supported(&["Name", "Tags[]"]).is_ok();

        assert!(check("Action=A&Version=1&Name=n&Tags=") && check("Tags.member.1.Key=k"));
        assert!(!check("PermissionsBoundary=arn") && !check("Tags=k") && !check("Name.member.1=n"));
        assert!(!check(&format!("Name={}", "n".repeat(VALUE_BYTES_MAX + 1))));
    }
}
