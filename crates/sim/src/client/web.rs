//! Implements HTTP client sessions, which read values with their revisions, and send conditional
//! writes and writes with an idempotency key (*named* writes). A session retries a named write on
//! any node until the outcome is certain or the attempts run out.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{CONNECT_LIMIT, REPLY_LIMIT};
use super::workload::register;
use super::{ClientContext, ReadLevel, within};
use crate::history::{Command, Condition, Key, OperationId, Outcome, RepeatedWrite, Reply, Value};
use crate::http::{Reader, Request, Response};

/// The maximum number of attempts for a write with an idempotency key.
const ATTEMPTS_MAX: u32 = 12;

/// An open connection.
struct Connection {
    stream: Box<dyn Stream>,
    reader: Reader,
    number: u64,
    host: String,
}

impl Connection {
    async fn open(env: &Env, addr: &str) -> Option<Self> {
        let stream = within(env, CONNECT_LIMIT, env.net.connect(addr)).await?.ok()?;
        let (reader, number, host) = (Reader::default(), env.rng.next_u64(), addr.to_owned());
        Some(Self { stream, reader, number, host })
    }

    async fn talk(&mut self, request: &Request) -> io::Result<Response> {
        let mut bytes = Vec::new();
        request.encode(&self.host, &mut bytes);
        self.stream.write_all(&bytes).await?;
        let mut buffer = [0; 4096];
        loop {
            let malformed = |_| io::Error::from(io::ErrorKind::InvalidData);
            if let Some(response) = self.reader.next_response().map_err(malformed)? {
                return Ok(response);
            }
            let len = self.stream.read(&mut buffer).await?;
            if len == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.reader.feed(buffer.get(..len).unwrap_or_default());
        }
    }

    /// Sends `command`. Returns what is known about it, and whether the connection can still be
    /// used.
    async fn ask(
        &mut self,
        env: &Env,
        command: &Command,
        read_level: ReadLevel,
    ) -> (Outcome, bool) {
        match within(env, REPLY_LIMIT, self.talk(&request(command, read_level))).await {
            Some(Ok(response)) => (outcome(command, &response), true),
            Some(Err(error)) => (Outcome::Unknown(error.kind().to_string().into()), false),
            None => (Outcome::Unknown("no reply in time".into()), false),
        }
    }
}

fn request(command: &Command, read_level: ReadLevel) -> Request {
    let path = format!("/v1/kv/{}", command.key().replace('{', "%7B").replace('}', "%7D"));
    let quoted = |revision: &u64| format!("\"{revision}\"");
    match command {
        Command::Put { value, condition, name, .. } => {
            let mut headers = Vec::new();
            match condition {
                Condition::None => {}
                Condition::Absent => headers.push(("if-none-match", "*".to_owned())),
                Condition::At(revision) => headers.push(("if-match", quoted(revision))),
            }
            headers.extend(name.as_ref().map(|name| ("idempotency-key", name.to_string())));
            Request { method: "PUT", path, headers, body: value.to_string() }
        }
        Command::Remove(_, revision) => {
            let headers = vec![("if-match", quoted(revision))];
            Request { method: "DELETE", path, headers, ..Request::default() }
        }
        _ => {
            let query = match read_level {
                ReadLevel::Quorum => "",
                ReadLevel::Lease => "?consistency=lease",
                ReadLevel::Nobody => "?consistency=stale",
            };
            Request { method: "GET", path: format!("{path}{query}"), ..Request::default() }
        }
    }
}

fn outcome(command: &Command, response: &Response) -> Outcome {
    let reply = match (command, response.status, response.revision) {
        (Command::Read(_), 200, Some(revision)) => {
            Reply::At(response.body.as_str().into(), revision)
        }
        (Command::Read(_), 404, _) if response.body.contains("key-not-found") => Reply::Nil,
        (Command::Put { .. }, 201 | 204, Some(revision)) => Reply::Revision(revision),
        (Command::Remove(..), 204, _) => Reply::Ok,
        (Command::Put { .. } | Command::Remove(..), 412, _) => Reply::Refused,
        _ => match response.field("outcome") {
            Some("not-applied") => return Outcome::NotApplied("HTTP not-applied".into()),
            Some("unknown") => return Outcome::Unknown("HTTP unknown".into()),
            _ => Reply::Unexpected(format!("{} {}", response.status, response.body).into()),
        },
    };
    Outcome::Done(vec![reply])
}

struct Session {
    number: u32,
    read_level: ReadLevel,
    clients: ClientContext,
    env: Env,
    values: u64,
    /// The last revision seen for each key, which conditional writes use.
    seen: BTreeMap<Key, u64>,
    node: usize,
    connection: Option<Connection>,
}

/// The main task of session `number`.
pub fn session(clients: ClientContext, number: u32, read_level: ReadLevel, env: Env) -> Task {
    let node = usize::try_from(env.rng.below(clients.addresses().len().max(1) as u64)).unwrap_or(0);
    let (seen, connection) = (BTreeMap::new(), None);
    let session = Session { number, read_level, clients, env, values: 0, seen, node, connection };
    Box::pin(session.run())
}

