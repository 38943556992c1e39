//! Holds the state of one etcd API call, received over gRPC or the JSON gateway. A call checks the
//! user's permissions, exchanges messages with the client, and submits commands to the node.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use quorate_api::acl::{AclVersion, Caller, Credentials, LogoutReason, StoredUser};
use quorate_api::audit::{Category, Outcome, PendingRecord, Record, Sender};
use quorate_api::error::cause::Cause;
use quorate_api::limits::{
    COMMAND_BYTES_MAX, ETCD_CALLS_MAX, ETCD_CONNECTION_CALLS_MAX, ETCD_SMALL_REQUEST_BYTES_MAX,
    ETCD_STRANGER_BYTES_MAX, ETCD_STRANGER_CALLS_MAX,
};
use quorate_api::retry::{RequestKind, RetryPolicy};
use quorate_api::versioned::first;
use quorate_api::{Answer, CommandId, Consistency, Error, OwnedCall, Reply};

use crate::messages::{Message, TxnRequest};
use crate::method::Method;
use crate::peer::{ClientConnection, SizeClass};
use crate::server::Server;
use crate::status::{Code, Status};
use crate::wire::{CallTransport, Format};

/// How long a command that was not applied is retried. This equals etcd's request timeout. etcd
/// clients never retry writes, so without these retries they would see every election.
const HOLD_TIME: Duration = Duration::from_secs(7);
const HOLD_PAUSE: Duration = Duration::from_millis(25);
/// The timeout for receiving the request of a unary call, as for the body of an HTTP request.
const REQUEST_TIME: Duration = Duration::from_secs(75);
/// Messages above this size are decoded and encoded on a worker thread.
pub(crate) const LARGE_BYTES: usize = 512 * 1024;

pub(crate) struct Call {
    pub(crate) server: Rc<Server>,
    pub(crate) peer: Rc<ClientConnection>,
    pub(crate) method: Method,
    pub(crate) format: Format,
    /// True if the client has asked for the call to fail while this node has no leader.
    pub(crate) needs_leader: bool,
    /// The authenticated caller. `None` only for a method that needs no authentication.
    caller: Option<Caller>,
}

/// The metadata that a client sends in a call's headers.
#[derive(Clone, Copy)]
pub(crate) struct Metadata<'a> {
    token: Option<&'a [u8]>,
    needs_leader: bool,
}

impl<'a> Metadata<'a> {
    /// Reads the metadata from `headers`, given the names of the token and require-leader headers.
    pub(crate) fn of(headers: &'a HeaderMap, [token, leader]: [&str; 2]) -> Self {
        let token = headers.get(token).or_else(|| headers.get(header::AUTHORIZATION));
        let needs_leader = headers.get(leader).is_some_and(|value| value == "true");
        Self { token: token.map(HeaderValue::as_bytes), needs_leader }
    }
}

/// A clone counts against the call limits too, because it may outlive the client's call.
impl Clone for Call {
    fn clone(&self) -> Self {
        let (server, peer) = (Rc::clone(&self.server), Rc::clone(&self.peer));
        Self { server, peer, caller: self.caller.clone(), ..*self }.counted()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.server.calls.update(|calls| calls - 1);
        self.peer.calls.update(|calls| calls - 1);
        self.peer.long_calls.update(|calls| calls - usize::from(self.method.is_long_lived()));
    }
}

