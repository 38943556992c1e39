//! Simulates an operator who removes, replaces, promotes and demotes members, transfers leadership,
//! and splits and balances shards. The operator sends these requests over the simulated network.
//!
//! Each request is retried until its outcome is certain, so the expected members and voters are
//! known at the end of a run.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::swarm::quotas;
use super::within;
use crate::check::votes::{self, ExpectedRole};
use crate::member::VOTES;
use crate::resp::{Frame, Reader, encode_request};
use crate::world::HostId;

/// How long the operator waits for an answer.
const REPLY_LIMIT: Duration = Duration::from_secs(5);
/// The connect timeout. A request cannot have taken effect if the connection failed.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(300);
/// The operator abandons a request after this many refusals, for example because the node is not a
/// member or cannot be removed.
const ATTEMPTS_MAX: u32 = 8;

/// The maximum number of queued shard changes, and also of attempts for each change.
const RESHAPINGS_MAX: usize = 3;
/// The maximum number of attempts for a shard change at the start of a run.
const INITIAL_ATTEMPTS_MAX: usize = 12;

/// The number of consecutive "no member" replies after which a node is known not to be a member.
const ABSENT: u32 = 12;

/// Why a node is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// The node is removed permanently.
    ForGood,
    /// The node will be replaced by another.
    Replaced,
}

/// A promotion or demotion of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    /// The member is promoted to voter.
    Given,
    /// The member is demoted to learner.
    Taken,
}

/// A change to the shard layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayoutChange {
    /// Split shards until the cluster has this many.
    Grow(u16),
    /// Move this slot to a new shard of its own.
    SplitSlot(u16),
    /// Cancel the split in progress.
    Cancel,
    /// Balance the shards across the nodes.
    Balance,
    /// Give the keys of the swarm's quota family a namespace.
    Namespace,
    /// Limit the memory of that namespace.
    Quota,
}

/// A request for the operator to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Remove a member.
    Leave {
        /// The member's host.
        host: HostId,
        /// The member's name.
        name: String,
        /// The reason for the removal.
        leaving: RemovalReason,
    },
    /// Replace a voter with a waiting node in one step. If that is not possible, only add the node.
    Succeed {
        /// The host of the voter.
        host: HostId,
        /// The voter's name.
        old: String,
        /// The new node's name.
        name: String,
        /// The new node's address.
        addr: String,
    },
    /// Promote or demote a member.
    Vote {
        /// The member's name.
        name: String,
        /// Whether to promote or demote the member.
        vote: RoleChange,
    },
    /// Set a member policy with this many voters, which moves votes and leadership within a second.
    Policy(u64),
    /// Check that the expected members are voters. This is the final request.
    CheckVotes,
    /// Remove any membership of a node that was about to join when another node replaced it.
    Forget(String),
    /// Transfer leadership, to the member with this name or to any suitable one.
    Transfer(Option<String>),
    /// Change the shard layout, unless the cluster refuses the first few attempts.
    Reshape(LayoutChange),
}

/// The result of an operator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// The node was removed.
    Gone(HostId, RemovalReason),
    /// The node is not a member, but may still become one if it was about to join.
    NoMember(HostId, RemovalReason),
    /// The voter was replaced by another node.
    Succeeded(HostId),
    /// A member was promoted or demoted.
    Voted(RoleChange),
    /// Leadership was transferred.
    HandedOver,
    /// A change of the shards was accepted.
    Reshaped(LayoutChange),
    /// The node is still a member.
    Stays(HostId),
}

/// The state shared with the operator task, including its queues of requests and results.
#[derive(Clone, Debug, Default)]
pub struct OperatorQueue {
    /// The addresses to which the operator sends requests. Each attempt on an address without a
    /// node wastes seconds.
    nodes: Rc<RefCell<Vec<String>>>,
    /// The nodes that were told to join and should stay.
    joining: Rc<RefCell<Vec<String>>>,
    /// The nodes that should be voters, unless the operator demotes them.
    electorate: Rc<RefCell<Vec<String>>>,
    /// The members at the last check, and whether each was a voter.
    seen: Rc<RefCell<BTreeMap<String, bool>>>,
    orders: Rc<RefCell<VecDeque<Request>>>,
    verdicts: Rc<RefCell<VecDeque<RequestResult>>>,
    /// The last promotion or demotion of each member. `None` means that a request had an unknown
    /// outcome and may still take effect.
    votes: Rc<RefCell<BTreeMap<String, Option<RoleChange>>>>,
}

