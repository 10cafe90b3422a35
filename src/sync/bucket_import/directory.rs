//! The interface to a source that consists of files, and its use from async code.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use quorate_base::env::{Tasks, UnixMillis, blocking};
use quorate_catalog::OriginObject;

use super::ImportError;
use super::migration::DirectorySpec;

/// The number of calls that one node makes at once. A hung drive holds no more threads than that.
const CONCURRENT_CALLS: usize = 16;
/// The number of leftover files that are named.
const PATHS_MAX: usize = 10;

/// The bytes of an object, in pieces of bounded size.
pub type Pieces = Box<dyn Iterator<Item = Result<Vec<u8>, ImportError>> + Send>;

/// The functions through which a node reaches directories. They may block.
#[derive(Clone, Copy)]
pub struct DirectoryOpener {
    /// Opens the directories of a source.
    pub open: fn(&DirectorySpec) -> Result<Arc<dyn Directory>, ImportError>,
    /// Removes files from drives that were taken over, and returns the rest. The call can be repeated.
    pub remove: fn(&DirectorySpec, &Removal) -> Result<Leftovers, ImportError>,
}

/// The files that the end of a takeover removes.
pub struct Removal {
    /// The buckets of which every version was verified.
    pub buckets: Vec<String>,
    /// Whether the source's own metadata stays, because some buckets do.
    pub keeps_metadata: bool,
    /// The end of the last comparison. Keys that have changed since then stay.
    pub compared: UnixMillis,
}

/// The files that no version accounts for. They are never removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftovers {
    /// The number of files.
    pub files: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The first ten of their paths.
    pub paths: Vec<String>,
}

impl Leftovers {
    /// Adds one file.
    pub fn add(&mut self, path: &Path, bytes: u64) {
        self.merge(&Self { files: 1, bytes, paths: vec![path.display().to_string()] });
    }

    /// Adds the files of `other`.
    pub fn merge(&mut self, other: &Self) {
        (self.files, self.bytes) =
            (self.files + other.files, self.bytes.saturating_add(other.bytes));
        self.paths
            .extend(other.paths.iter().take(PATHS_MAX.saturating_sub(self.paths.len())).cloned());
    }
}

/// The drives of the weakest erasure set that lack the source's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriveLosses {
    /// Those that do not work.
    pub absent: u8,
    /// Those that work as disks of the cluster.
    pub replaced: u8,
}

/// The attributes of an object that a listing shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The size, in bytes.
    pub size: u64,
    /// The ETag without quotes. It is empty if damage hides it.
    pub etag: String,
}

/// An object in a directory. Both methods may block, and fail if the object cannot be read.
pub trait StoredObject: Send + Sync {
    /// Returns all attributes.
    fn describe(&self) -> Result<OriginObject, ImportError>;

    /// Returns the bytes in a range.
    fn read(&self, range: Range<u64>) -> Result<Pieces, ImportError>;

    /// Returns the kinds of attributes that the copy will lack.
    fn dropped_attributes(&self) -> Vec<&'static str>;
}

/// An object that cannot be read, for this reason.
impl StoredObject for ImportError {
    fn describe(&self) -> Result<OriginObject, ImportError> {
        Err(self.clone())
    }

    fn read(&self, _range: Range<u64>) -> Result<Pieces, ImportError> {
        Err(self.clone())
    }

    fn dropped_attributes(&self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// A version in a directory.
pub struct StoredVersion {
    /// The version ID at the source.
    pub id: String,
    /// The modification time.
    pub modified: UnixMillis,
    /// The object, or `None` for a delete marker.
    pub object: Option<(Listed, Arc<dyn StoredObject>)>,
    /// The number of drives that the version survives without any [`DriveLosses`].
    pub spare: u8,
}

/// The continuation of a listing.
pub enum Visit {
    /// The next key follows.
    Next,
    /// The first key without this prefix follows.
    Skip(Bytes),
    /// The listing ends.
    Stop,
}

/// The objects of a source that consists of files. Every method may block.
pub trait Directory: Send + Sync {
    /// Returns the names of the buckets.
    fn bucket_names(&self) -> Result<Vec<String>, ImportError>;

    /// Returns the versions of a key, newest first. A key whose versions are unknown has one object
    /// that cannot be read.
    fn versions(&self, bucket: &str, key: &str) -> Result<Vec<StoredVersion>, ImportError>;

    /// Passes the keys that start with `prefix` and are not less than `from` to `visit`, in byte order.
    fn list(
        &self,
        bucket: &str,
        prefix_and_from: (&str, &[u8]),
        visit: &mut dyn FnMut(String, Vec<StoredVersion>) -> Visit,
    ) -> Result<(), ImportError>;

    /// Fails if a copy of `bytes` would leave too little space on drives that the cluster shares.
    /// Returns the space that the fullest of them can spare, in bytes.
    fn check_space(&self, _bytes: u64) -> Result<u64, ImportError> {
        Ok(u64::MAX)
    }

    /// Returns the files of a bucket that no version accounts for. The empty name stands for the files
    /// outside the buckets.
    fn leftovers(&self, _bucket: &str) -> Result<Leftovers, ImportError> {
        Ok(Leftovers::default())
    }

    /// Returns the drives that lack the source's data now.
    fn drive_losses(&self) -> DriveLosses {
        DriveLosses::default()
    }

    /// Removes the files of a key from drives that were taken over.
    fn free(&self, _bucket: &str, _key: &str) -> Result<(), ImportError> {
        Ok(())
    }
}

/// The threads on which a node calls a [`Directory`].
#[derive(Clone)]
pub(super) struct Caller {
    tasks: Arc<dyn Tasks>,
    permits: Arc<Semaphore>,
}

impl Caller {
    pub(super) fn new(tasks: Arc<dyn Tasks>) -> Self {
        Self { tasks, permits: Arc::new(Semaphore::new(CONCURRENT_CALLS)) }
    }

    pub(super) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ImportError> + Send + 'static,
    ) -> Result<T, ImportError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let result = blocking(&self.tasks, move || (work(), permit).0).await;
        result.unwrap_or_else(|| {
            Err(ImportError::Unavailable("this node is shutting down".to_owned()))
        })
    }

    /// Streams a range of an object.
    pub(super) fn read(
        &self,
        object: Arc<dyn StoredObject>,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, ImportError>> {
        let caller = self.clone();
        let step = move |open: Option<Pieces>| {
            let (caller, object, range) = (caller.clone(), Arc::clone(&object), range.clone());
            let next = move || {
                let mut pieces = open.map_or_else(|| object.read(range), Ok)?;
                Ok(pieces.next().transpose()?.map(|piece| (piece.into(), Some(pieces))))
            };
            async move { caller.call(next).await }
        };
        stream::try_unfold(None, step).boxed()
    }
}
