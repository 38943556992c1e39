//! Tracks the user that a connection is authenticated as, and checks that user's permissions.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_api::acl::{
    AclDenial, AclVersion, Caller, Credentials, DEFAULT_USER, ReadableKeys, StoredUser,
};
use quorate_api::{Args, CommandId, OwnedArgs, Spec, TopicKind, search};
use quorate_env::clock::Sleep;

use crate::session::Session;
use crate::strangers::STRANGER_TIME;
use crate::translated::ReplyConversion;

/// The user as which a client has logged in.
#[derive(Clone, Debug, Default)]
pub(crate) enum AuthUser {
    /// The client has not logged in.
    #[default]
    Stranger,
    /// The implicit `default` user, for which no ACL rules are stored.
    Implied,
    /// The `default` user on a node started with `--unlock`, which ignores that user's ACL rules.
    Unlocked,
    Known(Arc<StoredUser>),
}

impl From<Caller> for AuthUser {
    fn from(caller: Caller) -> Self {
        match caller {
            Caller::Free(AclVersion::TRUSTED) => Self::Unlocked,
            Caller::Free(_) => Self::Implied,
            Caller::Known(known, _) => Self::Known(known),
        }
    }
}

/// The login of a connection, and whether its commands must be checked.
#[derive(Default)]
pub(crate) struct AuthState {
    who: AuthUser,
    /// The value of `PerThreadServer::users_version` when the login was last checked.
    seen: u64,
    /// Equals `seen` (the version of the ACL users) if the user is unrestricted, so that commands
    /// skip the ACL check at that version. 0 if every command needs the check.
    free_at: u64,
    /// The login timeout. When it fires, the connection of a client that has not logged in closes.
    alarm: Option<Sleep>,
    /// The next command has already waited for the node to catch up with the leader and learn the
    /// client's credentials, so that command must not wait again.
    pub(crate) has_waited: bool,
}

/// Restores the login of a connection that has moved to another thread. [`Session::renew_access`]
/// then checks the login as if the ACL users had changed.
impl From<AuthUser> for AuthState {
    fn from(who: AuthUser) -> Self {
        Self { who, ..Self::default() }
    }
}

impl AuthState {
    pub(crate) fn into_user(self) -> AuthUser {
        self.who
    }

    /// Returns whether the client is authenticated.
    pub(crate) fn is_known(&self) -> bool {
        !matches!(self.who, AuthUser::Stranger)
    }

    /// Returns whether the user is `default` and has no stored ACL rules.
    pub(crate) fn is_implied(&self) -> bool {
        matches!(self.who, AuthUser::Implied)
    }

    /// Returns whether commands can skip the ACL check while the ACL users are at `version`.
    #[inline]
    pub(crate) fn is_free(&self, version: u64) -> bool {
        self.free_at == version
    }

    /// The user's name. Before a login it is `default`, as in Redis.
    pub(crate) fn name(&self) -> Bytes {
        match &self.who {
            AuthUser::Known(known) => known.name.clone(),
            AuthUser::Stranger | AuthUser::Implied | AuthUser::Unlocked => {
                Bytes::from_static(DEFAULT_USER)
            }
        }
    }

    /// Returns whether the user may publish on `channel`. Callers check this just before
    /// publishing, because the message may have waited for earlier commands.
    pub(crate) fn may_reach(&self, channel: &[u8]) -> bool {
        match &self.who {
            AuthUser::Stranger => false,
            AuthUser::Known(known) => known.user.may_hear(channel, false),
            AuthUser::Implied | AuthUser::Unlocked => true,
        }
    }

    /// True when the user may learn that `key` has changed.
    pub(crate) fn may_know(&self, key: &[u8]) -> bool {
        match &self.who {
            AuthUser::Stranger => false,
            AuthUser::Known(known) => known.user.may_know(key),
            AuthUser::Implied | AuthUser::Unlocked => true,
        }
    }

    /// Returns the filter for key names, unless the user may read every key.
    pub(crate) fn readable_keys(&self) -> Option<ReadableKeys> {
        match &self.who {
            AuthUser::Known(known) => ReadableKeys::of(known),
            AuthUser::Stranger | AuthUser::Implied | AuthUser::Unlocked => None,
        }
    }