impl Session {
    async fn run(mut self) {
        while !self.clients.stopping.get() {
            let command = self.draw();
            if matches!(command, Command::Put { name: Some(_), .. }) {
                self.insist(command).await;
            } else {
                self.ask_once(command).await;
            }
            if self.env.rng.below(40) == 0 {
                self.connection = None;
            }
            self.pause(5..120).await;
        }
        std::future::pending::<()>().await;
    }

    async fn pause(&self, ms: std::ops::Range<u64>) {
        let ms = ms.start + self.env.rng.below(ms.end - ms.start);
        self.env.clock.sleep(Duration::from_millis(ms)).await;
    }

    fn draw(&mut self) -> Command {
        let key = register(&self.clients, &self.env);
        self.values += 1;
        let (value, name): (Value, Rc<str>) = (
            format!("{}s{}.{}", self.clients.padding, self.number, self.values).into(),
            format!("session-{}-{}", self.number, self.values).into(),
        );
        let condition = match (self.env.rng.below(8), self.seen.get(&key)) {
            (0, _) => Condition::Absent,
            (1..=3, Some(revision)) => Condition::At(*revision),
            _ => Condition::None,
        };
        match (self.env.rng.below(12), self.seen.get(&key)) {
            (0..=2, _) => Command::Put { key, value, condition, name: None },
            (3..=5, _) => {
                let name = self.clients.names.then_some(name);
                Command::Put { key, value, condition, name }
            }
            (6, Some(revision)) => Command::Remove(key, *revision),
            _ => Command::Read(key),
        }
    }

    /// Returns the current connection, or connects to the next node.
    async fn connected(&mut self) -> Option<&mut Connection> {
        if self.connection.is_none() {
            self.node = (self.node + 1) % self.clients.addresses().len().max(1);
            let addr = self.clients.addresses().get(self.node).cloned()?;
            self.connection = Connection::open(&self.env, &addr).await;
        }
        self.connection.as_mut()
    }

    fn learn(&mut self, key: &Key, outcome: &Outcome) {
        let Outcome::Done(replies) = outcome else { return };
        match replies.first() {
            Some(Reply::At(_, revision) | Reply::Revision(revision)) => {
                self.seen.insert(Rc::clone(key), *revision);
            }
            Some(Reply::Nil | Reply::Ok) => {
                self.seen.remove(key);
            }
            _ => {}
        }
    }

    fn call(&self, connection: u64, command: &Command) -> OperationId {
        self.clients.call(self.read_level.client_id(self.number, connection), vec![command.clone()])
    }

    /// Sends `command` once. Returns `None` if no connection could be opened.
    async fn attempt(&mut self, command: &Command) -> Option<Outcome> {
        let (env, read_level) = (self.env.clone(), self.read_level);
        let (outcome, goes_on) = self.connected().await?.ask(&env, command, read_level).await;
        let refused = matches!(outcome, Outcome::NotApplied(_));
        if !goes_on || refused && self.env.rng.below(2) == 0 {
            self.connection = None;
        }
        Some(outcome)
    }

    async fn ask_once(&mut self, command: Command) {
        let Some(connection) = self.connected().await.map(|it| it.number) else {
            return self.pause(20..200).await;
        };
        let id = self.call(connection, &command);
        let Some(outcome) = self.attempt(&command).await else { return };
        self.learn(command.key(), &outcome);
        self.clients.finish(id, outcome);
    }

    /// Retries a write with an idempotency key until it is answered, and records all attempts as
    /// one operation. Sometimes repeats the write after it has succeeded.
    async fn insist(&mut self, command: Command) {
        let id = self.call(0, &command);
        let mut last = Outcome::NotApplied("never sent".into());
        let mut in_doubt = false;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                self.clients.now.count("a named write was sent again");
                self.pause(20..400).await;
            }
            let Some(outcome) = self.attempt(&command).await else { continue };
            in_doubt |= matches!(outcome, Outcome::Unknown(_));
            last = outcome;
            if matches!(last, Outcome::Done(_)) || self.clients.stopping.get() {
                break;
            }
        }
        // A refusal does not reveal the effect of an earlier attempt whose outcome is unknown.
        if in_doubt && matches!(last, Outcome::NotApplied(_)) {
            last = Outcome::Unknown("an earlier attempt is in doubt".into());
        }
        self.learn(command.key(), &last);
        let is_done = matches!(last, Outcome::Done(_));
        self.clients.finish(id, last);
        if is_done && self.env.rng.below(3) == 0 {
            self.send_once_more(id, &command).await;
        }
    }

    async fn send_once_more(&mut self, of: OperationId, command: &Command) {
        self.pause(1..1500).await;
        if self.env.rng.below(2) == 0 {
            self.connection = None;
        }
        if let Some(Outcome::Done(replies)) = self.attempt(command).await {
            self.clients.now.count("a named write was answered twice");
            let repeats = replies.into_iter().map(|reply| RepeatedWrite { of, reply });
            self.clients.history.borrow_mut().repeats.extend(repeats);
        }
    }
}
