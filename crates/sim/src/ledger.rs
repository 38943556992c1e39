//! Records the requests of the [swarm](crate::client::swarm) and their outcomes. The
//! [token checks](crate::check::tokens) use this ledger as their evidence.
//!
//! Every write stores *tokens* that no other write uses. A reply that contains a token therefore
//! identifies the write, whichever command family sent it.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

use crate::history::{EventTime, Key};
use crate::resp::Frame;
use crate::world::SimTime;

/// The number of characters of each argument that a report shows, and the number of arguments.
const SHOWN_MAX: usize = 24;

/// A value that exactly one write stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UniqueToken(u64);

impl UniqueToken {
    /// Parses a token. Spaces may follow it, as padding.
    fn parse(text: &str) -> Option<Self> {
        text.strip_prefix('#')?.trim_end().parse().ok().map(Self)
    }

    /// Returns all tokens in `frame`, in order.
    pub fn all_in(frame: &Frame) -> Vec<Self> {
        match frame {
            Frame::Bulk(text) => Self::parse(text).into_iter().collect(),
            Frame::Array(frames) => frames.iter().flat_map(Self::all_in).collect(),
            Frame::Simple(_) | Frame::Error(_) | Frame::Int(_) | Frame::Nil => Vec::new(),
        }
    }
}

impl fmt::Display for UniqueToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The kind of data structure that holds the tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerKind {
    /// A list that only grows, and so reveals the order of its writes.
    Log,
    /// A stream that only grows. One consumer group delivers its entries.
    Stream,
    /// A list from which clients pop.
    Queue,
    /// A set that one command stores as a whole. The key's name ends with a token, and the whole
    /// set represents that token.
    SortedQueue,
    /// A set that one command stores as a whole. It stands for the token at the end of its name.
    StoredSet,
    /// A search index, whose documents are never deleted.
    Index,
    /// A pub/sub channel, which may drop messages.
    Channel,
}

/// A key or channel that holds tokens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Container {
    /// The name of the key or channel.
    pub name: Key,
    /// The kind of data structure.
    pub shape: ContainerKind,
}

/// What a request does to a container, and what its reply reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerOp {
    /// Adds the token.
    Put(UniqueToken),
    /// Consumes at most this many tokens, and replies with them.
    Take(usize),
    /// Like `Take`, but with a blocking command. Tokens whose reply cannot be written must be put
    /// back.
    BlockingTake(usize),
    /// Replies with the number of tokens.
    Count,
    /// Replies with this token, if the container holds it.
    Find(UniqueToken),
    /// Replies with some tokens in their order, such as the messages of one subscription.
    Listen,
    /// Replies with all tokens, after all other clients have stopped.
    ReadLast,
}

/// One command or one transaction, with its effects.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The commands. The reply to the last command is the reply to the request.
    pub commands: Vec<Vec<String>>,
    /// The effects, which are atomic. If the first effect adds to a log and the reply is a number,
    /// that number is the new length of the log.
    pub effects: Vec<(Container, ContainerOp)>,
}

impl Request {
    /// A command without effects.
    pub fn new(words: &[&str]) -> Self {
        let command = words.iter().map(|word| (*word).to_owned()).collect();
        Self { commands: vec![command], effects: Vec::new() }
    }

    /// Declares another effect.
    #[must_use]
    pub fn with(mut self, container: &Container, effect: ContainerOp) -> Self {
        self.effects.push((container.clone(), effect));
        self
    }

    /// Combines `requests` with `MULTI` and `EXEC`.
    pub fn transaction(requests: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::new(&["MULTI"]);
        for request in requests.into_iter().chain([Self::new(&["EXEC"])]) {
            all.commands.extend(request.commands);
            all.effects.extend(request.effects);
        }
        all
    }

    /// True unless the request only reads.
    pub fn may_write(&self) -> bool {
        !matches!(
            *self.effects,
            [(_, ContainerOp::Count | ContainerOp::Find(_) | ContainerOp::Listen)]
        )
    }

    /// The commands, abbreviated for reports.
    fn summary(&self) -> String {
        let abbreviate = |command: &Vec<String>| {
            let words = command.iter().take(SHOWN_MAX).map(|it| format!("{it:.SHOWN_MAX$}"));
            Vec::from_iter(words.map(|word| word.trim_end().to_owned())).join(" ")
        };
        Vec::from_iter(self.commands.iter().map(abbreviate)).join("; ")
    }
}

/// What a client knows about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The request has taken effect.
    Done {
        /// The tokens in the reply.
        tokens: Vec<UniqueToken>,
        /// The reply, if it is a number.
        number: Option<i64>,
    },
    /// Nothing was changed and nothing will be.
    Refused(Rc<str>),
    /// The request may have taken effect, or may still do so.
    Unknown(Rc<str>),
    /// An error that this request must never receive.
    Unexpected(Rc<str>),
}

