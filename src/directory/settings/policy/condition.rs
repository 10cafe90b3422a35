//! Conditions of a statement (IAM user guide, "Condition operators").

use std::cmp::Ordering;
use std::net::IpAddr;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::types::Network;

use super::MalformedPolicy;
use super::fact::{Fact, Facts};
use super::pattern::{Pattern, Variables, Wildcards};

/// One condition: an operator, a condition key and the values to compare with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Condition {
    fact: Fact,
    test: Test,
    sense: Sense,
    /// Whether the condition holds if the request lacks the key.
    if_absent: bool,
}

/// Result to assume for a condition whose key has no known value yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    /// The condition holds.
    Holds,
    /// The condition does not hold.
    Fails,
}

/// Quantifier over the request's values for a condition key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sense {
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
enum Test {
    Text(Vec<Pattern>),
    /// Case-insensitive comparison. The patterns are in lowercase.
    TextInAnyCase(Vec<Pattern>),
    Number(Comparison, Vec<f64>),
    /// Date comparison. The values are in seconds since the Unix epoch.
    Moment(Comparison, Vec<f64>),
    Truth(Vec<bool>),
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
    pub(super) fn read(
        operator: &str,
        key: &str,
        values: &[String],
        variables: Variables,
    ) -> Result<Self, MalformedPolicy> {
        let unknown = || MalformedPolicy::new(format!("Invalid Condition type : {operator}"));
        let fact = Fact::of_key(key).ok_or_else(|| {
            MalformedPolicy::new(format!("Policy has an invalid condition key: {key}"))
        })?;
        let (set, name) = operator.split_once(':').unwrap_or(("", operator));
        let (name, if_exists) =
            name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let (name, is_negated) = without_not(name);
        let sense = match (set, is_negated) {
            ("", false) | ("ForAnyValue", false) => Sense::Some,
            ("", true) | ("ForAllValues", true) => Sense::None,
            ("ForAllValues", false) => Sense::All,
            ("ForAnyValue", true) => Sense::NotAll,
            _ => return Err(unknown()),
        };
        let test = Test::read(&name, values, variables)?.ok_or_else(unknown)?;
        if matches!(test, Test::Absence(_)) && (is_negated || if_exists || !set.is_empty()) {
            return Err(unknown());
        }
        let if_absent = if_exists || matches!(sense, Sense::None | Sense::All);
        Ok(Self { fact, test, sense, if_absent })
    }

    /// Returns whether the request satisfies the condition.
    pub(super) fn holds(&self, facts: &dyn Facts, unknown: Unknown) -> bool {
        let Some(values) = facts.values(&self.fact) else { return unknown == Unknown::Holds };
        if let Test::Absence(wanted) = &self.test {
            return wanted.contains(&values.is_empty());
        }
        if values.is_empty() {
            return self.if_absent;
        }
        let mut matches = values.iter().map(|value| self.test.matches(value, facts));
        match self.sense {
            Sense::Some => matches.any(|matches| matches),
            Sense::None => !matches.any(|matches| matches),
            Sense::All => matches.all(|matches| matches),
            Sense::NotAll => !matches.all(|matches| matches),
        }
    }

    /// Returns whether older nodes do not support the condition key ([`Fact::is_recent`]).
    pub(super) fn has_recent_key(&self) -> bool {
        self.fact.is_recent()
    }

    /// Returns the number of substring searches that the patterns need ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        match &self.test {
            Test::Text(patterns) | Test::TextInAnyCase(patterns) => {
                patterns.iter().map(Pattern::searches).sum()
            }
            _ => 0,
        }
    }

    /// Returns whether the condition limits access to explicitly named callers or to a small
    /// network.
    pub(super) fn narrows_callers(&self) -> bool {
        if self.sense != Sense::Some || self.if_absent {
            return false;
        }
        match (&self.fact, &self.test) {
            (Fact::SourceIp, Test::Address(networks)) => networks.iter().all(Network::is_narrow),
            (Fact::UserId | Fact::PrincipalArn, Test::Text(patterns)) => {
                patterns.iter().all(Pattern::is_fixed)
            }
            _ => false,
        }
    }
}

/// Returns the positive form of an operator name, and whether the name was negated.
fn without_not(name: &str) -> (String, bool) {
    for (negated, plain) in [("NotIpAddress", "IpAddress"), ("StringNotLike", "StringLike")] {
        if name == negated {
            return (plain.to_owned(), true);
        }
    }
    match name.split_once("NotEquals") {
        Some((kind, rest)) => (format!("{kind}Equals{rest}"), true),
        None => (name.to_owned(), false),
    }
}

impl Test {
    fn read(
        name: &str,
        values: &[String],
        variables: Variables,
    ) -> Result<Option<Self>, MalformedPolicy> {
        let texts = |wildcards| {
            let read = |value: &String| Pattern::read(value, wildcards, variables);
            values.iter().map(read).collect::<Result<Vec<_>, _>>()
        };
        if let Some(name) = name.strip_prefix("Numeric") {
            let Some(comparison) = Comparison::named(name) else { return Ok(None) };
            return Ok(Some(Self::Number(comparison, each(values, number)?)));
        }
        if let Some(name) = name.strip_prefix("Date") {
            let Some(comparison) = Comparison::named(name) else { return Ok(None) };
            return Ok(Some(Self::Moment(comparison, each(values, moment)?)));
        }
        Ok(Some(match name {
            "StringEquals" => Self::Text(texts(Wildcards::Plain)?),
            "StringLike" => Self::Text(texts(Wildcards::Meant)?),
            "StringEqualsIgnoreCase" => {
                let patterns = texts(Wildcards::Plain)?.into_iter();
                Self::TextInAnyCase(patterns.map(Pattern::in_small_letters).collect())
            }
            "Bool" => Self::Truth(each(values, truth)?),
            "Null" => Self::Absence(each(values, truth)?),
            "IpAddress" => Self::Address(each(values, |text| text.parse().ok())?),
            _ => return Ok(None),
        }))
    }

