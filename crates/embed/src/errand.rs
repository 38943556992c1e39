//! Executes the requests that `Store` handles send to the node's thread, and retries transient
//! failures until the request times out.
//!
//! A write with an idempotency key is retried even if its outcome is unknown, because the cluster
//! detects a duplicate and returns the original reply. A write without an idempotency key is
//! retried only if it was definitely not applied.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_api::channels::Told;
use quorate_api::{
    AdminReply, AdminRequest, Answer, Api, OwnedCall, Reply, Session, Status, Topic, Transaction,
};
use quorate_env::tasks::Task;
use quorate_env::{Env, Mono};
use tokio::sync::{mpsc, oneshot};

use crate::channels::{Message, relay, subscribe};
use crate::delivery::Caller;
use crate::error::Error;
use crate::versioned::local::Local;

/// How many requests may wait for the node's thread; further callers wait.
const QUEUE_MAX: usize = 1024;
/// The shortest and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How often a condition is checked.
const LOOK_PAUSE: Duration = Duration::from_millis(3);

/// A command or a transaction.
#[derive(Debug)]
pub(crate) enum Work {
    Call(OwnedCall),
    Transact(Transaction),
}

impl Work {
    fn is_write(&self) -> bool {
        let writes = |call: &OwnedCall| call.spec.asked_for(call.args.as_args()).is_write();
        match self {
            Self::Call(call) => writes(call),
            Self::Transact(multi) => !multi.watches.is_empty() || multi.calls.iter().any(writes),
        }
    }

    /// True when it may be repeated even if its outcome is unknown.
    fn is_repeatable(&self) -> bool {
        !self.is_write()
            || match self {
                Self::Call(call) => call.idempotency.is_some(),
                Self::Transact(multi) => multi.idempotency.is_some(),
            }
    }
}

/// A condition on a status.
pub(crate) type Condition = Box<dyn Fn(&Status) -> bool + Send>;

/// A request about members.
pub(crate) struct Change {
    pub(crate) request: AdminRequest,
    /// What must be true at this node before the request counts as done.
    pub(crate) until: Condition,
}

/// A message to the node's thread.
pub(crate) enum Request {
    Execute(Work, Duration, oneshot::Sender<Result<Reply, Error>>),
    /// Executes a blocking command that consumes something for this caller.
    Consume(Work, Arc<Caller>, Duration, oneshot::Sender<Result<Reply, Error>>),
    Administer(Change, Duration, oneshot::Sender<Result<AdminReply, Error>>),
    /// Answers with the first status that meets the condition, or with the last one at the end of
    /// the time.
    Await(Condition, Duration, oneshot::Sender<Result<Status, Status>>),
    /// Starts a task.
    Run(Box<dyn FnOnce(Local) -> Task + Send>),
    /// Answers with the number of subscribers.
    Publish(quorate_api::Message, Duration, oneshot::Sender<Result<usize, Error>>),
    /// First answers, then sends everything that is published to these topics.
    Subscribe(
        Vec<Topic>,
        Duration,
        mpsc::Sender<Result<Message, Error>>,
        oneshot::Sender<Result<(), Error>>,
    ),
}

/// The end for the handles.
pub(crate) type Requests = mpsc::Sender<Request>;

/// Both ends.
pub(crate) fn channel() -> (Requests, mpsc::Receiver<Request>) {
    mpsc::channel(QUEUE_MAX)
}