impl Call {
    /// Admits a call, before any of its messages is read.
    pub(crate) async fn begin(
        server: &Rc<Server>,
        peer: &Rc<ClientConnection>,
        (method, format): (Method, Format),
        Metadata { token, needs_leader }: Metadata<'_>,
    ) -> Result<Self, Status> {
        if needs_leader && server.is_cut_off() {
            return Err(cut_off());
        }
        // MemberList needs no authentication, because Patroni calls it before logging in.
        let is_open =
            matches!(method, Method::Authenticate | Method::MemberList | Method::HealthCheck);
        let admit = |caller| Self::admit(server, peer, (method, format), needs_leader, caller);
        let has_credentials = token.is_some() || !peer.origin.certified_names.is_empty();
        let mut identified = identify(server, peer, token);
        // Unknown credentials may belong to a user that this node has not applied yet, so wait for
        // the node to catch up. The wait counts as a call, so that the call limits also bound
        // unauthenticated waiters.
        if identified.is_err()
            && has_credentials
            && !is_open
            && let Ok(_waiting) = admit(None)
        {
            Box::pin(server.catch_up_for_login()).await;
            identified = identify(server, peer, token);
        }
        let caller = match identified {
            Ok(caller) => Some(caller),
            Err(_) if is_open => None,
            Err(status) => {
                note_failure(server, peer, token);
                return Err(status);
            }
        };
        admit(caller)
    }

    /// Counts a call against the limits of its connection and of the node.
    fn admit(
        server: &Rc<Server>,
        peer: &Rc<ClientConnection>,
        (method, format): (Method, Format),
        needs_leader: bool,
        caller: Option<Caller>,
    ) -> Result<Self, Status> {
        peer.has_logged_in.update(|has| has || caller.is_some());
        if let Some(caller) = &caller {
            peer.origin.account.set_user(&caller.name());
        }
        // Short calls of a logged-in client have no limit per connection here, because HTTP/2's
        // stream limit queues them in the client.
        let (calls, calls_max) = match peer.has_logged_in.get() {
            true => {
                (method.is_long_lived().then(|| peer.long_calls.get()), ETCD_CONNECTION_CALLS_MAX)
            }
            false => (Some(peer.calls.get()), ETCD_STRANGER_CALLS_MAX),
        };
        if calls.is_some_and(|calls| calls >= calls_max) {
            let why =
                format!("this connection has reached its limit of {calls_max} calls at a time");
            return Err(Status::TOO_MANY_REQUESTS.because(why));
        } else if server.calls.get() >= ETCD_CALLS_MAX {
            let why =
                format!("this node has reached its limit of {ETCD_CALLS_MAX} calls at a time");
            return Err(Status::NODE_IS_BUSY.because(why));
        }
        let (server, peer) = (Rc::clone(server), Rc::clone(peer));
        Ok(Self { server, peer, method, format, needs_leader, caller }.counted())
    }

    fn counted(self) -> Self {
        self.server.calls.update(|calls| calls + 1);
        self.peer.calls.update(|calls| calls + 1);
        self.peer.long_calls.update(|calls| calls + usize::from(self.method.is_long_lived()));
        self
    }

    pub(crate) fn is_stranger(&self) -> bool {
        self.caller.is_none()
    }

    /// Returns the size limit for each request message of this call.
    pub(crate) fn request_bytes_max(&self) -> usize {
        match self.method {
            _ if self.is_stranger() => ETCD_STRANGER_BYTES_MAX,
            Method::Put | Method::Txn | Method::Campaign | Method::Proclaim => COMMAND_BYTES_MAX,
            _ => ETCD_SMALL_REQUEST_BYTES_MAX,
        }
    }

    /// Receives and decodes the single request of the call.
    pub(crate) async fn request<M: Message>(&self, wire: &dyn CallTransport) -> Result<M, Status> {
        let (bytes, format) = (self.only_request(wire).await?, self.format);
        self.server.work(bytes.len() > LARGE_BYTES, move || format.decode(bytes)).await
    }

    pub(crate) async fn txn_request(&self, wire: &dyn CallTransport) -> Result<TxnRequest, Status> {
        let (bytes, format) = (self.only_request(wire).await?, self.format);
        let limits = self.server.txn_limits;
        self.server.work(bytes.len() > LARGE_BYTES, move || format.decode_txn(bytes, limits)).await
    }

    async fn only_request(&self, wire: &dyn CallTransport) -> Result<Bytes, Status> {
        let request = poll_fn(|cx| wire.poll_receive(cx, self.request_bytes_max()));
        self.in_time(wire, request)
            .await?
            .ok_or_else(|| Status::invalid("the client closed the call without sending a request"))
    }

