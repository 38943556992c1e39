//! Executes the requests that `Store` handles send to the node's thread, and retries transient
//! failures until the request times out.
//!
//! [`quorate_api::retry`] decides which failures may be retried. This module supplies the pauses
//! and the deadlines.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_api::channels::PubSubReply;
use quorate_api::retry::{RequestKind, RetryPolicy};
use quorate_api::{
    AdminReply, AdminRequest, Answer, Api, Backup, Consistency, OwnedCall, Reply, Session, Status,
    Topic, Transaction,
};
use quorate_env::tasks::Task;
use quorate_env::{Env, Mono};
use tokio::sync::{mpsc, oneshot};

use crate::channels::{Message, publish, relay, subscribe};
use crate::delivery::AckTracker;
use crate::error::Error;
use crate::versioned::local::InProcessClient;

/// The capacity of the request channel to the node's thread. Callers wait while it is full.
const QUEUE_MAX: usize = 1024;
/// The shortest and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How often `await_status` checks the node's status.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(3);

const TIMED_OUT: &str = "the request timed out before a reply arrived";

/// A command or a transaction.
#[derive(Debug)]
pub(crate) enum CommandOrTransaction {
    Call(OwnedCall),
    Transact(Transaction),
}

impl CommandOrTransaction {
    fn operation(&self) -> RequestKind {
        let writes = |call: &OwnedCall| call.spec.asked_for(call.args.as_args()).is_write();
        let (is_write, idempotency) = match self {
            Self::Call(call) => (writes(call), &call.idempotency),
            Self::Transact(multi) => {
                (!multi.watches.is_empty() || multi.calls.iter().any(writes), &multi.idempotency)
            }
        };
        match idempotency {
            _ if !is_write => RequestKind::Read,
            Some(_) => RequestKind::IdempotentWrite,
            None => RequestKind::Write,
        }
    }
}

/// A predicate on the node's status that a caller can wait for.
pub(crate) type StatusPredicate = Box<dyn Fn(&Status) -> bool + Send>;

/// A request that changes the membership or the leadership.
pub(crate) struct MembershipChange {
    pub(crate) request: AdminRequest,
    /// The condition that this node's status must meet before the change is reported as complete.
    pub(crate) until: StatusPredicate,
}

/// A request that a `Store` handle sends to the node's thread.
pub(crate) enum StoreRequest {
    Execute(CommandOrTransaction, Duration, oneshot::Sender<Result<Reply, Error>>),
    /// Executes a blocking command that consumes data, such as `BLPOP`. If the caller stops
    /// waiting, the node pushes the popped elements back to their key.
    Consume(CommandOrTransaction, Arc<AckTracker>, Duration, oneshot::Sender<Result<Reply, Error>>),
    Administer(MembershipChange, Duration, oneshot::Sender<Result<AdminReply, Error>>),
    /// Replies with the first status that meets the condition, or fails with the latest status if
    /// the timeout expires or the node stops.
    Await(StatusPredicate, Duration, oneshot::Sender<Result<Status, Box<Status>>>),
    /// Begins a backup, and replies with the stream of its chunks.
    BackUp(Consistency, Duration, oneshot::Sender<Result<Backup, Error>>),
    /// Calls the closure on the node's thread, and spawns the returned task there.
    Run(Box<dyn FnOnce(InProcessClient) -> Task + Send>),
    /// Publishes a message, and replies with the number of subscribers.
    Publish(quorate_api::Message, Duration, oneshot::Sender<Result<usize, Error>>),
    /// Subscribes to the topics, confirms the subscription, and then forwards their messages.
    Subscribe(
        Vec<Topic>,
        Duration,
        mpsc::Sender<Result<Message, Error>>,
        oneshot::Sender<Result<(), Error>>,
    ),
}

/// The sender through which `Store` handles reach the node's thread.
pub(crate) type RequestSender = mpsc::Sender<StoreRequest>;

/// Creates the channel between the `Store` handles and [`serve`].
pub(crate) fn channel() -> (RequestSender, mpsc::Receiver<StoreRequest>) {
    mpsc::channel(QUEUE_MAX)
}

