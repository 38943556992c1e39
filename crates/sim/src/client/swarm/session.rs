//! Sends the requests of one swarm client, and records their outcomes in the ledger.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use quorate_api::versioned::first;
use quorate_env::{Env, Mono};

use super::{CommandFamily, quotas};
use crate::client::connection::{CONNECT_LIMIT, Connection, NOT_APPLIED, REPLY_LIMIT};
use crate::client::{ClientContext, ReadLevel, within};
use crate::ledger::{
    ClientConnection, Container, ContainerKind, ContainerOp, Request, RequestOutcome, UniqueToken,
};
use crate::resp::{Frame, encode_request};

/// How long a set of keys is used. New keys keep the final reads small, and replace a semaphore
/// that has lost its permits.
const ROUND: Duration = Duration::from_secs(4);
/// How long some connections wait for a reply, in order to see the errors that follow an outage.
const PATIENT_LIMIT: Duration = Duration::from_secs(12);
/// How long a subscriber waits for messages after the clients have stopped.
const LAST_MESSAGES: Duration = Duration::from_secs(2);
/// A session moves to another node after about this many steps.
const STEPS_PER_CONNECTION: u64 = 20;
/// Parts of the errors with which a command of the swarm itself fails without an effect.
const HARMLESS: &[&str] = &[
    "BUSYGROUP ",
    "NOGROUP ",
    "NOPERM ",
    "NOSCRIPT ",
    "NOTBUSY ",
    "WRONGPASS ",
    "Script killed by user",
    "Write commands are not allowed from read-only scripts",
    "ERR nothing was changed: ",
    "too large. Nothing was changed.",
    "Index already exists",
    "Unknown index name",
    "no such index",
];

/// A request that waits for its reply.
struct PendingRequest {
    /// The index of the request in the ledger.
    index: usize,
    /// The number of frames that have yet to arrive.
    frames: usize,
}

/// Collects the messages of a subscriber. Returns `None` if its connection closes before a pong.
async fn receive_until_pong(
    connection: &mut Connection,
    tokens: &mut Vec<UniqueToken>,
) -> Option<()> {
    loop {
        let frame = connection.frame().await.ok()?;
        if matches!(&frame, Frame::Array(parts) if parts.len() == 2) {
            return Some(());
        }
        tokens.extend(UniqueToken::all_in(&frame));
    }
}

/// One client of the swarm.
pub(super) struct Session {
    clients: ClientContext,
    env: Env,
    since: Mono,
    /// Whether the client connects to the leader, as a Sentinel client does. Some bugs of a leader
    /// that steps down affect only its own clients.
    seeks_leader: bool,
    connection: Option<(Connection, ClientConnection)>,
    reply_limit: Duration,
    /// The requests that were posted but not sent.
    unsent: Vec<Request>,
    pending: VecDeque<PendingRequest>,
    /// The outcome of the most recently sent request.
    last: Option<RequestOutcome>,
}

impl Session {
    pub(super) fn new(clients: ClientContext, env: Env) -> Self {
        let (since, seeks_leader) = (env.clock.now(), env.rng.below(2) == 0);
        let (connection, unsent, pending, last) = Default::default();
        Self {
            clients,
            env,
            since,
            seeks_leader,
            connection,
            reply_limit: REPLY_LIMIT,
            unsent,
            pending,
            last,
        }
    }

    /// Creates another session of the same client, which has its own connection.
    pub(super) fn sibling(&self) -> Self {
        Self { since: self.since, ..Self::new(self.clients.clone(), self.env.clone()) }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.clients.stopping.get()
    }

    /// Returns true if the run includes `family`.
    pub(super) fn uses(&self, family: CommandFamily) -> bool {
        self.clients.families.contains(family)
    }

    /// Returns the true time in Unix milliseconds. No fault affects the clock of a client.
    pub(super) fn wall_ms(&self) -> u64 {
        self.env.clock.wall_ms()
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.env.rng.below(bound)
    }

