//! The sessions that the router opens on behalf of one client: one on the root group, and one on
//! each shard member that the client uses. Requests are ordered only within each of these sessions.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::acl::AclVersion;
use quorate_api::channels::SCRIPT_MESSAGES_FORMAT;
use quorate_api::command::{self, Family, Merge, Routing};
use quorate_api::delivery::Recipient;
use quorate_api::scope::{FullScope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{
    Answer, Args, Call, CommandId as Id, Consistency, OwnedArgs, OwnedCall, Reply, Spec,
    Transaction,
};

use super::divide::{reduce_command, reduce_transaction};
use super::exchange::{BoxedRequest, SessionId, SessionSettings, WaitState};
use super::group_set::GroupSet;
use super::part::{PartScope, RequestPart, first_slot_of};
use super::routes::{ROOT_UPSTREAM, Routes, UpstreamId};
use super::saved_request::{RequestBody, SavedRequest};
use super::script_cache::{Sha, SharedScripts};
use super::submission::{ClientRequest, RequestKind};

/// The capacity to which a session's oversized queue of in-flight requests shrinks when it becomes
/// empty.
const IDLE_SENT_CAPACITY: usize = 64;

/// Identifies one part of a client's request: the submission's sequence number, and the part's
/// index within the submission.
pub(super) type RequestPartId = (u64, usize);

/// The router's record of one client's session on one member.
pub(super) struct UpstreamSession {
    pub(super) upstream: UpstreamId,
    shard: ShardId,
    /// The request parts that the member has not answered yet, oldest first.
    pub(super) sent: VecDeque<RequestPartId>,
    /// The session settings that were last sent to the member. They are resent only when they
    /// change.
    sent_settings: Option<(Rc<SessionSettings>, Consistency)>,
    /// The client previously used another member of the same shard, and this member may lag behind
    /// that one. Stale reads are upgraded to linearizable reads until a request succeeds on this
    /// member or the member has caught up, so that the client never sees older data.
    may_lag: bool,
    /// The member returns the messages of the client's scripts, instead of publishing them.
    pub(super) returns_messages: bool,
}

pub(super) struct UpstreamSessions {
    pub(super) id: SessionId,
    /// The client's session on the root group. `None` until the router takes that session over.
    pub(super) root: Option<Box<dyn ScopedSession>>,
    /// The client's session on each upstream, sorted by upstream ID for binary search.
    pub(super) all: Vec<UpstreamSession>,
    /// The groups to which the client has ever sent a request.
    used_groups: GroupSet,
    /// The destination and hash of each script whose body is attached to one of the client's
    /// in-flight requests. Later requests for the same destination need not include the body again.
    scripts_in_flight: BTreeSet<(Destination, Sha)>,
}

/// A request's shard, the shard's expected ownership version, and the request's first slot. During
/// a split, a shard can reject one request and accept the next request only if their destinations
/// differ.
type Destination = (ShardId, u32, u16);

fn destination_of(part: &RequestPart) -> Option<Destination> {
    let FullScope { scope, version, .. } = part.scope()?;
    Some((part.shard, version, first_slot_of(scope)))
}

/// The request that the router sends to a member in place of the client's original request.
enum RewrittenRequest {
    Unchanged,
    Command(&'static Spec, OwnedArgs),
    Transaction(Transaction),
}

impl UpstreamSessions {
    pub(super) fn new(id: SessionId) -> Self {
        Self {
            id,
            root: None,
            all: Vec::new(),
            used_groups: GroupSet::default(),
            scripts_in_flight: BTreeSet::new(),
        }
    }

    #[inline]
    pub(super) fn find(&mut self, upstream: UpstreamId) -> Option<&mut UpstreamSession> {
        let index = self.all.binary_search_by_key(&upstream, |session| session.upstream).ok()?;
        self.all.get_mut(index)
    }

    #[inline]
    pub(super) fn find_or_insert(
        &mut self,
        upstream: UpstreamId,
        shard: ShardId,
    ) -> &mut UpstreamSession {
        let index = self
            .all
            .binary_search_by_key(&upstream, |session| session.upstream)
            .unwrap_or_else(|index| {
                let may_lag = upstream != ROOT_UPSTREAM && self.used_groups.contains(shard);
                self.all.reserve_exact(1);
                self.all.insert(
                    index,
                    UpstreamSession {
                        upstream,
                        shard,
                        sent: VecDeque::new(),
                        sent_settings: None,
                        may_lag,
                        returns_messages: false,
                    },
                );
                index
            });
        self.all.get_mut(index).expect("it is there")
    }

    /// Returns the groups from which the client awaits a response. The client's last request does
    /// not count if its sequence number is `ignored`.
    pub(super) fn busy(&self, ignored: Option<u64>) -> GroupSet {
        let is_busy = |session: &&UpstreamSession| {
            session.sent.front().is_some_and(|(sequence, _)| Some(*sequence) != ignored)
        };
        self.all.iter().filter(is_busy).map(|session| session.shard).collect()
    }

    /// Marks every shard session as possibly lagging, because the client may have seen newer data
    /// through another router. See `UpstreamSession::may_lag` for the effect on stale reads.
    pub(super) fn assume_lag(&mut self) {
        self.used_groups = GroupSet::ALL;
        for session in &mut self.all {
            session.may_lag = session.upstream != ROOT_UPSTREAM;
        }
    }

    /// Sends a control message, such as a tracking update, that does not depend on the client's
    /// session settings. Opens a session on the member with default settings first, if necessary.
    pub(super) fn send_control(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        request: BoxedRequest,
    ) {
        let id = self.id;
        let Some(shard) = routes.upstream(upstream).map(|upstream| upstream.shard) else { return };
        let session = self.find_or_insert(upstream, shard);
        if session.sent_settings.is_none() {
            session.sent_settings = Some(Default::default());
            routes.queue_boxed(upstream, id, BoxedRequest::Caller(SessionSettings::default()));
        }
        routes.queue_boxed(upstream, id, request);
    }

    /// Ends the client's command that is blocked on `upstream`, as if the command had timed out.
    pub(super) fn cut_short(&mut self, routes: &mut Routes, upstream: UpstreamId) {
        match &mut self.root {
            Some(root) if upstream == ROOT_UPSTREAM => root.cut_short(),
            _ => self.send_control(routes, upstream, BoxedRequest::CutShort),
        }
    }

    /// Cancels the client's commands that wait for admission on any member.
    pub(super) fn withdraw(&mut self, routes: &mut Routes) {
        self.cancel(routes, |root| root.withdraw(), || BoxedRequest::Withdraw);
    }

    /// Cancels all commands of a killed connection that have not started on any member.
    pub(super) fn discard(&mut self, routes: &mut Routes) {
        self.cancel(routes, |root| root.discard(), || BoxedRequest::Discard);
    }

    /// Calls `on_root` on the direct session with the root group, and sends `request` to the other
    /// members that have unanswered commands.
    fn cancel(
        &mut self,
        routes: &mut Routes,
        on_root: fn(&mut dyn ScopedSession),
        request: fn() -> BoxedRequest,
    ) {
        for session in self.all.iter().filter(|session| !session.sent.is_empty()) {
            match &mut self.root {
                Some(root) if session.upstream == ROOT_UPSTREAM => on_root(&mut **root),
                _ => routes.queue_boxed(session.upstream, self.id, request()),
            }
        }
    }

    /// Tells the member on `upstream` which client the next blocking command pops for.
    fn send_recipient(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        recipient: Arc<dyn Recipient>,
    ) {
        match &mut self.root {
            Some(root) if upstream == ROOT_UPSTREAM => root.set_recipient(recipient),
            _ => routes.queue_boxed(upstream, self.id, BoxedRequest::Recipient(Some(recipient))),
        }
    }

    /// Asks the member on `upstream` to return the messages of the client's scripts, unless it
    /// already does so or may be too old.
    fn request_messages(&mut self, routes: &mut Routes, upstream: UpstreamId) {
        let Some(session) = self.find(upstream) else { return };
        if session.returns_messages || routes.root.format() < SCRIPT_MESSAGES_FORMAT {
            return;
        }
        session.returns_messages = true;
        match &mut self.root {
            Some(root) if upstream == ROOT_UPSTREAM => root.hold_messages(),
            _ => {
                routes.queue_boxed(upstream, self.id, BoxedRequest::ReturnMessages);
                routes.rounds.allow_wait();
            }
        }
    }

    /// Sends the part of `submission` that `part_id` identifies to the member on `upstream`.
    #[inline]
    pub(super) fn send(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        submission: &mut ClientRequest,
        part_id: RequestPartId,
    ) {
        let ClientRequest { saved: Some(saved), parts, kind, attached_scripts, .. } = submission
        else {
            return;
        };
        let Some(part) = parts.all_mut().get_mut(part_id.1) else { return };
        part.mark_sent(upstream, routes.version);
        let rewrite = self.rewrite(routes, saved, part, attached_scripts);
        let consistency = self.prepare(routes, upstream, saved, part, part_id);
        if let Some(recipient) = saved.blocked.as_ref().and_then(|it| it.recipient.clone()) {
            self.send_recipient(routes, upstream, recipient);
        }
        let id = self.id;
        let scope = part.scope();
        if *kind == RequestKind::Script && scope.is_some() {
            self.request_messages(routes, upstream);
        }
        let root = if upstream == ROOT_UPSTREAM { self.root.as_mut() } else { None };
        let (call, new_args) = match (&saved.work, rewrite) {
            (RequestBody::Command(command), RewrittenRequest::Unchanged) => {
                if root.is_none() && !command.has_idempotency_key() {
                    let scope = scope.unwrap_or(FullScope::ROOT);
                    return routes.queue_saved(upstream, id, scope, command, consistency);
                }
                (command.as_call(), None)
            }
            (RequestBody::Command(command), RewrittenRequest::Command(spec, args)) => {
                (Call { spec, ..command.as_call() }, Some(args))
            }
            (_, RewrittenRequest::Transaction(transaction)) => {
                return match root {
                    Some(root) => root.transact(transaction),
                    None => routes.queue_boxed(
                        upstream,
                        id,
                        BoxedRequest::Transact(scope.unwrap_or(FullScope::ROOT), transaction),
                    ),
                };
            }
            (RequestBody::Transaction(_), _) => unreachable!("a transaction is sent as a copy"),
        };
        let args = new_args.as_ref().map_or(call.args, OwnedArgs::as_args);
        let call = Call { args, consistency, ..call };
        match root {
            Some(root) => root.submit(call),
            None => routes.queue_call(upstream, id, scope.unwrap_or(FullScope::ROOT), &call),
        }
    }

    /// Records `part` as in flight, and sends the messages that must precede it: changed session
    /// settings, and the keys to track for client-side caching. Returns the read consistency to use
    /// for the part.
    #[inline]
    fn prepare(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        saved: &SavedRequest,
        part: &RequestPart,
        part_id: RequestPartId,
    ) -> Consistency {
        let id = self.id;
        let caller = &saved.caller;
        let requested = match &saved.work {
            RequestBody::Command(command) => command.consistency,
            RequestBody::Transaction(_) => Consistency::Configured,
        };
        let session = self.find_or_insert(upstream, part.shard);
        let consistency = match requested {
            Consistency::Configured => caller.consistency.unwrap_or(routes.consistency),
            requested => requested,
        };
        if session.may_lag && matches!(consistency, Consistency::Stale { .. }) {
            session.may_lag =
                !routes.upstream(upstream).is_some_and(|it| it.exchange.has_caught_up());
        }
        let consistency = match consistency {
            Consistency::Stale { .. } if part.forbids_stale_read || session.may_lag => {
                Consistency::Linearizable
            }
            consistency => consistency,
        };
        session.sent.push_back(part_id);
        let is_unchanged =
            session.sent_settings.as_ref().is_some_and(|(sent_caller, sent_consistency)| {
                Rc::ptr_eq(sent_caller, caller) && *sent_consistency == consistency
            });
        if !is_unchanged {
            session.sent_settings = Some((Rc::clone(caller), consistency));
        }
        let new_settings = (!is_unchanged).then(|| SessionSettings {
            consistency: Some(consistency),
            ..SessionSettings::clone(caller)
        });
        self.used_groups.add(part.shard);
        if upstream == ROOT_UPSTREAM
            && let Some(root) = &mut self.root
        {
            match part.scope() {
                Some(scope) => root.set_scope(scope),
                None => root.forget_scope(),
            }
            if let Some(SessionSettings { consistency, acl_version, sender }) = new_settings {
                root.set_consistency(consistency);
                root.act_under(acl_version.unwrap_or(AclVersion::TRUSTED));
                if let Some(sender) = sender {
                    root.act_as(sender);
                }
            }
            return consistency;
        }
        if let Some(upstream) = routes.upstream(upstream) {
            upstream.unanswered += 1;
        }
        if let Some(caller) = new_settings {
            routes.queue_boxed(upstream, id, BoxedRequest::Caller(caller));
            routes.rounds.allow_wait();
        }
        let tracked = saved.tracked.as_deref().map(|all| match (&part.target, &saved.work) {
            (PartScope::Keys(_, positions), RequestBody::Command(command)) => {
                let args = command.as_call().args;
                OwnedArgs::new(positions.iter().map(|at| args.at(*at)))
            }
            _ => all.clone(),
        });
        if let Some(keys) = tracked {
            routes.queue_boxed(upstream, id, BoxedRequest::TrackKeys(keys));
        }
        consistency
    }

    /// Builds the request to send for `part` if it differs from the client's command. For example,
    /// a multi-key command is reduced to the part's keys, and a blocking command gets its remaining
    /// timeout.
    #[inline]
    fn rewrite(
        &mut self,
        routes: &mut Routes,
        saved: &mut SavedRequest,
        part: &RequestPart,
        attached_scripts: &mut Vec<Sha>,
    ) -> RewrittenRequest {
        let command = match &saved.work {
            RequestBody::Command(command) => command,
            RequestBody::Transaction(transaction) => {
                if let PartScope::Keys(_, positions) = &part.target {
                    return RewrittenRequest::Transaction(reduce_transaction(
                        transaction,
                        positions,
                    ));
                }
                let mut transaction = Transaction::clone(transaction);
                for call in &mut transaction.calls {
                    let args = call.args.as_args();
                    if let Some(eval) = self.attach_script_body(
                        &routes.node_wide.scripts,
                        part,
                        call.spec,
                        args,
                        attached_scripts,
                    ) {
                        (call.spec, call.args) = eval;
                    }
                }
                return RewrittenRequest::Transaction(transaction);
            }
        };
        let is_plain = saved.blocked.is_none() && command.spec.family != Family::Scripting;
        if is_plain && matches!(part.target, PartScope::One(_)) {
            return RewrittenRequest::Unchanged;
        }
        let Call { spec, db, args, consistency, .. } = command.as_call();
        match (&part.target, &mut saved.blocked) {
            (_, Some(blocked)) => {
                blocked.is_recalled = false;
                if blocked.waiting != WaitState::No {
                    blocked.waiting = WaitState::MayBeServed;
                }
                RewrittenRequest::Command(spec, blocked.args(spec, args, routes.env.clock.now()))
            }
            (PartScope::Keys(_, positions), _) => RewrittenRequest::Command(
                spec,
                reduce_command(spec, args, positions.iter().copied()),
            ),
            (PartScope::Shard(_), _) if spec.routing == Routing::Database(Merge::RandomKey) => {
                let calls = [command::spec(Id::Dbsize), spec].map(|spec| {
                    let args = OwnedArgs::new([spec.name]);
                    OwnedCall { spec, db, args, consistency, idempotency: None }
                });
                RewrittenRequest::Transaction(Transaction {
                    calls: calls.into(),
                    ..Transaction::default()
                })
            }
            _ => match self.attach_script_body(
                &routes.node_wide.scripts,
                part,
                spec,
                args,
                attached_scripts,
            ) {
                Some((spec, args)) => RewrittenRequest::Command(spec, args),
                None => RewrittenRequest::Unchanged,
            },
        }
    }

    /// Rewrites `EVALSHA` to `EVAL` with the script's body if the target group may not have cached
    /// the script. Appends the script's hash to `attached_scripts` if the group will cache it,
    /// which is not the case for `EVAL_RO`.
    #[inline]
    fn attach_script_body(
        &mut self,
        scripts: &SharedScripts,
        part: &RequestPart,
        spec: &Spec,
        args: Args<'_>,
        attached_scripts: &mut Vec<Sha>,
    ) -> Option<(&'static Spec, OwnedArgs)> {
        let eval = command::spec(match spec.id {
            _ if spec.family != Family::Scripting => return None,
            Id::Evalsha => Id::Eval,
            Id::EvalshaRo => Id::EvalRo,
            _ => return None,
        });
        let destination = destination_of(part)?;
        let (sha, body) = scripts.lock().missing_from(part.shard, args.at(1))?;
        if self.scripts_in_flight.contains(&(destination, sha)) {
            return None;
        }
        if eval.is_write() {
            self.scripts_in_flight.insert((destination, sha));
            attached_scripts.push(sha);
        }
        let words = [eval.name.as_bytes(), &body].into_iter().chain(args.iter_from(2));
        Some((eval, OwnedArgs::new(words)))
    }

    /// Removes and returns the oldest in-flight part on `upstream`, which is the part that `answer`
    /// responds to. A successful `answer` also proves that the member is not lagging.
    #[inline]
    pub(super) fn pop_sent_part(
        &mut self,
        upstream: UpstreamId,
        answer: &Answer,
    ) -> Option<RequestPartId> {
        let session = self.find(upstream)?;
        if session.may_lag {
            session.may_lag = answer.as_ref().map_or(true, Reply::is_error);
        }
        let part_id = session.sent.pop_front();
        if session.sent.is_empty() && session.sent.capacity() > 4 * IDLE_SENT_CAPACITY {
            session.sent.shrink_to(IDLE_SENT_CAPACITY);
        }
        part_id
    }

    /// Handles the response to a request that carried script bodies. If the request was certainly
    /// executed, records that the target group has now cached those scripts.
    pub(super) fn record_loaded_scripts(
        &mut self,
        scripts: &SharedScripts,
        part: &RequestPart,
        attached_scripts: Vec<Sha>,
        answer: &Answer,
    ) {
        let destination = destination_of(part).unwrap_or_default();
        for sha in attached_scripts {
            self.scripts_in_flight.remove(&(destination, sha));
            if answer.as_ref().is_ok_and(has_certainly_run) {
                scripts.lock().mark_cached(part.shard, &sha);
            }
        }
    }
}

/// Returns whether `reply` proves that a script was executed. An error or an aborted transaction
/// does not prove that.
fn has_certainly_run(reply: &Reply) -> bool {
    match reply {
        Reply::Array(replies) => !replies.iter().any(Reply::is_error),
        reply => !matches!(reply, Reply::Error(_) | Reply::NilArray),
    }
}
