//! Tracks the Lua functions that are running on a node's worker threads, for FUNCTION STATS.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Args;
use quorate_api::functions::RunningFunction;

/// Limits on the recorded arguments of a command, and on the bytes of each, as in Redis' slow log.
const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;

#[derive(Debug)]
struct FunctionCall {
    name: Bytes,
    command: Vec<Bytes>,
    since_us: u64,
}

/// The running function calls, oldest first. There is at most one for each worker thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunningFunctions(Arc<Mutex<Vec<Arc<FunctionCall>>>>);

/// A guard that lists a function as running until the guard is dropped.
pub(crate) struct RunningFunctionGuard<'a>(&'a RunningFunctions, Arc<FunctionCall>);

impl RunningFunctions {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<FunctionCall>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the command `args` has started the function `name` at wall clock time
    /// `since_us`.
    pub(crate) fn show(
        &self,
        name: &Bytes,
        args: Args<'_>,
        since_us: u64,
    ) -> RunningFunctionGuard<'_> {
        let cut = |arg: &[u8]| Bytes::copy_from_slice(arg.get(..ARG_BYTES_MAX).unwrap_or(arg));
        let command = args.iter_from(0).take(ARGS_MAX).map(cut).collect();
        let call = Arc::new(FunctionCall { name: name.clone(), command, since_us });
        self.lock().push(Arc::clone(&call));
        RunningFunctionGuard(self, call)
    }

    pub(crate) fn oldest(&self, now_us: u64) -> Option<RunningFunction> {
        self.lock().first().map(|call| RunningFunction {
            name: call.name.clone(),
            command: call.command.clone(),
            duration: Duration::from_micros(now_us.saturating_sub(call.since_us)),
        })
    }
}

impl Drop for RunningFunctionGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().retain(|call| !Arc::ptr_eq(call, &self.1));
    }
}
