//! String patterns with `*` and `?` wildcards and policy variables.
//!
//! # Failure handling
//! - *A policy is crafted to be slow to evaluate.* Each segment between two `*` is matched at its
//!   first occurrence, without backtracking, and literal text is found in linear time. Each segment
//!   can still cost a scan of the whole input, so the number of segments per policy is limited
//!   ([`Pattern::searches`]).

use std::borrow::Cow;

use memchr::memmem;

use super::MalformedPolicy;
use super::condition_key::{ConditionContext, ConditionKey};

/// Interpretation of `*` and `?` in a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wildcards {
    /// `*` matches any string, and `?` matches any single character.
    Enabled,
    /// Both characters match only themselves.
    Literal,
}

/// Support for `${…}` variables, which the first version of the policy language lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variables {
    /// Variables are substituted.
    Enabled,
    /// Patterns with variables are rejected.
    Disabled,
}

impl From<bool> for Variables {
    fn from(enabled: bool) -> Self {
        if enabled { Self::Enabled } else { Self::Disabled }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    /// Literal text. It is never empty and never adjacent to another `Text` token.
    Text(String),
    AnyChar,
    AnyString,
    /// A property of the caller, with an optional default value.
    Variable(ConditionKey, Option<String>),
}

/// Parsed pattern that strings are matched against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern(Box<[Token]>);

impl Pattern {
    pub(super) fn parse(
        text: &str,
        wildcards: Wildcards,
        variables: Variables,
    ) -> Result<Self, MalformedPolicy> {
        let (mut tokens, mut rest) = (Vec::new(), text);
        while let Some(c) = rest.chars().next() {
            if let Some(inner) = rest.strip_prefix("${") {
                let (name, after) = inner
                    .split_once('}')
                    .filter(|_| variables == Variables::Enabled)
                    .ok_or_else(|| unknown_variable(text))?;
                match variable(name).ok_or_else(|| unknown_variable(name))? {
                    Token::Text(text) => add_text(&mut tokens, &text),
                    token => tokens.push(token),
                }
                rest = after;
                continue;
            }
            let (first, after) = rest.split_at(c.len_utf8());
            match c {
                '*' if wildcards == Wildcards::Enabled => tokens.push(Token::AnyString),
                '?' if wildcards == Wildcards::Enabled => tokens.push(Token::AnyChar),
                _ => add_text(&mut tokens, first),
            }
            rest = after;
        }
        // Every node keeps every policy in memory, and one policy may have a thousand patterns.
        for token in &mut tokens {
            if let Token::Text(text) = token {
                text.shrink_to_fit();
            }
        }
        Ok(Self(tokens.into()))
    }

    /// Converts the literal text of the pattern to lowercase.
    pub(super) fn into_lowercase(self) -> Self {
        let lowercase = |token| match token {
            Token::Text(text) => Token::Text(text.to_lowercase()),
            other => other,
        };
        Self(self.0.into_iter().map(lowercase).collect())
    }

    /// Returns the number of tokens between two `*`. Each of them requires a search through the
    /// input.
    pub(super) fn searches(&self) -> usize {
        let mut between = self.0.split(|token| *token == Token::AnyString);
        // The first and last segments are anchored to the ends of the input, so they need no
        // search.
        between.next();
        between.next_back();
        between.map(<[Token]>::len).sum()
    }

    /// Returns whether the whole of `text` matches. The pattern matches nothing if a variable has
    /// no value and no default.
    pub(super) fn matches_text(&self, text: &str, context: &dyn ConditionContext) -> bool {
        self.resolved(context).is_some_and(|tokens| matches_text(&tokens, text))
    }

    /// Returns whether `text` could match for some values of the variables.
    pub(super) fn may_match(&self, text: &str) -> bool {
        matches_text(&self.0, text)
    }

    /// Returns whether some string that begins with `start` could match.
    pub(super) fn may_match_prefix(&self, start: &str) -> bool {
        let mut rest = start;
        for token in &self.0 {
            if rest.is_empty() {
                return true;
            }
            rest = match token {
                Token::AnyString | Token::Variable(..) => return true,
                Token::Text(text) if text.starts_with(rest) => return true,
                token => match after(std::slice::from_ref(token), rest) {
                    Some(rest) => rest,
                    None => return false,
                },
            };
        }
        rest.is_empty()
    }

