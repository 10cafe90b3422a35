//! Conditions of a statement (IAM user guide, "Condition operators").

use std::cmp::Ordering;
use std::net::IpAddr;

use quorate_base::types::Network;
use quorate_network::signature::dates;

use super::MalformedPolicy;
use super::condition_key::{ConditionContext, ConditionKey, GROUPS_KEY};
use super::pattern::{Pattern, Variables, Wildcards};
use crate::ldap_names::comparable;

/// One condition: an operator, a condition key and the values to compare with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Condition {
    condition_key: ConditionKey,
    matcher: Matcher,
    quantifier: Quantifier,
    /// Whether the condition holds if the request lacks the key.
    if_absent: bool,
    /// The values of `quantifier` and `if_absent` in MinIO's dialect.
    in_minio: (Quantifier, bool),
}

/// Result to assume for a condition whose key has no known value yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfUnknown {
    /// The condition holds.
    Holds,
    /// The condition does not hold.
    Fails,
}

/// Quantifier over the request's values for a condition key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantifier {
    /// At least one value must match.
    Some,
    /// No value may match.
    None,
    /// All values must match (`ForAllValues`).
    All,
    /// At least one value must not match (`ForAnyValue` with a negated operator).
    NotAll,
}

#[derive(Clone, Debug, PartialEq)]
enum Matcher {
    Text(Vec<Pattern>),
    /// Case-insensitive comparison. The patterns are in lowercase.
    TextIgnoreCase(Vec<Pattern>),
    Number(Comparison, Vec<f64>),
    /// Date comparison. The values are in seconds since the Unix epoch.
    Date(Comparison, Vec<f64>),
    Bool(Vec<bool>),
    Address(Vec<Network>),
    /// The `Null` operator. A value of `true` requires the key to be absent.
    Absence(Vec<bool>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Condition {
    /// Parses the condition that applies `operator` to `key`.
    pub(super) fn parse(
        operator: &str,
        key: &str,
        values: &[String],
        variables: Variables,
    ) -> Result<Self, MalformedPolicy> {
        let unknown = || MalformedPolicy::new(format!("Invalid Condition type : {operator}"));
        let condition_key = ConditionKey::parse_key(key).ok_or_else(|| {
            MalformedPolicy::new(format!("Policy has an invalid condition key: {key}"))
        })?;
        let (set, name) = operator.split_once(':').unwrap_or(("", operator));
        let (name, if_exists) =
            name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let (name, is_negated) = split_negation(name);
        let quantifier = match (set, is_negated) {
            ("", false) | ("ForAnyValue", false) => Quantifier::Some,
            ("", true) | ("ForAllValues", true) => Quantifier::None,
            ("ForAllValues", false) => Quantifier::All,
            ("ForAnyValue", true) => Quantifier::NotAll,
            _ => return Err(unknown()),
        };
        let values: Vec<String> =
            values.iter().map(|it| comparable(&condition_key, it).into_owned()).collect();
        let matcher = Matcher::parse(&name, &values, variables)?.ok_or_else(unknown)?;
        if matches!(matcher, Matcher::Absence(_)) && (is_negated || if_exists || !set.is_empty()) {
            return Err(unknown());
        }
        let if_absent = if_exists || matches!(quantifier, Quantifier::None | Quantifier::All);
        // MinIO negates the result for the whole set, and an absent number or date satisfies nothing.
        let in_minio = match (set, is_negated) {
            _ if matches!(matcher, Matcher::Number(..) | Matcher::Date(..)) => {
                (quantifier, if_exists)
            }
            ("ForAllValues", true) => (Quantifier::NotAll, if_exists),
            ("ForAnyValue", true) => (Quantifier::None, true),
            _ => (quantifier, if_absent),
        };
        Ok(Self { condition_key, matcher, quantifier, if_absent, in_minio })
    }

    /// Gives the operator the meaning that it has in MinIO.
    pub(super) fn use_minio_operators(&mut self) {
        (self.quantifier, self.if_absent) = self.in_minio;
    }

    /// Returns the condition for the values that MinIO lacks. They include the groups of the account,
    /// whose names are case-insensitive.
    pub(super) fn for_actual_values(&self) -> Self {
        match &self.matcher {
            Matcher::Text(patterns) if self.condition_key.is_named(GROUPS_KEY) => {
                let patterns = patterns.iter().cloned().map(Pattern::into_lowercase);
                Self { matcher: Matcher::TextIgnoreCase(patterns.collect()), ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    /// Returns the condition's key, and the keys of its variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &ConditionKey> {
        self.matcher.patterns().iter().flat_map(Pattern::variables).chain([&self.condition_key])
    }

    /// Returns whether the request satisfies the condition.
    pub(super) fn holds(&self, context: &dyn ConditionContext, unknown: IfUnknown) -> bool {
        let is_known = !self.matcher.patterns().iter().any(|it| it.has_unknown_variable(context));
        let Some(values) = context.values(&self.condition_key).filter(|_| is_known) else {
            return unknown == IfUnknown::Holds;
        };
        if let Matcher::Absence(expected) = &self.matcher {
            return expected.contains(&values.is_empty());
        }
        if values.is_empty() {
            return self.if_absent;
        }
        let mut matches = values
            .iter()
            .map(|value| self.matcher.matches(&comparable(&self.condition_key, value), context));
        match self.quantifier {
            Quantifier::Some => matches.any(|matches| matches),
            Quantifier::None => !matches.any(|matches| matches),
            Quantifier::All => matches.all(|matches| matches),
            Quantifier::NotAll => !matches.all(|matches| matches),
        }
    }

    /// Returns the number of substring searches that the patterns need ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        self.matcher.patterns().iter().map(Pattern::searches).sum()
    }

    /// Returns whether the condition limits access to explicitly named callers or to a small
    /// network.
    pub(super) fn narrows_callers(&self) -> bool {
        if self.quantifier != Quantifier::Some || self.if_absent {
            return false;
        }
        match (&self.condition_key, &self.matcher) {
            (ConditionKey::SourceIp, Matcher::Address(networks)) => {
                networks.iter().all(Network::is_narrow)
            }
            (
                ConditionKey::UserId | ConditionKey::PrincipalAccount | ConditionKey::PrincipalArn,
                Matcher::Text(patterns),
            ) => patterns.iter().all(Pattern::is_fixed),
            (ConditionKey::Named(name), Matcher::Text(patterns)) => {
                ["aws:sourcearn", "aws:sourceaccount"].contains(&name.as_str())
                    && patterns.iter().all(Pattern::is_fixed)
            }
            _ => false,
        }
    }
}

/// Returns the positive form of an operator name, and whether the name was negated.
pub(super) fn split_negation(name: &str) -> (String, bool) {
    for (negated, plain) in
        [("NotIpAddress", "IpAddress"), ("StringNotLike", "StringLike"), ("ArnNotLike", "ArnLike")]
    {
        if name == negated {
            return (plain.to_owned(), true);
        }
    }
    match name.split_once("NotEquals") {
        Some((kind, rest)) => (format!("{kind}Equals{rest}"), true),
        None => (name.to_owned(), false),
    }
}

/// The values of variables for a case-insensitive comparison.
struct Lowercase<'a>(&'a dyn ConditionContext);

impl ConditionContext for Lowercase<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        Some(self.0.values(key)?.iter().map(|value| value.to_lowercase()).collect())
    }
}

impl Matcher {
    fn patterns(&self) -> &[Pattern] {
        match self {
            Self::Text(patterns) | Self::TextIgnoreCase(patterns) => patterns,
            _ => &[],
        }
    }

