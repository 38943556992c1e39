//! Reports a connection's requests to the observers of [traffic](quorate_api::traffic).

use quorate_api::traffic::{Observed, Origin};
use quorate_api::{Args, Call, Consistency, Spec, Transaction};

use super::Session;

impl Session {
    /// Reports a command that is about to be submitted.
    #[cold]
    pub(crate) fn tap_command(&self, spec: &'static Spec, args: Args<'_>) {
        let consistency = Consistency::Configured;
        let call = Call { spec, db: self.db, args, consistency, idempotency: None };
        self.with_origin(|origin| self.server.tap.report(Observed::Command(origin, call)));
    }

    /// Reports a transaction that is about to be submitted.
    #[cold]
    pub(crate) fn tap_transaction(&self, transaction: &Transaction) {
        let tap = &self.server.tap;
        self.with_origin(|origin| tap.report(Observed::Transaction(origin, transaction)));
    }

    fn with_origin(&self, report: impl FnOnce(Origin<'_>)) {
        report(Origin {
            id: self.profile.id,
            addr: &self.profile.addr,
            name: &self.profile.name.borrow(),
            user: &self.profile.user.borrow(),
            library: &self.profile.library.borrow(),
            is_pipelined: self.node.outstanding() > 0,
        });
    }
}
