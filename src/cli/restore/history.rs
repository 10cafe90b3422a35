//! The reduction of a version listing to the versions that decide how each key is restored.

use quorate_network::client::s3::RemoteVersion;

use super::RestoreArgs;

/// The relevant versions of one key.
pub(super) struct History {
    pub(super) current: RemoteVersion,
    /// The ID of the version or delete marker that `current` replaced.
    pub(super) replaced: Option<String>,
    /// The version or delete marker that was current at the time to restore.
    pub(super) past: Option<RemoteVersion>,
}

impl History {
    /// Returns the version to restore, or `None` if the key had no object at that time.
    pub(super) fn source(&self) -> Option<&RemoteVersion> {
        self.past.as_ref().filter(|version| !version.is_delete_marker)
    }
}

/// Adds the next entry of a listing, in which the versions of a key are ordered from new to old.
/// `time` is in Unix seconds.
pub(super) fn add(
    histories: &mut Vec<History>,
    version: RemoteVersion,
    time: u64,
    args: &RestoreArgs,
) {
    let past = (version.object.last_modified.0 / 1_000 <= time).then(|| version.clone());
    match histories.last_mut().filter(|it| it.current.object.key == version.object.key) {
        Some(history) => {
            // In a backup, the versions that its source has deleted can precede the current one.
            if version.is_latest {
                (history.current, history.replaced) = (version, None);
                history.past.take_if(|_| !args.include_deleted);
            } else {
                history.replaced.get_or_insert(version.version_id);
            }
            history.past = history.past.take().or(past);
        }
        None => histories.push(History { current: version, replaced: None, past }),
    }
}
