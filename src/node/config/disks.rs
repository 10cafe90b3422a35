//! Validation of `node.disks` and `node.fast_disks`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::check::Fault;
use super::load::ConfigError;
use super::sections::Node;

/// The identity of a directory, independent of the symlink or mount through which it is reached.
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

/// Returns the reasons why the configured disks cannot be used together. A missing directory is not
/// a fault, because the node runs without it.
pub(super) fn faults(node: &Node) -> Vec<String> {
    let internal = ["segments", "meta", "tls"].map(|name| node.data_dir.join(name));
    let fault = |(index, disk): (usize, &std::path::PathBuf)| {
        let shown = disk.display();
        if !disk.is_absolute() {
            return Some(format!("'{shown}' must be an absolute path"));
        }
        if internal.iter().any(|internal| is_same(internal, disk)) {
            return Some(format!(
                "'{shown}' is an internal subdirectory of node.data_dir: list node.data_dir \
                 itself instead"
            ));
        }
        let earlier = node.disks[..index].iter().find(|earlier| is_same(earlier, disk))?;
        Some(format!(
            "'{shown}' is the same directory as '{}': list it only once",
            earlier.display()
        ))
    };
    node.disks.iter().enumerate().filter_map(fault).collect()
}

impl Node {
    /// Adds the fast disks to this valid section, so that `node.disks` lists all disks.
    ///
    /// # Errors
    /// Returns [`ConfigError::Unusable`] if a fast disk cannot be used with the other disks.
    pub fn add_fast_disks(&mut self) -> Result<(), ConfigError> {
        if self.fast_disks.is_empty() {
            return Ok(());
        }
        if self.disks.is_empty() && !self.fast_disks.iter().any(|it| is_same(it, &self.data_dir)) {
            // An empty list stands for the data directory.
            self.disks.extend(std::path::absolute(&self.data_dir).ok());
        }
        self.disks.extend(self.fast_disks.iter().cloned());
        let fault = |reason| Fault { key: "node.fast_disks", reason };
        let found: Vec<Fault> = faults(self).into_iter().map(fault).collect();
        if found.is_empty() { Ok(()) } else { Err(ConfigError::Unusable(found)) }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::{Node, faults};

    fn faults_of(disks: &[PathBuf]) -> Vec<String> {
        faults(&Node { data_dir: "/srv/q".into(), disks: disks.to_vec(), ..Node::default() })
    }

    #[test]
    fn duplicate_directory_is_rejected_in_any_spelling() {
        let root = tempfile::tempdir().unwrap();
        let (directory, link) = (root.path().join("a"), root.path().join("link"));
        std::fs::create_dir(&directory).unwrap();
        std::os::unix::fs::symlink(&directory, &link).unwrap();

        assert!(faults_of(&[directory, link])[0].contains("is the same directory as"));
        assert!(
            faults_of(&["/not/there".into(), "/not//there/".into()])[0]
                .contains("list it only once")
        );
    }

    #[test]
    fn data_directory_is_allowed_but_its_subdirectories_are_not() {
        assert!(faults_of(&["/srv/q".into(), "/not/there".into(), "/nor/here".into()]).is_empty());
        assert!(faults_of(&["/srv/q/segments".into()])[0].contains("list node.data_dir itself"));
        assert!(faults_of(&["disk".into()])[0].contains("absolute path"));
    }
}
