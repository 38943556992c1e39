//! Implements the torture test's operator, which changes the membership over HTTP, one operation at
//! a time.
//!
//! The operator retries an operation on any member until its outcome is certain, so the membership
//! is known whenever no operation is in progress. The set of voters is known only as long as no
//! promotion or demotion has had an unknown outcome, because such a request may still take effect
//! after a later one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::http;
use crate::seed::Random;

/// The delay between two attempts.
const RETRY: Duration = Duration::from_millis(200);
/// The number of rejections after which the operator accepts a rejection as final. A deposed leader
/// may reject a request based on stale state.
const REFUSALS: u32 = 8;

/// The error message for an unknown member name.
const NO_MEMBER: &str = "no member has the name";
/// The error message when the member to be replaced is not a voter.
const NO_VOTE: &str = "is not a voter, so it can't be replaced";

/// A membership operation. Nodes are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Waits until a node that was started with `--join` has joined.
    Await(usize),
    /// Adds a waiting node.
    Add(usize),
    /// Replaces a voter with a waiting node in one step.
    Replace {
        old: usize,
        new: usize,
    },
    Remove(usize),
    Demote(usize),
    Promote(usize),
    /// Transfers leadership to this member, or to any suitable member. The request is not retried.
    Transfer(Option<usize>),
}

/// The outcome of a membership operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationResult {
    Done,
    /// Nothing has changed.
    Refused,
    /// The new node was added, but did not replace the old member.
    Beside,
    /// The outcome is unknown, and the operation may still take effect.
    InDoubt,
}

/// The state shared with the operator's thread: the node addresses and the operator's observations.
#[derive(Debug, Default)]
struct OperatorState {
    /// Name and address of each node.
    nodes: Vec<(String, String)>,
    /// The addresses to which the operator sends requests.
    through: Vec<String>,
    /// The member name that each node ID has been seen with.
    numbers: BTreeMap<u64, String>,
    /// The last request and its response.
    last: String,
    surprises: Vec<String>,
}

/// A handle to a running operator thread.
pub(super) struct Operator {
    orders: mpsc::Sender<Operation>,
    verdicts: mpsc::Receiver<(Operation, OperationResult)>,
    desk: Arc<Mutex<OperatorState>>,
    current: Option<Operation>,
    stop: Arc<AtomicBool>,
}

/// A member's response to a membership request.
#[derive(Debug)]
enum AdminReply {
    Done(Value),
    Refused(String),
    NotApplied,
    Unknown,
}

struct OperatorThread {
    desk: Arc<Mutex<OperatorState>>,
    random: Random,
    stop: Arc<AtomicBool>,
}

/// A member's entry in the leader's member list.
#[derive(Clone, Debug)]
struct MemberRow {
    votes: bool,
    replaces: bool,
}

impl Operator {
    /// Starts an operator in the caller's network namespace.
    pub(super) fn start(seed: u64) -> Self {
        let (orders, taken) = mpsc::channel();
        let (given, verdicts) = mpsc::channel();
        let (desk, stop) = (Arc::default(), Arc::default());
        let mut shift = OperatorThread {
            desk: Arc::clone(&desk),
            random: Random::new(seed),
            stop: Arc::clone(&stop),
        };
        thread::spawn(move || {
            for order in taken {
                let verdict = shift.carry_out(order);
                // The receiver may have been dropped.
                if verdict.is_none_or(|verdict| given.send((order, verdict)).is_err()) {
                    return;
                }
            }
        });
        Self { orders, verdicts, desk, current: None, stop }
    }

    /// Updates the names and addresses of the nodes, and the addresses to which the operator sends
    /// requests.
    pub(super) fn brief(&self, nodes: Vec<(String, String)>, through: Vec<String>) {
        let mut desk = self.desk.lock().unwrap();
        (desk.nodes, desk.through) = (nodes, through);
    }

    /// The operation in progress, if any.
    pub(super) fn current(&self) -> Option<Operation> {
        self.current
    }

