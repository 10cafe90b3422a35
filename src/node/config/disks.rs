//! What `node.disks` must not say.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::sections::Node;

/// What tells a folder from all others, by whichever link or mount it is reached.
#[derive(PartialEq)]
struct Inode {
    device: u64,
    number: u64,
}

fn is_same(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| {
        let found = std::fs::metadata(path).ok()?;
        Some(Inode { device: found.dev(), number: found.ino() })
    };
    one == other || inode(one).is_some_and(|one| Some(one) == inode(other))
}

/// Why these disks cannot be used together. A folder that is not there is no fault: the node goes on without it.
pub(super) fn faults(node: &Node) -> Vec<String> {
    let own = ["segments", "meta", "tls"].map(|name| node.data_dir.join(name));
    let fault = |(place, disk): (usize, &std::path::PathBuf)| {
        let shown = disk.display();
        if !disk.is_absolute() {
            return Some(format!("'{shown}' must be a whole path, from /"));
        }
        if own.iter().any(|own| is_same(own, disk)) {
            return Some(format!("'{shown}' is a part of node.data_dir: name that folder itself"));
        }
        let earlier = node.disks[..place].iter().find(|earlier| is_same(earlier, disk))?;
        Some(format!("'{shown}' is the same folder as '{}': name it once", earlier.display()))
    };
    node.disks.iter().enumerate().filter_map(fault).collect()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::{Node, faults};

    fn of(disks: &[PathBuf]) -> Vec<String> {
        faults(&Node { data_dir: "/srv/q".into(), disks: disks.to_vec(), ..Node::default() })
    }

    #[test]
    fn the_same_folder_is_refused_however_it_is_written() {
        let root = tempfile::tempdir().unwrap();
        let (folder, link) = (root.path().join("a"), root.path().join("link"));
        std::fs::create_dir(&folder).unwrap();
        std::os::unix::fs::symlink(&folder, &link).unwrap();

        assert!(of(&[folder, link])[0].contains("is the same folder as"));
        assert!(of(&["/not/there".into(), "/not//there/".into()])[0].contains("name it once"));
    }

    #[test]
    fn the_data_folder_may_be_named_and_its_parts_may_not() {
        assert!(of(&["/srv/q".into(), "/not/there".into(), "/nor/here".into()]).is_empty());
        assert!(of(&["/srv/q/segments".into()])[0].contains("name that folder itself"));
        assert!(of(&["disk".into()])[0].contains("whole path"));
    }
}
