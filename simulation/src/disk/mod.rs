//! Simulated disk: an in-memory directory that supports crashes, running out of space, and bit
//! corruption.
//!
//! A crash preserves all synced bytes. The unsynced writes of a file survive completely, not at
//! all, as a torn prefix, or as a random subset of 512-byte sectors. Unsynced file creations,
//! removals and renames survive in order, up to a random point.
//!
//! After a failed sync, the affected writes remain readable, as they do when a kernel marks the
//! pages as clean. Later syncs do not persist those writes, and a crash loses them.

mod file;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_store::{Create, Disk, DiskFile, DiskSpace, StoreError};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::costs;
use crate::power::{Power, Step};
use crate::seeks::Head;
use crate::stalls::{self, Device};

use file::FileState;

/// The size of a write that is atomic even during a power failure.
const SECTOR_BYTES: usize = 512;
const UNLIMITED: u64 = 1 << 50;

/// An in-memory directory. Clones share the same disk, and [`SimDisk::crash`] creates the disk for
/// the next boot.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    power: Power,
    pub(crate) device: Device,
}

type FileNumber = u64;

#[derive(Clone)]
struct State {
    files: BTreeMap<FileNumber, FileState>,
    names: BTreeMap<String, FileNumber>,
    names_synced: BTreeMap<String, FileNumber>,
    names_unsynced: Vec<NameChange>,
    files_created: FileNumber,
    capacity: u64,
    head: Head,
    /// Whether the files claim to write directly, so that a segment log pads its chunks.
    writes_directly: bool,
    sync_failures: u64,
    directory_sync_failures: u64,
    /// Whether file descriptors are available for opening files.
    can_open: bool,
    /// The reason why every change is rejected during this boot, if it is.
    stopped: Option<String>,
    dead: bool,
}

#[derive(Clone)]
enum NameChange {
    Set(String, FileNumber),
    Remove(String),
    Rename(String, String),
}

impl SimDisk {
    /// Creates an empty disk with unlimited capacity.
    #[must_use]
    pub fn new(power: Power) -> Self {
        let state = State {
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            names_synced: BTreeMap::new(),
            names_unsynced: Vec::new(),
            files_created: 0,
            capacity: UNLIMITED,
            head: Head::default(),
            writes_directly: false,
            sync_failures: 0,
            directory_sync_failures: 0,
            can_open: true,
            stopped: None,
            dead: false,
        };
        Self { state: Arc::new(Mutex::new(state)), power, device: Device::default() }
    }

