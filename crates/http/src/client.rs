//! Provides the client through which HTTP handlers call the node. The client checks the permissions
//! of the request's user.

use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use quorate_api::acl::{
    AclVersion, Authenticator, Caller, LOGIN_WAIT_MAX, LogoutReason, ReadableKeys, StoredUser,
    Users, catch_up_for_login,
};
use quorate_api::audit::{Actor, Audit, Category, Outcome, PendingRecord, Record};
use quorate_api::buffers::Account;
use quorate_api::traffic::{ObservedAccess, Origin, TrafficTap};
use quorate_api::versioned::watch::{WatchRequest, Watcher};
use quorate_api::versioned::{Changes, Refusal, Request, TxnLimits};
use quorate_api::{
    AdminReply, AdminRequest, Answer, Backup, CommandId, Consistency, Error, Handle, Idempotency,
    OwnedCall, Reply, Status,
};
use quorate_env::net::Certificate;
use quorate_env::worker::Worker;
use quorate_env::{Clock, Env};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};

use crate::body::OverdraftLock;
use crate::charged;
use crate::error::{Problem, ProblemKind};
use crate::history::sample::Samples;
use crate::options::{CertificateProvider, Options};
use crate::peer::Peer;
use crate::pipe::Pipe;
use crate::rights::{self, Denial, Verdict};
use crate::server::relay::RelayDialer;
use crate::session::{self, SessionManager};
use crate::{audit, idempotency};
use quorate_api::{Figures, Histogram};

/// Requests and responses above this size are decoded and encoded on a worker thread.
pub(crate) const LARGE_BYTES: usize = 256 * 1024;

/// A handler's access to the node, on behalf of one request.
pub(crate) struct Client {
    shared: Arc<SharedState>,
    peer: Arc<Peer>,
    caller: Caller,
    /// The expiry time of the request's session, if it has one.
    session_end_ms: Option<u64>,
}

impl Deref for Client {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}

/// The state that all requests share.
pub(crate) struct SharedState {
    handle: Handle,
    pipes: Option<mpsc::Sender<Pipe>>,
    pub(crate) outlets: Arc<ProcessChannels>,
    /// Quorate's version.
    pub(crate) version: Arc<str>,
    /// The metrics of this front-end.
    pub(crate) stats: Arc<Stats>,
    /// The recent metric samples, for `/v1/history`.
    pub(crate) history: watch::Sender<Samples>,
    pub(crate) clock: Option<Arc<dyn Clock>>,
    pub(crate) env: Option<Env>,
    certificates: Option<CertificateProvider>,
    pub(crate) overdraft_lock: OverdraftLock,
    worker: Arc<Worker>,
    pub(crate) audit: Audit,
    pub(crate) tap: TrafficTap,
    pub(crate) txn_limits: TxnLimits,
    /// The channel for settings requests, if the program that runs the node handles them.
    pub(crate) settings: Arc<OnceLock<mpsc::Sender<crate::settings::SettingsRequest>>>,
    /// The node's default read consistency.
    consistency: Consistency,
    logins: Authenticator,
    /// Begins and verifies dashboard sessions, if this server supports them.
    pub(crate) sessions: Option<Arc<SessionManager>>,
    /// The current users. A caller may have lost permissions since its request began.
    users: Option<watch::Receiver<Arc<Users>>>,
}

/// Channels to other parts of the process. Each is set when its receiver starts.
#[derive(Debug, Default)]
pub(crate) struct ProcessChannels {
    pub(crate) relays: OnceLock<RelayDialer>,
    /// Receives the denied requests, for ACL LOG.
    pub(crate) denials: OnceLock<mpsc::Sender<Record>>,
}

/// An extractor for the client that acts as the request's user. Every handler uses it.
#[derive(Clone, Debug)]
pub(crate) struct ClientExtractor(pub(crate) Arc<Client>);

impl<S: Sync> FromRequestParts<S> for ClientExtractor {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Problem> {
        head.extensions.get().cloned().ok_or_else(Problem::unexpected_reply)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("stats", &self.stats).finish_non_exhaustive()
    }
}

/// The metrics of the HTTP front-end.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    /// Open connections.
    pub(crate) connections: AtomicU64,
    /// The number of responses in each status class, 1xx to 5xx.
    answers: [AtomicU64; 5],
    durations: Mutex<Histogram>,
    key_durations: Mutex<Histogram>,
}

