//! Runs a future on a dedicated thread with its own runtime. The future and its tasks are dropped
//! on that thread.

use std::future::Future;
use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};

use tokio::sync::oneshot;

use super::executor::{local_runtime, run_on};

/// A handle to a thread that runs a future to completion, along with the tasks that the future
/// spawns.
#[derive(Debug)]
pub struct Thread<T> {
    thread: Option<JoinHandle<()>>,
    output: oneshot::Receiver<T>,
}

/// Runs the future that `main` creates on a new thread, with the runtime that [`super::env`] needs.
///
/// # Errors
/// The system can't start a thread.
pub fn thread<F>(
    name: &str,
    main: impl FnOnce() -> F + Send + 'static,
) -> io::Result<Thread<F::Output>>
where
    F: Future<Output: Send + 'static>,
{
    let ((sender, output), (failure, start)) = (oneshot::channel(), mpsc::channel());
    let work = move || {
        let runtime = match local_runtime() {
            Ok(runtime) => runtime,
            Err(error) => return drop(failure.send(error)),
        };
        drop(failure);
        // Drop the tasks, with their files, locks and connections, before reporting completion.
        let output = run_on(runtime, async { main().await });
        drop(sender.send(output));
    };
    let thread = Builder::new().name(name.to_owned()).spawn(work)?;
    if let Ok(error) = start.recv() {
        return Err(error);
    }
    Ok(Thread { thread: Some(thread), output })
}

impl<T> Thread<T> {
    /// Waits for the thread's work to finish, and returns the future's output, or `None` if the
    /// thread panicked. This works with any async runtime, or without one.
    pub async fn ended(&mut self) -> Option<T> {
        (&mut self.output).await.ok()
    }

    /// Blocks until the thread has ended.
    pub fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // The panic was already reported on that thread.
            drop(thread.join());
        }
    }
}
