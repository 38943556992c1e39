//! Submits the search commands that need the front-end: those of restricted users, and FT.CREATE
//! on a sharded cluster.

use quorate_api::search::index_exists;
use quorate_api::{
    Answer, Args, Call, CommandId as Id, Consistency, OwnedArgs, Reply, Spec, command,
};

use crate::blocked::Blocked;
use crate::calls::Counted;
use crate::replies::{Awaited, Due};
use crate::session::Session;

impl Session {
    pub(crate) fn search(&mut self, spec: &'static Spec, of: Counted, args: Args<'_>) {
        if spec.id != Id::FtCreate || !self.has_shards() {
            return self.submit_restricted(spec, of, args);
        }
        // The index's shard cannot know whether another shard has an index of the same name.
        let spec = command::spec(Id::FtList);
        let list = OwnedArgs::new([spec.name]);
        let consistency = Consistency::Linearizable;
        let db = self.db;
        self.node.submit(Call { spec, db, args: list.as_args(), consistency, idempotency: None });
        self.replies.await_other(Awaited::IndexNames { of, args: args.into(), muted: self.muted });
        self.blocked = Blocked::Answers;
    }

    /// Continues FT.CREATE once the shards have listed the `names` of their indexes.
    pub(crate) fn create_index(&mut self, of: Counted, args: Args<'_>, names: Answer) {
        let answer = match names {
            Ok(Reply::Set(names)) if names.contains(&Reply::bulk(args.at(1))) => Ok(index_exists()),
            Ok(Reply::Set(_)) => {
                return self.submit_restricted(command::spec(Id::FtCreate), of, args);
            }
            failure => failure,
        };
        self.meter.answered(of);
        self.deliver(of, answer, Due::Write);
    }

    fn submit_restricted(&mut self, spec: &'static Spec, of: Counted, args: Args<'_>) {
        let restricted = self.access.restrict_search(spec, args);
        self.submit(spec, restricted.as_args());
        if self.muted {
            self.replies.await_other(Awaited::Dropped(of));
        } else {
            self.replies.await_answer(of, if spec.is_write() { Due::Write } else { Due::List });
        }
    }
}