impl OperatorQueue {
    /// Queues a request. Leadership transfers and shard changes are useful only if they run soon,
    /// so they are dropped if too many are already queued. The swarm's quota is never dropped.
    pub fn order(&self, request: Request) {
        let is_transfer = |request: &Request| matches!(request, Request::Transfer(_));
        if is_transfer(&request) && self.orders.borrow().iter().any(is_transfer) {
            return;
        }
        let is_of_shards = |request: &&Request| matches!(request, Request::Reshape(_));
        let waiting = self.orders.borrow().iter().filter(is_of_shards).count();
        let is_quota = request == Request::Reshape(LayoutChange::Quota);
        if is_of_shards(&&request) && !is_quota && waiting >= RESHAPINGS_MAX {
            return;
        }
        self.orders.borrow_mut().push_back(request);
    }

    /// Sets the addresses that accept operator requests, and the nodes that should be members even
    /// if they have not joined yet.
    pub fn list(&self, nodes: Vec<String>, joining: Vec<String>) {
        *self.nodes.borrow_mut() = nodes;
        *self.joining.borrow_mut() = joining;
    }

    /// Sets the nodes that should be voters at the end of the run.
    pub fn list_electorate(&self, names: Vec<String>) {
        *self.electorate.borrow_mut() = names;
    }

    /// Takes the next result.
    pub fn verdict(&self) -> Option<RequestResult> {
        self.verdicts.borrow_mut().pop_front()
    }

    /// Returns the operator request in progress.
    pub fn current(&self) -> Option<Request> {
        self.orders.borrow().front().cloned()
    }

    /// Returns the role that each member must have at the end, omitting uncertain cases.
    pub fn due(&self) -> BTreeMap<String, ExpectedRole> {
        let votes = self.votes.borrow();
        let due = |name: &String| match votes.get(name) {
            Some(None) => None,
            Some(Some(RoleChange::Taken)) => Some((name.clone(), ExpectedRole::None)),
            Some(Some(RoleChange::Given)) | None => Some((name.clone(), ExpectedRole::Vote)),
        };
        self.electorate.borrow().iter().filter_map(due).collect()
    }

    /// Returns the members at the last check, and whether each was a voter.
    pub fn seen(&self) -> BTreeMap<String, bool> {
        self.seen.borrow().clone()
    }

    /// Returns true if no requests or results are queued.
    pub fn is_idle(&self) -> bool {
        self.orders.borrow().is_empty() && self.verdicts.borrow().is_empty()
    }
}

/// The operator's main task.
pub fn operator(operator_queue: OperatorQueue, env: Env) -> Task {
    Box::pin(async move {
        loop {
            let next = operator_queue.orders.borrow().front().cloned();
            if let Some(request) = next {
                let verdict = carry_out(&request, &env, &operator_queue).await;
                operator_queue.verdicts.borrow_mut().extend(verdict);
                operator_queue.orders.borrow_mut().pop_front();
            }
            env.clock.sleep(RETRY).await;
        }
    })
}

/// A node's reply to an operator request.
enum AdminReply {
    Done,
    /// The members, and whether each is a voter.
    Members(BTreeMap<String, bool>),
    Refused(String),
    NotApplied,
    Unknown,
}

async fn carry_out(
    request: &Request,
    env: &Env,
    operator_queue: &OperatorQueue,
) -> Option<RequestResult> {
    let (host, name, leaving) = match request {
        Request::Transfer(to) => {
            let words: Vec<&str> = ["TRANSFER"].into_iter().chain(to.as_deref()).collect();
            let done = matches!(ask_anyone(env, operator_queue, &words).await, AdminReply::Done);
            return done.then_some(RequestResult::HandedOver);
        }
        Request::Reshape(order) => return reshape(env, operator_queue, *order).await,
        Request::Forget(name) => {
            forget(env, operator_queue, name).await;
            return None;
        }
        Request::Succeed { host, old, name, addr } => {
            return Some(succeed(env, operator_queue, *host, [old, name, addr]).await);
        }
        Request::Vote { name, vote } => {
            return set_vote(env, operator_queue, name, *vote).await;
        }
        Request::Policy(voters) => {
            let voters = voters.to_string();
            let words = ["POLICY", "voters", &voters, "replace-after", "1s", "lead-in", "z0"];
            while !matches!(ask_anyone(env, operator_queue, &words).await, AdminReply::Done) {
                env.clock.sleep(RETRY).await;
            }
            return None;
        }
        Request::CheckVotes => {
            check_votes(env, operator_queue).await;
            return None;
        }
        Request::Leave { host, name, leaving } => (*host, name, *leaving),
    };
    // After an unknown outcome, a later refusal does not tell what the earlier attempt has done or
    // may still do.
    let (mut in_doubt, mut refused) = (false, 0);
    loop {
        match ask_anyone(env, operator_queue, &["LEAVE", name]).await {
            AdminReply::Done => return Some(RequestResult::Gone(host, leaving)),
            AdminReply::Refused(text) if in_doubt && text.starts_with("no member") => {
                return Some(RequestResult::NoMember(host, leaving));
            }
            AdminReply::Refused(_) if !in_doubt => {
                refused += 1;
                if refused == ATTEMPTS_MAX {
                    return Some(RequestResult::Stays(host));
                }
            }
            AdminReply::Unknown => in_doubt = true,
            AdminReply::Refused(_) | AdminReply::NotApplied | AdminReply::Members(_) => {}
        }
        env.clock.sleep(RETRY).await;
    }
}