    /// Returns the keys of the variables.
    pub(super) fn variables(&self) -> impl Iterator<Item = &ConditionKey> {
        self.0.iter().filter_map(|token| match token {
            Token::Variable(key, _) => Some(key),
            _ => None,
        })
    }

    /// Returns whether the value of a variable is unknown, as opposed to absent.
    pub(super) fn has_unknown_variable(&self, context: &dyn ConditionContext) -> bool {
        self.variables().any(|key| context.values(key).is_none())
    }

    /// Returns whether the pattern has a `*` or a `?`.
    pub(super) fn has_wildcard(&self) -> bool {
        self.0.iter().any(|token| matches!(token, Token::AnyChar | Token::AnyString))
    }

    /// Returns whether the pattern ends with `*`, so that it matches every extension of a match.
    pub(super) fn is_open_ended(&self) -> bool {
        self.0.last() == Some(&Token::AnyString)
    }

    /// Returns whether the pattern matches exactly one string.
    pub(super) fn is_fixed(&self) -> bool {
        self.0.iter().all(|token| matches!(token, Token::Text(_)))
    }

    /// Returns the tokens with variables substituted, or `None` if a variable has no value and no
    /// default.
    fn resolved(&self, context: &dyn ConditionContext) -> Option<Cow<'_, [Token]>> {
        if !self.0.iter().any(|token| matches!(token, Token::Variable(..))) {
            return Some(Cow::Borrowed(&self.0));
        }
        let mut tokens = Vec::with_capacity(self.0.len());
        for token in &self.0 {
            match token {
                Token::Variable(key, default) => {
                    let value = context.values(key).unwrap_or_default().into_iter().next();
                    let value = value.or_else(|| default.clone())?;
                    add_text(&mut tokens, &value);
                }
                Token::Text(text) => add_text(&mut tokens, text),
                other => tokens.push(other.clone()),
            }
        }
        Some(Cow::Owned(tokens))
    }
}

/// Parses the contents of `${…}`, which is a variable (`aws:username`), a variable with a default
/// (`aws:username, 'guest'`), or an escaped special character.
fn variable(inner: &str) -> Option<Token> {
    if let "*" | "?" | "$" = inner {
        return Some(Token::Text(inner.to_owned()));
    }
    let (name, default) = match inner.split_once(',') {
        None => (inner, None),
        Some((name, quoted)) => {
            let text = quoted.trim().strip_prefix('\'')?.strip_suffix('\'')?;
            (name, Some(text.to_owned()))
        }
    };
    ConditionKey::parse_variable(name.trim()).map(|key| Token::Variable(key, default))
}

fn unknown_variable(name: &str) -> MalformedPolicy {
    MalformedPolicy::new(format!("Policy has an unknown variable: {name}"))
}

/// Appends literal text, merging it into the last token if that is also text.
fn add_text(tokens: &mut Vec<Token>, text: &str) {
    match tokens.last_mut() {
        _ if text.is_empty() => {}
        Some(Token::Text(before)) => before.push_str(text),
        _ => tokens.push(Token::Text(text.to_owned())),
    }
}

/// Returns whether the whole of `text` matches `tokens`. An unsubstituted variable matches any
/// string.
///
/// Each segment between two `*` is matched at its first occurrence. That leaves the most input for
/// the later segments, so no backtracking is needed.
fn matches_text(tokens: &[Token], text: &str) -> bool {
    let mut segments =
        tokens.split(|token| matches!(token, Token::AnyString | Token::Variable(..)));
    let Some(rest) = after(segments.next().unwrap_or_default(), text) else { return false };
    let Some(last) = segments.next_back() else { return rest.is_empty() };
    let rest = segments.try_fold(rest, |rest, segment| skip_first_match(segment, rest));
    rest.is_some_and(|rest| ends_with(rest, last))
}

/// Matches `segment` at the start of `text` and returns the remaining input.
fn after<'a>(segment: &[Token], text: &'a str) -> Option<&'a str> {
    segment.iter().try_fold(text, |rest, token| match token {
        Token::Text(expected) => rest.strip_prefix(expected.as_str()),
        _ => rest.chars().next().map(|c| &rest[c.len_utf8()..]),
    })
}