/// Serves requests on the node's thread.
///
/// `refused_within` is how long the node keeps a command that it can't send on. Each blocking pop
/// holds a strong reference to `pops`, so that a graceful shutdown waits for the pop.
pub(crate) async fn serve(
    local: Local,
    api: Rc<dyn Api>,
    pops: Weak<()>,
    refused_within: Duration,
    mut requests: mpsc::Receiver<Request>,
) {
    while let Some(request) = requests.recv().await {
        let (env, api) = (local.env.clone(), Rc::clone(&api));
        let tasks = Arc::clone(&env.tasks);
        tasks.spawn(match request {
            Request::Run(task) => task(local.clone()),
            Request::Publish(message, patience, answer) => {
                let tell = |told: Answer| {
                    let count = told.map(|reply| match reply {
                        Reply::Int(count) => usize::try_from(count).unwrap_or_default(),
                        _ => 0,
                    });
                    // If the caller has gone, it needs no count.
                    drop(answer.send(count.map_err(Error::from)));
                };
                // Sent at once, so that messages of one caller keep their order.
                match api.channels().send(message) {
                    Told::Now(told) => {
                        tell(told);
                        continue;
                    }
                    Told::Later(telling) => Box::pin(async move {
                        let timed_out = || Err(quorate_api::Error::unknown("publishing timed out"));
                        tell(within(&env, patience, telling).await.unwrap_or_else(timed_out));
                    }),
                }
            }
            Request::Subscribe(topics, patience, messages, answer) => Box::pin(async move {
                let timed_out = || Err(quorate_api::Error::not_applied("subscribing timed out"));
                let result =
                    within(&env, patience, subscribe(&env, &*api.channels(), &topics)).await;
                match result.unwrap_or_else(timed_out) {
                    Ok(subscriber) => {
                        drop((answer.send(Ok(())), api, topics));
                        relay(subscriber, messages).await;
                    }
                    Err(refusal) => drop(answer.send(Err(refusal.into()))),
                }
            }),
            Request::Execute(work, patience, mut answer) => Box::pin(async move {
                let limits = Limits { patience, refused_within };
                let mut session = api.open();
                let execution = execute(&env, &mut *session, &work, limits);
                let result = unless_gone(&mut answer, execution).await;
                session.withdraw();
                drop(result.map(|result| answer.send(result)));
            }),
            Request::Consume(work, caller, patience, answer) => {
                let limits = Limits { patience, refused_within };
                Box::pin(consume(env, api.open(), (work, limits), caller, answer, pops.upgrade()))
            }
            Request::Administer(change, patience, mut answer) => Box::pin(async move {
                let carried_out = carry_out(&env, &*api, change, patience);
                let result = unless_gone(&mut answer, carried_out).await;
                drop(result.map(|result| answer.send(result)));
            }),
            Request::Await(condition, patience, mut answer) => Box::pin(async move {
                let found = unless_gone(&mut answer, look(&env, &*api, &condition, patience)).await;
                if let Some(found) = found {
                    drop(answer.send(found));
                }
            }),
        });
    }
}

/// The result of `doing`, or `None` if `timeout` expires first.
async fn within<T>(env: &Env, timeout: Duration, doing: impl Future<Output = T>) -> Option<T> {
    let expiry = async {
        env.clock.sleep(timeout).await;
        None
    };
    quorate_api::versioned::first(async { Some(doing.await) }, expiry).await
}