    /// Waits for the client with a timeout. The timer is created lazily, because most requests are
    /// available immediately, and restarts after the request has waited for memory.
    pub(crate) async fn in_time<T>(
        &self,
        wire: &dyn CallTransport,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let (mut request, mut overdue) = (pin!(request), None);
        poll_fn(|cx| {
            if let Poll::Ready(request) = request.as_mut().poll(cx) {
                return Poll::Ready(request);
            }
            if wire.awaits_memory() {
                overdue = None;
                return Poll::Pending;
            }
            let overdue = overdue.get_or_insert_with(|| self.server.env.clock.sleep(REQUEST_TIME));
            let late = || {
                Status::new(
                    Code::DeadlineExceeded,
                    "timed out waiting for the client to send a request or read a response",
                )
            };
            overdue.as_mut().poll(cx).map(|()| Err(late()))
        })
        .await
    }

    /// Queues a small response.
    pub(crate) fn send(
        &self,
        wire: &dyn CallTransport,
        message: &impl Message,
    ) -> Result<(), Status> {
        wire.send(self.peer.hold(SizeClass::Small, self.format.encode(message)))
    }

    /// Restricts a command on all keys of a lease to the keys that the caller may currently access.
    /// The permissions can change during a stream of renewals.
    fn confined(&self, command: &OwnedCall) -> Option<OwnedCall> {
        let is_of_lease = matches!(
            command.spec.id,
            CommandId::VkvLease | CommandId::VkvLeaseKeep | CommandId::VkvLeaseRo
        );
        let known = is_of_lease.then(|| self.user().ok()?.1)??;
        let mut command = command.clone();
        known.user.confine(&mut command);
        Some(command)
    }

    /// Returns the caller's current ACL version, and its user unless the caller is unrestricted.
    pub(crate) fn user(&self) -> Result<(AclVersion, Option<Arc<StoredUser>>), Status> {
        let users = self.server.api.roster().users();
        let now = self.caller.as_ref().ok_or(Status::NO_USER)?.now(&users);
        now.map(|(rights, known)| (rights, known.cloned())).map_err(|ended| {
            if ended == LogoutReason::Revoked {
                self.note(Record::of_revoked_login);
            }
            // This error makes the client log in again and retry the call.
            Status::INVALID_TOKEN.because("the login is no longer valid; authenticate again")
        })
    }

    /// Checks that the caller may run `command`, and returns the caller's current ACL version.
    pub(crate) fn check(&self, command: Option<&OwnedCall>) -> Result<AclVersion, Status> {
        let (rights, known) = self.user()?;
        let Some((known, OwnedCall { spec, args, .. })) = known.zip(command) else {
            return Ok(rights);
        };
        let args = args.as_args();
        known.user.check(spec, args).map(|()| rights).map_err(|denied| {
            self.note(|| Record::of_denial(denied, spec, args));
            Status::PERMISSION_DENIED.because(denied.brief(&known.name, spec, args))
        })
    }

    /// Like [`Call::check`], for a call that etcd allows only to the role `root`.
    pub(crate) fn check_admin(&self) -> Result<AclVersion, Status> {
        self.check_admin_or(|_| false)
    }

    /// Like `check_admin`, but also accepts the users for which `is_allowed` returns true.
    pub(crate) fn check_admin_or(
        &self,
        is_allowed: impl FnOnce(&StoredUser) -> bool,
    ) -> Result<AclVersion, Status> {
        let (rights, known) = self.user()?;
        if known.is_none_or(|it| it.user.is_root() || it.user.is_unrestricted() || is_allowed(&it))
        {
            return Ok(rights);
        }
        self.note(|| Record::new(Category::Denial, self.method.path()).with("the role root"));
        Err(Status::PERMISSION_DENIED
            .because("this call requires the role root, or a user with all permissions"))
    }