/// Requests a shard change. The outcome may remain unknown, because the checks use the root group's
/// actual layout.
async fn reshape(
    env: &Env,
    operator_queue: &OperatorQueue,
    order: LayoutChange,
) -> Option<RequestResult> {
    let words = match order {
        LayoutChange::Grow(shards) => format!("GROW {shards} FORCE"),
        LayoutChange::SplitSlot(slot) => format!("SPLIT {slot}"),
        LayoutChange::Cancel => "CANCEL".to_owned(),
        LayoutChange::Balance => "BALANCE".to_owned(),
        LayoutChange::Namespace => format!("NAMESPACE 1 0/{}", quotas::PREFIX),
        LayoutChange::Quota => format!("QUOTA {} 0/{}", quotas::BYTES, quotas::PREFIX),
    };
    // Allow more attempts for a namespace, because it is requested at the start of a run, while the
    // nodes are still joining.
    let is_initial = order == LayoutChange::Namespace;
    for _ in 0..if is_initial { INITIAL_ATTEMPTS_MAX } else { RESHAPINGS_MAX } {
        match ask_anyone(env, operator_queue, &Vec::from_iter(words.split(' '))).await {
            AdminReply::Done | AdminReply::Members(_) => {
                return Some(RequestResult::Reshaped(order));
            }
            AdminReply::Unknown => break,
            AdminReply::Refused(_) | AdminReply::NotApplied => env.clock.sleep(RETRY).await,
        }
    }
    None
}

/// Retries the replacement until the new node is a voter, either instead of the old node or, if
/// that was not possible, in addition to it.
async fn succeed(
    env: &Env,
    operator_queue: &OperatorQueue,
    host: HostId,
    names: [&str; 3],
) -> RequestResult {
    let [old, name, addr] = names;
    // Wait for joining nodes first. They know only the addresses that they started with, and those
    // nodes could otherwise all be removed.
    loop {
        if let AdminReply::Members(members) = ask_anyone(env, operator_queue, &["STATUS"]).await
            && members.contains_key(old)
            && operator_queue.joining.borrow().iter().all(|name| members.contains_key(name))
        {
            break;
        }
        env.clock.sleep(RETRY).await;
    }
    let (mut in_doubt, mut refused) = (false, 0);
    loop {
        let words: &[&str] = &["JOIN", name, addr, old];
        // The old node may have been demoted or lost its log. It then cannot be replaced in one
        // step.
        let words = if refused < ATTEMPTS_MAX { words } else { &["JOIN", name, addr] };
        match ask_anyone(env, operator_queue, words).await {
            AdminReply::Done => break,
            AdminReply::Refused(_) => refused += 1,
            AdminReply::Unknown => in_doubt |= refused < ATTEMPTS_MAX,
            AdminReply::NotApplied | AdminReply::Members(_) => {}
        }
        env.clock.sleep(RETRY).await;
    }
    // A replacement with an unknown outcome may have started, although later attempts were refused.
    let status = if in_doubt { "SETTLED" } else { "STATUS" };
    loop {
        let answer = ask_anyone(env, operator_queue, &[status]).await;
        if let AdminReply::Members(members) = answer {
            let votes = members.get(name) == Some(&true);
            // At the maximum number of voters, a node added beside the old one remains a learner.
            let settled = votes || refused >= ATTEMPTS_MAX && members.contains_key(name);
            match (settled, members.contains_key(old)) {
                (true, true) => return RequestResult::Stays(host),
                (true, false) => return RequestResult::Succeeded(host),
                (false, _) => {}
            }
        }
        env.clock.sleep(RETRY).await;
    }
}

