//! The label that tells which disk's node has written a line of the server's log.

use std::borrow::Cow;

use parking_lot::RwLock;

use quorate_base::env::PerNode;

/// The directory of the node in each slot, or an empty string outside of any node.
static DISK: PerNode<RwLock<String>> = PerNode::new(RwLock::default);

/// Sets the disk that the lines of the current node name.
pub(super) fn set_disk(disk: String) {
    *DISK.write() = disk;
}

/// Adds the disk of the current node, if there is one, to a line in the text or JSON format.
#[must_use]
pub fn label_line(line: &str) -> Cow<'_, str> {
    let disk = DISK.read();
    match (line.strip_prefix('{'), line.split_once(' ')) {
        _ if disk.is_empty() => line.into(),
        (Some(fields), _) => {
            format!("{{\"disk\":{},{fields}", serde_json::Value::from(disk.as_str())).into()
        }
        (None, Some((time, rest))) => format!("{time} [{}] {rest}", disk.escape_debug()).into(),
        (None, None) => line.into(),
    }
}