/// The result of `doing`. `None` when the caller has gone first and needs no further attempt.
pub(crate) async fn unless_gone<T, A>(
    asker: &mut oneshot::Sender<A>,
    doing: impl Future<Output = T>,
) -> Option<T> {
    let (mut gone, mut doing) = (pin!(asker.closed()), pin!(doing));
    poll_fn(|cx| match doing.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => gone.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Repeats a request about members until it is done, refused, or out of time. Then waits until this
/// node knows of the change. It is repeated only if it was certainly not applied.
async fn carry_out(
    env: &Env,
    api: &dyn Api,
    change: Change,
    patience: Duration,
) -> Result<AdminReply, Error> {
    let deadline = env.clock.now() + patience;
    let mut pause = PAUSE_MIN;
    let reply = loop {
        let began = env.clock.now();
        let mut asking = api.administer(change.request.clone());
        let mut timer = env.clock.sleep_until(deadline);
        let answered = poll_fn(|cx| match asking.as_mut().poll(cx) {
            Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
            Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
        });
        let error = match answered.await {
            Some(Ok(reply)) => break reply,
            Some(Err(error)) => Error::from(error),
            None => return Err(Error::unknown("the request timed out before a reply arrived")),
        };
        let now = env.clock.now();
        // If the deadline interrupted another attempt, its outcome would be unknown. So far it is
        // certain that nothing was applied.
        if !error.is_safe_to_retry() || now + pause + now.since(began) >= deadline {
            return Err(error);
        }
        env.clock.sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    };
    if matches!(reply, AdminReply::Refused(_)) {
        return Ok(reply);
    }
    let left = deadline.since(env.clock.now());
    match look(env, api, &change.until, left).await {
        Ok(_) => Ok(reply),
        Err(_) => Err(Error::unknown(
            "the cluster accepted the membership change, but the change did not \
             complete before the timeout; check the status of the members",
        )),
    }
}

async fn look(
    env: &Env,
    api: &dyn Api,
    condition: &Condition,
    patience: Duration,
) -> Result<Status, Status> {
    let deadline = env.clock.now() + patience;
    loop {
        let status = api.status();
        if condition(&status) {
            return Ok(status);
        }
        if env.clock.now() >= deadline || status.stopped.is_some() {
            return Err(status);
        }
        env.clock.sleep(LOOK_PAUSE).await;
    }
}

/// The time limits of a request.
#[derive(Clone, Copy, Debug)]
struct Limits {
    patience: Duration,
    refused_within: Duration,
}

impl Limits {
    /// The last moment for another attempt. If the deadline interrupted one, its outcome would be
    /// unknown; before, it is certain that nothing was applied.
    fn last_start(self, deadline: Mono) -> Mono {
        Mono(deadline.0.saturating_sub(self.refused_within.min(self.patience / 2)))
    }
}

/// Executes a blocking command, and undoes its pop if the reply does not reach `caller`.
async fn consume(
    env: Env,
    mut session: Box<dyn Session>,
    (work, limits): (Work, Limits),
    caller: Arc<Caller>,
    mut answer: oneshot::Sender<Result<Reply, Error>>,
    _delays_shutdown: Option<Rc<()>>,
) {
    session.set_recipient(Arc::<Caller>::clone(&caller));
    let timeout = async {
        caller.timed_out.notified().await;
        Err(Error::unknown("no majority confirmed the outcome of this blocking command in time"))
    };
    let execution = execute(&env, &mut *session, &work, limits);
    let result = unless_gone(&mut answer, quorate_api::versioned::first(execution, timeout)).await;
    let reply = result.as_ref().and_then(|result| result.as_ref().ok()).cloned();
    drop(result.map(|result| answer.send(result)));
    caller.settle(&env, &mut *session, reply).await;
}

/// Tries until there is an answer, another attempt can't help, or the time is over.
async fn execute(
    env: &Env,
    session: &mut dyn Session,
    work: &Work,
    limits: Limits,
) -> Result<Reply, Error> {
    let deadline = env.clock.now() + limits.patience;
    let last_start = limits.last_start(deadline);
    let mut pause = PAUSE_MIN;
    let mut doubt = None;
    loop {
        let error = match attempt(env, session, work, deadline).await {
            Some(Ok(reply)) => return Ok(reply),
            Some(Err(error)) => error,
            None if work.is_write() => {
                return Err(Error::unknown("the request timed out before a reply arrived"));
            }
            None => {
                let reason = "the read timed out".into();
                return Err(doubt.unwrap_or(Error::NotApplied { reason, hint: None }));
            }
        };
        let again = match &error {
            quorate_api::Error::NotApplied { .. } | quorate_api::Error::Overloaded { .. } => true,
            quorate_api::Error::Unknown { .. } => work.is_repeatable(),
            quorate_api::Error::Stopped { .. } => false,
        };
        let in_doubt = matches!(error, quorate_api::Error::Unknown { .. }) && work.is_write();
        let error = Error::from(error);
        // An earlier attempt may have had an effect, even if a later one certainly had none.
        if in_doubt {
            doubt = Some(error.clone());
        }
        // A random part, so that several nodes do not try again at the same moment.
        let jitter = Duration::from_micros(env.rng.next_u64() % 1000);
        if !again || env.clock.now() + pause + jitter >= last_start {
            return Err(doubt.unwrap_or(error));
        }
        env.clock.sleep(pause + jitter).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// One attempt; `None` when the time is over first.
async fn attempt(
    env: &Env,
    session: &mut dyn Session,
    work: &Work,
    deadline: Mono,
) -> Option<Answer> {
    match work {
        Work::Call(call) => session.submit(call.as_call()),
        Work::Transact(multi) => session.transact(multi.clone()),
    }
    let mut timer = env.clock.sleep_until(deadline);
    poll_fn(|cx| match session.poll_answer(cx) {
        Poll::Ready(answer) => Poll::Ready(Some(answer)),
        // A command like BLPOP has its own time limit.
        Poll::Pending if session.is_waiting() => Poll::Pending,
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}
