//! Defines the disk engine's failpoints, at which a test can kill the process.
//!
//! Crash tests kill the process at every file operation that goes through `quorate-env`. The LSM
//! tree does its own file I/O, so the engine declares explicit failpoints in the operations that
//! must be crash-atomic. Failpoints do nothing without the cargo feature `failpoints`, which
//! release builds never enable.

/// The moment within a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The step has not started.
    Before,
    /// All files are written but not yet referenced. For a removal, the files are unreferenced but
    /// still exist.
    Half,
    /// The step is complete and durable.
    After,
}

#[cfg(feature = "failpoints")]
mod watched {
    use std::sync::OnceLock;

    use super::Moment;

    type Watcher = Box<dyn Fn(&'static str, Moment) + Send + Sync>;

    static WATCHER: OnceLock<Watcher> = OnceLock::new();

    /// Registers `watcher` to be called at each failpoint of every engine in this process. Only the
    /// first registered watcher takes effect.
    pub fn watch(watcher: impl Fn(&'static str, Moment) + Send + Sync + 'static) {
        let _first = WATCHER.set(Box::new(watcher));
    }

    pub(crate) fn arrive(step: &'static str, moment: Moment) {
        if let Some(watcher) = WATCHER.get() {
            watcher(step, moment);
        }
    }
}

#[cfg(feature = "failpoints")]
pub(crate) use watched::arrive;
#[cfg(feature = "failpoints")]
pub use watched::watch;

#[cfg(not(feature = "failpoints"))]
pub(crate) fn arrive(_step: &'static str, _moment: Moment) {}