    /// Returns the conversion that hides other users' key names in the reply of this command.
    pub(crate) fn key_filter(&self, spec: &Spec) -> Option<ReplyConversion> {
        if !ReadableKeys::filters(spec.id) {
            return None;
        }
        Some(ReplyConversion::KeyNames(spec.id, self.readable_keys()?))
    }

    /// Returns whether the user may read every key.
    pub(crate) fn reads_all_keys(&self) -> bool {
        match &self.who {
            AuthUser::Stranger => false,
            AuthUser::Known(known) => known.user.reads_all_keys(),
            AuthUser::Implied | AuthUser::Unlocked => true,
        }
    }

    /// Returns whether the user may subscribe to every channel.
    pub(crate) fn hears_all_channels(&self) -> bool {
        match &self.who {
            AuthUser::Stranger => false,
            AuthUser::Known(known) => known.user.may_hear(b"*", true),
            AuthUser::Implied | AuthUser::Unlocked => true,
        }
    }

    fn acl_version(&self) -> AclVersion {
        match &self.who {
            AuthUser::Known(known) => known.acl_version,
            AuthUser::Unlocked => AclVersion::TRUSTED,
            AuthUser::Stranger | AuthUser::Implied => AclVersion::IMPLIED,
        }
    }

    /// Returns the arguments of a search command, restricted to the keys that the user may access.
    pub(crate) fn restrict_search(&self, spec: &'static Spec, args: Args<'_>) -> OwnedArgs {
        match &self.who {
            AuthUser::Stranger => search::restrict(args, &[]),
            AuthUser::Known(known) if !known.user.is_unrestricted() => {
                search::restrict(args, &known.user.searchable_prefixes(spec, args))
            }
            AuthUser::Known(_) | AuthUser::Implied | AuthUser::Unlocked => args.into(),
        }
    }

    /// Returns the permission that the user is missing for this command, if any.
    pub(crate) fn denial(&self, spec: &'static Spec, args: Args<'_>) -> Option<AclDenial> {
        match &self.who {
            // SAVE, BGSAVE and the related commands share the ID of SYNC, and have no permission
            // bit of their own, so check them by name.
            AuthUser::Known(known) if spec.id == CommandId::Sync && spec.name != "SYNC" => {
                (!known.user.may_administer_with(spec.name)).then_some(AclDenial::Command)
            }
            AuthUser::Known(known) if self.free_at == 0 => known.user.check(spec, args).err(),
            AuthUser::Stranger | AuthUser::Implied | AuthUser::Unlocked | AuthUser::Known(_) => {
                None
            }
        }
    }
}

impl Session {
    /// Makes `who` the connection's user.
    pub(crate) fn speak_for(&mut self, who: AuthUser) {
        let version = self.server.users_version();
        let is_free = match &who {
            AuthUser::Stranger => false,
            AuthUser::Implied | AuthUser::Unlocked => true,
            AuthUser::Known(known) => known.user.is_unrestricted(),
        };
        let free_at = if is_free && self.unconfirmed.is_none() { version } else { 0 };
        let (server, id) = (&self.server, self.profile.id);
        let alarm = match &who {
            AuthUser::Stranger => {
                let connections = server.shared.registry.len();
                server.unauthenticated.enter(
                    &self.profile,
                    connections,
                    server.connections_max.get(),
                );
                let alarm = self.access.alarm.take();
                Some(alarm.unwrap_or_else(|| server.env.clock.sleep(STRANGER_TIME)))
            }
            AuthUser::Implied | AuthUser::Unlocked | AuthUser::Known(_) => {
                server.unauthenticated.leave(id);
                None
            }
        };
        let has_waited = self.access.has_waited;
        self.access = AuthState { who, seen: version, free_at, alarm, has_waited };
        self.node.act_under(self.access.acl_version());
        *self.profile.user.write() = self.access.name();
        self.replies.buffers.account().set_user(&self.access.name());
        let (actor, audit) = (self.profile.actor(), self.server.audit.clone());
        self.node.act_as(quorate_api::audit::Sender { actor, audit });
    }