    /// Simulates a power failure and returns the disk as the next boot sees it. This disk, its
    /// clones and its open files become unusable.
    #[must_use]
    pub fn crash(&self, seed: u64, power: Power) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let next = Self { device: self.device.clone(), ..Self::new(power) };
        let mut old = self.state.lock();
        old.dead = true;
        let mut new = next.state.lock();
        new.files_created = old.files_created;
        new.capacity = old.capacity;
        new.head = old.head;
        new.writes_directly = old.writes_directly;
        new.names = old.names_synced.clone();
        let surviving = rng.random_range(0..=old.names_unsynced.len());
        for change in &old.names_unsynced[..surviving] {
            change.apply(&mut new.names);
        }
        new.names_synced = new.names.clone();
        for (number, file) in &old.files {
            new.files.insert(*number, file.crashed(&mut rng));
        }
        drop(new);
        next
    }

    /// Simulates a process kill and returns a disk with all written data, whether synced or not.
    /// This disk, its clones and its open files become unusable.
    #[must_use]
    pub fn kill(&self, power: Power) -> Self {
        let mut old = self.state.lock();
        let state = State {
            sync_failures: 0,
            directory_sync_failures: 0,
            can_open: true,
            stopped: None,
            ..old.clone()
        };
        old.dead = true;
        Self { state: Arc::new(Mutex::new(state)), power, device: self.device.clone() }
    }

    /// Returns an independent copy of this disk.
    #[must_use]
    pub fn duplicate(&self, power: Power) -> Self {
        Self {
            state: Arc::new(Mutex::new(self.state.lock().clone())),
            power,
            device: Device::default(),
        }
    }

    /// Sets the duration of a seek, which delays the result of the blocking work that needs it.
    pub fn set_seek_time(&self, seek_time: Duration) {
        self.state.lock().head.seek_time = seek_time;
    }

    /// Makes a segment log pad its chunks as it does for direct writes. The padding depends on the
    /// addresses of buffers, so a run is reproducible only if the test places every buffer.
    pub fn write_directly(&self) {
        self.state.lock().writes_directly = true;
    }

    /// Moves the head to data that this disk does not model.
    pub(crate) fn seek(&self) {
        self.state.lock().head.seek();
    }

    /// Drops all files from the page cache.
    pub fn drop_cache(&self) {
        for file in self.state.lock().files.values_mut() {
            file.cached_from = to_u64(file.bytes.len());
        }
    }

    /// Returns the total size of all files, in bytes.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.state.lock().used()
    }

    /// Limits the total size of all files to `bytes`.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity = bytes;
    }

    /// Makes the next `count` file or directory syncs fail. The writes of a failed file sync remain
    /// readable until a power failure, but later syncs do not persist them.
    pub fn fail_syncs(&self, count: u64) {
        self.state.lock().sync_failures = count;
    }

    /// Makes the next `count` directory syncs fail. File syncs are not affected.
    pub fn fail_folder_syncs(&self, count: u64) {
        self.state.lock().directory_sync_failures = count;
    }

    /// Makes every attempt to open a file fail because no file descriptors are left.
    pub fn use_up_descriptors(&self) {
        self.state.lock().can_open = false;
    }

    /// Allows files to be opened again.
    pub fn free_descriptors(&self) {
        self.state.lock().can_open = true;
    }

    /// Reduces the capacity so that only 1,000 bytes remain free.
    pub fn fill_up(&self) {
        let mut state = self.state.lock();
        state.capacity = state.used() + 1_000;
    }

    /// Restores unlimited capacity.
    pub fn make_room(&self) {
        self.state.lock().capacity = UNLIMITED;
    }

    /// Flips one bit in a file selected by `random`. Returns `false` if all files are empty.
    #[must_use]
    pub fn rot(&self, random: u64) -> bool {
        let Some((name, position)) = self.pick_position(random) else { return false };
        self.flip_bit(&name, position, u8::try_from(random % 8).unwrap_or_default());
        true
    }

    /// Makes a sector selected by `random` unreadable. Returns `false` if all files are empty.
    #[must_use]
    pub fn lose_sector(&self, random: u64) -> bool {
        let Some((name, position)) = self.pick_position(random) else { return false };
        let start = to_u64(position / SECTOR_BYTES * SECTOR_BYTES);
        self.make_unreadable(&name, start..start + to_u64(SECTOR_BYTES));
        true
    }

    /// Selects a non-empty file and an offset in that file.
    fn pick_position(&self, random: u64) -> Option<(String, usize)> {
        let mut state = self.state.lock();
        let names: Vec<String> = state.names.keys().cloned().collect();
        let mut files = names.into_iter().filter_map(|name| {
            let length = state.file(&name)?.bytes.len();
            (length > 0).then_some((name, length))
        });
        let files: Vec<(String, usize)> = files.by_ref().collect();
        let random = usize::try_from(random >> 3).unwrap_or_default();
        let (name, length) = files.get(random % files.len().max(1))?;
        Some((name.clone(), random / files.len() % length))
    }

    /// Flips one bit silently, so that only a checksum can detect the corruption.
    pub fn flip_bit(&self, name: &str, position: usize, bit: u8) {
        if let Some(FileState { bytes, durable, .. }) = self.state.lock().file(name) {
            for byte in [bytes.get_mut(position), durable.get_mut(position)].into_iter().flatten() {
                *byte ^= 1 << (bit % 8);
            }
        }
    }

    /// Makes reads of this byte range fail.
    pub fn make_unreadable(&self, name: &str, range: Range<u64>) {
        if let Some(file) = self.state.lock().file(name) {
            file.unreadable.push(range);
        }
    }

    /// Makes the entire file readable again.
    pub fn make_readable(&self, name: &str) {
        if let Some(file) = self.state.lock().file(name) {
            file.unreadable.clear();
        }
    }

    /// Discards all bytes from offset `length` onward, including synced bytes.
    pub fn cut(&self, name: &str, length: usize) {
        if let Some(file) = self.state.lock().file(name) {
            file.bytes.truncate(length);
            *file =
                FileState::with_durable_bytes(std::mem::take(&mut file.bytes), &file.unreadable);
        }
    }

    /// Removes a file durably. Open handles can still read it.
    pub fn lose(&self, name: &str) {
        let mut state = self.state.lock();
        state.names.remove(name);
        state.names_synced.remove(name);
        state.names_unsynced.retain(|it| !matches!(it, NameChange::Set(set, _) if set == name));
    }

    /// Returns the current content of a file.
    #[must_use]
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        self.state.lock().file(name).map(|file| file.bytes.clone()).unwrap_or_default()
    }

    /// Creates or replaces a file and makes it durable.
    pub fn restore(&self, name: &str, bytes: Vec<u8>) {
        let mut state = self.state.lock();
        let number = state.create(name);
        state.names_synced.insert(name.to_owned(), number);
        state.files.insert(number, FileState::with_durable_bytes(bytes, &[]));
    }

    fn step(&self, state: &State, name: &'static str) -> Result<Step, StoreError> {
        self.check_alive(state)?;
        if let Some(reason) = state.stopped.clone() {
            return Err(StoreError::Stopped { path: simulated_path(), reason });
        }
        match self.power.step(name) {
            Step::Off => Err(power_off_error()),
            step => Ok(step),
        }
    }

    fn check_alive(&self, state: &State) -> Result<(), StoreError> {
        self.device.record_use();
        if state.dead || self.power.is_off() { Err(power_off_error()) } else { Ok(()) }
    }

    fn change_names(&self, name: &'static str, change: NameChange) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        let step = self.step(&state, name)?;
        change.apply(&mut state.names);
        state.names_unsynced.push(change);
        check_completed(step)
    }
}