    pub(super) fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns one of `items`, which must not be empty.
    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        let index = usize::try_from(self.below(items.len() as u64)).unwrap_or(0);
        items.get(index).expect("there is an item").clone()
    }

    /// Returns a duration below `ms_max`. Short durations are much more likely than long ones.
    pub(super) fn moment(&self, ms_max: u64) -> Duration {
        Duration::from_micros(self.below(ms_max * 1_000) >> self.below(10))
    }

    /// Sleeps for less than `ms_max`.
    pub(super) async fn pause(&self, ms_max: u64) {
        self.env.clock.sleep(Duration::from_millis(self.below(ms_max))).await;
    }

    /// Counts a reached branch for the coverage report.
    pub(super) fn count(&self, branch: &str) {
        self.clients.now.count(branch);
    }

    pub(super) fn token(&self) -> UniqueToken {
        self.clients.ledger.borrow_mut().token()
    }

    fn round(&self) -> u128 {
        self.env.clock.now().since(self.since).as_millis() / ROUND.as_millis()
    }

    /// Returns true for the first client that claims `task` in the current round.
    pub(super) fn claim(&self, task: &str) -> bool {
        self.clients.ledger.borrow_mut().claim(format!("{task} {}", self.round()))
    }

    /// Returns the hash tag of the first or the last shard.
    pub(super) fn tag(&self) -> String {
        let tags = &self.clients.tags;
        self.pick(&[tags.first(), tags.last()]).cloned().unwrap_or_default()
    }

    /// Returns the container called `name` that all clients use in the current round.
    pub(super) fn container(&self, tag: &str, name: &str, shape: ContainerKind) -> Container {
        Container { name: format!("{tag}{name}.{}", self.round()).into(), shape }
    }

    /// Returns the log that all families share.
    pub(super) fn log(&self, tag: &str) -> Container {
        self.container(tag, "log", ContainerKind::Log)
    }

    /// Returns a request that appends a new token to `list`.
    pub(super) fn push(&self, list: &Container) -> Request {
        let token = self.token();
        Request::new(&["RPUSH", &list.name, &token.to_string()]).with(list, ContainerOp::Put(token))
    }

    /// Adds `request` to the pipeline. The next call that waits for replies sends the request.
    pub(super) fn post(&mut self, request: Request) {
        self.unsent.push(request);
    }

    /// Sends `request` after the posted requests, and returns its outcome.
    pub(super) async fn ask(&mut self, request: Request) -> RequestOutcome {
        self.post(request);
        self.wait_for_replies().await;
        self.last.take().unwrap_or_else(|| RequestOutcome::Refused("not sent".into()))
    }

    /// Like [`Self::ask`], but returns the tokens in the reply, or `None` after a failure.
    pub(super) async fn ask_tokens(&mut self, request: Request) -> Option<Vec<UniqueToken>> {
        let RequestOutcome::Done { tokens, .. } = self.ask(request).await else { return None };
        Some(tokens)
    }

    /// Waits for all replies, and sometimes moves to another node afterwards.
    pub(super) async fn settle(&mut self) {
        self.wait_for_replies().await;
        if self.one_in(STEPS_PER_CONNECTION) {
            self.disconnect("moved");
        }
    }

    async fn wait_for_replies(&mut self) {
        if !self.exchange(self.reply_limit).await {
            self.disconnect("no reply in time");
        }
    }

    /// Sends the posted requests, and reads replies for at most `limit`. Returns false if a reply
    /// is still outstanding.
    pub(super) async fn exchange(&mut self, limit: Duration) -> bool {
        let env = self.env.clone();
        let result = match self.send().await {
            Ok(()) => within(&env, limit, self.receive()).await,
            failed => Some(failed),
        };
        if let Some(Err(error)) = result {
            self.disconnect(&error.kind().to_string());
        }
        self.pending.is_empty()
    }

    /// Records that the replies to `request` were wrong, which violates the property `replies`.
    pub(super) fn report(&mut self, request: Request, why: &str) {
        let route = self.connection.as_ref().map(|(_, route)| route.clone()).unwrap_or_default();
        let index = self.clients.ledger.borrow_mut().send(self.clients.now.get(), route, request);
        self.finish(index, RequestOutcome::Unexpected(why.into()));
    }

    /// Closes the connection. The outcome of every unanswered request is unknown.
    pub(super) fn disconnect(&mut self, why: &str) {
        while let Some(PendingRequest { index, .. }) = self.pending.pop_front() {
            self.finish(index, RequestOutcome::Unknown(why.into()));
        }
        self.connection = None;
    }

    /// Subscribes to `channel`, and records the messages that arrive within `duration`, or until
    /// the end of the run. The outcome's `number` is 1 if the connection was still open at the end
    /// of the run, and 0 otherwise.
    pub(super) async fn listen(
        mut self,
        channel: &Container,
        duration: Option<Duration>,
    ) -> Option<()> {
        self.ask_tokens(Request::new(&["SUBSCRIBE", &channel.name])).await?;
        let (mut connection, route) = self.connection.take()?;
        let request =
            Request::new(&["messages of", &channel.name]).with(channel, ContainerOp::Listen);
        let index = self.clients.ledger.borrow_mut().send(self.clients.now.get(), route, request);
        let mut tokens = Vec::new();
        let end = async {
            while duration.is_none() && !self.is_stopping() {
                self.env.clock.sleep(LAST_MESSAGES / 10).await;
            }
            self.env.clock.sleep(duration.unwrap_or(LAST_MESSAGES)).await;
        };
        first(end, async { _ = receive_until_pong(&mut connection, &mut tokens).await }).await;
        let ping = async {
            connection.send(&[&["PING"]]).await?;
            receive_until_pong(&mut connection, &mut tokens).await
        };
        let limit = duration.map_or(LAST_MESSAGES / 4, |_| Duration::ZERO);
        let pong = within(&self.env, limit, ping).await.flatten();
        let is_open = duration.is_none() && pong.is_some();
        if is_open {
            self.count("swarm: a subscriber stayed connected to the end");
        }
        let has_messages = !tokens.is_empty();
        self.finish(index, RequestOutcome::Done { tokens, number: Some(is_open.into()) });
        has_messages.then(|| self.count("swarm: a subscriber received messages"))
    }

    /// Runs `task` beside this session.
    pub(super) fn spawn(&self, task: impl Future<Output = Option<()>> + 'static) {
        self.env.tasks.spawn(Box::pin(async { _ = task.await }));
    }

    /// Asks `node` for the address of the leader. Returns `None` if `node` names no other node.
    async fn leader_of(&self, node: &str) -> Option<String> {
        let mut connection = Connection::open(&self.env, node, 0, ReadLevel::Quorum).await?;
        connection.send(&[&["ROLE"]]).await?;
        let Frame::Array(role) =
            within(&self.env, CONNECT_LIMIT, connection.frame()).await?.ok()?
        else {
            return None;
        };
        let [_, Frame::Bulk(host), Frame::Int(port), ..] = &*role else { return None };
        let leader = format!("{host}:{port}");
        self.clients.addresses().contains(&leader).then_some(leader)
    }

    /// Connects to a node, unless the session is connected.
    async fn connect(&mut self) {
        if self.connection.is_some() {
            return;
        }
        let mut node = self.pick(self.clients.addresses());
        if self.seeks_leader {
            node = self.leader_of(&node).await.unwrap_or(node);
        }
        let Some(connection) = Connection::open(&self.env, &node, 0, ReadLevel::Quorum).await
        else {
            return self.pause(100).await;
        };
        let route = ClientConnection { client: connection.local_addr().into(), node: node.into() };
        self.clients.now.record_bytes_to(&route.client);
        self.reply_limit = if self.one_in(4) { PATIENT_LIMIT } else { REPLY_LIMIT };
        self.connection = Some((connection, route));
    }

    /// Sends the posted requests. Drops them if no node accepts a connection.
    async fn send(&mut self) -> io::Result<()> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        let requests = std::mem::take(&mut self.unsent);
        self.last = None;
        self.connect().await;
        let Some((connection, route)) = &mut self.connection else { return Ok(()) };
        let mut bytes = Vec::new();
        for request in requests {
            for command in &request.commands {
                encode_request(&Vec::from_iter(command.iter().map(String::as_str)), &mut bytes);
            }
            let (frames, now) = (request.commands.len(), self.clients.now.get());
            let ledger = &mut *self.clients.ledger.borrow_mut();
            if request.may_write() {
                ledger.note_write_after(self.pending.iter().rev().map(|it| it.index));
            }
            let index = ledger.send(now, route.clone(), request);
            self.pending.push_back(PendingRequest { index, frames });
        }
        let written = within(&self.env, self.reply_limit, connection.write(&bytes)).await;
        written.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Reads replies until none is outstanding. The future can be dropped without losing a reply.
    async fn receive(&mut self) -> io::Result<()> {
        while let (Some(oldest), Some((connection, _))) =
            (self.pending.front_mut(), &mut self.connection)
        {
            let frame = connection.frame().await?;
            oldest.frames -= 1;
            if let Some(PendingRequest { index, .. }) =
                self.pending.pop_front_if(|it| it.frames == 0)
            {
                self.finish(index, self.interpret(index, &frame));
            }
        }
        Ok(())
    }

    /// Returns the outcome of the request at `index` in the ledger.
    fn interpret(&self, index: usize, reply: &Frame) -> RequestOutcome {
        let has_quota =
            || self.clients.ledger.borrow().records.get(index).is_some_and(quotas::limits);
        match reply {
            Frame::Error(text) if text.starts_with("OOM ") && has_quota() => {
                RequestOutcome::Refused((**text).into())
            }
            Frame::Error(text) if text.starts_with("UNKNOWN ") => {
                RequestOutcome::Unknown((**text).into())
            }
            Frame::Error(text) if self.is_refusal(text) => RequestOutcome::Refused((**text).into()),
            Frame::Error(text) => RequestOutcome::Unexpected((**text).into()),
            Frame::Array(all) if all.iter().any(|it| matches!(it, Frame::Error(_))) => {
                RequestOutcome::Unexpected(format!("{all:?}").into())
            }
            Frame::Int(number) => {
                RequestOutcome::Done { tokens: Vec::new(), number: Some(*number) }
            }
            _ => RequestOutcome::Done { tokens: UniqueToken::all_in(reply), number: None },
        }
    }

    fn is_refusal(&self, error: &str) -> bool {
        NOT_APPLIED.iter().any(|code| error.starts_with(code))
            || HARMLESS.iter().any(|words| error.contains(words))
            || self.clients.families.cause_refusal(error)
    }

    fn finish(&mut self, index: usize, answer: RequestOutcome) {
        if let RequestOutcome::Refused(why) | RequestOutcome::Unknown(why) = &answer {
            self.clients.count_failure(why);
        }
        let now = &self.clients.now;
        if let Some(record) = self.clients.ledger.borrow_mut().answer(now.get(), index, answer) {
            now.tell(&record.to_string());
            self.last = Some(record.answer.clone());
        }
    }
}
