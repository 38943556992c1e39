//! Records failed logins and denied commands in ACL LOG and the audit log. Also writes an audit
//! record for a flush whose outcome is unknown.

use bytes::Bytes;
use quorate_api::acl::{AclDenial, MissingPermission};
use quorate_api::audit::{Actor, Category, Outcome, Record};
use quorate_api::reply::ReplyClass;
use quorate_api::{Args, CommandId, Error, ReplyError, Spec, command};

use super::Session;
use crate::calls::CommandStatsIndex;
use crate::denials::{Denial, DenialReason};

impl Session {
    /// Records that a client has sent wrong credentials for `user` with `command` (AUTH or HELLO).
    pub(crate) fn note_failed_login(&self, command: &[u8], user: &[u8]) {
        self.note_denial(DenialReason::Auth, self.context(), command, user);
        self.server.audit.note(Outcome::Failed, || {
            let actor =
                Actor { user: self.server.users().existing_name(user), ..self.profile.actor() };
            Record::new(Category::Login, "password").by(actor)
        });
    }

    /// Records a failed login if the client's certificate contains names, but authenticates no
    /// user.
    pub(crate) fn note_useless_certificate(&self) {
        let names = &self.certified_names;
        let Some(first) = names.first().filter(|_| !self.server.is_loading()) else { return };
        if let Err(why) = self.server.users().certified(names) {
            let object = format!("certificate: {why}");
            self.note_denial(
                DenialReason::Auth,
                self.context(),
                object.as_bytes(),
                first.as_bytes(),
            );
            let actor = Actor { user: None, ..self.profile.actor() };
            self.server
                .audit
                .note(Outcome::Failed, || Record::of_certificate(names, why).by(actor));
        }
    }

    /// Records a command that the user's permissions deny, in ACL LOG and the audit log.
    pub(crate) fn note_denied(&self, denied: AclDenial, spec: &Spec, args: Args<'_>) {
        let record = Record::of_denial(denied, spec, args);
        let row = match denied {
            AclDenial::Command => Some((DenialReason::Command, record.action.as_bytes())),
            AclDenial::Key(at) => Some((DenialReason::Key, args.at(at))),
            AclDenial::Channel(at) => Some((DenialReason::Channel, args.at(at))),
            AclDenial::AllData => Some((DenialReason::Key, &b"*"[..])),
            // Redis treats a denied SORT with BY or GET as a wrong option, and omits it from ACL
            // LOG.
            AclDenial::AllKeys(_) => None,
        };
        if let Some((reason, object)) = row {
            let denial = self.denial(reason, self.context(), object, &self.access.name());
            let is_versioned = spec.family == command::Family::Versioned;
            self.server.shared.denials.note(Denial { is_versioned, ..denial });
        }
        self.server.audit.note(Outcome::Failed, || record.by(self.profile.actor()));
    }

    /// Records a denial if `error` reports one. The replica checks the permissions for a script's
    /// calls and for a search index, so the client's node learns of such a denial only from the
    /// error.
    #[cold]
    pub(super) fn note_replica_denial(&self, error: &ReplyError) {
        if let Some(missing) = MissingPermission::in_script(error) {
            self.note_script_denial(missing);
        } else if ReplyClass::of(error) == Some(ReplyClass::IndexDenied) {
            self.note_index_denial();
        }
    }

    /// Records a search that was denied because the user may not access all keys of the index.
    fn note_index_denial(&self) {
        self.note_denial(DenialReason::Key, self.context(), b"search index", &self.access.name());
        self.server.audit.note(Outcome::Failed, || {
            Record::new(Category::Denial, "search")
                .with(DenialReason::Key.word())
                .by(self.profile.actor())
        });
    }

    fn note_script_denial(&self, missing: MissingPermission<'_>) {
        let (reason, name) = match missing {
            MissingPermission::Command(name) => (DenialReason::Command, Some(name)),
            MissingPermission::Channel => (DenialReason::Channel, None),
            MissingPermission::Key => (DenialReason::Key, None),
        };
        // A script can forge such an error, so only a name from the command table is logged.
        let spec = name.and_then(|name| command::lookup(name.as_bytes()));
        let name = spec.map(|spec| spec.name.to_ascii_lowercase());
        let object = name.as_deref().unwrap_or_default().as_bytes();
        self.note_denial(reason, "lua", object, &self.access.name());
        self.server.audit.note(Outcome::Failed, || {
            Record::new(Category::Denial, "script")
                .on(name)
                .with(reason.word())
                .by(self.profile.actor())
        });
    }

    /// Writes an audit record for a flush whose outcome is unknown. If the flush is applied later,
    /// the node no longer knows which client sent it.
    #[cold]
    pub(super) fn note_unknown_flush(&self, of: Option<CommandStatsIndex>, failure: &Error) {
        let flushes = [CommandId::Flushall, CommandId::Flushdb, CommandId::Swapdb];
        let id = flushes.into_iter().find(|id| of.is_some_and(|of| of.is(*id)));
        if let (Some(id), Error::Unknown { .. }) = (id, failure) {
            let action = command::spec(id).name.to_ascii_lowercase();
            let record = || Record::new(Category::Flush, action).by(self.profile.actor());
            self.server.audit.note(Outcome::Unknown, record);
        }
    }

    fn context(&self) -> &'static str {
        // While EXEC runs, `multi` is already `None`, so also check whether the command is EXEC.
        let is_exec = self.profile.command.get().is_some_and(|spec| spec.id == CommandId::Exec);
        if self.multi.is_some() || is_exec { "multi" } else { "toplevel" }
    }

    fn note_denial(&self, reason: DenialReason, context: &'static str, object: &[u8], user: &[u8]) {
        self.server.shared.denials.note(self.denial(reason, context, object, user));
    }

    fn denial(
        &self,
        reason: DenialReason,
        context: &'static str,
        object: &[u8],
        user: &[u8],
    ) -> Denial {
        let clock = &self.server.env.clock;
        let at = clock.now();
        Denial {
            reason,
            context,
            object: Bytes::copy_from_slice(object),
            is_versioned: false,
            user: Bytes::copy_from_slice(user),
            client: self.profile.line(at),
            at,
            wall_ms: clock.wall_ms(),
        }
    }
}