    fn parse(
        name: &str,
        values: &[String],
        variables: Variables,
    ) -> Result<Option<Self>, MalformedPolicy> {
        let texts = |wildcards| {
            let parse = |value: &String| Pattern::parse(value, wildcards, variables);
            values.iter().map(parse).collect::<Result<Vec<_>, _>>()
        };
        if let Some(name) = name.strip_prefix("Numeric") {
            let Some(comparison) = Comparison::from_name(name) else { return Ok(None) };
            return Ok(Some(Self::Number(comparison, parse_each(values, parse_number)?)));
        }
        if let Some(name) = name.strip_prefix("Date") {
            let Some(comparison) = Comparison::from_name(name) else { return Ok(None) };
            return Ok(Some(Self::Date(comparison, parse_each(values, parse_date)?)));
        }
        Ok(Some(match name {
            "StringEquals" => Self::Text(texts(Wildcards::Literal)?),
            "StringLike" | "ArnLike" | "ArnEquals" => Self::Text(texts(Wildcards::Enabled)?),
            "StringEqualsIgnoreCase" => {
                let patterns = texts(Wildcards::Literal)?.into_iter();
                Self::TextIgnoreCase(patterns.map(Pattern::into_lowercase).collect())
            }
            "Bool" => Self::Bool(parse_each(values, parse_bool)?),
            "Null" => Self::Absence(parse_each(values, parse_bool)?),
            "IpAddress" => Self::Address(parse_each(values, |text| text.parse().ok())?),
            _ => return Ok(None),
        }))
    }