impl State {
    fn file(&mut self, name: &str) -> Option<&mut FileState> {
        let number = self.names.get(name)?;
        self.files.get_mut(number)
    }

    fn create(&mut self, name: &str) -> FileNumber {
        self.files_created += 1;
        self.names.insert(name.to_owned(), self.files_created);
        self.files.insert(self.files_created, FileState::default());
        self.files_created
    }

    fn used(&self) -> u64 {
        let numbers = self.names.values();
        numbers
            .filter_map(|number| self.files.get(number))
            .map(|file| to_u64(file.bytes.len()))
            .sum()
    }

    fn free_space(&self) -> usize {
        usize::try_from(self.capacity.saturating_sub(self.used())).unwrap_or(usize::MAX)
    }

    fn check_sync(&mut self) -> Result<(), StoreError> {
        consume_failure(&mut self.sync_failures)
    }

    fn check_directory_sync(&mut self) -> Result<(), StoreError> {
        consume_failure(&mut self.directory_sync_failures)?;
        self.check_sync()
    }
}

impl Disk for SimDisk {
    fn open(&self, name: &str, create: Create) -> Result<Arc<dyn DiskFile>, StoreError> {
        let mut state = self.state.lock();
        self.check_alive(&state)?;
        if !state.can_open {
            return Err(StoreError::TooManyFiles { path: simulated_path().join(name) });
        }
        state.head.seek();
        let number = match (state.names.get(name), create) {
            (Some(number), _) => *number,
            (None, Create::MustExist) => return Err(io_error("open", name)),
            (None, Create::IfMissing) => {
                let step = self.step(&state, "disk: create")?;
                let number = state.create(name);
                state.names_unsynced.push(NameChange::Set(name.to_owned(), number));
                check_completed(step)?;
                number
            }
        };
        Ok(Arc::new(SimFile { disk: self.clone(), number }))
    }

    fn list(&self) -> Result<Vec<String>, StoreError> {
        let state = self.state.lock();
        self.check_alive(&state)?;
        Ok(state.names.keys().cloned().collect())
    }

