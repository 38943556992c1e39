//! Implements `quorate lock`, which creates a lease, waits for the lock, and renews the lease while
//! a child process runs.
//!
//! The lease is guaranteed to exist for one TTL after the last confirmed renewal was *sent*. The
//! child process is killed before that deadline, so it never runs at the same time as the process
//! of the next lock holder.
//!
//! Signals are forwarded to the child and its descendants. If the child exits after a signal, the
//! lock is held until the descendants have exited, and they are killed after one TTL. If standard
//! input is a terminal, only the child is signalled. A deleted lock key is detected at the next
//! renewal.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::pending;
use std::io::ErrorKind;
use std::process::Command;
use std::time::Duration;

use quorate_api::duration::{self, SECOND};
use quorate_api::limits::{LEASE_SECONDS_MAX, LEASE_SECONDS_MIN};
use quorate_api::versioned::first;
use quorate_client::http::Cluster;
use quorate_client::{http, progress};
use quorate_env::Mono;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::child::{self, Child, Signals};
use super::{PAUSE, text};
use crate::failure::Failure;
use crate::flags::LOCK;
use crate::flags::table::REST_SEPARATOR;
use crate::settings::layers::Layer;
use crate::settings::tool;

/// The environment variables that are passed to the child process.
pub(crate) const VARIABLES: [&str; 2] = ["QUORATE_LOCK_TOKEN", "QUORATE_LOCK_KEY"];

/// The exit code if another client still holds the lock: `EX_TEMPFAIL`.
const TAKEN_CODE: u8 = 75;
/// The exit code for a failure of `quorate lock` itself. This and the following codes, for a
/// command that can't be run or found, match `timeout` and `env`.
const FAILED_CODE: u8 = 125;
const CANNOT_RUN_CODE: u8 = 126;
const NOT_FOUND_CODE: u8 = 127;

/// How often the clock and the child are polled. A timer would not notice a system suspend.
const TICK: Duration = Duration::from_millis(20);
/// The timeout for granting and revoking the lease. It is longer than a node waits for a leader.
const PATIENCE: Duration = Duration::from_secs(10);

struct Lease<'a> {
    cluster: &'a Cluster,
    id: String,
    ttl: Duration,
    /// The URL path of the lock.
    lock: String,
    /// The fencing token, once the lock is held.
    token: OnceCell<String>,
    /// The time until which the lease is guaranteed to exist.
    until: Cell<Mono>,
    /// True once the cluster has reported that the lease or the lock key is gone.
    is_gone: Cell<bool>,
    /// Why the last renewal has failed.
    failure: RefCell<String>,
}

fn failed(text: String) -> Failure {
    Failure::Code(FAILED_CODE, Some(Failure::unanswered(text).to_string()))
}

/// Runs the command.
///
/// # Errors
/// `quorate lock` must exit with a code other than 0.
pub(crate) fn run(flags: Layer) -> Result<(), Failure> {
    let layers = tool::layers(LOCK, flags, Protocol::Http)?;
    let [least, most] = [LEASE_SECONDS_MIN, LEASE_SECONDS_MAX / 10]
        .map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
    let ttl = layers.parse("ttl", |it| duration::parse_seconds(it, Some(SECOND), least..=most))?;
    let ttl = ttl.unwrap_or_default();
    let wait =
        layers.parse("wait", |it| duration::parse(it, Some(SECOND), Duration::ZERO..=most))?;
    let given = |name| layers.get(name).map_or("", |given| given.text);
    if given("name").is_empty() {
        return Err(Failure::usage("NAME is empty; specify the name of the lock"));
    }
    let mut words = given("command").split(REST_SEPARATOR);
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    let cluster = tool::http(&layers)?;
    Executor::new()?.run(async {
        let lease = Lease::grant(&cluster, given("name"), ttl).await.map_err(failed)?;
        let result = first(lease.hold(&mut command, wait), lease.renew()).await;
        lease.revoke().await;
        result
    })
}