    fn matches(&self, value: &str, context: &dyn ConditionContext) -> bool {
        let compared = |comparison: Comparison, value: Option<f64>, expected: &[f64]| {
            value.is_some_and(|value| {
                expected.iter().any(|expected| comparison.holds(value, *expected))
            })
        };
        match self {
            Self::Text(patterns) => {
                patterns.iter().any(|pattern| pattern.matches_text(value, context))
            }
            Self::TextIgnoreCase(patterns) => {
                let value = value.to_lowercase();
                patterns.iter().any(|pattern| pattern.matches_text(&value, &Lowercase(context)))
            }
            Self::Number(comparison, expected) => {
                compared(*comparison, parse_number(value), expected)
            }
            Self::Date(comparison, expected) => compared(*comparison, parse_date(value), expected),
            Self::Bool(expected) => {
                parse_bool(value).is_some_and(|value| expected.contains(&value))
            }
            Self::Address(networks) => value
                .parse::<IpAddr>()
                .is_ok_and(|address| networks.iter().any(|network| network.has(address))),
            Self::Absence(_) => false,
        }
    }
}

fn parse_each<T>(
    values: &[String],
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, MalformedPolicy> {
    let parse = |value: &String| {
        let invalid = || MalformedPolicy::new(format!("Invalid value in a condition: {value}"));
        parse(value).ok_or_else(invalid)
    };
    values.iter().map(parse).collect()
}

fn parse_number(text: &str) -> Option<f64> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.".contains(&byte));
    text.parse().ok().filter(|_| plain)
}

fn parse_bool(text: &str) -> Option<bool> {
    match () {
        () if text.eq_ignore_ascii_case("true") => Some(true),
        () if text.eq_ignore_ascii_case("false") => Some(false),
        () => None,
    }
}

/// Parses a date, a date with a time, or a Unix timestamp into seconds since the Unix epoch.
fn parse_date(text: &str) -> Option<f64> {
    if let Some(seconds) = parse_number(text) {
        return Some(seconds);
    }
    let timestamp = if text.len() == 10 { format!("{text}T00:00:00Z") } else { text.to_owned() };
    // An `f64` represents milliseconds exactly for many thousands of years.
    Some(dates::parse_rfc3339(&timestamp)? as f64 / 1000.0)
}

impl Comparison {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "Equals" => Self::Equal,
            "LessThan" => Self::Less,
            "LessThanEquals" => Self::LessOrEqual,
            "GreaterThan" => Self::Greater,
            "GreaterThanEquals" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    fn holds(self, value: f64, expected: f64) -> bool {
        let Some(order) = value.partial_cmp(&expected) else { return false };
        match self {
            Self::Equal => order == Ordering::Equal,
            Self::Less => order == Ordering::Less,
            Self::LessOrEqual => order != Ordering::Greater,
            Self::Greater => order == Ordering::Greater,
            Self::GreaterOrEqual => order != Ordering::Less,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Condition, ConditionContext, ConditionKey, IfUnknown, Variables};

    /// Request that returns the same values for every condition key.
    struct FixedValues<'a>(Option<&'a [&'a str]>);

    impl ConditionContext for FixedValues<'_> {
        fn values(&self, _key: &ConditionKey) -> Option<Vec<String>> {
            self.0.map(|values| values.iter().map(|value| (*value).to_owned()).collect())
        }
    }

    fn condition(operator: &str, expected: &[&str]) -> Condition {
        let expected: Vec<String> = expected.iter().map(|value| (*value).to_owned()).collect();
        Condition::parse(operator, "s3:prefix", &expected, Variables::Enabled).unwrap()
    }

    #[test]
    fn operators_compare_as_aws_documents_them() {
        for (operator, expected, value, holds) in [
            ("StringEquals", &["a", "b"][..], "b", true),
            ("StringEquals", &["a*"], "ab", false),
            ("StringNotEquals", &["a", "b"], "b", false),
            ("StringNotEquals", &["a", "b"], "c", true),
            ("StringEqualsIgnoreCase", &["aB"], "Ab", true),
            ("StringNotEqualsIgnoreCase", &["aB"], "Ab", false),
            ("StringLike", &["public/*"], "public/x/y", true),
            ("StringLike", &["public/*"], "private/x", false),
            ("StringNotLike", &["public/*"], "private/x", true),
            ("NumericEquals", &["10"], "10.0", true),
            ("NumericNotEquals", &["10"], "10", false),
            ("NumericLessThan", &["10"], "9", true),
            ("NumericLessThanEquals", &["10"], "10", true),
            ("NumericGreaterThan", &["10"], "10", false),
            ("NumericGreaterThanEquals", &["10"], "many", false),
            ("DateLessThan", &["2026-01-01T00:00:00Z"], "2025-12-31T23:59:59.999Z", true),
            ("DateGreaterThan", &["2026-01-01"], "1767225601", true),
            ("Bool", &["true"], "True", true),
            ("Bool", &["false"], "true", false),
            ("IpAddress", &["10.1.0.0/16", "::1"], "10.1.255.3", true),
            ("IpAddress", &["10.1.0.0/16"], "10.2.0.3", false),
            ("IpAddress", &["2001:db8::/32"], "2001:db8:1::7", true),
            ("IpAddress", &["0.0.0.0/0"], "1.2.3.4", true),
            ("IpAddress", &["::/0"], "1.2.3.4", false),
            ("NotIpAddress", &["10.1.0.0/16"], "10.2.0.3", true),
        ] {
            let result =
                condition(operator, expected).holds(&FixedValues(Some(&[value])), IfUnknown::Fails);
            assert_eq!(result, holds, "{operator} {expected:?} {value}");
        }
    }

    #[test]
    fn absent_key_satisfies_only_negated_and_if_exists_operators() {
        let nothing = FixedValues(Some(&[]));
        for (operator, holds) in [
            ("StringEquals", false),
            ("StringNotEquals", true),
            ("StringEqualsIfExists", true),
            ("StringNotLikeIfExists", true),
            ("ForAllValues:StringEquals", true),
            ("ForAnyValue:StringEquals", false),
            ("ForAnyValue:StringNotEquals", false),
        ] {
            assert_eq!(
                condition(operator, &["x"]).holds(&nothing, IfUnknown::Fails),
                holds,
                "{operator}"
            );
        }
        assert!(condition("Null", &["true"]).holds(&nothing, IfUnknown::Fails));
        assert!(!condition("Null", &["false"]).holds(&nothing, IfUnknown::Fails));
        assert!(condition("Null", &["false"]).holds(&FixedValues(Some(&["x"])), IfUnknown::Fails));
    }

    #[test]
    fn set_operators_quantify_over_multiple_values() {
        let two = FixedValues(Some(&["a", "b"]));
        for (operator, expected, holds) in [
            ("StringEquals", &["a"][..], true),
            ("StringNotEquals", &["a"], false),
            ("ForAllValues:StringEquals", &["a"], false),
            ("ForAllValues:StringEquals", &["a", "b", "c"], true),
            ("ForAnyValue:StringEquals", &["b"], true),
            ("ForAllValues:StringNotEquals", &["b"], false),
            ("ForAnyValue:StringNotEquals", &["b"], true),
            ("ForAnyValue:StringNotEquals", &["a", "b"], false),
        ] {
            assert_eq!(
                condition(operator, expected).holds(&two, IfUnknown::Fails),
                holds,
                "{operator}"
            );
        }
    }

    #[test]
    fn unknown_values_use_the_assumed_result() {
        for operator in ["StringEquals", "StringNotEquals", "Null"] {
            let condition = condition(operator, &["true"]);

            assert!(condition.holds(&FixedValues(None), IfUnknown::Holds));
            assert!(!condition.holds(&FixedValues(None), IfUnknown::Fails));
        }
    }

    #[test]
    fn unsupported_operators_keys_and_values_are_rejected() {
        for (operator, key, value) in [
            ("StringEqual", "s3:prefix", "a"),
            ("ArnMatches", "aws:PrincipalArn", "a"),
            ("NotNull", "s3:prefix", "true"),
            ("NullIfExists", "s3:prefix", "true"),
            ("ForAnyValue:Null", "s3:prefix", "true"),
            ("ForSomeValues:StringEquals", "s3:prefix", "a"),
            ("NumericNotLessThan", "s3:max-keys", "1"),
            ("NumericEquals", "s3:max-keys", "ten"),
            ("DateEquals", "aws:CurrentTime", "tomorrow"),
            ("Bool", "aws:SecureTransport", "yes"),
            ("IpAddress", "aws:SourceIp", "10.0.0.0/33"),
            ("StringEquals", "aws:SourceVpc", "vpc-1"),
            ("StringEquals", "s3:prefix", "${aws:home}"),
        ] {
            let parse = Condition::parse(operator, key, &[value.to_owned()], Variables::Enabled);
            assert!(parse.is_err(), "{operator} {key} {value}");
        }
    }
}