/// Retries a promotion or demotion until it succeeds or has been refused too often. A refusal is a
/// certain outcome: nothing has changed.
async fn set_vote(
    env: &Env,
    operator_queue: &OperatorQueue,
    name: &str,
    vote: RoleChange,
) -> Option<RequestResult> {
    let word = if vote == RoleChange::Given { "PROMOTE" } else { "DEMOTE" };
    let mut refused = 0;
    while refused < ATTEMPTS_MAX {
        match ask_anyone(env, operator_queue, &[word, name]).await {
            AdminReply::Done => {
                let mut votes = operator_queue.votes.borrow_mut();
                let known = votes.entry(name.to_owned()).or_insert(Some(vote));
                *known = known.map(|_| vote);
                return Some(RequestResult::Voted(vote));
            }
            // A node may still forward the request later.
            AdminReply::Unknown => {
                operator_queue.votes.borrow_mut().insert(name.to_owned(), None);
            }
            AdminReply::Refused(_) => refused += 1,
            AdminReply::NotApplied | AdminReply::Members(_) => {}
        }
        env.clock.sleep(RETRY).await;
    }
    None
}

/// Waits until every member has its expected role, as far as the voter limit allows.
async fn check_votes(env: &Env, operator_queue: &OperatorQueue) {
    while !operator_queue.electorate.borrow().is_empty() {
        if let AdminReply::Members(members) = ask_anyone(env, operator_queue, &["STATUS"]).await {
            let missing = votes::missing(&operator_queue.due(), &members);
            *operator_queue.seen.borrow_mut() = members;
            if missing.is_empty() {
                return;
            }
        }
        env.clock.sleep(RETRY).await;
    }
}

/// Retries the removal until the node has not been a member for some time. By then the node's own
/// join request has either succeeded or failed.
async fn forget(env: &Env, operator_queue: &OperatorQueue, name: &str) {
    let mut absent = 0;
    while absent < ABSENT {
        absent = match ask_anyone(env, operator_queue, &["LEAVE", name]).await {
            AdminReply::Refused(text) if text.starts_with("no member") => absent + 1,
            AdminReply::Done => ABSENT,
            AdminReply::Refused(_) | AdminReply::Unknown => 0,
            // No node was reached.
            AdminReply::NotApplied | AdminReply::Members(_) => absent,
        };
        env.clock.sleep(RETRY).await;
    }
}

async fn ask_anyone(env: &Env, operator_queue: &OperatorQueue, words: &[&str]) -> AdminReply {
    let addr = {
        let nodes = operator_queue.nodes.borrow();
        let index = env.rng.below(nodes.len().max(1) as u64);
        nodes.get(usize::try_from(index).unwrap_or(0)).cloned()
    };
    let Some(addr) = addr else { return AdminReply::NotApplied };
    let Some(Ok(stream)) = within(env, CONNECT_LIMIT, env.net.connect(&addr)).await else {
        return AdminReply::NotApplied;
    };
    let answer = within(env, REPLY_LIMIT, ask(stream, words)).await;
    answer.flatten().unwrap_or(AdminReply::Unknown)
}

/// Asks the node at the operator address `addr` once to transfer leadership, bypassing the
/// operator's queue.
pub(crate) async fn request_transfer(env: Env, addr: String) {
    if let Some(Ok(stream)) = within(&env, CONNECT_LIMIT, env.net.connect(&addr)).await {
        within(&env, REPLY_LIMIT, ask(stream, &["TRANSFER"])).await;
    }
}

async fn ask(mut stream: Box<dyn Stream>, words: &[&str]) -> Option<AdminReply> {
    let mut bytes = Vec::new();
    encode_request(words, &mut bytes);
    stream.write_all(&bytes).await.ok()?;
    let mut reader = Reader::default();
    let mut buffer = [0; 1024];
    loop {
        if let Some(frame) = reader.next_frame().ok()? {
            return match frame {
                Frame::Simple(_) => Some(AdminReply::Done),
                Frame::Array(rows) => {
                    Some(AdminReply::Members(rows.into_iter().filter_map(row).collect()))
                }
                Frame::Error(text) => Some(match text.split_once(' ') {
                    Some(("REFUSED", why)) => AdminReply::Refused(why.to_owned()),
                    Some(("TRYAGAIN", _)) => AdminReply::NotApplied,
                    _ => AdminReply::Unknown,
                }),
                _ => None,
            };
        }
        let len = stream.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
        reader.feed(buffer.get(..len).unwrap_or_default());
    }
}

fn row(frame: Frame) -> Option<(String, bool)> {
    let Frame::Array(words) = frame else { return None };
    match <[Frame; 2]>::try_from(words) {
        Ok([Frame::Bulk(name), Frame::Bulk(may)]) => Some((name, may == VOTES)),
        _ => None,
    }
}
