//! Rechecks a login after a read barrier (`docs/design/security.md`).
//!
//! A node that is loading, joining or lagging may accept a password that has been removed, or a
//! client without a password although one is now required. The node replies to a login immediately,
//! then catches up with the leader and verifies the login again. Commands that require the cluster
//! wait for this confirmation. Local commands do not wait, because operators and monitoring systems
//! need them most when there is no leader.

pub(crate) mod unconfirmed;

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::acl::{Caller, Credentials, Users};
use quorate_api::audit::{Outcome, Record};
use quorate_api::command::Flags;
use quorate_api::{Args, CommandId as Id, Consistency, Error, Spec};

use self::unconfirmed::{ReadBarrierState, UnconfirmedLogin};
use crate::access::AuthUser;
use crate::blocked::StallReason;
use crate::commands::config;
use crate::session::Session;
use crate::words::is;

/// The delay before a failed read barrier is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For how long a confirmed login also counts as the confirmation for later clients that need no
/// password, so that a client which connects for each request needs no read barrier. This grants no
/// extra access, because such a client could have connected that much earlier.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// For a job queue worker that is processing a job: how long its login waits for an outage to end,
/// and the minimum delay between its read barriers.
const WORKER_TIMEOUT: Duration = Duration::from_secs(30);
const WORKER_RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Session {
    /// Logs the connection in as `who`. A login that depends on the ACL users stays unconfirmed
    /// until the node has rechecked its credentials (`proof`) after a read barrier.
    pub(crate) fn log_in(&mut self, who: AuthUser, proof: Credentials) {
        let since = self.server.env.clock.now();
        let is_final = match who {
            AuthUser::Stranger | AuthUser::Unlocked => true,
            AuthUser::Implied if self.server.password.is_none() => {
                self.server.confirmed_login.get().is_some_and(|at| since.since(at) < REUSE_TIME)
            }
            AuthUser::Implied | AuthUser::Known(_) => false,
        };
        let barrier = ReadBarrierState::Wanted;
        self.unconfirmed =
            (!is_final).then(|| Box::new(UnconfirmedLogin { proof, since, barrier }));
        self.speak_for(who);
    }

    /// Logs in as the caller of an HTTP request. The ACL users may have changed since that caller
    /// was authenticated.
    pub(crate) fn log_in_caller(&mut self, caller: Caller) {
        let users = self.server.users();
        let (who, proof) = match (caller.now(&users), caller) {
            (Ok((_, Some(now))), Caller::Known(_, proof)) => {
                (AuthUser::Known(Arc::clone(now)), proof)
            }
            (Ok(_), caller) => (caller.into(), Credentials::Nothing),
            (Err(_), _) => (AuthUser::Stranger, Credentials::Nothing),
        };
        self.log_in(who, proof);
        if let Some(login) = &mut self.unconfirmed {
            // An HTTP request's connection is short-lived, so start the read barrier that confirms
            // the login only if a command needs the confirmation.
            login.barrier = ReadBarrierState::Idle(None);
        }
    }

    /// Returns whether the connection can start over as a new one, instead of closing if its login
    /// proves wrong. That requires an unconfirmed login without credentials, and no state that
    /// depends on the login. The client may be about to send its password.
    pub(crate) fn can_repeat_login(&self) -> bool {
        self.unconfirmed.as_ref().is_some_and(|login| login.proof == Credentials::Nothing)
            && !self.profile.is_http.get()
            && !self.receives_pushes()
            && !self.node.is_waiting()
            && self.multi.is_none()
    }

    /// Returns whether `users` reject the credentials of an unconfirmed login. If so, records a
    /// failed login in the audit log.
    pub(crate) fn is_login_revoked(&self, users: &Users) -> bool {
        let Some(login) = &self.unconfirmed else { return false };
        let known = users.get(&self.access.name());
        let is_revoked = known.is_some_and(|known| !login.proof.holds_for(&known.user));
        if is_revoked {
            self.server
                .audit
                .note(Outcome::Failed, || Record::of_revoked_login().by(self.profile.actor()));
        }
        is_revoked
    }

    /// Checks whether a command may run before the login is confirmed. Returns `Pending` and blocks
    /// the connection if the command must wait, or an error if the read barrier has failed.
    pub(crate) fn await_confirmation(
        &mut self,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Poll<Result<(), Error>> {
        let waits = self.unconfirmed.is_some() && self.needs_cluster(spec, args);
        let Some(login) = self.unconfirmed.as_mut().filter(|_| waits) else {
            return Poll::Ready(Ok(()));
        };
        match &login.barrier {
            ReadBarrierState::Failed(error) => return Poll::Ready(Err(error.clone())),
            ReadBarrierState::Idle(_) => login.barrier = ReadBarrierState::Wanted,
            ReadBarrierState::Wanted | ReadBarrierState::Running(_) => {}
        }
        self.blocked = StallReason::Confirmation;
        Poll::Pending
    }

    fn needs_cluster(&self, spec: &'static Spec, args: Args<'_>) -> bool {
        let consistency = self.consistency.unwrap_or(self.server.consistency);
        let reads_alone = matches!(consistency, Consistency::Stale { .. });
        match spec.id {
            Id::Acl => is(args.at(1), "SETUSER") || is(args.at(1), "DELUSER"),
            // The implicit `default` user need not wait. That user can only lose its password by
            // getting stored ACL rules, and the cluster then rejects the commands that were
            // authorized without those rules.
            _ if self.access.is_implied() => false,
            Id::Config => config::sets_shared(args),
            Id::Cluster => self.asks_for_keys(args) && !reads_alone,
            Id::Watch => true,
            Id::Exec => self.multi.as_ref().is_some_and(|multi| {
                multi.has_writes() || !reads_alone || !self.watches.is_empty()
            }),
            _ => {
                let flags = spec.asked_for(args).flags;
                flags.has(Flags::WRITE) || (flags.has(Flags::READ) && !reads_alone)
            }
        }
    }

    /// Polls the read barrier that confirms the login. Returns true when the barrier has finished.
    pub(crate) fn poll_confirmation(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(login) = &mut self.unconfirmed else { return false };
        let now = self.server.env.clock.now();
        if let ReadBarrierState::Failed(_) = login.barrier {
            login.barrier = ReadBarrierState::Idle(Some(self.server.env.clock.sleep(RETRY_PAUSE)));
        }
        let is_due = match &mut login.barrier {
            ReadBarrierState::Wanted => true,
            ReadBarrierState::Idle(Some(pause)) => pause.as_mut().poll(cx).is_ready(),
            _ => false,
        };
        if is_due {
            login.barrier = ReadBarrierState::Running(self.server.api().catch_up());
        }
        let ReadBarrierState::Running(barrier) = &mut login.barrier else { return false };
        let Poll::Ready(result) = barrier.as_mut().poll(cx) else { return false };
        if matches!(result, Err(Error::NotApplied { .. }))
            && now.since(login.since) < WORKER_TIMEOUT
            && self.node.is_for_worker()
        {
            let pause = self.server.env.clock.sleep(WORKER_RETRY_PAUSE);
            let barrier = self.server.api().catch_up();
            login.barrier = ReadBarrierState::Running(Box::pin(async move {
                pause.await;
                barrier.await
            }));
            // Poll again immediately, because the new read barrier has not registered a waker yet.
            cx.waker().wake_by_ref();
            return false;
        }
        if matches!(self.blocked, StallReason::Confirmation) {
            self.blocked = StallReason::No;
        }
        match result {
            Err(error) => login.barrier = ReadBarrierState::Failed(error),
            // The login can't be confirmed yet, because connections learn of changed ACL users only
            // after the node has loaded its data.
            Ok(()) if self.server.is_loading() => {
                login.barrier = ReadBarrierState::Failed(Error::loading());
            }
            Ok(()) => {
                self.server.confirmed_login.update(|at| at.max(Some(login.since)));
                self.confirm_login();
            }
        }
        true
    }
}