impl<'a> Lease<'a> {
    async fn grant(cluster: &'a Cluster, name: &str, ttl: Duration) -> Result<Self, String> {
        let (line, body) = ("POST /v1/versioned/leases", json!({ "ttl": ttl.as_secs() }));
        let mut is_repeated = false;
        loop {
            let sent = cluster.env.clock.boottime();
            let granted = cluster.ask_any(line, &body, PATIENCE).await?.success()?;
            // If the grant had to wait for a leader or for a frozen node, too little of the TTL is
            // left. Request a new lease once.
            if cluster.env.clock.boottime().since(sent) > ttl / 5 && !is_repeated {
                is_repeated = true;
                continue;
            }
            return Ok(Self {
                cluster,
                id: http::segment(text(&granted, "id")?),
                ttl,
                lock: format!("/v1/versioned/locks/{}", http::segment(name)),
                token: OnceCell::new(),
                until: Cell::new(sent + ttl),
                is_gone: Cell::new(false),
                failure: RefCell::default(),
            });
        }
    }

    /// Returns the renewal interval, which is also the renewal timeout and the delay between
    /// SIGTERM and SIGKILL.
    fn step(&self) -> Duration {
        self.ttl / 5
    }

    fn now(&self) -> Mono {
        self.cluster.env.clock.boottime()
    }

    fn left(&self) -> Duration {
        self.until.get().since(self.now())
    }

    /// Returns the reason why the lock must be considered lost, if there is one.
    fn loss(&self) -> Option<String> {
        if self.is_gone.get() {
            return Some(
                "the lock's lease expired or was revoked, or the lock's key was deleted".to_owned(),
            );
        }
        let why =
            || format!("the lock's lease could not be renewed in time{}", self.failure.borrow());
        (self.left() <= self.step()).then(why)
    }

    /// Renews the lease periodically. This future never completes.
    async fn renew(&self) -> Result<(), Failure> {
        let line = format!("POST /v1/versioned/leases/{}/keep-alive", self.id);
        while !self.is_gone.get() {
            sleep(self.left().saturating_sub(self.ttl - self.step()).max(PAUSE)).await;
            let sent = self.now();
            let answer = self.cluster.ask(&line, &Value::Null, self.step()).await;
            self.is_gone.set(answer.as_ref().is_ok_and(|answer| answer.status == 404));
            match answer.and_then(http::HttpResponse::success) {
                Ok(_) => {
                    self.until.set(sent + self.ttl);
                    self.failure.take();
                    self.check_holder().await;
                }
                Err(why) => drop(self.failure.replace(format!(" ({why})"))),
            }
        }
        pending().await
    }

    /// Detects whether another client has deleted the lock's key.
    async fn check_holder(&self) {
        let Some(token) = self.token.get() else { return };
        let line = format!("GET {}?consistency=linearizable", self.lock);
        let answer = self.cluster.ask(&line, &Value::Null, self.step()).await;
        if let Ok(lock) = answer.and_then(http::HttpResponse::success) {
            self.is_gone.set(lock.pointer("/holder/create_revision") != Some(&json!(token)));
        }
    }

    /// Revokes the lease. If that fails, the lock is released when the lease expires.
    async fn revoke(&self) {
        let line = format!("DELETE /v1/versioned/leases/{}", self.id);
        let revoking = self.cluster.ask_any(&line, &Value::Null, PATIENCE.min(self.step()));
        if let Ok(Err(why)) = timeout(self.left(), revoking).await {
            progress::say(&format!(
                "can't release the lock, so it may remain held for up to {:?}: {why}",
                self.ttl
            ));
        }
    }

    async fn hold(&self, command: &mut Command, wait: Option<Duration>) -> Result<(), Failure> {
        let cannot = |error| failed(format!("can't install signal handlers: {error}"));
        let mut signals = Signals::catch().map_err(cannot)?;
        let interrupted =
            async { Err(Failure::Code(child::code_of(signals.next().await.as_raw()), None)) };
        let held = first(self.acquire(wait), interrupted).await?;
        let token = text(&held, "token").map_err(failed)?;
        self.token.get_or_init(|| token.to_owned());
        if let Some(why) = self.loss() {
            return Err(failed(format!("the lock was not acquired: {why}")));
        }
        command.envs(VARIABLES.into_iter().zip([token, text(&held, "key").map_err(failed)?]));
        let child = Child::start(command).map_err(|error| {
            let is_missing = error.kind() == ErrorKind::NotFound;
            let text = format!("can't run {:?}: {error}", command.get_program());
            Failure::Code(if is_missing { NOT_FOUND_CODE } else { CANNOT_RUN_CODE }, Some(text))
        })?;
        self.supervise(child, signals).await
    }

