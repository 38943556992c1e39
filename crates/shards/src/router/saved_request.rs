//! What the router keeps of a request until it is answered, so that it can send it again.

use std::rc::Rc;

use quorate_api::command::Family;
use quorate_api::{Args, Call, Consistency, Idempotency, OwnedArgs, Span, Spec, Transaction};

use super::blocked::Blocked;
use super::exchange::{Caller, weight_of, weight_of_transaction};
use super::submission::Submission;

/// The most buffers that wait to be used again, and the size of each.
const SPARE_MAX: usize = 4096;
const SPARE_BYTES_MAX: usize = 1024;

pub(super) struct SavedRequest {
    pub(super) work: Work,
    /// What its client had declared when it sent it.
    pub(super) caller: Rc<Caller>,
    /// The keys that it reads for a cache.
    pub(super) tracked: Option<Box<OwnedArgs>>,
    pub(super) blocked: Option<Box<Blocked>>,
}

pub(super) enum Work {
    Command(Box<Command>),
    Transaction(Box<Transaction>),
}

/// A command in buffers that are used again, so that keeping it takes no allocation.
pub(super) struct Command {
    spec: &'static Spec,
    db: u8,
    consistency: Consistency,
    idempotency: Option<Idempotency>,
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// Appends `args` to the buffers of other arguments.
#[inline]
pub(super) fn append(args: Args<'_>, bytes: &mut Vec<u8>, spans: &mut Vec<Span>) {
    // A batch is sent long before it has 4 GiB, and no command has as much.
    let offset = |bytes: &Vec<u8>| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    for arg in args.iter_from(0) {
        let start = offset(bytes);
        bytes.extend_from_slice(arg);
        spans.push(Span { start, end: offset(bytes) });
    }
}

impl Command {
    #[inline]
    pub(super) fn as_call(&self) -> Call<'_> {
        let &Self { spec, db, consistency, .. } = self;
        let Some(args) = Args::new(&self.bytes, &self.spans) else {
            unreachable!("a span outside of its command")
        };
        Call { spec, db, args, consistency, idempotency: self.idempotency.as_ref() }
    }
}

/// Commands that are no longer needed.
#[derive(Default)]
pub(super) struct BufferPool(Vec<Work>);

impl BufferPool {
    #[inline]
    pub(super) fn keep(&mut self, call: &Call<'_>) -> Work {
        let &Call { spec, db, args, consistency, idempotency } = call;
        let mut saved = match self.0.pop() {
            Some(Work::Command(spare)) => spare,
            _ => {
                let (idempotency, bytes, spans) = Default::default();
                Box::new(Command { spec, db, consistency, idempotency, bytes, spans })
            }
        };
        (saved.spec, saved.db, saved.consistency) = (spec, db, consistency);
        saved.idempotency = idempotency.cloned();
        saved.bytes.clear();
        saved.spans.clear();
        saved.bytes.reserve_exact(args.payload_bytes());
        let Command { bytes, spans, .. } = &mut *saved;
        append(args, bytes, spans);
        Work::Command(saved)
    }

    #[inline]
    pub(super) fn recycle(&mut self, saved: Option<SavedRequest>) {
        let Some(SavedRequest { work, .. }) = saved else { return };
        if let Work::Command(it) = &work
            && it.bytes.capacity() + it.spans.capacity() * size_of::<Span>() <= SPARE_BYTES_MAX
            && self.0.len() < SPARE_MAX
        {
            self.0.push(work);
        }
    }
}

impl Work {
    /// True if `fits` is true for one of its commands.
    #[inline]
    pub(super) fn has(&self, fits: impl Fn(Call<'_>) -> bool) -> bool {
        match self {
            Self::Command(command) => fits(command.as_call()),
            Self::Transaction(transaction) => transaction.calls.iter().any(|it| fits(it.as_call())),
        }
    }

    /// True if it may have written although its reply is an error.
    pub(super) fn may_fail_halfway(&self) -> bool {
        self.has(|call| call.spec.family == Family::Scripting)
    }
}

impl SavedRequest {
    /// Its memory while it is held.
    pub(super) fn weight(&self) -> usize {
        let tracked = self.tracked.as_ref().map_or(0, |keys| weight_of(keys.as_args()));
        let work = match &self.work {
            Work::Command(command) => size_of::<Command>() + weight_of(command.as_call().args),
            Work::Transaction(transaction) => weight_of_transaction(transaction),
        };
        size_of::<Submission>() + tracked + work
    }
}
