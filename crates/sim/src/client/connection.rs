//! Implements a simulated client's Redis connection, which sends commands, reads the replies and
//! records the outcomes in the history.
//!
//! An operation with several commands is sent as one transaction. If its keys span several slots of
//! a sharded cluster, it is sent as one `MGET` or `DEL` instead. That command is not atomic, so the
//! history records a separate operation for each key.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ClientContext, ReadLevel, within};
use crate::history::{ClientId, Command, Key, OperationId, Outcome, Reply, Value};
use crate::resp::{Frame, Reader, encode_request};
use crate::shards::database;

/// How long a client tries to connect.
pub(super) const CONNECT_LIMIT: Duration = Duration::from_millis(800);
/// How long a client waits for a reply before it disconnects. This is longer than a node takes to
/// report an unknown outcome.
pub(super) const REPLY_LIMIT: Duration = Duration::from_millis(3_500);

/// Names under which the outcomes of transactions are counted. A test proves nothing if no
/// transaction is ever committed, or none is ever aborted.
const COMMITTED: &str = "a transaction under WATCH was committed";
const ABORTED: &str = "a transaction under WATCH was aborted";
const TRANSACTION: &str = "a transaction was committed";

const DIVIDED: &str = "a command of several slots was done";
const IN_PART: &str = "a divided write was done in part";

/// A request that was sent and has no complete reply yet.
#[derive(Clone)]
struct InFlight {
    /// The history operation, or one operation per command if the keys span several slots.
    ids: Vec<OperationId>,
    commands: Vec<Command>,
    /// The number of commands, such as SELECT, that were sent first and are not in the history.
    unrecorded: usize,
}

/// A transaction under WATCH.
#[derive(Clone, Debug)]
pub struct WatchedTxn {
    /// The key that the transaction writes if no other client has changed it.
    pub write: Key,
    /// The new value.
    pub value: Value,
    /// A watched key that the transaction only reads, and that must also be unchanged.
    pub guard: Option<Key>,
}

/// An open connection.
pub struct Connection {
    stream: Box<dyn Stream>,
    reader: Reader,
    client_id: ClientId,
    /// Operations without a complete reply, the oldest first.
    under_way: std::collections::VecDeque<InFlight>,
    /// The database that is selected once all sent commands have executed.
    db: u8,
    /// Replies to the oldest operation that have already arrived.
    come: Vec<Frame>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.stream.peer_addr())
    }
}

impl Connection {
    /// Connects to `addr` and sets the read consistency level to `read_level`.
    pub async fn open(env: &Env, addr: &str, session: u32, read_level: ReadLevel) -> Option<Self> {
        let stream = within(env, CONNECT_LIMIT, env.net.connect(addr)).await?.ok()?;
        let client_id = read_level.client_id(session, env.rng.next_u64());
        let (reader, under_way) = (Reader::default(), Default::default());
        let mut connection = Self { stream, reader, client_id, under_way, db: 0, come: Vec::new() };
        let words: &[&str] = match read_level {
            ReadLevel::Quorum => return Some(connection),
            ReadLevel::Lease => &["CLIENT", "CONSISTENCY", "LEASE"],
            ReadLevel::Nobody => &["CLIENT", "CONSISTENCY", "STALE"],
        };
        let agreed = async {
            let mut bytes = Vec::new();
            encode_request(words, &mut bytes);
            connection.stream.write_all(&bytes).await?;
            connection.frame().await
        };
        let agreed = within(env, CONNECT_LIMIT, agreed).await?.ok()?;
        (agreed == Frame::Simple("OK".to_owned())).then_some(connection)
    }

    /// Pipelines all `operations` and records each reply. Returns their outcomes, together with
    /// `None` if the connection has become unusable.
    pub async fn ask(
        &mut self,
        env: &Env,
        clients: &ClientContext,
        operations: Vec<Vec<Command>>,
    ) -> (Vec<(OperationId, Outcome)>, Option<()>) {
        self.ask_in_bursts(env, clients, vec![(Duration::ZERO, operations)]).await
    }

