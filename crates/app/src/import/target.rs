//! The cluster that receives an import: a connection to any node that serves, and the import's
//! progress as stored there.

use std::collections::{BTreeMap, VecDeque};

use quorate::address::Address;
use quorate_api::limits::MEMBERS_MAX;
use quorate_resp::Value;

use super::board::Retries;
use super::record::Record;
use crate::redis::connection::{Connection, Endpoint, Info, encoded, items, put_command, text};
use crate::redis::halt::{Halt, Outcome};

/// The import that the cluster has.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    /// Its last step; 0 if there is none.
    pub(super) step: u64,
    /// `None` if there is none, or if another program has written it.
    pub(super) record: Option<Record>,
    pub(super) holds_expiry: bool,
}

/// See the top of this file.
pub(super) struct Target {
    way_in: Endpoint,
    /// The nodes; the first is the one in use.
    addrs: VecDeque<String>,
    connection: Option<Connection>,
}

impl Target {
    /// Connects to the first of `addrs` that answers.
    pub(super) fn open(way_in: &Endpoint, addrs: &[String]) -> Outcome<Self> {
        let addrs: VecDeque<_> = addrs.iter().cloned().collect();
        let mut target = Self { way_in: way_in.clone(), addrs, connection: None };
        let mut failures = Vec::new();
        for _ in 0..target.addrs.len() {
            match target.connection() {
                Ok(_) => return Ok(target),
                Err(halt) => failures.push(halt.to_string()),
            }
            target.leave();
        }
        Err(Halt::Failed(format!("{}; --addr names the cluster's nodes", failures.join("; "))))
    }

    /// The same nodes, for a connection of its own.
    pub(super) fn another(&self) -> Self {
        Self { way_in: self.way_in.clone(), addrs: self.addrs.clone(), connection: None }
    }

    pub(super) fn connection(&mut self) -> Outcome<&mut Connection> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect()?,
        };
        Ok(self.connection.insert(connection))
    }

    fn connect(&mut self) -> Outcome<Connection> {
        let addr = self.addrs.front().map_or("", String::as_str);
        let mut connection = self.way_in.at(addr).connect()?;
        // The node's default may be to read what is old.
        if let Value::Error(why) = connection.call(&["CLIENT", "CONSISTENCY", "LINEARIZABLE"])? {
            return Err(Halt::Failed(format!("{addr} does not answer as Quorate does: {why}")));
        }
        for other in others(&connection.call(&["ROLE"])?) {
            if !self.addrs.contains(&other) && self.addrs.len() < 2 * MEMBERS_MAX {
                self.addrs.push_back(other);
            }
        }
        Ok(connection)
    }

    /// Closes the connection. The next one goes to another node.
    pub(super) fn leave(&mut self) {
        self.connection = None;
        self.addrs.rotate_left(1);
    }

    /// Does `work`, and again on other nodes as long as it fails in a way that may pass.
    pub(super) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Connection) -> Outcome<T>,
    ) -> Outcome<T> {
        Retries::run(|| self.connection().and_then(&mut work).inspect_err(|_| self.leave()))
    }

    /// The replies to `count` reads.
    pub(super) fn read(&mut self, commands: &[u8], count: usize) -> Outcome<Vec<Value>> {
        self.retry(|connection| {
            connection.send(commands)?;
            (0..count).map(|_| connection.answer()).collect()
        })
    }

    pub(super) fn info(&mut self, section: &str) -> Outcome<Info> {
        self.retry(|connection| connection.info(section))
    }

    /// The number of keys in each database that has some.
    pub(super) fn sizes(&mut self) -> Outcome<BTreeMap<u64, u64>> {
        let mut sizes = BTreeMap::new();
        for db in 0..quorate_api::limits::DATABASES {
            let mut commands = encoded(&["SELECT", &db.to_string()]);
            put_command(&mut commands, &["DBSIZE"]);
            match self.read(&commands, 2)?.pop() {
                Some(Value::Int(0)) => {}
                Some(Value::Int(keys)) => drop(sizes.insert(db.into(), keys.unsigned_abs())),
                other => return Err(Halt::Failed(format!("DBSIZE is answered with {other:?}"))),
            }
        }
        Ok(sizes)
    }

    pub(super) fn status(&mut self) -> Outcome<Status> {
        self.retry(status)
    }

    /// Makes `step` the one after `previous`, together with `commands`.
    pub(super) fn step(
        &mut self,
        [previous, step]: [u64; 2],
        record: &Record,
        holds_expiry: bool,
        commands: &[&[&str]],
    ) -> Outcome<()> {
        let ends = commands.contains(&END);
        let mut block = head([previous, step], record, holds_expiry);
        commands.iter().for_each(|words| put_command(&mut block, words));
        put_command(&mut block, &["EXEC"]);
        self.retry(|connection| {
            connection.send(&block)?;
            let replies = (0..commands.len() + 3).map(|_| connection.answer());
            let replies = replies.collect::<Outcome<Vec<_>>>()?;
            let mut all = replies.iter().chain(replies.last().map_or(&[][..], items));
            if let Some(Value::Error(why)) = all.find(|it| matches!(it, Value::Error(_))) {
                return Err(Halt::Failed(format!("{}: {why}", connection.addr)));
            }
            // An earlier attempt may have taken effect.
            let wanted = if ends { 0 } else { step };
            if replies.last() == Some(&Value::Nil) && status(connection)?.step != wanted {
                return Err(displaced());
            }
            Ok(())
        })
    }
}

/// Ends the import in the cluster.
pub(super) const END: &[&str] = &["IMPORT", "END"];

pub(super) fn displaced() -> Halt {
    Halt::Failed("another import writes to this cluster, or IMPORT END has ended this one".into())
}

/// The beginning of the block for `step`, which runs only after `previous`.
pub(super) fn head([previous, step]: [u64; 2], record: &Record, holds_expiry: bool) -> Vec<u8> {
    let words = ["IMPORT", "STEP", &previous.to_string(), &step.to_string(), &record.encode()];
    let words: Vec<_> = words.into_iter().chain(holds_expiry.then_some("HOLD")).collect();
    let mut head = encoded(&["MULTI"]);
    put_command(&mut head, &words);
    head
}

pub(super) fn status(connection: &mut Connection) -> Outcome<Status> {
    let reply = connection.call(&["IMPORT", "STATUS"])?;
    let why = match (&reply, items(&reply)) {
        (Value::Nil, _) => return Ok(Status::default()),
        (_, [Value::Int(step), Value::Bulk(record), Value::Int(holds)]) => {
            let (step, record) = (step.unsigned_abs(), Record::decode(record));
            return Ok(Status { step, record, holds_expiry: *holds == 1 });
        }
        (Value::Error(why), _) if why.contains("unknown command") => {
            "its version can't import: upgrade the cluster first".to_owned()
        }
        (Value::Error(why), _) => why.clone(),
        (other, _) => format!("IMPORT STATUS is answered with {other:?}"),
    };
    Err(Halt::Failed(why).within(&connection.addr))
}

/// The other members that a reply of ROLE names: the followers, or the leader.
fn others(role: &Value) -> Vec<String> {
    let addr = |words: &[Value]| {
        let (host, port) = (text(words.first()?)?, text(words.get(1)?)?.parse().ok()?);
        (port != 0).then(|| Address { host, port }.to_string())
    };
    match items(role) {
        [_, _, Value::Array(followers)] => followers.iter().map(items).filter_map(addr).collect(),
        [_, leader @ ..] => addr(leader).into_iter().collect(),
        [] => Vec::new(),
    }
}