impl RequestOutcome {
    /// The reply, if it is a number that is not negative.
    pub fn number(&self) -> Option<usize> {
        let Self::Done { number, .. } = self else { return None };
        usize::try_from((*number)?).ok()
    }
}

/// A connection of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientConnection {
    /// The client's own address, which identifies the connection.
    pub client: Rc<str>,
    /// The address of the node.
    pub node: Rc<str>,
}

/// A request that was sent.
#[derive(Clone, Debug)]
pub struct RequestRecord {
    /// The abbreviated commands.
    pub summary: String,
    /// The effects.
    pub effects: Vec<(Container, ContainerOp)>,
    /// The connection.
    pub route: ClientConnection,
    /// When the request was sent.
    pub sent: EventTime,
    /// When the client received the reply or gave up.
    pub answered: Option<EventTime>,
    /// The outcome, which is unknown until the reply arrives.
    pub answer: RequestOutcome,
    /// The client sent a write on the same connection before it had the reply to this request.
    pub precedes_write: bool,
}

impl RequestRecord {
    /// True if the request has certainly taken effect.
    pub fn is_done(&self) -> bool {
        matches!(self.answer, RequestOutcome::Done { .. })
    }

    /// True if the request runs a Lua script.
    pub fn is_script(&self) -> bool {
        self.summary.starts_with("EVAL")
    }

    /// The tokens in the reply.
    pub fn tokens(&self) -> &[UniqueToken] {
        if let RequestOutcome::Done { tokens, .. } = &self.answer { tokens } else { &[] }
    }
}

impl fmt::Display for RequestRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answered = self.answered.map_or_else(|| "never".to_owned(), |it| it.at.to_string());
        let ClientConnection { client, node } = &self.route;
        write!(f, "[{} .. {answered}] {client} to {node}: {}", self.sent.at, self.summary)?;
        match &self.answer {
            RequestOutcome::Done { number: Some(number), .. } => write!(f, " -> {number}"),
            RequestOutcome::Done { tokens, .. } => {
                f.write_str(" ->")?;
                tokens.iter().take(SHOWN_MAX).try_for_each(|token| write!(f, " {token}"))
            }
            RequestOutcome::Refused(why) => write!(f, " not applied ({why})"),
            RequestOutcome::Unknown(why) => write!(f, " unknown ({why})"),
            RequestOutcome::Unexpected(why) => write!(f, " unexpected ({why})"),
        }
    }
}

/// All requests of the swarm, in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub struct RequestLog {
    /// The requests.
    pub records: Vec<RequestRecord>,
    tokens: u64,
    moments: u64,
    claimed: BTreeSet<String>,
}

impl RequestLog {
    /// Returns a new token.
    pub fn token(&mut self) -> UniqueToken {
        self.tokens += 1;
        UniqueToken(self.tokens)
    }

    /// Returns true for the first client that claims `task`, so that only one client performs it.
    pub fn claim(&mut self, task: String) -> bool {
        self.claimed.insert(task)
    }

    fn moment(&mut self, at: SimTime) -> EventTime {
        self.moments += 1;
        EventTime { order: self.moments, at }
    }

    /// Records that a client sends `request`. Returns the index of the record.
    pub fn send(&mut self, at: SimTime, route: ClientConnection, request: Request) -> usize {
        let (summary, sent) = (request.summary(), self.moment(at));
        let (effects, answer) = (request.effects, RequestOutcome::Unknown("in progress".into()));
        let (answered, precedes_write) = (None, false);
        self.records.push(RequestRecord {
            summary,
            effects,
            route,
            sent,
            answered,
            answer,
            precedes_write,
        });
        self.records.len() - 1
    }

    /// Records that a write follows the unanswered requests at `indexes`, the newest first.
    pub fn note_write_after(&mut self, indexes: impl Iterator<Item = usize>) {
        for index in indexes {
            match self.records.get_mut(index) {
                Some(record) if !record.precedes_write => record.precedes_write = true,
                _ => return,
            }
        }
    }

    /// Records the outcome of the request at `index`, and returns its record.
    pub fn answer(
        &mut self,
        at: SimTime,
        index: usize,
        answer: RequestOutcome,
    ) -> Option<&RequestRecord> {
        let answered = self.moment(at);
        let record = self.records.get_mut(index)?;
        (record.answered, record.answer) = (Some(answered), answer);
        Some(record)
    }

    /// Returns every container that a request has used.
    pub fn containers(&self) -> BTreeSet<Container> {
        let effects = self.records.iter().flat_map(|record| &record.effects);
        effects.map(|(container, _)| container.clone()).collect()
    }
}
