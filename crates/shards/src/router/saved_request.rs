//! The copy of a request that the router keeps until the response arrives, so that it can retry the
//! request.

use std::rc::Rc;

use quorate_api::command::Family;
use quorate_api::scope::ClientRequest;
use quorate_api::{Args, Call, Consistency, Idempotency, OwnedArgs, Span, Spec, Transaction};

use super::blocked::BlockedCommand;
use super::exchange::SessionSettings;

/// The maximum number of command buffers that the pool keeps for reuse.
const POOLED_BUFFERS_MAX: usize = 4096;
/// A command buffer with a larger capacity is freed instead of being returned to the pool.
const POOLED_BUFFER_BYTES_MAX: usize = 1024;

pub(super) struct SavedRequest {
    pub(super) work: RequestBody,
    /// The client's session settings at the time when it submitted the request.
    pub(super) caller: Rc<SessionSettings>,
    /// The keys that the request reads, if the member must track them for client-side caching.
    pub(super) tracked: Option<Box<OwnedArgs>>,
    pub(super) blocked: Option<Box<BlockedCommand>>,
}

pub(super) enum RequestBody {
    Command(Box<Command>),
    Transaction(Box<Transaction>),
}

/// A copy of a command. Its buffers come from a pool, so saving a command usually does not
/// allocate.
pub(super) struct Command {
    pub(super) spec: &'static Spec,
    pub(super) db: u8,
    pub(super) consistency: Consistency,
    idempotency: Option<Idempotency>,
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// Returns the offset at which the next argument is appended to `bytes`. Offsets fit into 32 bits:
/// a batch is sent long before it reaches 4 GiB, and no single command is that large.
#[inline]
fn end_offset(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// Appends the contents of each argument to `bytes`, and the argument's offsets to `spans`.
#[inline]
pub(super) fn append(args: Args<'_>, bytes: &mut Vec<u8>, spans: &mut Vec<Span>) {
    for arg in args.iter_from(0) {
        let start = end_offset(bytes);
        bytes.extend_from_slice(arg);
        spans.push(Span { start, end: end_offset(bytes) });
    }
}

impl Command {
    /// Borrows the command as a [`Call`]. This validates every argument's span, so read the fields
    /// directly where the arguments are not needed.
    #[inline]
    pub(super) fn as_call(&self) -> Call<'_> {
        let &Self { spec, db, consistency, .. } = self;
        let Some(args) = Args::new(&self.bytes, &self.spans) else {
            unreachable!("a span outside of its command")
        };
        Call { spec, db, args, consistency, idempotency: self.idempotency.as_ref() }
    }

    pub(super) fn has_idempotency_key(&self) -> bool {
        self.idempotency.is_some()
    }

    /// Equivalent to [`append`], but copies all arguments at once because they are contiguous.
    #[inline]
    pub(super) fn append_to(&self, bytes: &mut Vec<u8>, spans: &mut Vec<Span>) {
        let base = end_offset(bytes);
        bytes.extend_from_slice(&self.bytes);
        let shift = |span: &Span| Span { start: base + span.start, end: base + span.end };
        spans.extend(self.spans.iter().map(shift));
    }
}

/// The buffers of completed commands, kept for reuse.
#[derive(Default)]
pub(super) struct BufferPool(Vec<RequestBody>);

impl BufferPool {
    #[inline]
    pub(super) fn save(&mut self, call: &Call<'_>) -> RequestBody {
        let &Call { spec, db, args, consistency, idempotency } = call;
        let mut saved = match self.0.pop() {
            Some(RequestBody::Command(spare)) => spare,
            _ => Box::new(Command {
                spec,
                db,
                consistency,
                idempotency: None,
                bytes: Vec::new(),
                spans: Vec::new(),
            }),
        };
        saved.spec = spec;
        saved.db = db;
        saved.consistency = consistency;
        saved.idempotency = idempotency.cloned();
        saved.bytes.clear();
        saved.spans.clear();
        saved.bytes.reserve_exact(args.payload_bytes());
        let Command { bytes, spans, .. } = &mut *saved;
        append(args, bytes, spans);
        RequestBody::Command(saved)
    }

    #[inline]
    pub(super) fn recycle(&mut self, saved: Option<SavedRequest>) {
        let Some(SavedRequest { work, .. }) = saved else { return };
        if let RequestBody::Command(command) = &work
            && command.bytes.capacity() + command.spans.capacity() * size_of::<Span>()
                <= POOLED_BUFFER_BYTES_MAX
            && self.0.len() < POOLED_BUFFERS_MAX
        {
            self.0.push(work);
        }
    }
}

impl RequestBody {
    #[inline]
    pub(super) fn as_request(&self) -> ClientRequest<'_> {
        match self {
            Self::Command(command) => ClientRequest::Command(command.as_call()),
            Self::Transaction(transaction) => ClientRequest::Transaction(transaction),
        }
    }

    /// Returns whether `predicate` is true for the command, or for any command of the transaction.
    #[inline]
    pub(super) fn any_call(&self, predicate: impl Fn(Call<'_>) -> bool) -> bool {
        match self {
            Self::Command(command) => predicate(command.as_call()),
            Self::Transaction(transaction) => {
                transaction.calls.iter().any(|call| predicate(call.as_call()))
            }
        }
    }

    /// Returns whether the request contains a scripting command. A script can write data and then
    /// fail with an error reply.
    pub(super) fn may_fail_halfway(&self) -> bool {
        match self {
            Self::Command(command) => command.spec.family == Family::Scripting,
            Self::Transaction(_) => self.any_call(|call| call.spec.family == Family::Scripting),
        }
    }
}