impl Stats {
    /// Counts a response.
    pub(crate) fn count(&self, status: StatusCode) {
        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        if let Some(counter) = self.answers.get(class) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the histogram of request latencies.
    pub(crate) fn durations(&self) -> MutexGuard<'_, Histogram> {
        self.durations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the histogram of the time that commands on keys waited for the node.
    pub(crate) fn key_durations(&self) -> MutexGuard<'_, Histogram> {
        self.key_durations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of responses in each status class.
    pub(crate) fn answers(&self) -> [(&'static str, u64); 5] {
        let [a, b, c, d, e] = &self.answers;
        [("1xx", a), ("2xx", b), ("3xx", c), ("4xx", d), ("5xx", e)]
            .map(|(class, counter)| (class, counter.load(Ordering::Relaxed)))
    }
}

impl Client {
    /// Creates the shared client for the node behind `handle`.
    pub(crate) fn new(handle: Handle, options: &Options) -> Self {
        let shared = Arc::new(SharedState {
            handle,
            pipes: options.pipes.clone(),
            outlets: Arc::default(),
            version: options.version.as_str().into(),
            stats: Arc::default(),
            history: watch::Sender::default(),
            clock: options.clock.clone(),
            env: options.env.clone(),
            certificates: options.certificates.clone(),
            overdraft_lock: OverdraftLock::default(),
            worker: Arc::default(),
            audit: options.audit.clone(),
            tap: options.tap.clone(),
            txn_limits: options.txn_limits,
            settings: Arc::default(),
            consistency: options.consistency,
            logins: Authenticator::new(options.password.as_deref(), options.is_unlocked),
            sessions: SessionManager::new(options).map(Arc::new),
            users: options.users.clone(),
        });
        let caller = Caller::Free(AclVersion::IMPLIED);
        Self { shared, peer: Arc::default(), caller, session_end_ms: None }
    }

    /// Returns a client for a request of `caller`. Permissions are checked if `is_limited`.
    pub(crate) fn opened_for(
        &self,
        peer: &Arc<Peer>,
        caller: Caller,
        session_end_ms: Option<u64>,
        is_limited: bool,
    ) -> ClientExtractor {
        peer.account.set_user(&caller.name());
        let caller = match caller {
            Caller::Known(..) if !is_limited => Caller::Free(AclVersion::TRUSTED),
            caller => caller,
        };
        let (shared, peer) = (Arc::clone(&self.shared), Arc::clone(peer));
        ClientExtractor(Arc::new(Self { shared, peer, caller, session_end_ms }))
    }

    /// Returns the name of the request's user.
    pub(crate) fn user_name(&self) -> Bytes {
        self.caller.name()
    }

    /// Returns the current users.
    pub(crate) fn users(&self) -> Arc<Users> {
        self.users.as_ref().map_or_else(Arc::default, |it| Arc::clone(&it.borrow()))
    }

    fn actor(&self) -> Actor {
        self.peer.actor(Some(self.caller.name()))
    }

    /// Runs the permission `check` on the caller's current user, and returns the ACL version.
    fn check(&self, check: impl FnOnce(&StoredUser) -> Verdict) -> Result<AclVersion, Problem> {
        if let (Some(end_ms), Some(clock)) = (self.session_end_ms, &self.clock)
            && clock.wall_ms() >= end_ms
        {
            return Err(session::ended());
        }
        let users = self.users();
        match self.caller.now(&users) {
            Ok((rights, known)) => {
                let verdict = known.map_or(Ok(()), |known| check(&users.as_operator(known)));
                verdict.map_err(|denial| self.deny(*denial))?;
                Ok(rights)
            }
            Err(LogoutReason::Revoked) => {
                Err(self.deny(Denial { problem: changed(), record: Record::of_revoked_login() }))
            }
            Err(LogoutReason::UserGone) => Err(changed()),
        }
    }

    /// Like [`Self::check`]. If the request needs the cluster anyway, checks again after a read
    /// barrier, because a lagging node may still accept a removed password.
    async fn confirm(
        &self,
        needs_cluster: bool,
        check: impl Fn(&StoredUser) -> Verdict,
    ) -> Result<AclVersion, Problem> {
        let acl_version = self.check(&check)?;
        if !needs_cluster || self.logins.to_confirm(&self.caller).is_none() {
            return Ok(acl_version);
        }
        self.handle.catch_up().await?;
        self.check(check)
    }

    /// Waits briefly for this node to catch up with the leader, because a failed login may name a
    /// user that this node has not applied yet.
    pub(crate) async fn catch_up_for_login(&self) {
        let barrier = self.handle.catch_up();
        match &self.clock {
            Some(clock) => catch_up_for_login(barrier, clock.sleep(LOGIN_WAIT_MAX)).await,
            None => catch_up_for_login(barrier, std::future::pending()).await,
        }
    }

    fn is_stale(&self, asked: Consistency) -> bool {
        let consistency = if asked == Consistency::Configured { self.consistency } else { asked };
        matches!(consistency, Consistency::Stale { .. })
    }

    fn deny(&self, Denial { problem, record }: Denial) -> Problem {
        let record = record.by(self.actor());
        if let Some(denials) = self.outlets.denials.get()
            && record.subject == Category::Denial
        {
            // ACL LOG keeps only the latest denials, so it is acceptable to drop some in a flood.
            drop(denials.try_send(record.clone()));
        }
        self.audit.note(Outcome::Failed, || record);
        problem
    }

    /// The certificates that the node uses.
    pub(crate) fn certificates(&self) -> Vec<Certificate> {
        self.certificates.as_ref().map_or_else(Vec::new, |certificates| certificates())
    }

    /// Executes a read in database 0.
    pub(crate) async fn read(
        &self,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
        consistency: Consistency,
    ) -> Result<Reply, Problem> {
        self.read_in(0, parts, consistency).await
    }

    /// Executes a read in database `db`.
    pub(crate) async fn read_in(
        &self,
        db: u8,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
        consistency: Consistency,
    ) -> Result<Reply, Problem> {
        self.call(OwnedCall { db, consistency, ..command(parts)? }).await
    }

    /// Checks the permission to run a command.
    pub(crate) fn may_run(&self, id: CommandId, arguments: &[&[u8]]) -> Result<(), Problem> {
        self.check(|known| rights::check_as(known, id, arguments)).map(drop)
    }

    /// Like [`Self::may_run`], but returns false instead of failing, for data that is omitted from
    /// a response.
    pub(crate) fn is_allowed(
        &self,
        check: impl FnOnce(&StoredUser) -> Verdict,
    ) -> Result<bool, Problem> {
        let mut is_allowed = true;
        self.check(|known| {
            is_allowed = check(known).is_ok();
            Ok(())
        })?;
        Ok(is_allowed)
    }

    /// Returns the filter for key names, unless the caller may read every key.
    pub(crate) fn readable_keys(&self) -> Result<Option<ReadableKeys>, Problem> {
        let mut readable = None;
        self.check(|known| {
            readable = ReadableKeys::of(&Arc::new(known.clone()));
            Ok(())
        })?;
        Ok(readable)
    }

    /// Checks the permission to see the type, revision, expiry and size of a key of type `kind`.
    pub(crate) fn may_describe(&self, kind: &str, key: &[u8]) -> Result<(), Problem> {
        self.check(|known| rights::check_details(known, kind, key)).map(drop)
    }

    /// Opens an in-process Redis connection as the caller. That connection checks permissions
    /// itself.
    pub(crate) fn connect(&self, peer: Arc<Peer>) -> Result<DuplexStream, Problem> {
        self.check(|_| Ok(()))?;
        let stopped = || Error::Stopped { reason: "this node has been shut down".into() };
        let (near, far) = Pipe::open(peer, self.caller.clone());
        match self.pipes.as_ref().ok_or_else(stopped)?.try_send(far) {
            Ok(()) => Ok(near),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(stopped().into()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                Err(Error::Overloaded { reason: "this node's request queue is full".into() }.into())
            }
        }
    }

    /// Executes a write in database 0.
    pub(crate) async fn write(
        &self,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
        idempotency: Option<Idempotency>,
    ) -> Result<Reply, Problem> {
        self.write_call(command(parts)?, idempotency).await
    }

    /// Executes a write that was built with [`command`].
    pub(crate) async fn write_call(
        &self,
        call: OwnedCall,
        idempotency: Option<Idempotency>,
    ) -> Result<Reply, Problem> {
        let idempotency = idempotency.map(|key| idempotency::of_user(key, &self.caller.name()));
        self.call(OwnedCall { idempotency, ..call }).await
    }

    /// Executes a request about versioned keys.
    pub(crate) async fn versioned<R: Request>(
        &self,
        request: &R,
        consistency: Consistency,
        idempotency: Option<Idempotency>,
    ) -> Result<R::Response, Problem> {
        Ok(R::parse(self.versioned_reply(request.call(), consistency, idempotency).await?)?)
    }

    /// Executes a call on versioned keys, and returns its reply unparsed, because parsing may be
    /// slow. An error reply is returned as a problem.
    pub(crate) async fn versioned_reply(
        &self,
        call: OwnedCall,
        consistency: Consistency,
        idempotency: Option<Idempotency>,
    ) -> Result<Reply, Problem> {
        let mut call = OwnedCall { consistency, ..call };
        if call.spec.is_write() {
            call.idempotency =
                idempotency.map(|key| idempotency::of_user(key, &self.caller.name()));
        }
        self.check(|known| {
            known.user.confine(&mut call);
            Ok(())
        })?;
        match self.execute(call).await?? {
            Reply::Error(error) => Err(Refusal::from(error).into()),
            reply => Ok(reply),
        }
    }

    /// Checks that the caller's login is still valid.
    pub(crate) fn is_logged_in(&self) -> bool {
        self.check(|_| Ok(())).is_ok()
    }

    /// True if the request is authenticated by a dashboard session.
    pub(crate) fn has_session(&self) -> bool {
        self.session_end_ms.is_some()
    }

    /// True if the request has a session, and that session is no longer valid.
    pub(crate) fn has_session_ended(&self) -> bool {
        self.has_session() && !self.is_logged_in()
    }

    /// Checks the permission to execute `request`.
    pub(crate) fn may_execute(&self, request: &impl Request) -> Result<(), Problem> {
        let args = request.args();
        self.check(|known| rights::check(known, request.command(), args.as_args())).map(drop)
    }

    /// Creates a watcher of versioned keys. The node ends it when the caller's permissions change.
    pub(crate) async fn watch(&self, request: WatchRequest) -> Result<Watcher, Problem> {
        let args = Changes { range: request.range.clone(), ..Changes::default() }.args();
        let check =
            |known: &StoredUser| rights::check(known, CommandId::VkvChanges, args.as_args());
        let acl_version = self.confirm(true, check).await?;
        Ok(self.handle.watch(acl_version, request).await?)
    }

    async fn call(&self, call: OwnedCall) -> Result<Reply, Problem> {
        match self.execute(call).await?? {
            Reply::Error(error) => Err(error.into()),
            reply => Ok(reply),
        }
    }

    /// Authorizes and executes a call. The outer error means that the call was not sent.
    pub(crate) async fn execute(&self, call: OwnedCall) -> Result<Answer, Problem> {
        let check = |known: &StoredUser| {
            rights::check_db(known, call.db)?;
            rights::check(known, call.spec.id, call.args.as_args())
        };
        // The implicit user `default` needs no read barrier, because the cluster itself refuses its
        // commands once ACL rules are stored for that user.
        let needs_cluster = matches!(self.caller, Caller::Known(..))
            && (call.spec.is_write() || !self.is_stale(call.consistency));
        let acl_version = self.confirm(needs_cluster, check).await?;
        if self.tap.is_active() {
            let user = self.caller.name();
            let addr = self.peer.addr.as_str();
            let origin = Origin { addr, user: &user, library: "HTTP", ..Origin::default() };
            self.tap.report(ObservedAccess::Command(origin, call.as_call()));
        }
        let record = || Record::of_write(call.spec, call.db, call.args.as_args()).by(self.actor());
        let record = if call.spec.is_write() {
            self.audit.begin_write(record)
        } else {
            PendingRecord::default()
        };
        let began = self.clock.as_ref().map(|clock| (clock, clock.now()));
        let answer = self.handle.call_under(acl_version, call).await;
        if let Some((clock, began)) = began {
            self.stats.key_durations().add(clock.now().since(began), 1);
        }
        record.end(Outcome::of(&answer));
        Ok(answer)
    }

    /// Authorizes, audits and starts a backup.
    pub(crate) async fn back_up(&self, consistency: Consistency) -> Result<Backup, Problem> {
        self.confirm(!self.is_stale(consistency), rights::check_backup).await?;
        let record =
            self.audit.begin(|| Record::new(Category::Backup, "backup").by(self.actor()))?;
        let backup = self.handle.back_up(consistency).await;
        record.end(backup.as_ref().map_or_else(Outcome::of_error, |_| Outcome::Ok));
        Ok(backup?)
    }

    /// Checks that [`Self::back_up`] would be permitted, and that the cluster has a quorum.
    pub(crate) async fn may_back_up(&self) -> Result<(), Problem> {
        self.check(rights::check_backup)?;
        self.handle.catch_up().await?;
        self.check(rights::check_backup).map(drop)
    }

    /// Returns the node's status without a permission check, for health checks.
    pub(crate) async fn health(&self) -> Result<Status, Error> {
        self.handle.status().await
    }

    /// Checks the permission to watch the requests of all clients.
    pub(crate) fn may_watch_traffic(&self) -> Result<(), Problem> {
        self.check(rights::check_traffic).map(drop)
    }

    /// Like [`Self::health`], but first waits until the node has applied all committed changes.
    pub(crate) async fn current_status(&self) -> Result<Status, Error> {
        self.handle.catch_up().await?;
        self.health().await
    }

    /// Reads the list of caches for the node itself, regardless of the caller's permissions.
    pub(crate) async fn own_cache_list(&self) -> Result<Reply, Problem> {
        let call = command(["CACHE.LIST"])?;
        Ok(self.handle.call(call).await?)
    }

    /// Returns the node's metrics without a permission check, for internal use.
    pub(crate) async fn own_figures(&self) -> Result<Figures, Error> {
        self.handle.figures().await
    }

    /// Returns the node's status, if the caller may see it.
    pub(crate) async fn status(&self) -> Result<Status, Problem> {
        self.check(rights::check_look)?;
        Ok(self.health().await?)
    }

    /// Returns the node's metrics, if the caller may see them.
    pub(crate) async fn figures(&self) -> Result<Figures, Problem> {
        self.check(rights::check_look)?;
        Ok(self.own_figures().await?)
    }

    /// Checks the permission to send `request`, for a response that starts before it is sent.
    pub(crate) fn may_ask(&self, request: &AdminRequest) -> Result<(), Problem> {
        self.check(|known| rights::check_request(known, request)).map(drop)
    }

    /// Sends an administrator's request; the caller handles a refusal itself.
    pub(crate) async fn ask(&self, request: AdminRequest) -> Result<AdminReply, Problem> {
        Ok(self.administer(request).await??)
    }

    /// Starts an audit log record that is attributed to this client.
    pub(crate) fn begin_record(&self, record: Record) -> Result<PendingRecord, Problem> {
        Ok(self.audit.begin(|| record.by(self.actor()))?)
    }

    /// Authorizes, audits and sends a request. The outer error means that it was not sent.
    async fn administer(
        &self,
        request: AdminRequest,
    ) -> Result<Result<AdminReply, Error>, Problem> {
        let record = audit::record(&request);
        let is_change = record.as_ref().is_some_and(|record| record.subject == Category::Members);
        self.confirm(is_change, |known| rights::check_request(known, &request)).await?;
        let record = record.map(|record| self.begin_record(record)).transpose()?;
        let answer = self.handle.administer(request).await;
        record.unwrap_or_default().end(audit::outcome(&answer));
        Ok(answer)
    }

    /// Sends an administrator's request that returns nothing on success. A refusal becomes a
    /// problem.
    pub(crate) async fn change(&self, request: AdminRequest) -> Result<(), Problem> {
        self.demand(request).await.map(drop)
    }

    /// Sends an administrative request, and returns its reply. A refusal becomes a problem.
    pub(crate) async fn demand(&self, request: AdminRequest) -> Result<AdminReply, Problem> {
        let in_doubt = |error| match error {
            Error::Unknown { reason } => Problem::new(
                ProblemKind::Unknown,
                format!(
                    "The change may have taken effect, or may do so later: {reason}. Check the \
                     member list before you retry."
                ),
            ),
            error => error.into(),
        };
        match self.administer(request).await?.map_err(in_doubt)? {
            AdminReply::Refused(reason) => {
                Err(Problem::new(ProblemKind::Refused, format!("Nothing was changed: {reason}.")))
            }
            reply => Ok(reply),
        }
    }

    /// Returns the connection's account in the node's buffer pool.
    pub(crate) fn account(&self) -> &Account {
        &self.peer.account
    }

    /// Charges the response of a read until it is sent.
    pub(crate) fn hold(&self, bytes: Bytes) -> Bytes {
        charged::attach(self.account().charge(bytes.len()), bytes)
    }

    /// Runs `work` on an input of `bytes` bytes. Large inputs use a worker thread, so that they do
    /// not block other clients.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match self.env.as_ref().filter(|_| bytes > LARGE_BYTES) {
            Some(env) => self.worker.work(&*env.tasks, work).await,
            None => work(),
        }
    }
}

/// Builds a call of a command that this front-end has chosen, so that a failure is an internal
/// error.
pub(crate) fn command(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Result<OwnedCall, Problem> {
    OwnedCall::new(parts).ok_or_else(Problem::unexpected_reply)
}

/// Returns the problem for a user that was deleted or changed while its request was in progress.
fn changed() -> Problem {
    let detail = "Nothing was changed: the user's permissions changed while the request was in \
                  progress. Send the request again.";
    Problem::new(ProblemKind::Unauthorized, detail)
}