/// Serves requests on the node's thread.
///
/// `leader_wait` is how long the node waits for a leader before it rejects a command. Each blocking
/// pop, such as `BLPOP`, holds a strong reference to `pops`. A graceful shutdown waits for these
/// references to be dropped.
pub(crate) async fn serve(
    local: InProcessClient,
    api: Rc<dyn Api>,
    pops: Weak<()>,
    leader_wait: Duration,
    mut requests: mpsc::Receiver<StoreRequest>,
) {
    let waiting_messages = Rc::default();
    while let Some(request) = requests.recv().await {
        let (env, api) = (local.env.clone(), Rc::clone(&api));
        let tasks = Arc::clone(&env.tasks);
        tasks.spawn(match request {
            StoreRequest::Run(task) => task(local.clone()),
            StoreRequest::Publish(message, timeout, answer) => {
                // Publish outside the spawned task, so that one caller's messages stay in order.
                match publish(api, &waiting_messages, message) {
                    PubSubReply::Now(result) => {
                        send_subscriber_count(answer, result);
                        continue;
                    }
                    PubSubReply::Later(publishing) => Box::pin(async move {
                        let result = quorate_env::timeout(&env, timeout, publishing).await;
                        let timed_out = || Err(quorate_api::Error::unknown("publishing timed out"));
                        send_subscriber_count(answer, result.unwrap_or_else(timed_out));
                    }),
                }
            }
            StoreRequest::Subscribe(topics, timeout, messages, answer) => Box::pin(async move {
                let timed_out = || Err(quorate_api::Error::not_applied("subscribing timed out"));
                let subscribing = async { subscribe(&env, &*api.channels(), &topics).await };
                let result = quorate_env::timeout(&env, timeout, subscribing).await;
                match result.unwrap_or_else(timed_out) {
                    Ok(subscriber) => {
                        drop((answer.send(Ok(())), api));
                        relay(subscriber, &topics, messages).await;
                    }
                    Err(refusal) => drop(answer.send(Err(refusal.into()))),
                }
            }),
            StoreRequest::Execute(submission, timeout, mut answer) => Box::pin(async move {
                let timeouts = Timeouts { timeout, leader_wait };
                let mut session = api.open();
                let execution = execute(&env, &mut *session, &submission, timeouts);
                let result = unless_cancelled(&mut answer, execution).await;
                session.withdraw();
                drop(result.map(|result| answer.send(result)));
            }),
            StoreRequest::Consume(submission, caller, timeout, answer) => {
                let request = (submission, Timeouts { timeout, leader_wait });
                Box::pin(consume(env, api.open(), request, caller, answer, pops.upgrade()))
            }
            StoreRequest::Administer(change, timeout, mut answer) => Box::pin(async move {
                let execution = administer(&env, &*api, change, timeout);
                let result = unless_cancelled(&mut answer, execution).await;
                drop(result.map(|result| answer.send(result)));
            }),
            StoreRequest::BackUp(consistency, timeout, answer) => {
                Box::pin(back_up(env, api, consistency, Timeouts { timeout, leader_wait }, answer))
            }
            StoreRequest::Await(condition, timeout, mut answer) => Box::pin(async move {
                let waiting = await_status(&env, &*api, &condition, timeout);
                let found = unless_cancelled(&mut answer, waiting).await;
                if let Some(found) = found {
                    drop(answer.send(found));
                }
            }),
        });
    }
}

/// Sends the subscriber count or the error of a `publish` call to the caller, unless the caller has
/// stopped waiting.
fn send_subscriber_count(response: oneshot::Sender<Result<usize, Error>>, result: Answer) {
    let count = result.map(|reply| match reply {
        Reply::Int(count) => usize::try_from(count).unwrap_or_default(),
        _ => 0,
    });
    drop(response.send(count.map_err(Error::from)));
}

