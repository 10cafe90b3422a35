//! Simulated power supply of one machine. Power can fail during any storage operation.

use std::sync::Arc;

use parking_lot::Mutex;

/// The power supply of a machine. Clones share the same state.
#[derive(Clone, Default)]
pub struct Power {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    steps_left: Option<u64>,
    cut_at: Option<&'static str>,
    /// Whether the process was killed without a power failure.
    killed: bool,
    steps: u64,
}

/// The outcome of one storage operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The operation completed.
    Done,
    /// Power failed during the operation, so its effect may or may not be durable.
    Interrupted,
    /// Power had already failed, so the operation had no effect.
    Off,
}

impl Power {
    /// Creates a power supply with no scheduled failure.
    #[must_use]
    pub fn steady() -> Self {
        Self::default()
    }

    /// Creates a power supply that fails during operation number `steps`, counted from 0.
    #[must_use]
    pub fn cut_after(steps: u64) -> Self {
        let power = Self::default();
        power.state.lock().steps_left = Some(steps);
        power
    }

    /// Cancels the scheduled failure. Power that has already failed stays off.
    pub fn hold(&self) {
        self.state.lock().steps_left = None;
    }

    /// Records the storage operation `name` and returns its outcome.
    #[must_use]
    pub fn step(&self, name: &'static str) -> Step {
        let mut state = self.state.lock();
        if state.cut_at.is_some() {
            return Step::Off;
        }
        state.steps += 1;
        match &mut state.steps_left {
            None => Step::Done,
            Some(0) => {
                state.cut_at = Some(name);
                Step::Interrupted
            }
            Some(left) => {
                *left -= 1;
                Step::Done
            }
        }
    }

    /// Cuts the power immediately.
    pub fn cut(&self, at: &'static str) {
        self.state.lock().cut_at.get_or_insert(at);
    }

    /// Kills the process immediately. No later operation reaches the disk.
    pub fn kill(&self, at: &'static str) {
        let mut state = self.state.lock();
        if state.cut_at.is_none() {
            state.cut_at = Some(at);
            state.killed = true;
        }
    }

    /// Returns whether power failed, which loses unsynced writes. A process kill does not count.
    #[must_use]
    pub fn was_cut(&self) -> bool {
        let state = self.state.lock();
        state.cut_at.is_some() && !state.killed
    }

    /// Returns whether power failed or the process was killed.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.state.lock().cut_at.is_some()
    }

    /// Returns the name of the operation during which the machine stopped.
    #[must_use]
    pub fn cut_at(&self) -> Option<&'static str> {
        self.state.lock().cut_at
    }
}