    /// Logs a new connection in: as the user of its certificate, or as `default` if that needs no
    /// password.
    pub(crate) fn log_in_unasked(&mut self) {
        let caller = self.server.logins.unasked(&self.server.users(), &self.certified_names);
        let proof = match &caller {
            Some(Caller::Known(_, proof)) => proof.clone(),
            Some(Caller::Free(_)) | None => Credentials::Nothing,
        };
        self.log_in(caller.map_or(AuthUser::Stranger, AuthUser::from), proof);
    }

    /// Updates the connection's permissions if the ACL users have changed. Returns false if the
    /// connection must close, for example because its user was deleted, its login was invalid, or
    /// one of its subscriptions is now forbidden.
    pub(crate) fn renew_access(&mut self) -> bool {
        if self.access.seen == self.server.users_version() {
            return true;
        }
        let users = self.server.users();
        let default = users.get(DEFAULT_USER);
        let is_certified = users.certified(&self.certified_names).is_ok();
        let is_default_closed = default.is_some_and(|known| known.user.is_guest());
        match &self.access.who {
            // The node did not know the certificate's user when the client connected.
            AuthUser::Stranger if is_certified && !self.ending => self.log_in_unasked(),
            _ if self.can_repeat_login() => self.log_in_unasked(),
            // The client used the configured password, which `--unlock` keeps valid even though
            // `default` now has ACL rules.
            AuthUser::Implied if default.is_some() && self.server.logins.is_unlocked() => {
                self.log_in(AuthUser::Unlocked, Credentials::Nothing);
            }
            _ if self.is_login_revoked(&users) => return false,
            // etcd's `auth enable` also ends the connections that needed no login.
            AuthUser::Implied | AuthUser::Known(_)
                if is_default_closed && self.access.name() == DEFAULT_USER =>
            {
                return false;
            }
            AuthUser::Implied => {
                self.speak_for(
                    default.map_or(AuthUser::Implied, |known| AuthUser::Known(Arc::clone(known))),
                );
            }
            who @ (AuthUser::Stranger | AuthUser::Unlocked) => self.speak_for(who.clone()),
            AuthUser::Known(before) => match users.get(&before.name) {
                // Close the connection, because its blocked command was authorized with the user's
                // old permissions.
                Some(known)
                    if known.acl_version != before.acl_version && self.node.is_waiting() =>
                {
                    return false;
                }
                // Storing the first ACL rules for `default` does not make it a different user.
                Some(known) if known.born == before.born || before.born == 0 => {
                    self.speak_for(AuthUser::Known(Arc::clone(known)));
                }
                // The stored ACL rules of `default` are gone, which happens when etcd
                // authentication is disabled. The connection continues as the implicit user.
                None if before.name == DEFAULT_USER => self.speak_for(AuthUser::Implied),
                _ => return false,
            },
        }
        let AuthUser::Known(known) = &self.access.who else { return true };
        self.subscriptions
            .topics()
            .all(|topic| known.user.may_hear(&topic.name, topic.kind == TopicKind::Pattern))
    }

    /// Confirms the login once the node has caught up with the leader. As in Redis, a confirmed
    /// login stays valid even if its password is removed later.
    pub(crate) fn confirm_login(&mut self) {
        if !self.renew_access() {
            return self.end_access();
        }
        self.unconfirmed = None;
        self.speak_for(self.access.who.clone());
    }

    /// Returns `Ready` when an unauthenticated client has exceeded the login timeout.
    pub(crate) fn poll_stranger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(alarm) = &mut self.access.alarm else { return Poll::Pending };
        ready!(alarm.as_mut().poll(cx));
        tracing::debug!(addr = %self.profile.addr, "closed: the client has not logged in");
        Poll::Ready(())
    }

    /// Closes a connection that has lost its permissions. Replies to earlier commands are still
    /// sent.
    pub(crate) fn end_access(&mut self) {
        tracing::debug!(addr = %self.profile.addr, "closed: its user's rights have changed");
        self.end_transaction();
        self.forget_subscriptions();
        self.log_in(AuthUser::Stranger, Credentials::Nothing);
        self.ending = true;
        if self.node.is_waiting() {
            self.profile.kill();
        }
    }
}