    /// Returns the last request and its response, which explain a slow operation.
    pub(super) fn last(&self) -> String {
        self.desk.lock().unwrap().last.clone()
    }

    pub(super) fn order(&mut self, order: Operation) {
        self.current = Some(order);
        self.orders.send(order).unwrap();
    }

    /// Returns the outcome of the current operation once it has finished.
    pub(super) fn verdict(&mut self) -> Option<(Operation, OperationResult)> {
        let heard = self.verdicts.try_recv().ok()?;
        self.current = None;
        Some(heard)
    }

    /// Returns descriptions of the unexpected responses from members.
    pub(super) fn surprises(&self) -> Vec<String> {
        self.desk.lock().unwrap().surprises.clone()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl OperatorThread {
    /// Runs an operation. Returns `None` if the operator has been stopped.
    fn carry_out(&mut self, order: Operation) -> Option<OperationResult> {
        match order {
            Operation::Await(node) => self.see(node),
            Operation::Add(node) => self.add(node),
            Operation::Replace { old, new } => self.replace(old, new),
            Operation::Remove(node) => self.remove(node),
            Operation::Demote(node) => self.set_vote(node, "demote"),
            Operation::Promote(node) => self.set_vote(node, "promote"),
            Operation::Transfer(to) => {
                let to = to.map(|node| json!({ "to": self.name(node) }));
                self.ask("POST /v1/cluster/transfer", to.as_ref());
                Some(OperationResult::Done)
            }
        }
    }

    fn name(&self, node: usize) -> String {
        self.desk.lock().unwrap().nodes[node].0.clone()
    }

    /// Builds the request body that identifies a waiting node.
    fn newcomer(&self, node: usize) -> Value {
        let (name, addr) = self.desk.lock().unwrap().nodes[node].clone();
        json!({ "addr": addr, "id": name })
    }

    /// Waits before the next attempt. Returns `None` if the operator has been stopped.
    fn pause(&self) -> Option<()> {
        thread::sleep(RETRY);
        (!self.stop.load(Ordering::Relaxed)).then_some(())
    }

    fn see(&mut self, node: usize) -> Option<OperationResult> {
        let name = self.name(node);
        while !self.members().is_some_and(|members| members.contains_key(&name)) {
            self.pause()?;
        }
        Some(OperationResult::Done)
    }

    fn add(&mut self, node: usize) -> Option<OperationResult> {
        let body = self.newcomer(node);
        // The request is rejected while the new node is unreachable.
        while !matches!(self.ask("POST /v1/cluster/members", Some(&body)), AdminReply::Done(_)) {
            self.pause()?;
        }
        Some(OperationResult::Done)
    }

    fn replace(&mut self, old: usize, new: usize) -> Option<OperationResult> {
        let (gone, name, body) = (self.name(old), self.name(new), self.newcomer(new));
        let line = format!("POST /v1/cluster/members/{gone}/replace");
        let mut refused = 0;
        loop {
            // If the old member has stopped being a voter, add the new node without replacing the
            // old one.
            let line = if refused < REFUSALS { &line } else { "POST /v1/cluster/members" };
            match self.ask(line, Some(&body)) {
                AdminReply::Done(_) => break,
                AdminReply::Refused(why) if why.contains(NO_VOTE) => refused += 1,
                // An earlier attempt with an unknown outcome has already replaced the old member.
                AdminReply::Refused(why)
                    if why.contains(NO_MEMBER)
                        && self.members().is_some_and(|members| members.contains_key(&name)) =>
                {
                    break;
                }
                AdminReply::Refused(_) | AdminReply::NotApplied | AdminReply::Unknown => {}
            }
            self.pause()?;
        }
        loop {
            let members = self.members().unwrap_or_default();
            if let Some(row) = members.get(&name).filter(|row| !row.replaces) {
                match (members.contains_key(&gone), row.votes || refused == REFUSALS) {
                    (false, true) => return Some(OperationResult::Done),
                    (true, true) => return Some(OperationResult::Beside),
                    (_, false) => {}
                }
            }
            self.pause()?;
        }
    }

    fn remove(&mut self, node: usize) -> Option<OperationResult> {
        let line = format!("DELETE /v1/cluster/members/{}", self.name(node));
        // After an unknown outcome, a rejection says nothing about the earlier attempt. Repeated
        // replies that the member does not exist confirm its removal.
        let (mut in_doubt, mut refused, mut absent) = (false, 0, 0);
        while absent < REFUSALS {
            match self.ask(&line, None) {
                AdminReply::Done(_) => return Some(OperationResult::Done),
                AdminReply::Unknown => (in_doubt, absent) = (true, 0),
                AdminReply::Refused(why) if in_doubt && why.contains(NO_MEMBER) => absent += 1,
                AdminReply::Refused(_) if in_doubt => absent = 0,
                AdminReply::Refused(_) => refused += 1,
                AdminReply::NotApplied => {}
            }
            if refused == REFUSALS {
                return Some(OperationResult::Refused);
            }
            self.pause()?;
        }
        Some(OperationResult::Done)
    }

    fn set_vote(&mut self, node: usize, action: &str) -> Option<OperationResult> {
        let line = format!("POST /v1/cluster/members/{}/{action}", self.name(node));
        let (mut in_doubt, mut refused) = (false, 0);
        loop {
            match self.ask(&line, None) {
                AdminReply::Done(_) if in_doubt => return Some(OperationResult::InDoubt),
                AdminReply::Done(_) => return Some(OperationResult::Done),
                AdminReply::Unknown => in_doubt = true,
                AdminReply::Refused(_) => refused += 1,
                AdminReply::NotApplied => {}
            }
            if refused == REFUSALS {
                return Some(if in_doubt {
                    OperationResult::InDoubt
                } else {
                    OperationResult::Refused
                });
            }
            self.pause()?;
        }
    }

    /// Returns the members by name, as a current or former leader reports them.
    fn members(&mut self) -> Option<BTreeMap<String, MemberRow>> {
        let AdminReply::Done(view) = self.ask("GET /v1/cluster/members", None) else {
            return None;
        };
        let mut desk = self.desk.lock().unwrap();
        let mut members = BTreeMap::new();
        for row in view["members"].as_array()? {
            let (name, number) = (row["id"].as_str()?.to_owned(), row["node"].as_u64()?);
            let holder = desk.numbers.entry(number).or_insert_with(|| name.clone()).clone();
            if holder != name {
                desk.surprises.push(format!("number {number} was given to {holder} and to {name}"));
            }
            let (votes, replaces) = (row["voter"] == true, !row["replaces"].is_null());
            members.insert(name, MemberRow { votes, replaces });
        }
        Some(members)
    }

    fn ask(&mut self, line: &str, body: Option<&Value>) -> AdminReply {
        let through = self.desk.lock().unwrap().through.clone();
        if through.is_empty() {
            return AdminReply::NotApplied;
        }
        let addr = &through[self.random.below(through.len())];
        let body = body.map(Value::to_string).unwrap_or_default();
        let answer = http::request(addr, line, &[], body.as_bytes());
        let mut desk = self.desk.lock().unwrap();
        desk.last = match &answer {
            Ok(answer) => format!("{addr}: {line} {body}: {} {}", answer.status, answer.text()),
            Err(error) => format!("{addr}: {line} {body}: {error}"),
        };
        let answer = match answer {
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                return AdminReply::NotApplied;
            }
            // The member may have received the request.
            Err(_) => return AdminReply::Unknown,
            Ok(answer) => answer,
        };
        let said = serde_json::from_slice(&answer.body).unwrap_or(Value::Null);
        match answer.status {
            200 | 204 => AdminReply::Done(said),
            409 => AdminReply::Refused(answer.text()),
            503 if said["outcome"] == "not-applied" => AdminReply::NotApplied,
            503 if said["outcome"] == "unknown" => AdminReply::Unknown,
            _ => {
                let surprise = desk.last.clone();
                desk.surprises.push(surprise);
                AdminReply::Unknown
            }
        }
    }
}