/// Returns the output of `future`, or `None` if the caller stops waiting for `response` first.
pub(crate) async fn unless_cancelled<T, A>(
    response: &mut oneshot::Sender<A>,
    future: impl Future<Output = T>,
) -> Option<T> {
    let (mut cancelled, mut future) = (pin!(response.closed()), pin!(future));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => cancelled.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Returns the pause after `failures` failed attempts, which doubles up to [`PAUSE_MAX`].
fn backoff(failures: u32) -> Duration {
    PAUSE_MIN.saturating_mul(2_u32.saturating_pow(failures - 1)).min(PAUSE_MAX)
}

/// Executes a membership change, and then waits until this node has applied the change.
async fn administer(
    env: &Env,
    api: &dyn Api,
    change: MembershipChange,
    timeout: Duration,
) -> Result<AdminReply, Error> {
    let clock = &env.clock;
    let deadline = clock.now() + timeout;
    let attempt_start = Cell::new(clock.now());
    let attempt = async || {
        attempt_start.set(clock.now());
        let outcome = api.administer(change.request.clone());
        let outcome = quorate_env::timeout(env, deadline.since(clock.now()), outcome).await;
        outcome.unwrap_or_else(|| Err(quorate_api::Error::unknown(TIMED_OUT)))
    };
    // Retry only if an attempt as slow as the previous one would end before the deadline. If the
    // deadline interrupted the retry, the caller would get "outcome unknown" instead of the
    // definite "not applied".
    let schedule = |_: &quorate_api::Error, failures| {
        let (now, pause) = (clock.now(), backoff(failures));
        (now + pause + now.since(attempt_start.get()) < deadline).then_some(pause)
    };
    let policy = RetryPolicy::for_client(RequestKind::Write);
    let reply = policy.run(schedule, |pause| clock.sleep(pause), attempt).await?;
    if matches!(reply, AdminReply::Refused(_)) {
        return Ok(reply);
    }
    match await_status(env, api, &change.until, deadline.since(clock.now())).await {
        Ok(_) => Ok(reply),
        Err(_) => Err(Error::unknown(
            "the cluster accepted the membership change, but the change did not \
             complete before the timeout; check the status of the members",
        )),
    }
}

/// Begins a backup, with retries until the timeout, and sends the backup to the caller.
async fn back_up(
    env: Env,
    api: Rc<dyn Api>,
    consistency: Consistency,
    timeouts: Timeouts,
    mut answer: oneshot::Sender<Result<Backup, Error>>,
) {
    let clock = &env.clock;
    let deadline = clock.now() + timeouts.timeout;
    let attempt = async || {
        let left = deadline.since(clock.now());
        let begun = quorate_env::timeout(&env, left, api.back_up(consistency)).await;
        begun.unwrap_or_else(|| Err(quorate_api::Error::not_applied(TIMED_OUT)))
    };
    let schedule = |_: &quorate_api::Error, failures| {
        let pause = backoff(failures);
        (clock.now() + pause < timeouts.last_start(deadline)).then_some(pause)
    };
    let policy = RetryPolicy::for_client(RequestKind::Read);
    let beginning = policy.run(schedule, |pause| clock.sleep(pause), attempt);
    if let Some(result) = unless_cancelled(&mut answer, beginning).await {
        drop(answer.send(result.map_err(Error::from)));
    }
}

/// Polls the node's status until it satisfies `condition`. Fails with the last status if the
/// timeout expires or the node stops.
async fn await_status(
    env: &Env,
    api: &dyn Api,
    condition: &StatusPredicate,
    timeout: Duration,
) -> Result<Status, Box<Status>> {
    let deadline = env.clock.now() + timeout;
    loop {
        let status = api.status();
        if condition(&status) {
            return Ok(status);
        }
        if env.clock.now() >= deadline || status.stopped.is_some() {
            return Err(Box::new(status));
        }
        env.clock.sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// The time limits of a request.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// The handle's timeout, which includes all retries.
    timeout: Duration,
    /// How long the node waits for a leader before it rejects an attempt.
    leader_wait: Duration,
}

impl Timeouts {
    /// Returns the latest time at which a retry may start. The node must have time to wait for a
    /// leader and reject the retry before `deadline`, because the outcome of an attempt that the
    /// deadline interrupts is unknown.
    fn last_start(self, deadline: Mono) -> Mono {
        Mono(deadline.0.saturating_sub(self.leader_wait.min(self.timeout / 2)))
    }
}

/// Executes a blocking command such as `BLPOP`, and pushes the popped elements back to their key if
/// the reply does not reach the caller.
async fn consume(
    env: Env,
    mut session: Box<dyn Session>,
    (submission, timeouts): (CommandOrTransaction, Timeouts),
    caller: Arc<AckTracker>,
    mut answer: oneshot::Sender<Result<Reply, Error>>,
    _delays_shutdown: Option<Rc<()>>,
) {
    session.set_recipient(Arc::<AckTracker>::clone(&caller));
    let expiry = async {
        caller.timed_out.notified().await;
        Err(Error::unknown("no majority confirmed the outcome of this blocking command in time"))
    };
    let execution = execute(&env, &mut *session, &submission, timeouts);
    let result =
        unless_cancelled(&mut answer, quorate_api::versioned::first(execution, expiry)).await;
    let reply = result.as_ref().and_then(|result| result.as_ref().ok()).cloned();
    drop(result.map(|result| answer.send(result)));
    caller.settle(&env, &mut *session, reply).await;
}

/// Executes a command or a transaction, with retries until its timeout.
async fn execute(
    env: &Env,
    session: &mut dyn Session,
    submission: &CommandOrTransaction,
    timeouts: Timeouts,
) -> Result<Reply, Error> {
    let deadline = env.clock.now() + timeouts.timeout;
    let last_start = timeouts.last_start(deadline);
    let operation = submission.operation();
    let timed_out = || match operation {
        RequestKind::Read => quorate_api::Error::not_applied("the read timed out"),
        RequestKind::IdempotentWrite | RequestKind::Write => quorate_api::Error::unknown(TIMED_OUT),
    };
    let attempt = async || {
        submit(env, session, submission, deadline).await.unwrap_or_else(|| Err(timed_out()))
    };
    let schedule = |_: &quorate_api::Error, failures| {
        // The jitter prevents several nodes from retrying at the same moment.
        let pause = backoff(failures) + Duration::from_micros(env.rng.next_u64() % 1000);
        (env.clock.now() + pause < last_start).then_some(pause)
    };
    let policy = RetryPolicy::for_client(operation);
    Ok(policy.run(schedule, |pause| env.clock.sleep(pause), attempt).await?)
}

/// Submits the request once. Returns `None` if the deadline passes before the reply arrives.
async fn submit(
    env: &Env,
    session: &mut dyn Session,
    submission: &CommandOrTransaction,
    deadline: Mono,
) -> Option<Answer> {
    match submission {
        CommandOrTransaction::Call(call) => session.submit(call.as_call()),
        CommandOrTransaction::Transact(multi) => session.transact(multi.clone()),
    }
    let mut timer = env.clock.sleep_until(deadline);
    poll_fn(|cx| match session.poll_answer(cx) {
        Poll::Ready(answer) => Poll::Ready(Some(answer)),
        // A blocked command such as `BLPOP` has its own timeout, so ignore the deadline.
        Poll::Pending if session.is_waiting() => Poll::Pending,
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}