    /// Runs the administrative `work` after a read barrier and a permission check, and audits it.
    pub(crate) async fn administer(
        &self,
        record: Record,
        work: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        self.catch_up().await?;
        self.check_admin()?;
        let record = self.server.audit.begin(|| self.signed(record))?;
        let result = work.await;
        record.end(match &result {
            Ok(()) => Outcome::Ok,
            Err(status) if status.is(&Status::TIMED_OUT) => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        });
        result
    }

    fn note(&self, record: impl FnOnce() -> Record) {
        self.server.audit.note(Outcome::Failed, || self.signed(record()));
    }

    /// Returns the user and connection to which the node attributes this call's commands.
    pub(crate) fn sender(&self) -> Rc<Sender> {
        self.peer.sender(&self.server, self.caller.as_ref().map(Caller::name))
    }

    pub(crate) fn signed(&self, record: Record) -> Record {
        record.by(self.peer.actor(self.caller.as_ref().map(Caller::name)))
    }

    /// Passes a read barrier once per login on a connection, because a lagging node may still
    /// accept a removed password. The next [`Call::check`] then detects the removal.
    pub(crate) async fn confirm_login(&self) -> Result<(), Error> {
        if let Some(login) = self.unconfirmed_login() {
            self.server.api.catch_up().await?;
            self.peer.confirmed.replace(Some(login));
        }
        Ok(())
    }

    /// Returns the caller's name and credential if [`Call::confirm_login`] must still check them.
    pub(crate) fn unconfirmed_login(&self) -> Option<(Bytes, Credentials)> {
        let caller = self.caller.as_ref()?;
        let login = (caller.name(), self.server.tokens.logins.to_confirm(caller)?);
        (self.peer.confirmed.borrow().as_ref() != Some(&login)).then_some(login)
    }

    /// Waits until this node has applied all writes that were acknowledged before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        Ok(self.through_elections(async || Ok(self.server.api.catch_up().await)).await??)
    }

    /// Retries an `attempt` that was not applied, so that an election only delays it. The outer
    /// error is a permission denial.
    pub(crate) async fn through_elections<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<Result<T, Error>, Status>,
    ) -> Result<Result<T, Error>, Status> {
        let clock = &self.server.env.clock;
        let began = clock.now();
        let mut deadline = None;
        let schedule = |error: &Error, _| {
            // etcd reports these conditions at once, and its clients have their own backoff.
            if error.is_disk_full() || matches!(error, Error::Overloaded { .. }) {
                return None;
            }
            // Do not retry if this node's disk is full, because the client must reach another node
            // before its leases expire.
            if Cause::NodeDiskFull.is_cause_of(error) {
                return None;
            }
            // The first attempt may have been queued for long, so allow some time after it.
            let now = clock.now();
            let deadline = *deadline.get_or_insert((began + HOLD_TIME).max(now + HOLD_TIME / 2));
            let is_cut_off = self.needs_leader && self.server.is_cut_off();
            (now < deadline && !is_cut_off).then_some(HOLD_PAUSE)
        };
        // `transpose` makes a permission denial look like a reply, so that it is not retried.
        let attempt = async || transpose(attempt().await);
        // etcd's requests have no idempotency keys.
        let policy = RetryPolicy::for_client(RequestKind::Write);
        transpose(policy.run(schedule, |pause| clock.sleep(pause), attempt).await)
    }

    /// Executes a command as the caller.
    pub(crate) async fn execute(&self, command: &OwnedCall) -> Result<Reply, Status> {
        let (clock, stats, mut record) = (&self.server.env.clock, &self.server.stats, None);
        let began = clock.now();
        let outcome =
            self.through_elections(async || self.attempt(command, &mut record).await).await;
        stats.durations.add(clock.now().since(began), 1);
        if command.spec.is_write() && matches!(outcome, Ok(Err(_))) {
            stats.failed_writes.update(|failed| failed + 1);
        }
        record.unwrap_or_default().end(outcome.as_ref().map_or(Outcome::Failed, Outcome::of));
        Ok(outcome??)
    }

    /// Like `execute`, but without retries. The outer error is a permission denial.
    pub(crate) async fn execute_once(&self, command: &OwnedCall) -> Result<Answer, Status> {
        let mut record = None;
        let outcome = self.attempt(command, &mut record).await;
        record.unwrap_or_default().end(outcome.as_ref().map_or(Outcome::Failed, Outcome::of));
        outcome
    }

    async fn attempt(
        &self,
        command: &OwnedCall,
        record: &mut Option<PendingRecord>,
    ) -> Result<Answer, Status> {
        if !matches!(command.consistency, Consistency::Stale { .. })
            && let Err(error) = self.confirm_login().await
        {
            return Ok(Err(error));
        }
        let confined = self.confined(command);
        let command = confined.as_ref().unwrap_or(command);
        let rights = self.check(Some(command))?;
        if command.spec.is_write() && record.is_none() {
            let write = || Record::of_write(command.spec, 0, command.args.as_args());
            *record = Some(self.server.audit.begin_write(|| self.signed(write())));
        }
        Ok(self.server.execute(rights, Some(self.sender()), command).await)
    }

    /// Runs `work`, which may never end, until the client must switch to another node: this node
    /// shuts down, or has had no leader for too long for a stream that requires one.
    pub(crate) async fn while_available(
        &self,
        work: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let stopped = async {
            self.server.shut_down().await;
            Err(Status::STOPPED)
        };
        let without_leader = async {
            // Do not abort a Lock call: its key may exist, and can't be removed without a leader.
            if !self.needs_leader || !self.method.is_streaming() {
                pending::<()>().await;
            }
            self.server.long_cut_off().await;
            Err(cut_off())
        };
        first(work, first(stopped, without_leader)).await
    }
}

