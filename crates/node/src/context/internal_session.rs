//! Executes commands that the node issues itself, one at a time. They take the same path as client
//! commands, including resource budgets, worker threads, the read barrier and the cluster format
//! check.

use std::task::{Context, Poll, Waker};

use quorate_api::{Answer, CommandId, Consistency, Error, OwnedArgs, OwnedCall, command};
use quorate_replica::{Replica, SharedSession};

/// Builds a linearizable call of the command `id` with `numbers` as its arguments.
pub(crate) fn call(id: CommandId, numbers: &[u64]) -> OwnedCall {
    let spec = command::spec(id);
    let words = std::iter::once(spec.name.to_owned()).chain(numbers.iter().map(u64::to_string));
    let args = OwnedArgs::new(words);
    let consistency = Consistency::Linearizable;
    OwnedCall { spec, db: 0, args, consistency, idempotency: None }
}

/// Holds at most one internal command in progress, with a context value that is returned with the
/// reply.
pub(crate) struct InternalSession<T>(Option<(SharedSession, T)>);

impl<T> Default for InternalSession<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Drop for InternalSession<T> {
    fn drop(&mut self) {
        if let Some((session, _)) = &self.0 {
            session.abandon();
        }
    }
}

impl<T> InternalSession<T> {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn begin(&mut self, replica: &mut Replica, call: &OwnedCall, context: T) {
        assert!(self.is_idle(), "one command at a time");
        let session = replica.open_session();
        replica.submit_internal(&session, &call.as_call());
        self.0 = Some((session, context));
    }

    /// Returns the reply and its context, if the command has completed. No waker is needed, because
    /// the event loop that calls this also produces the replies.
    pub(crate) fn take(&mut self, replica: &mut Replica) -> Option<(Answer, T)> {
        let mut cx = Context::from_waker(Waker::noop());
        let Poll::Ready((answer, load)) = self.0.as_ref()?.0.poll_weighed(&mut cx) else {
            return None;
        };
        if let Some(load) = load {
            drop(load);
            replica.memory_freed(&self.0.as_ref()?.0);
        }
        self.0.take().map(|(_, context)| (answer, context))
    }
}

/// Checks whether the reply to a dummy read shows that the read barrier was passed. A "moved" error
/// counts as success, because a root group without Redis keys returns it only after the barrier.
pub(crate) fn passed(answer: &Answer) -> Result<(), Error> {
    match answer {
        Err(error) if !error.is_moved() => Err(error.clone()),
        _ => Ok(()),
    }
}