    /// Like `ask`, but sends several bursts. Each burst is sent after its delay, or as soon as the
    /// previous burst has been answered.
    pub async fn ask_in_bursts(
        &mut self,
        env: &Env,
        clients: &ClientContext,
        bursts: Vec<(Duration, Vec<Vec<Command>>)>,
    ) -> (Vec<(OperationId, Outcome)>, Option<()>) {
        let mut outcomes = Vec::new();
        let mut failure = None;
        for (pause, operations) in bursts {
            // Replies that do not arrive during the pause are read later.
            if let Some(Err(error)) = within(env, pause, self.hear(clients, &mut outcomes)).await {
                failure = Some(error.kind().to_string());
                break;
            }
            let mut bytes = Vec::new();
            for commands in operations {
                self.begin(env, clients, commands, &mut bytes);
            }
            let sent = within(env, REPLY_LIMIT, self.stream.write_all(&bytes)).await;
            failure = match sent {
                Some(Ok(())) => continue,
                Some(Err(error)) => Some(error.kind().to_string()),
                None => Some("not sent in time".to_owned()),
            };
            break;
        }
        if failure.is_none() {
            failure = match within(env, REPLY_LIMIT, self.hear(clients, &mut outcomes)).await {
                Some(Ok(())) => return (outcomes, Some(())),
                Some(Err(error)) => Some(error.kind().to_string()),
                None => Some("no reply in time".to_owned()),
            };
        }
        for id in self.under_way.drain(..).flat_map(|it| it.ids) {
            let outcome = Outcome::Unknown(failure.as_deref().unwrap_or_default().into());
            clients.finish(id, outcome.clone());
            outcomes.push((id, outcome));
        }
        (outcomes, None)
    }

    /// Encodes the requests for `commands` and records their calls in the history.
    fn begin(
        &mut self,
        env: &Env,
        clients: &ClientContext,
        commands: Vec<Command>,
        into: &mut Vec<u8>,
    ) {
        let selects = commands.first().is_some_and(|first| self.select(first.key(), into));
        let added = if clients.moves { provoke_move(env, into) } else { 0 };
        let unrecorded = usize::from(selects) + added;
        let order = |command: &Command| clients.history.borrow().order_of(command.key());
        let ids = if commands.iter().map(order).min() == commands.iter().map(order).max() {
            encode_operation(&commands, into);
            vec![clients.call(self.client_id, commands.clone())]
        } else {
            let name = if commands.iter().all(Command::is_read) { "MGET" } else { "DEL" };
            let keys = commands.iter().map(|command| &**command.key());
            encode_request(&Vec::from_iter([name].into_iter().chain(keys)), into);
            commands.iter().map(|it| clients.call(self.client_id, vec![it.clone()])).collect()
        };
        self.under_way.push_back(InFlight { ids, commands, unrecorded });
    }

    /// Appends a SELECT if `key` is in another database; true if so.
    fn select(&mut self, key: &str, into: &mut Vec<u8>) -> bool {
        let is_other = std::mem::replace(&mut self.db, database(key)) != self.db;
        if is_other {
            encode_request(&["SELECT", &self.db.to_string()], into);
        }
        is_other
    }

    /// Sends requests without recording them in the history.
    pub(super) async fn send(&mut self, requests: &[&[&str]]) -> Option<()> {
        let mut bytes = Vec::new();
        requests.iter().for_each(|words| encode_request(words, &mut bytes));
        self.stream.write_all(&bytes).await.ok()
    }

    /// Sends encoded requests without recording them in the history.
    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// The client's own address.
    pub(super) fn local_addr(&self) -> String {
        self.stream.local_addr()
    }

    /// Reads the next `count` frames. Returns `None` on a timeout or an error.
    pub(super) async fn receive(&mut self, env: &Env, count: usize) -> Option<Vec<Frame>> {
        within(env, REPLY_LIMIT, self.frames(count)).await?.ok()
    }