/// Swaps the inner and the outer error.
fn transpose<T, Inner, Outer>(
    result: Result<Result<T, Inner>, Outer>,
) -> Result<Result<T, Outer>, Inner> {
    match result {
        Ok(inner) => inner.map(Ok),
        Err(outer) => Ok(Err(outer)),
    }
}

fn cut_off() -> Status {
    Status::NO_LEADER.because("this node is cut off from the majority of voters: ask another node")
}

fn identify(
    server: &Server,
    peer: &ClientConnection,
    token: Option<&[u8]>,
) -> Result<Caller, Status> {
    let users = server.api.roster().users();
    let anybody = server.tokens.anybody(&users);
    // As in etcd, roles apply only while authentication is enabled.
    let counts = |known: &StoredUser| anybody.is_none() || !known.user.has_only_roles();
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        match server.current_tokens().user_of(&users, token, server.env.clock.wall_ms()) {
            Some(Caller::Known(known, _)) if !counts(&known) => {}
            Some(caller) => return Ok(caller),
            None if anybody.is_some() && !users.iter().any(|known| counts(known)) => {}
            None => return Err(Status::INVALID_TOKEN),
        }
    }
    if let Some(known) = users.certified(&peer.origin.certified_names).ok().filter(|it| counts(it))
    {
        return Ok(Caller::of(known, Credentials::Certificate));
    }
    anybody.ok_or_else(|| {
        // etcdctl's health check counts a node as healthy only if it gets PERMISSION_DENIED here.
        let is_named = !peer.origin.certified_names.is_empty();
        let status = if is_named { Status::PERMISSION_DENIED } else { Status::NO_USER };
        status.because(
            "authentication is required: log in, or present a client certificate that identifies \
             a user",
        )
    })
}

fn note_failure(server: &Server, peer: &ClientConnection, token: Option<&[u8]>) {
    let names = &peer.origin.certified_names;
    let record = match (token, server.api.roster().users().certified(names)) {
        (Some(_), _) => Record::new(Category::Login, "token"),
        (None, Err(why)) if !names.is_empty() => Record::of_certificate(names, why),
        // Do not audit missing credentials: many clients log in only after a first rejection.
        (None, _) => return,
    };
    server.audit.note(Outcome::Failed, || record.by(peer.actor(None)));
}
