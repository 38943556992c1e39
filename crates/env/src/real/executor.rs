//! Runs futures for a program without an executor of its own.
//!
//! Tasks run on a `LocalRuntime`. Under a `LocalSet`, each socket that wakes a task would also
//! write to the runtime's eventfd, and cause another poll.

use std::future::Future;
use std::io;
use std::pin::Pin;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime, Runtime};
use tokio::task::LocalSet;

/// Runs `work` to completion on the calling thread. Tasks that `work` spawns run alongside it, and
/// are dropped when it completes. This is cheaper than an [`Executor`], which makes two more system
/// calls whenever a socket wakes a task.
///
/// # Errors
/// The system can't provide a runtime.
pub fn run<F: Future>(work: F) -> io::Result<F::Output> {
    Ok(run_on(local_runtime()?, work))
}

pub(super) fn local_runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}

pub(super) fn run_on<F: Future>(runtime: LocalRuntime, work: F) -> F::Output {
    let mut output = None;
    run_erased(runtime, Box::pin(async { output = Some(work.await) }));
    output.unwrap_or_else(|| unreachable!("the runtime polls the future until it completes"))
}

/// Runs a type-erased future, so that tokio's scheduler loop is compiled once, at this crate's
/// optimization level rather than at the caller's.
#[inline(never)]
fn run_erased(runtime: LocalRuntime, work: Pin<Box<dyn Future<Output = ()> + '_>>) {
    runtime.block_on(work);
    // Drops the tasks, and does not wait for name lookups.
    runtime.shutdown_background();
}

/// An executor on the calling thread that provides the runtime for [`super::env`]. Dropping it does
/// not wait for background work, because a name lookup could delay the process's exit by half a
/// minute.
#[derive(Debug)]
pub struct Executor {
    /// `None` only while being dropped.
    runtime: Option<Runtime>,
}

impl Executor {
    /// Creates an executor.
    ///
    /// # Errors
    /// The system can't provide a runtime.
    pub fn new() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime: Some(runtime) })
    }

    /// Runs `work` to completion. Tasks that `work` spawns run alongside it, and are dropped
    /// afterwards.
    pub fn run<F: Future>(&self, work: F) -> F::Output {
        let tasks = LocalSet::new();
        match &self.runtime {
            Some(runtime) => tasks.block_on(runtime, work),
            None => unreachable!("it is there until it is dropped"),
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn dropping_the_executor_does_not_wait_for_a_hanging_lookup() {
        let (answer, hangs) = mpsc::channel::<()>();
        let (sender, started) = mpsc::channel();
        let executor = Executor::new().unwrap();
        executor.run(async {
            drop(tokio::task::spawn_blocking(move || {
                sender.send(()).unwrap();
                assert!(hangs.recv().is_err());
            }));
        });
        started.recv().unwrap();
        // If dropping waited for background work, this call would never return.
        drop(executor);
        drop(answer);
    }
}