/// Finds the first occurrence of `segment` in `text` and returns the input after it.
fn skip_first_match<'a>(segment: &[Token], text: &'a str) -> Option<&'a str> {
    match segment {
        [] => Some(text),
        [Token::Text(expected)] => {
            let at = memmem::find(text.as_bytes(), expected.as_bytes())?;
            text.get(at + expected.len()..)
        }
        _ => text.char_indices().find_map(|(at, _)| after(segment, &text[at..])),
    }
}

fn ends_with(text: &str, segment: &[Token]) -> bool {
    let before = segment.iter().rev().try_fold(text, |rest, token| match token {
        Token::Text(expected) => rest.strip_suffix(expected.as_str()),
        _ => rest.chars().next_back().map(|c| &rest[..rest.len() - c.len_utf8()]),
    });
    before.is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{ConditionContext, ConditionKey, Pattern, Variables, Wildcards};
    use quorate_base::env::{Clock as _, OsClock};

    struct CallerName(Option<&'static str>);

    impl ConditionContext for CallerName {
        fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
            let is_name = *key == ConditionKey::UserName;
            Some(self.0.filter(|_| is_name).map(str::to_owned).into_iter().collect())
        }
    }

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text, Wildcards::Enabled, Variables::Enabled).unwrap()
    }

    /// Naive reference implementation of wildcard matching.
    fn reference_match(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', after)) => {
                (0..=text.len()).any(|taken| reference_match(after, &text[taken..]))
            }
            Some((c, after)) => text.split_first().is_some_and(|(first, rest)| {
                (*c == '?' || c == first) && reference_match(after, rest)
            }),
        }
    }

    proptest! {
        #[test]
        fn patterns_match_like_the_reference_implementation(rule in "[aé?*]{0,9}", text in "[aé]{0,9}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();

            let matches_text = pattern(&rule).matches_text(&text, &CallerName(None));

            prop_assert_eq!(matches_text, reference_match(&chars(&rule), &chars(&text)));
        }
    }

    #[test]
    fn adversarial_pattern_matches_quickly() {
        let (clock, many) = (OsClock::new(), |letter: &str| letter.repeat(16_000));
        let text = many("aa");
        let long = pattern(&format!("*{}b*", many("a")));

        let start = clock.monotonic();
        let is_match = (0..200).any(|_| long.matches_text(&text, &CallerName(None)));

        assert!(!is_match);
        assert!(clock.monotonic().since(start).as_secs() < 5);
    }

    #[test]
    fn searches_count_tokens_between_wildcards() {
        for (rule, searches) in [
            ("a?b", 0),
            ("a*b", 0),
            ("*", 0),
            ("a?*b?", 0),
            ("*a*", 1),
            ("a*b*c*d", 2),
            ("*a?b*", 3),
            ("**", 0),
        ] {
            assert_eq!(pattern(rule).searches(), searches, "{rule}");
        }
    }

    #[test]
    fn variables_are_substituted_literally() {
        let home = pattern("b/home/${aws:username}/*");

        assert!(home.matches_text("b/home/ann/x", &CallerName(Some("ann"))));
        assert!(!home.matches_text("b/home/bob/x", &CallerName(Some("ann"))));
        assert!(!home.matches_text("b/home/bob/x", &CallerName(Some("*"))));
        assert!(!home.matches_text("b/home//x", &CallerName(None)));
        assert!(pattern("${aws:username, 'all'}").matches_text("all", &CallerName(None)));
        assert!(pattern("a${*}").matches_text("a*", &CallerName(None)));
        assert!(!pattern("a${*}").matches_text("ab", &CallerName(None)));
        for unknown in ["${aws:SourceIp}", "${aws:username", "${}", "${aws:username, x}"] {
            let parse = Pattern::parse(unknown, Wildcards::Enabled, Variables::Enabled);
            assert!(parse.is_err(), "{unknown}");
        }
        assert!(
            Pattern::parse("${aws:username}", Wildcards::Enabled, Variables::Disabled).is_err()
        );
    }

    #[test]
    fn prefix_check_finds_possible_matches() {
        for (rule, start, expected) in [
            ("bucket/*", "bucket/", true),
            ("bucket/key", "bucket/", true),
            ("buck*", "bucket/", true),
            ("*", "bucket/", true),
            ("bucke?/a", "bucket/", true),
            ("bucket", "bucket/", false),
            ("other/*", "bucket/", false),
        ] {
            assert_eq!(pattern(rule).may_match_prefix(start), expected, "{rule}");
        }
    }
}
