//! Defines [`Store`], the handle through which an application sends requests to its embedded node,
//! and the options of that handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::command::{self, Family, Flags};
use quorate_api::delivery::{BlockingPop, consumes};
use quorate_api::limits::{DATABASES, IDEMPOTENCY_KEY_BYTES_MAX};
use quorate_api::{Consistency, ErrorCode, Idempotency, OwnedArgs, OwnedCall, Reply, Status};
use tokio::sync::oneshot;

use crate::advice;
use crate::delivery::AckTracker;
use crate::end::SharedStopReason;
use crate::error::Error;
use crate::plan::NodeStartConfig;
use crate::requests::{CommandOrTransaction, RequestSender, StoreRequest};

/// The default timeout of an operation, including its retries.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum timeout of an operation. The cluster remembers idempotency keys for much longer, so
/// it always recognizes a retried write.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// The channel to the node's thread, and the other state that all `Store` handles of a node share.
#[derive(Debug)]
pub(crate) struct NodeThreadChannel {
    requests: RequestSender,
    /// The client ID in automatic idempotency keys. It is chosen randomly when the node starts, so
    /// that it is unique in the cluster.
    client: Bytes,
    sequence: AtomicU64,
    /// The highest cluster format that the node has reported. The format never decreases.
    format: AtomicU64,
    ending: SharedStopReason,
    /// True if the node uses an in-process network, where node names serve as addresses.
    by_name: bool,
}

/// The options that a `Store` handle applies to each of its requests.
#[derive(Clone, Debug)]
struct RequestOptions {
    consistency: Consistency,
    timeout: Duration,
    db: u8,
    exactly_once: bool,
    key: Option<Bytes>,
}

/// A handle for reading and writing keys and for administering the cluster. The handle is cheap to
/// clone, and works on any thread and with any async runtime.
///
/// A write returns once a majority of the voters has stored it on disk, or in memory if the nodes
/// have no data directory. Reads are linearizable by default. After a transient failure, such as a
/// leader election or a full queue, the handle retries the operation until [`Store::timeout`]
/// expires. A retried write takes effect only once, because it carries an idempotency key. If the
/// cluster suspects that executing a write crashed the leader, the write is not retried, and fails
/// with [`Error::NotApplied`].
///
/// Methods that set an option return a new handle, so `store.timeout(t).get(k)` does not modify
/// `store`. Dropping an operation's future discards the reply, but a request that has already been
/// sent may still take effect.
#[derive(Clone, Debug)]
pub struct Store {
    link: Arc<NodeThreadChannel>,
    options: RequestOptions,
}

impl Store {
    pub(crate) fn new(
        requests: RequestSender,
        client: Bytes,
        ending: SharedStopReason,
        plan: &NodeStartConfig,
    ) -> Self {
        let (sequence, by_name) = (AtomicU64::new(0), plan.by_name);
        let format = AtomicU64::new(0);
        let link = NodeThreadChannel { requests, client, sequence, format, ending, by_name };
        let options = RequestOptions {
            consistency: Consistency::Configured,
            timeout: TIMEOUT,
            db: 0,
            exactly_once: plan.exactly_once,
            key: None,
        };
        Self { link: Arc::new(link), options }
    }