    /// Watches keys, reads them, and sets one of them in a transaction if nobody has changed any of
    /// them. Returns what is known about the write; `None` when the connection can't be used any
    /// more.
    pub async fn watch_and_set(
        &mut self,
        env: &Env,
        clients: &ClientContext,
        watched: WatchedTxn,
    ) -> Option<Outcome> {
        let WatchedTxn { write, value, guard } = watched;
        let keys = || [Some(&write), guard.as_ref()].into_iter().flatten();
        let mut bytes = Vec::new();
        let words: Vec<&str> = ["WATCH"].into_iter().chain(keys().map(|key| &**key)).collect();
        let selects = self.select(&write, &mut bytes);
        encode_request(&words, &mut bytes);
        self.stream.write_all(&bytes).await.ok()?;
        let answer = self.receive(env, 1 + usize::from(selects)).await?.pop()?;
        let reads = keys().map(|key| vec![Command::Get(Rc::clone(key))]).collect();
        let (read, open) = self.ask(env, clients, reads).await;
        open?;
        env.clock.sleep(Duration::from_millis(env.rng.below(60))).await;
        let mut seen = read.into_iter().map(|(_, outcome)| match outcome {
            Outcome::Done(replies) => replies.into_iter().next(),
            Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
        });
        let (Frame::Simple(_), Some(Some(Reply::Value(expected)))) = (answer, seen.next()) else {
            return None;
        };
        let guarded = seen.next().flatten();
        let mut bytes = Vec::new();
        encode_request(&["MULTI"], &mut bytes);
        encode_request(&["SET", &write, &value], &mut bytes);
        let mut commands = vec![Command::SetIfEq { key: Rc::clone(&write), expected, value }];
        if let Some(guard) = &guard {
            encode_request(&["GET", guard], &mut bytes);
            commands.push(Command::Get(Rc::clone(guard)));
        }
        encode_request(&["EXEC"], &mut bytes);
        let replies = commands.len() + 2;
        let id = clients.call(self.client_id, commands);
        let asked = async {
            self.stream.write_all(&bytes).await?;
            self.frames(replies).await.map(|mut frames| frames.pop())
        };
        let outcome = match within(env, REPLY_LIMIT, asked).await {
            // The transaction may also abort when the value is the same as before, because it may
            // have changed in between.
            Some(Ok(Some(Frame::Nil))) => {
                clients.now.count(ABORTED);
                Outcome::NotApplied("aborted".into())
            }
            Some(Ok(Some(Frame::Array(frames)))) => {
                clients.now.count(COMMITTED);
                Outcome::Done(unchanged(frames.into_iter().map(reply).collect(), guarded))
            }
            Some(Ok(Some(frame))) => outcome_for(clients, &[], vec![frame]),
            Some(Ok(None)) => Outcome::Unknown("no reply".into()),
            Some(Err(error)) => Outcome::Unknown(error.kind().to_string().into()),
            None => Outcome::Unknown("no reply in time".into()),
        };
        let goes_on = !matches!(outcome, Outcome::Unknown(_));
        clients.finish(id, outcome.clone());
        goes_on.then_some(outcome)
    }

    /// Reads replies until every pending operation has one. Safe to cancel and call again.
    async fn hear(
        &mut self,
        clients: &ClientContext,
        outcomes: &mut Vec<(OperationId, Outcome)>,
    ) -> io::Result<()> {
        while let Some(InFlight { ids, commands, unrecorded }) = self.under_way.front().cloned() {
            // A transaction has one reply for MULTI, one for each command, and one for EXEC.
            let is_divided = ids.len() > 1;
            let count = if commands.len() == ids.len() { 1 } else { commands.len() + 2 };
            let outcome = outcome_for(clients, &commands, self.frames(count + unrecorded).await?);
            self.under_way.pop_front();
            match &outcome {
                Outcome::Done(_) if is_divided => clients.now.count(DIVIDED),
                Outcome::Done(_) if count > 1 => clients.now.count(TRANSACTION),
                Outcome::Unknown(why) if why.contains("in part") => clients.now.count(IN_PART),
                _ => {}
            }
            for (nth, id) in ids.into_iter().enumerate() {
                let outcome =
                    if is_divided { part(&commands, nth, &outcome) } else { outcome.clone() };
                clients.finish(id, outcome.clone());
                outcomes.push((id, outcome));
            }
        }
        Ok(())
    }

    async fn frames(&mut self, count: usize) -> io::Result<Vec<Frame>> {
        while self.come.len() < count {
            let frame = self.frame().await?;
            self.come.push(frame);
        }
        Ok(std::mem::take(&mut self.come))
    }

    /// Reads the next frame. The future can be dropped without losing bytes.
    pub(super) async fn frame(&mut self) -> io::Result<Frame> {
        let mut buffer = [0; 4096];
        loop {
            let malformed = |_| io::Error::from(io::ErrorKind::InvalidData);
            if let Some(frame) = self.reader.next_frame().map_err(malformed)? {
                return Ok(frame);
            }
            let len = self.stream.read(&mut buffer).await?;
            if len == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.reader.feed(buffer.get(..len).unwrap_or_default());
        }
    }
}

/// Marks the reply as unexpected if the key that a WATCH transaction only reads differs from
/// `before`.
fn unchanged(mut replies: Vec<Reply>, before: Option<Reply>) -> Vec<Reply> {
    if let (Some(before), Some(now)) = (before, replies.get_mut(1))
        && before != *now
    {
        *now = Reply::Unexpected(format!("{now} under WATCH, and before: {before}").into());
    }
    replies
}

