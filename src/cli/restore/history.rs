//! The reduction of a version listing to the versions that decide how each key is restored.

use quorate_base::env::UnixMillis;
use quorate_network::client::s3::RemoteVersion;

use super::RestoreArgs;

/// The relevant versions of one key.
pub(super) struct History {
    pub(super) current: RemoteVersion,
    /// The ID of the version or delete marker that `current` replaced.
    pub(super) replaced: Option<String>,
    /// The version or delete marker that was current at the time to restore.
    pub(super) past: Option<RemoteVersion>,
    /// Whether `past` is known to have been deleted only after that time.
    was_deleted_later: bool,
}

impl History {
    /// Returns the version to restore, or `None` if the key had no object at that time.
    pub(super) fn source(&self) -> Option<&RemoteVersion> {
        self.past.as_ref().filter(|version| !version.is_delete_marker)
    }
}

/// Adds the next entry of a listing, in which the versions of a key are ordered from new to old.
/// `deleted` is the time at which the source of a backup deleted it, and `time` is in Unix seconds.
pub(super) fn add(
    histories: &mut Vec<History>,
    (version, deleted): (RemoteVersion, Option<UnixMillis>),
    time: u64,
    args: &RestoreArgs,
) {
    let history = histories.last_mut().filter(|it| it.current.object.key == version.object.key);
    let has_happened = |event: UnixMillis| event.0 / 1_000 <= time;
    let was_gone = deleted.is_some_and(has_happened) && !args.include_deleted;
    let past = (has_happened(version.object.last_modified) && !was_gone).then(|| version.clone());
    let was_deleted_later = deleted.is_some();
    let Some(history) = history else {
        return histories.push(History {
            current: version,
            replaced: None,
            past,
            was_deleted_later,
        });
    };
    if version.is_latest {
        (history.current, history.replaced) = (version, None);
        // In a backup, deleted versions can precede the current one. A store need not report the
        // time of their deletion.
        history.past.take_if(|_| !history.was_deleted_later && !args.include_deleted);
    } else {
        history.replaced.get_or_insert(version.version_id);
    }
    if history.past.is_none() {
        (history.past, history.was_deleted_later) = (past, was_deleted_later);
    }
}
