//! Grouping of unsuccessful calls by error message.

use std::collections::{BTreeMap, BTreeSet};

use crate::checker::call::Call;
use crate::history::Kind;

/// Maximum number of groups. The least frequent errors are merged into one group.
const GROUPS_MAX: usize = 16;

/// Maximum length of a group's message in characters.
const LENGTH_MAX: usize = 100;

/// Longer digit sequences, such as ports and times, are masked before grouping.
const DIGITS_MAX: usize = 3;

/// A group of calls with the same error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorGroup {
    /// The normalized error message.
    pub what: String,
    /// Whether the calls failed or are indeterminate.
    pub outcome: Kind,
    /// The number of calls.
    pub count: usize,
    /// The functions of the calls.
    pub functions: BTreeSet<String>,
    /// The nodes that received the calls.
    pub nodes: BTreeSet<usize>,
}

/// Groups all unserved calls by error, most frequent first.
#[must_use]
pub fn group_errors(calls: &[Call<'_>]) -> Vec<ErrorGroup> {
    let mut groups: BTreeMap<(String, bool), ErrorGroup> = BTreeMap::new();
    for call in calls.iter().filter(|call| !call.was_served()) {
        let error = call.end.and_then(|end| end.error.as_deref());
        let none = if call.end.is_some() { "no reason given" } else { "no response" };
        let what = normalize(error.unwrap_or(none));
        let outcome = call.outcome();
        let group = groups.entry((what.clone(), outcome == Kind::Fail)).or_insert_with(|| {
            let (functions, nodes) = (BTreeSet::new(), BTreeSet::new());
            ErrorGroup { what, outcome, count: 0, functions, nodes }
        });
        group.count += 1;
        group.functions.insert(call.f().to_owned());
        group.nodes.extend(call.begin.node);
    }
    let mut sorted: Vec<ErrorGroup> = groups.into_values().collect();
    sorted.sort_by_key(|group| std::cmp::Reverse(group.count));
    if sorted.len() > GROUPS_MAX {
        let rest = sorted.split_off(GROUPS_MAX - 1);
        sorted.push(ErrorGroup {
            what: format!("{} other kinds", rest.len()),
            outcome: Kind::Info,
            count: rest.iter().map(|group| group.count).sum(),
            functions: rest.iter().flat_map(|group| group.functions.clone()).collect(),
            nodes: rest.iter().flat_map(|group| group.nodes.clone()).collect(),
        });
    }
    sorted
}

/// Masks long digit sequences in an error message and truncates it.
fn normalize(error: &str) -> String {
    let mut message = String::new();
    let mut digits = String::new();
    for character in error.chars().chain(['\n']) {
        if character.is_ascii_digit() {
            digits.push(character);
            continue;
        }
        message.push_str(if digits.len() > DIGITS_MAX { "#" } else { &digits });
        digits.clear();
        message.push(character);
    }
    super::markup::shortened(message.trim_end(), LENGTH_MAX)
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn ports_are_masked_and_status_codes_are_not() {
        assert_eq!(normalize("503 from 127.0.0.1:49152"), "503 from 127.0.0.1:#");
        assert_eq!(normalize("took 12345"), "took #");
        assert_eq!(normalize("404"), "404");
    }
}