/// Sometimes appends commands that move the connection to a front thread, or back to the main
/// thread. Returns the number of commands.
fn provoke_move(env: &Env, into: &mut Vec<u8>) -> usize {
    let (words, count): (&[&str], usize) = match env.rng.below(8) {
        0 => (&["CLIENT", "ID"], 1),
        // The node moves a new connection to a front thread after 64 data commands. Stay just below
        // that threshold, so that a command in the history can trigger the move.
        1 => (&["PING"], 62),
        // Keep the connection on a front thread for long, so that the node does not raise the
        // number of commands that the next move requires.
        2 | 3 => (&["PING"], 1200),
        _ => return 0,
    };
    for _ in 0..count {
        encode_request(words, into);
    }
    count
}

fn encode_operation(commands: &[Command], into: &mut Vec<u8>) {
    if commands.len() > 1 {
        encode_request(&["MULTI"], into);
    }
    for command in commands {
        match command {
            Command::Get(key) => encode_request(&["GET", key], into),
            Command::Set(key, value) => encode_request(&["SET", key, value], into),
            Command::SetIfEq { key, expected, value } => {
                encode_request(&["SET", key, value, "IFEQ", expected], into);
            }
            Command::Del(key) => encode_request(&["DEL", key], into),
            Command::Incr(key) => encode_request(&["INCR", key], into),
            Command::Append(key, token) => encode_request(&["APPEND", key, token], into),
            Command::SetPx(key, value, ms) => {
                encode_request(&["SET", key, value, "PX", &ms.to_string()], into);
            }
            Command::SetPxAt(key, value, ms) => {
                encode_request(&["SET", key, value, "PXAT", &ms.to_string()], into);
            }
            // Only HTTP clients send these commands.
            Command::Read(_) | Command::Put { .. } | Command::Remove(..) => {}
        }
    }
    if commands.len() > 1 {
        encode_request(&["EXEC"], into);
    }
}

/// The error codes which guarantee that a command has not taken effect and never will.
pub(super) const NOT_APPLIED: &[&str] =
    &["TRYAGAIN", "CLUSTERDOWN", "LOADING", "MISCONF", "OVERLOADED", "EXECABORT"];

/// Like [`outcome`], but also accepts the refusals that the command families of `clients` cause.
fn outcome_for(clients: &ClientContext, commands: &[Command], frames: Vec<Frame>) -> Outcome {
    match frames.last() {
        Some(Frame::Error(text)) if clients.families.cause_refusal(text) => {
            Outcome::NotApplied(text.as_str().into())
        }
        _ => outcome(commands, frames),
    }
}

/// Interprets the replies to one operation. The last of `frames` decides the outcome.
pub fn outcome(commands: &[Command], mut frames: Vec<Frame>) -> Outcome {
    let last = frames.pop();
    let frames = match last {
        Some(Frame::Error(text)) => {
            let word = text.split_whitespace().next().unwrap_or_default();
            let text: Rc<str> = text.as_str().into();
            return match word {
                "UNKNOWN" => Outcome::Unknown(text),
                word if NOT_APPLIED.contains(&word) => Outcome::NotApplied(text),
                _ => Outcome::Done(vec![Reply::Unexpected(text)]),
            };
        }
        Some(Frame::Array(frames)) if commands.len() > 1 => frames,
        Some(frame) => vec![frame],
        None => Vec::new(),
    };
    Outcome::Done(frames.into_iter().map(reply).collect())
}

/// Derives the outcome for the `nth` key from the outcome of a cross-slot MGET or DEL.
fn part(commands: &[Command], nth: usize, whole: &Outcome) -> Outcome {
    let Outcome::Done(replies) = whole else { return whole.clone() };
    let all = i64::try_from(commands.len()).unwrap_or(i64::MAX);
    let reply = match (commands.iter().all(Command::is_read), replies.as_slice()) {
        (true, values) if values.len() == commands.len() => values.get(nth).cloned(),
        (false, [Reply::Int(count)]) if (1..all).contains(count) => Some(Reply::Gone),
        (false, [Reply::Int(count)]) if [0, all].contains(count) => Some(Reply::Int(count / all)),
        _ => None,
    };
    Outcome::Done(vec![reply.unwrap_or_else(|| Reply::Unexpected(format!("{replies:?}").into()))])
}

fn reply(frame: Frame) -> Reply {
    match frame {
        Frame::Simple(text) if text == "OK" => Reply::Ok,
        Frame::Bulk(text) => Reply::Value(text.into()),
        Frame::Int(number) => Reply::Int(number),
        Frame::Nil => Reply::Nil,
        Frame::Simple(text) | Frame::Error(text) => Reply::Unexpected(text.into()),
        Frame::Array(_) => Reply::Unexpected("an array".into()),
    }
}
