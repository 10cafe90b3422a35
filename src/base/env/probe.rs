//! Test probes: code locations that a test can observe, or where the simulation can crash a node.
//!
//! Production never installs a listener, so a probe costs only one load of a constant flag. The
//! simulation installs a listener on the thread of each simulated cluster.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether any thread of this process has ever installed a listener.
static LISTENER_INSTALLED: AtomicBool = AtomicBool::new(false);

std::thread_local! {
    static LISTENER: RefCell<Option<Rc<dyn Listener>>> = const { RefCell::new(None) };
}

/// Observer of the probes that a thread reaches.
pub trait Listener {
    /// Handles a point where the node may crash. Correctness must not depend on the code after that
    /// point.
    fn crash_point(&self, name: &'static str);

    /// Handles an event that must occur in some runs for the tests to have adequate coverage.
    fn sometimes(&self, name: &'static str);
}

/// Installs or removes the probe listener for this thread.
pub fn listen(listener: Option<Rc<dyn Listener>>) {
    LISTENER_INSTALLED.store(true, Ordering::Relaxed);
    let replaced = LISTENER.with(|slot| slot.replace(listener));
    drop(replaced);
}

/// Marks a point where the simulation may crash the node.
#[inline]
pub fn crash_point(name: &'static str) {
    notify(|listener| listener.crash_point(name));
}

/// Marks an event that the simulation is expected to reach in some runs.
#[inline]
pub fn sometimes(name: &'static str) {
    notify(|listener| listener.sometimes(name));
}

#[inline]
fn notify(callback: impl FnOnce(&dyn Listener)) {
    if !LISTENER_INSTALLED.load(Ordering::Relaxed) {
        return;
    }
    let listener = LISTENER.with(|slot| slot.borrow().clone());
    if let Some(listener) = listener {
        callback(&*listener);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::{Listener, crash_point, listen, sometimes};

    #[derive(Default)]
    struct RecordingListener(RefCell<Vec<&'static str>>);

    impl Listener for RecordingListener {
        fn crash_point(&self, name: &'static str) {
            self.0.borrow_mut().push(name);
        }

        fn sometimes(&self, name: &'static str) {
            self.0.borrow_mut().push(name);
        }
    }

    #[test]
    fn listener_receives_only_probes_of_its_thread() {
        let recorded = Rc::new(RecordingListener::default());
        listen(Some(recorded.clone()));

        crash_point("here");
        #[expect(clippy::disallowed_methods, reason = "the test needs a second thread")]
        let elsewhere = std::thread::spawn(|| sometimes("elsewhere"));
        elsewhere.join().unwrap();
        listen(None);
        sometimes("later");

        assert_eq!(*recorded.0.borrow(), ["here"]);
    }
}
