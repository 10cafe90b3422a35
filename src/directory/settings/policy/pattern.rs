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
use super::fact::{Fact, Facts};

/// Interpretation of `*` and `?` in a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wildcards {
    /// `*` matches any string, and `?` matches any single character.
    Meant,
    /// Both characters match only themselves.
    Plain,
}

/// Support for `${…}` variables, which the first version of the policy language lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variables {
    /// Variables are substituted.
    Known,
    /// Patterns with variables are rejected.
    Unknown,
}

impl From<bool> for Variables {
    fn from(are_known: bool) -> Self {
        if are_known { Self::Known } else { Self::Unknown }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    /// Literal text. It is never empty and never adjacent to another `Text` token.
    Text(String),
    One,
    Any,
    /// A property of the caller, with an optional default value.
    Variable(Fact, Option<String>),
}

/// Parsed pattern that strings are matched against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern(Box<[Token]>);

impl Pattern {
    pub(super) fn read(
        text: &str,
        wildcards: Wildcards,
        variables: Variables,
    ) -> Result<Self, MalformedPolicy> {
        let (mut tokens, mut rest) = (Vec::new(), text);
        while let Some(c) = rest.chars().next() {
            if let Some(inner) = rest.strip_prefix("${") {
                let (name, after) = inner
                    .split_once('}')
                    .filter(|_| variables == Variables::Known)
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
                '*' if wildcards == Wildcards::Meant => tokens.push(Token::Any),
                '?' if wildcards == Wildcards::Meant => tokens.push(Token::One),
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
    pub(super) fn in_small_letters(self) -> Self {
        let small = |token| match token {
            Token::Text(text) => Token::Text(text.to_ascii_lowercase()),
            other => other,
        };
        Self(self.0.into_iter().map(small).collect())
    }

    /// Returns the number of tokens between two `*`. Each of them requires a search through the
    /// input.
    pub(super) fn searches(&self) -> usize {
        let mut between = self.0.split(|token| *token == Token::Any);
        // The first and last segments are anchored to the ends of the input, so they need no
        // search.
        between.next();
        between.next_back();
        between.map(<[Token]>::len).sum()
    }

    /// Returns whether the whole of `text` matches. The pattern matches nothing if a variable has
    /// no value and no default.
    pub(super) fn fits(&self, text: &str, facts: &dyn Facts) -> bool {
        self.resolved(facts).is_some_and(|tokens| fits(&tokens, text))
    }

    /// Returns whether `text` could match for some values of the variables.
    pub(super) fn may_be(&self, text: &str) -> bool {
        fits(&self.0, text)
    }

    /// Returns whether some string that begins with `start` could match.
    pub(super) fn may_begin(&self, start: &str) -> bool {
        let mut rest = start;
        for token in &self.0 {
            if rest.is_empty() {
                return true;
            }
            rest = match token {
                Token::Any | Token::Variable(..) => return true,
                Token::Text(text) if text.starts_with(rest) => return true,
                token => match after(std::slice::from_ref(token), rest) {
                    Some(rest) => rest,
                    None => return false,
                },
            };
        }
        rest.is_empty()
    }

    /// Returns whether the pattern matches exactly one string.
    pub(super) fn is_fixed(&self) -> bool {
        self.0.iter().all(|token| matches!(token, Token::Text(_)))
    }

    /// Returns the tokens with variables substituted, or `None` if a variable has no value and no
    /// default.
    fn resolved(&self, facts: &dyn Facts) -> Option<Cow<'_, [Token]>> {
        if !self.0.iter().any(|token| matches!(token, Token::Variable(..))) {
            return Some(Cow::Borrowed(&self.0));
        }
        let mut tokens = Vec::with_capacity(self.0.len());
        for token in &self.0 {
            match token {
                Token::Variable(fact, otherwise) => {
                    let value = facts.values(fact).unwrap_or_default().into_iter().next();
                    let value = value.or_else(|| otherwise.clone())?;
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
    let (name, otherwise) = match inner.split_once(',') {
        None => (inner, None),
        Some((name, quoted)) => {
            let text = quoted.trim().strip_prefix('\'')?.strip_suffix('\'')?;
            (name, Some(text.to_owned()))
        }
    };
    Fact::of_variable(name.trim()).map(|fact| Token::Variable(fact, otherwise))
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
fn fits(tokens: &[Token], text: &str) -> bool {
    let mut pieces = tokens.split(|token| matches!(token, Token::Any | Token::Variable(..)));
    let Some(rest) = after(pieces.next().unwrap_or_default(), text) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    let rest = pieces.try_fold(rest, |rest, piece| after_first(piece, rest));
    rest.is_some_and(|rest| ends_with(rest, last))
}

/// Matches `piece` at the start of `text` and returns the remaining input.
fn after<'a>(piece: &[Token], text: &'a str) -> Option<&'a str> {
    piece.iter().try_fold(text, |rest, token| match token {
        Token::Text(wanted) => rest.strip_prefix(wanted.as_str()),
        _ => rest.chars().next().map(|c| &rest[c.len_utf8()..]),
    })
}

/// Finds the first occurrence of `piece` in `text` and returns the input after it.
fn after_first<'a>(piece: &[Token], text: &'a str) -> Option<&'a str> {
    match piece {
        [] => Some(text),
        [Token::Text(wanted)] => {
            let at = memmem::find(text.as_bytes(), wanted.as_bytes())?;
            text.get(at + wanted.len()..)
        }
        _ => text.char_indices().find_map(|(at, _)| after(piece, &text[at..])),
    }
}

fn ends_with(text: &str, piece: &[Token]) -> bool {
    let before = piece.iter().rev().try_fold(text, |rest, token| match token {
        Token::Text(wanted) => rest.strip_suffix(wanted.as_str()),
        _ => rest.chars().next_back().map(|c| &rest[..rest.len() - c.len_utf8()]),
    });
    before.is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Fact, Facts, Pattern, Variables, Wildcards};
    use crate::env::{Clock as _, OsClock};

    struct Named(Option<&'static str>);

    impl Facts for Named {
        fn values(&self, fact: &Fact) -> Option<Vec<String>> {
            let is_name = *fact == Fact::UserName;
            Some(self.0.filter(|_| is_name).map(str::to_owned).into_iter().collect())
        }
    }

    fn pattern(text: &str) -> Pattern {
        Pattern::read(text, Wildcards::Meant, Variables::Known).unwrap()
    }

    /// Naive reference implementation of wildcard matching.
    fn slowly(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', after)) => (0..=text.len()).any(|taken| slowly(after, &text[taken..])),
            Some((c, after)) => text
                .split_first()
                .is_some_and(|(first, rest)| (*c == '?' || c == first) && slowly(after, rest)),
        }
    }

    proptest! {
        #[test]
        fn patterns_fit_by_their_definition(rule in "[aé?*]{0,9}", text in "[aé]{0,9}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();

            let fits = pattern(&rule).fits(&text, &Named(None));

            prop_assert_eq!(fits, slowly(&chars(&rule), &chars(&text)));
        }
    }

    #[test]
    fn no_pattern_takes_long() {
        let (clock, many) = (OsClock::new(), |letter: &str| letter.repeat(16_000));
        let text = many("aa");
        let long = pattern(&format!("*{}b*", many("a")));

        let began = clock.monotonic();
        let fits = (0..200).any(|_| long.fits(&text, &Named(None)));

        assert!(!fits);
        assert!(clock.monotonic().since(began).as_secs() < 5);
    }

    #[test]
    fn what_is_looked_for_in_the_middle_is_counted() {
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
    fn variables_stand_for_the_caller_and_their_text_has_no_wildcards() {
        let home = pattern("b/home/${aws:username}/*");

        assert!(home.fits("b/home/ann/x", &Named(Some("ann"))));
        assert!(!home.fits("b/home/bob/x", &Named(Some("ann"))));
        assert!(!home.fits("b/home/bob/x", &Named(Some("*"))));
        assert!(!home.fits("b/home//x", &Named(None)));
        assert!(pattern("${aws:username, 'all'}").fits("all", &Named(None)));
        assert!(pattern("a${*}").fits("a*", &Named(None)));
        assert!(!pattern("a${*}").fits("ab", &Named(None)));
        for unknown in ["${aws:SourceIp}", "${aws:username", "${}", "${aws:username, x}"] {
            let read = Pattern::read(unknown, Wildcards::Meant, Variables::Known);
            assert!(read.is_err(), "{unknown}");
        }
        assert!(Pattern::read("${aws:username}", Wildcards::Meant, Variables::Unknown).is_err());
    }

    #[test]
    fn a_pattern_tells_with_what_its_texts_may_begin() {
        for (rule, start, wanted) in [
            ("bucket/*", "bucket/", true),
            ("bucket/key", "bucket/", true),
            ("buck*", "bucket/", true),
            ("*", "bucket/", true),
            ("bucke?/a", "bucket/", true),
            ("bucket", "bucket/", false),
            ("other/*", "bucket/", false),
        ] {
            assert_eq!(pattern(rule).may_begin(start), wanted, "{rule}");
        }
    }
}