    fn matches(&self, value: &str, facts: &dyn Facts) -> bool {
        let compared = |comparison: Comparison, value: Option<f64>, wanted: &[f64]| {
            value.is_some_and(|value| wanted.iter().any(|wanted| comparison.holds(value, *wanted)))
        };
        match self {
            Self::Text(patterns) => patterns.iter().any(|pattern| pattern.fits(value, facts)),
            Self::TextInAnyCase(patterns) => {
                let value = value.to_ascii_lowercase();
                patterns.iter().any(|pattern| pattern.fits(&value, facts))
            }
            Self::Number(comparison, wanted) => compared(*comparison, number(value), wanted),
            Self::Moment(comparison, wanted) => compared(*comparison, moment(value), wanted),
            Self::Truth(wanted) => truth(value).is_some_and(|value| wanted.contains(&value)),
            Self::Address(networks) => value
                .parse::<IpAddr>()
                .is_ok_and(|address| networks.iter().any(|network| network.has(address))),
            Self::Absence(_) => false,
        }
    }
}

fn each<T>(values: &[String], read: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, MalformedPolicy> {
    let read = |value: &String| {
        let wrong = || MalformedPolicy::new(format!("Invalid value in a condition: {value}"));
        read(value).ok_or_else(wrong)
    };
    values.iter().map(read).collect()
}

fn number(text: &str) -> Option<f64> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.".contains(&byte));
    text.parse().ok().filter(|_| plain)
}

fn truth(text: &str) -> Option<bool> {
    match () {
        () if text.eq_ignore_ascii_case("true") => Some(true),
        () if text.eq_ignore_ascii_case("false") => Some(false),
        () => None,
    }
}

/// Parses a date, a date with a time, or a Unix timestamp into seconds since the Unix epoch.
fn moment(text: &str) -> Option<f64> {
    if let Some(seconds) = number(text) {
        return Some(seconds);
    }
    let whole = if text.len() == 10 { format!("{text}T00:00:00Z") } else { text.to_owned() };
    let date = OffsetDateTime::parse(&whole, &Rfc3339).ok()?;
    // An `f64` represents milliseconds exactly for many thousands of years.
    Some((date.unix_timestamp_nanos() / 1_000_000) as f64 / 1000.0)
}

impl Comparison {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "Equals" => Self::Equal,
            "LessThan" => Self::Less,
            "LessThanEquals" => Self::LessOrEqual,
            "GreaterThan" => Self::Greater,
            "GreaterThanEquals" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    fn holds(self, value: f64, wanted: f64) -> bool {
        let Some(order) = value.partial_cmp(&wanted) else { return false };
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
    use super::{Condition, Fact, Facts, Unknown, Variables};

    /// Request that returns the same values for every condition key.
    struct Has<'a>(Option<&'a [&'a str]>);

    impl Facts for Has<'_> {
        fn values(&self, _fact: &Fact) -> Option<Vec<String>> {
            self.0.map(|values| values.iter().map(|value| (*value).to_owned()).collect())
        }
    }

    fn condition(operator: &str, wanted: &[&str]) -> Condition {
        let wanted: Vec<String> = wanted.iter().map(|value| (*value).to_owned()).collect();
        Condition::read(operator, "s3:prefix", &wanted, Variables::Known).unwrap()
    }

    #[test]
    fn operators_compare_as_aws_documents_them() {
        for (operator, wanted, value, holds) in [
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
            let held = condition(operator, wanted).holds(&Has(Some(&[value])), Unknown::Fails);
            assert_eq!(held, holds, "{operator} {wanted:?} {value}");
        }
    }

    #[test]
    fn what_a_request_has_not_meets_negations_and_if_exists_alone() {
        let nothing = Has(Some(&[]));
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
                condition(operator, &["x"]).holds(&nothing, Unknown::Fails),
                holds,
                "{operator}"
            );
        }
        assert!(condition("Null", &["true"]).holds(&nothing, Unknown::Fails));
        assert!(!condition("Null", &["false"]).holds(&nothing, Unknown::Fails));
        assert!(condition("Null", &["false"]).holds(&Has(Some(&["x"])), Unknown::Fails));
    }

    #[test]
    fn several_values_are_taken_together_as_the_operator_says() {
        let two = Has(Some(&["a", "b"]));
        for (operator, wanted, holds) in [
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
                condition(operator, wanted).holds(&two, Unknown::Fails),
                holds,
                "{operator}"
            );
        }
    }

    #[test]
    fn what_is_not_known_yet_is_what_the_caller_says_it_is() {
        for operator in ["StringEquals", "StringNotEquals", "Null"] {
            let condition = condition(operator, &["true"]);

            assert!(condition.holds(&Has(None), Unknown::Holds));
            assert!(!condition.holds(&Has(None), Unknown::Fails));
        }
    }

    #[test]
    fn operators_keys_and_values_that_are_not_understood_are_refused() {
        for (operator, key, value) in [
            ("StringEqual", "s3:prefix", "a"),
            ("ArnLike", "aws:PrincipalArn", "a"),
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
            let read = Condition::read(operator, key, &[value.to_owned()], Variables::Known);
            assert!(read.is_err(), "{operator} {key} {value}");
        }
    }
}
