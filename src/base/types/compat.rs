//! Released functions that exist only for API compatibility.

use std::collections::BTreeMap;

use super::id::NodeId;

/// Replaces full and [short](NodeId::short) node IDs in `text` with node names, and removes
/// repeated parts between semicolons.
///
/// Error messages already contain node names, and the replacement also affects user text that
/// resembles an ID.
#[doc(hidden)]
#[must_use]
pub fn with_names(text: &str, names: &BTreeMap<NodeId, String>) -> String {
    let is_hex = |c: char| c.is_ascii_hexdigit();
    let find_name = |word: &str| {
        let has_id = |node: &NodeId| match word.len() {
            8 => node.short() == word,
            32 => node.to_string() == word,
            _ => false,
        };
        names.iter().find(|(node, _)| has_id(node)).map(|(_, name)| name.as_str())
    };
    let (mut message, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(start) = rest.find(is_hex) {
        let (before, word) = rest.split_at(start);
        let (word, after) = word.split_at(word.find(|c| !is_hex(c)).unwrap_or(word.len()));
        message.push_str(before);
        message.push_str(find_name(word).unwrap_or(word));
        rest = after;
    }
    message.push_str(rest);
    remove_repeated_parts(&message)
}

/// Removes each semicolon-separated part that repeats an earlier part, or that repeats the cause at
/// the end of an earlier part.
fn remove_repeated_parts(text: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in text.split("; ") {
        let repeats_part = |earlier: &&str| {
            earlier
                .strip_suffix(part)
                .is_some_and(|before| before.is_empty() || before.ends_with(": "))
        };
        if !parts.iter().any(repeats_part) {
            parts.push(part);
        }
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::with_names;
    use crate::types::NodeId;

    #[test]
    fn known_node_ids_are_replaced_with_names() {
        let (known, unknown) = (NodeId::from_bytes([0xab; 16]), NodeId::from_bytes([0xcd; 16]));
        let names = BTreeMap::from([(known, "n1".to_owned())]);

        let text = format!("peer {known} is down; {}: no; {unknown}: deadbeef", known.short());

        let message = with_names(&text, &names);
        assert_eq!(message, format!("peer n1 is down; n1: no; {unknown}: deadbeef"));
    }

    #[test]
    fn repeated_parts_are_removed() {
        let text = "1 of 2 answered: n2 is down; n3 is down; n2 is down; n3 is down; down";

        let message = with_names(text, &BTreeMap::new());

        assert_eq!(message, "1 of 2 answered: n2 is down; n3 is down; down");
    }
}