    fn remove(&self, name: &str) -> Result<(), StoreError> {
        if !self.state.lock().names.contains_key(name) {
            return Err(io_error("remove", name));
        }
        self.change_names("disk: remove", NameChange::Remove(name.to_owned()))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        if !self.state.lock().names.contains_key(from) {
            return Err(io_error("rename", from));
        }
        self.change_names("disk: rename", NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn sync_folder(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        check_completed(self.step(&state, "disk: sync directory")?)?;
        state.check_directory_sync()?;
        state.names_unsynced.clear();
        state.names_synced = state.names.clone();
        Ok(())
    }

    fn stop_writes(&self, reason: &str) {
        self.state.lock().stopped = Some(reason.to_owned());
    }

    fn space(&self) -> Result<DiskSpace, StoreError> {
        self.device.record_use();
        let state = self.state.lock();
        let free = state.capacity.saturating_sub(state.used());
        Ok(DiskSpace { free, total: state.capacity })
    }
}

struct SimFile {
    disk: SimDisk,
    number: FileNumber,
}

impl SimFile {
    fn with<T>(
        &self,
        state: &mut State,
        work: impl FnOnce(&mut FileState) -> T,
    ) -> Result<T, StoreError> {
        state.files.get_mut(&self.number).map(work).ok_or_else(power_off_error)
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, position: u64, buffers: &[&[u8]]) -> Result<(), StoreError> {
        let mut state = self.disk.state.lock();
        let step = self.disk.step(&state, "disk: write")?;
        let free_space = state.free_space();
        let position =
            usize::try_from(position).map_err(|_| io_error("write", "an out-of-range offset"))?;
        let mut bytes = buffers.concat();
        let wanted = bytes.len();
        state.head.transfer(self.number, to_u64(position), wanted);
        self.with(&mut state, |file| {
            let overwritten = file.bytes.len().saturating_sub(position);
            bytes.truncate(free_space.saturating_add(overwritten).min(wanted));
            let fits = bytes.len() == wanted;
            file.write(position, bytes);
            fits
        })?
        .then_some(())
        .ok_or_else(|| StoreError::Full { path: simulated_path() })?;
        check_completed(step)
    }

    fn writes_directly(&self) -> bool {
        self.disk.state.lock().writes_directly
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<usize, StoreError> {
        let mut state = self.disk.state.lock();
        self.disk.check_alive(&state)?;
        let end = position.saturating_add(to_u64(buffer.len()));
        if position < self.with(&mut state, |file| file.cached_from)? {
            state.head.transfer(self.number, position, buffer.len());
        }
        self.with(&mut state, |file| {
            if file.unreadable.iter().any(|bad| bad.start < end && position < bad.end) {
                return Err(io_error("read", "a bad sector"));
            }
            let from = usize::try_from(position).unwrap_or(usize::MAX).min(file.bytes.len());
            let count = buffer.len().min(file.bytes.len() - from);
            buffer[..count].copy_from_slice(&file.bytes[from..from + count]);
            costs::count(|cost| cost.file_bytes_read += to_u64(count));
            Ok(count)
        })?
    }

    fn read_cached(&self, position: u64, length: usize) -> Option<Bytes> {
        let cached_from = self.with(&mut self.disk.state.lock(), |file| file.cached_from).ok()?;
        // A read from the page cache does not wait for the device.
        let read = || stalls::observe(|| self.read_new(position, length)).0;
        let bytes = (position >= cached_from).then(read)?.ok()?;
        (bytes.len() == length).then(|| bytes.into())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut state = self.disk.state.lock();
        check_completed(self.disk.step(&state, "disk: sync")?)?;
        crate::io_counters::count(|counters| counters.syncs += 1);
        let synced = state.check_sync();
        self.with(&mut state, |file| match &synced {
            Ok(()) => file.sync(),
            Err(_) => file.unsynced.clear(),
        })?;
        synced
    }

    fn length(&self) -> Result<u64, StoreError> {
        let mut state = self.disk.state.lock();
        self.disk.check_alive(&state)?;
        self.with(&mut state, |file| to_u64(file.bytes.len()))
    }

    fn truncate(&self, length: u64) -> Result<(), StoreError> {
        let mut state = self.disk.state.lock();
        let step = self.disk.step(&state, "disk: truncate")?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        self.with(&mut state, |file| file.truncate(length))?;
        check_completed(step)
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, FileNumber>) {
        match self {
            Self::Set(name, number) => {
                names.insert(name.clone(), *number);
            }
            Self::Remove(name) => {
                names.remove(name);
            }
            Self::Rename(from, to) => {
                if let Some(number) = names.remove(from) {
                    names.insert(to.clone(), number);
                }
            }
        }
    }
}

/// Returns an error and decrements `failures` if any injected failures remain.
fn consume_failure(failures: &mut u64) -> Result<(), StoreError> {
    if *failures == 0 {
        return Ok(());
    }
    *failures -= 1;
    Err(StoreError::Stopped { path: simulated_path(), reason: "the sync failed".to_owned() })
}

fn check_completed(step: Step) -> Result<(), StoreError> {
    if step == Step::Done { Ok(()) } else { Err(power_off_error()) }
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

fn simulated_path() -> PathBuf {
    PathBuf::from("simulated disk")
}

fn io_error(action: &'static str, name: &str) -> StoreError {
    StoreError::Io { action, path: simulated_path().join(name), reason: "not there".to_owned() }
}

fn power_off_error() -> StoreError {
    StoreError::Stopped { path: simulated_path(), reason: "power is out".to_owned() }
}