    /// Returns a handle whose reads use the given consistency level. By default, a handle uses the
    /// node's level, which is [`Consistency::Linearizable`] unless configured otherwise.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use std::time::Duration;
    /// use quorate::Consistency;
    ///
    /// store.set("k", "v").await?;
    /// // Read local data, but fail if the node has not heard from a leader for 60 seconds.
    /// let recent = Consistency::Stale { max_staleness: Some(Duration::from_secs(60)) };
    /// assert_eq!(store.consistency(recent).get("k").await?.as_deref(), Some(&b"v"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn consistency(&self, consistency: Consistency) -> Self {
        self.with(|options| options.consistency = consistency)
    }

    /// Returns a handle whose operations time out after `timeout`, including retries. The default
    /// is 10 seconds, and the value is capped at 5 minutes.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        self.with(|options| options.timeout = timeout.min(TIMEOUT_MAX))
    }

    /// Returns a handle that uses the logical database `db`, which must be between 0 and 15. The
    /// default is 0.
    #[must_use]
    pub fn database(&self, db: u8) -> Self {
        self.with(|options| options.db = db)
    }

    /// Returns a handle that sends its write with the idempotency key `key` (1 to 255 bytes). Use
    /// each key for only *one* write. If any process repeats that write with the same key, the
    /// cluster returns the original reply instead of executing the write again. The cluster
    /// remembers a key for up to 15 minutes.
    ///
    /// The library generates idempotency keys automatically for its own retries. Choose the key
    /// yourself if your application could crash before recording that a write succeeded, and would
    /// repeat the write after restarting.
    #[must_use]
    pub fn idempotency_key(&self, key: impl Into<Bytes>) -> Self {
        let key = key.into();
        self.with(|options| options.key = Some(key))
    }

    pub(crate) fn without_idempotency_key(&self) -> Self {
        self.with(|options| options.key = None)
    }

    fn with(&self, change: impl FnOnce(&mut RequestOptions)) -> Self {
        let mut clone = self.clone();
        change(&mut clone.options);
        clone
    }

    /// Executes a Redis command. `parts` contains the command name followed by the arguments.
    ///
    /// A blocking command such as `BLPOP` waits for its own timeout, even beyond
    /// [`Store::timeout`], and does not get an automatic idempotency key. If you set
    /// [`Store::idempotency_key`], the command returns without blocking.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use quorate::Reply;
    /// assert_eq!(store.command(["APPEND", "log", "line"]).await?, Reply::Int(4));
    /// let wrong = store.command(["INCR", "log"]).await.unwrap_err();
    /// assert_eq!(wrong.kind(), quorate::ErrorKind::Rejected);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the command produces an error reply. Returns
    /// [`Error::Invalid`] for an unknown command, a wrong number of arguments, or a connection or
    /// server command such as `PING`, `MULTI` or `CONFIG`, because a handle is not a Redis
    /// connection. See [`Error`] for other failures.
    pub async fn command<I>(&self, parts: I) -> Result<Reply, Error>
    where
        I: IntoIterator<Item: AsRef<[u8]>>,
    {
        let args = OwnedArgs::new(parts);
        let name = args.as_args().at(0);
        let found = command::lookup(name).filter(|spec| !spec.flags.has(Flags::INTERNAL));
        let spec = found.ok_or_else(|| {
            Error::invalid(format!("unknown command {:?}", String::from_utf8_lossy(name)))
        })?;
        if !(spec.is_read() || spec.is_write()) {
            return Err(Error::invalid(advice::unavailable(spec)));
        }
        self.call(args).await
    }

    /// Executes a command whose name the caller has already validated.
    pub(crate) async fn call(&self, args: OwnedArgs) -> Result<Reply, Error> {
        self.send(self.owned(args)?).await
    }

    /// Executes `call` with this handle's consistency level, adding an idempotency key to a write
    /// that does not block.
    pub(crate) async fn send(&self, call: OwnedCall) -> Result<Reply, Error> {
        let call = OwnedCall { consistency: self.options.consistency, ..call };
        // Do not generate an idempotency key for a blocking command, because with a key the command
        // returns immediately instead of waiting.
        let waits = self.options.key.is_none() && call.spec.may_wait(call.args.as_args());
        let idempotency = if call.spec.is_write() && !waits { self.name()? } else { None };
        self.execute(CommandOrTransaction::Call(OwnedCall { idempotency, ..call })).await
    }

    /// Validates the database, command name and argument count, and builds a call from `args`.
    pub(crate) fn owned(&self, args: OwnedArgs) -> Result<OwnedCall, Error> {
        let RequestOptions { db, consistency, .. } = self.options;
        if db >= DATABASES {
            let text = format!("database {db} is out of range; use 0 to {}", DATABASES - 1);
            return Err(Error::invalid(text));
        }
        let spec = command::lookup(args.as_args().at(0))
            .ok_or_else(|| Error::invalid("unknown command"))?;
        if !spec.arity_fits(args.as_args().len()) {
            let text = format!("wrong number of arguments for {} {}", spec.name, spec.syntax);
            return Err(Error::invalid(text));
        }
        Ok(OwnedCall { spec, db, args, consistency, idempotency: None })
    }

    /// Returns the logical database that this handle uses.
    pub(crate) fn db(&self) -> u8 {
        self.options.db
    }

    /// Returns the idempotency key for the next write: the application's key if it set one,
    /// otherwise a generated key, or `None` if `exactly_once` is disabled.
    pub(crate) fn name(&self) -> Result<Option<Idempotency>, Error> {
        if let Some(key) = &self.options.key {
            if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
                let text = format!(
                    "an idempotency key must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes long"
                );
                return Err(Error::invalid(text));
            }
            return Ok(Some(Idempotency { client: key.clone(), sequence: 0 }));
        }
        Ok(self.options.exactly_once.then(|| Idempotency {
            client: self.link.client.clone(),
            sequence: self.link.sequence.fetch_add(1, Ordering::Relaxed),
        }))
    }

    pub(crate) async fn execute(&self, submission: CommandOrTransaction) -> Result<Reply, Error> {
        let timeout = self.options.timeout;
        let is_script = matches!(
            &submission,
            CommandOrTransaction::Call(call) if call.spec.family == Family::Scripting
        );
        let reply = match &submission {
            CommandOrTransaction::Call(call) if consumes(&call.as_call()) => {
                let (caller, receipt) =
                    AckTracker::new(BlockingPop::of(call.db, call.spec, call.args.as_args()));
                let reply = self
                    .ask(|answer| StoreRequest::Consume(submission, caller, timeout, answer))
                    .await;
                receipt.confirm();
                reply
            }
            _ => self.ask(|answer| StoreRequest::Execute(submission, timeout, answer)).await,
        }??;
        match reply {
            // `Error::rejected` rewrites advice that names the binary's commands. Skip that for a
            // script's error, which can be the user's own text. Only the node's `OOM` errors, about
            // memory, quotas and disk space, carry advice for a script.
            Reply::Error(error) if is_script && error.code != ErrorCode::Oom => {
                Err(Error::Rejected(error))
            }
            Reply::Error(error) => Err(Error::rejected(error)),
            reply => Ok(reply),
        }
    }

    /// Returns true if the cluster has at least the format `wanted`.
    pub(crate) async fn has_format(&self, wanted: u64) -> Result<bool, Error> {
        if self.link.format.load(Ordering::Relaxed) >= wanted {
            return Ok(true);
        }
        let mut format = self.status().await?.format;
        if format < wanted {
            // The node may not have applied the upgrade yet. The read makes the node catch up.
            self.consistency(Consistency::Linearizable).command(["EXISTS", ""]).await?;
            format = self.status().await?.format;
        }
        self.link.format.fetch_max(format, Ordering::Relaxed);
        Ok(format >= wanted)
    }

    /// The time limit of a request, including its retries.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.options.timeout
    }

    /// The consistency level of this handle's reads.
    pub(crate) fn read_consistency(&self) -> Consistency {
        self.options.consistency
    }

    /// Waits until the node's thread no longer accepts requests.
    pub(crate) async fn closed(&self) {
        self.link.requests.closed().await;
    }

    /// Returns true if the node uses an in-process network, where node names serve as addresses.
    pub(crate) fn finds_by_name(&self) -> bool {
        self.link.by_name
    }

    pub(crate) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> StoreRequest,
    ) -> Result<T, Error> {
        let (sender, answer) = oneshot::channel();
        // If sending fails, the node stopped before receiving the request, so the request had no
        // effect.
        let gone = |_| Error::stopped(self.link.ending.reason());
        self.link.requests.send(request(sender)).await.map_err(gone)?;
        let lost = |_| {
            let reason = self.link.ending.reason();
            Error::unknown(format!("the node stopped before replying: {reason}"))
        };
        answer.await.map_err(lost)
    }

    /// Returns the error for an operation, such as a subscription, that has ended because the node
    /// stopped.
    pub(crate) fn is_over(&self) -> Error {
        Error::stopped(self.link.ending.reason())
    }

    /// Returns this node's status, including its local view of the Raft group.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let status = store.status().await?;
    /// assert_eq!((status.id.as_str(), status.role.as_str()), ("n1", "leader"));
    /// assert_eq!(status.members.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Stopped`] if the node has stopped.
    pub async fn status(&self) -> Result<Status, Error> {
        let answer =
            self.ask(|answer| StoreRequest::Await(Box::new(|_| true), Duration::ZERO, answer));
        let status = answer.await.map_err(not_changed)?.unwrap_or_else(|status| *status);
        Ok(advice::translate_status(status))
    }

    /// Waits until this node's status satisfies `condition`, and returns that status.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// // Wait until a leader has been elected. A single node elects itself immediately.
    /// let status = store.wait_until(|status| status.leader != 0).await?;
    /// assert!(status.members.iter().any(|member| member.leader));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::NotApplied`] if the condition is not satisfied within [`Store::timeout`],
    /// and [`Error::Stopped`] if the node has stopped.
    pub async fn wait_until(
        &self,
        condition: impl Fn(&Status) -> bool + Send + 'static,
    ) -> Result<Status, Error> {
        let timeout = self.options.timeout;
        let answer =
            self.ask(|answer| StoreRequest::Await(Box::new(condition), timeout, answer)).await;
        let found = answer.map_err(not_changed)?.map(advice::translate_status);
        found.map_err(|status| match status.stopped {
            Some(reason) => Error::stopped(reason),
            None => Error::NotApplied {
                reason: format!("the node's status did not meet the condition within {timeout:?}")
                    .into(),
                hint: None,
            },
        })
    }
}

/// Converts `Unknown` to `Stopped` for a status request, which cannot have changed any data.
fn not_changed(error: Error) -> Error {
    match error {
        Error::Unknown { reason } => Error::Stopped { reason },
        error => error,
    }
}
