//! Reports a connection's requests to the observers of [traffic](quorate_api::traffic).

use quorate_api::traffic::{BlockedGuard, ObservedAccess, Origin};
use quorate_api::{Args, Call, Consistency, OwnedCall, Spec, Transaction};

use super::Session;
use crate::blocked::StallReason;

/// A blocking command with several keys. A traffic observer (`quorate shard plan`) must see the
/// command even if the observer starts while the command is already blocked.
pub(crate) struct MultiKeyWait {
    /// The command, kept until it blocks and is registered for traffic observers. Registering is
    /// deferred because most commands on a busy queue never block.
    call: Option<OwnedCall>,
    guard: Option<BlockedGuard>,
}

impl MultiKeyWait {
    /// Copies a blocking command for traffic observers. Returns `None` for a command with only one
    /// key, because no shard split can make that command span shards.
    pub(crate) fn of(db: u8, spec: &'static Spec, args: Args<'_>) -> Option<Box<Self>> {
        spec.key_positions(args).nth(1)?;
        let consistency = Consistency::Configured;
        let call = OwnedCall { spec, db, args: args.into(), consistency, idempotency: None };
        Some(Box::new(Self { call: Some(call), guard: None }))
    }
}

impl Session {
    /// Reports a command that is about to be submitted to the traffic observers
    /// (`quorate shard plan`).
    #[cold]
    pub(crate) fn tap_command(&self, spec: &'static Spec, args: Args<'_>) {
        let consistency = Consistency::Configured;
        let call = Call { spec, db: self.db, args, consistency, idempotency: None };
        self.with_origin(|origin| self.server.tap.report(ObservedAccess::Command(origin, call)));
    }

    /// Reports a transaction that is about to be submitted to the traffic observers.
    #[cold]
    pub(crate) fn tap_transaction(&self, transaction: &Transaction) {
        let tap = &self.server.tap;
        self.with_origin(|origin| tap.report(ObservedAccess::Transaction(origin, transaction)));
    }

    /// Registers the connection's multi-key blocking command, if any, for traffic observers once
    /// that command has blocked.
    pub(crate) fn tap_blocked_command(&mut self) {
        let StallReason::Waiting { multi_key: Some(wait), .. } = &mut self.blocked else { return };
        let Some(call) = wait.call.take() else { return };
        let guard = self.with_origin(|origin| self.server.tap.remember_blocked(origin, call));
        if let StallReason::Waiting { multi_key: Some(wait), .. } = &mut self.blocked {
            wait.guard.replace(guard);
        }
    }

    fn with_origin<T>(&self, report: impl FnOnce(Origin<'_>) -> T) -> T {
        report(Origin {
            id: self.profile.id,
            addr: &self.profile.addr,
            name: &self.profile.name.read(),
            user: &self.profile.user.read(),
            library: &self.profile.library.read(),
            is_pipelined: self.node.outstanding() > 0,
        })
    }
}