    /// Requests the lock from the current node. After a failover, the same lease keeps its position
    /// in the queue.
    async fn acquire(&self, wait: Option<Duration>) -> Result<Value, Failure> {
        let deadline = wait.map(|wait| self.now() + wait);
        let (mut late_failures, mut is_told) = (0, false);
        let lost = |why| failed(format!("the lock was not acquired: {why}"));
        loop {
            let left =
                deadline.map(|deadline| deadline.since(self.now()).as_micros().div_ceil(1000));
            let wait = left.map(|ms| format!("&wait={ms}ms")).unwrap_or_default();
            let line = format!("POST {}?lease={}{wait}", self.lock, self.id);
            let changes = self.cluster.nodes.changes();
            let asking = self.cluster.ask(&line, &Value::Null, Duration::MAX);
            // This request blocks, so only the lease renewals can detect a frozen node.
            let left = async {
                while self.cluster.nodes.changes() == changes && self.loss().is_none() {
                    sleep(TICK).await;
                }
                Err("the request timed out".to_owned())
            };
            let answer = first(asking, left).await;
            let is_late = deadline.is_some_and(|deadline| self.now() >= deadline);
            match answer {
                Ok(answer) if answer.status == 409 && is_late => {
                    let text = "another client holds the lock".to_owned();
                    return Err(Failure::Code(TAKEN_CODE, Some(text)));
                }
                Ok(answer) if answer.status != 409 => return answer.success().map_err(lost),
                // After the deadline, try each node once.
                Err(why) if is_late && late_failures + 1 >= self.cluster.nodes.addrs().len() => {
                    return Err(lost(why));
                }
                Err(why) if !is_told => {
                    is_told = true;
                    late_failures += usize::from(is_late);
                    progress::say(&format!("{why}; retrying the lock request"));
                }
                Err(_) => late_failures += usize::from(is_late),
                Ok(_) => {}
            }
            if let Some(why) = self.loss() {
                return Err(lost(why));
            }
            sleep(PAUSE).await;
        }
    }

    async fn supervise(&self, mut child: Child, mut signals: Signals) -> Result<(), Failure> {
        // Nothing is printed while the command runs: a full pipe would hold up the signals.
        let (mut kill_at, mut message) = (None, None);
        let (mut is_signalled, mut rest_until) = (false, None);
        loop {
            if let Ok(signal) = timeout(TICK, signals.next()).await {
                child.forward(signal);
                is_signalled = true;
            }
            // Order matters: poll the child before checking the lock, because it may have only just
            // exited.
            let code = child.code();
            if let Some(why) = self.loss().filter(|_| kill_at.is_none()) {
                message = Some(format!("the lock was lost, so the command was stopped: {why}"));
                if matches!(code, Ok(None)) {
                    child.send(Signal::TERM);
                }
                kill_at = Some(self.until.get().min(self.now() + self.step()));
            }
            match (code, kill_at) {
                // A shell exits immediately on a signal, while its children may still be shutting
                // down.
                (Ok(Some(_)), None) if is_signalled && child.has_rest() => {
                    if self.now() >= *rest_until.get_or_insert(self.now() + self.ttl) {
                        child.kill_rest();
                        is_signalled = false;
                    }
                }
                (Ok(Some(0)), None) => return Ok(()),
                (Ok(Some(code)), None) => return Err(Failure::Code(code, None)),
                (Ok(Some(_)), Some(_)) => {
                    child.kill_rest();
                    return Err(Failure::Code(FAILED_CODE, message));
                }
                (Ok(None), Some(at)) if self.now() + TICK >= at => child.send(Signal::KILL),
                (Ok(None), _) => {}
                (Err(error), _) => {
                    child.send(Signal::KILL);
                    return Err(failed(format!("can't wait for the command: {error}")));
                }
            }
        }
    }
}
