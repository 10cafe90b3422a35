//! Helpers for user-facing messages: node names and error chains.

use std::collections::BTreeMap;
use std::error::Error;

use super::id::NodeId;

/// Returns the operator-assigned name of `node`, or its [short ID](NodeId::short) if `names` has no
/// entry for it.
pub fn name_of(names: &BTreeMap<NodeId, String>, node: NodeId) -> String {
    names.get(&node).cloned().unwrap_or_else(|| node.short())
}

/// Formats an error followed by its chain of sources. Skips a source whose message is already
/// included, because many errors print their own source.
#[must_use]
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut message = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        cause = error.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::with_causes;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot read 'a': {source}")]
    struct ReadError {
        source: std::io::Error,
    }

    #[derive(Debug, thiserror::Error)]
    #[error("the node cannot start")]
    struct StartError(#[source] ReadError);

    #[test]
    fn each_source_appears_once() {
        let error = ReadError { source: std::io::Error::other("it is gone") };

        assert_eq!(with_causes(&error), "cannot read 'a': it is gone");
        let expected = "the node cannot start: cannot read 'a': it is gone";
        assert_eq!(with_causes(&StartError(error)), expected);
    }
}
