//! A session of the node itself, with one command at a time. Such a command gets what a client's
//! gets: budgets, lanes, the read barrier, and the check of the cluster's format.

use std::task::{Context, Poll, Waker};

use quorate_api::{Answer, CommandId, Consistency, OwnedArgs, OwnedCall, command};
use quorate_replica::{Pipeline, Replica};

/// A call of a command whose arguments are `numbers`.
pub(crate) fn call(id: CommandId, numbers: &[u64]) -> OwnedCall {
    let spec = command::spec(id);
    let words = std::iter::once(spec.name.to_owned()).chain(numbers.iter().map(u64::to_string));
    let (args, consistency) = (OwnedArgs::new(words), Consistency::Linearizable);
    OwnedCall { spec, db: 0, args, consistency, idempotency: None }
}

/// The command under way, and a note of what it is for.
pub(crate) struct InternalSession<T>(Option<(Pipeline, T)>);

impl<T> Default for InternalSession<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> InternalSession<T> {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn begin(&mut self, replica: &mut Replica, call: &OwnedCall, note: T) {
        assert!(self.is_idle(), "one command at a time");
        let session = replica.open_session();
        replica.submit(&session, &call.as_call());
        self.0 = Some((session, note));
    }

    /// The answer, if it has arrived. No waker is needed, because the loop itself produces answers.
    pub(crate) fn take(&mut self, replica: &mut Replica) -> Option<(Answer, T)> {
        let mut cx = Context::from_waker(Waker::noop());
        let Poll::Ready((answer, load)) = self.0.as_ref()?.0.poll_weighed(&mut cx) else {
            return None;
        };
        if let Some(load) = load {
            drop(load);
            replica.memory_freed();
        }
        self.0.take().map(|(_, note)| (answer, note))
    }
}
