//! Routes the commands that name a search index, and merges their responses.
//!
//! Only the shards know where an index is. The router therefore asks all shards once, and then
//! [remembers](super::index_locations) the shard that has the index. `FT.DROPINDEX` always goes to
//! all shards, so that it also removes a second index of the same name.

use quorate_api::search::{no_such_index, unknown_index};
use quorate_api::{Answer, Call, Error, Reply};

use super::index_locations::{CONFIRMATION_INTERVAL, Certainty, IndexName, Location};
use super::part::Part;
use super::routes::Routes;
use super::submission::Kind;

/// The search for the shard that has the index of one command.
pub(super) struct IndexLookup {
    name: IndexName,
    /// False while the command has gone only to the remembered shard.
    asks_all_shards: bool,
    is_read: bool,
}

impl IndexLookup {
    /// Returns the lookup for `call`, and the parts with which the lookup begins.
    pub(super) fn begin(call: &Call<'_>, routes: &Routes) -> (Self, Vec<Part>) {
        let name = (call.db, call.args.at(1).to_vec());
        let mut locations = routes.node_wide.indexes.lock();
        let is_read = !call.spec.is_write();
        if !is_read {
            locations.forget(&name);
        }
        match locations.shard_for(&name, &routes.layout, routes.env.clock.now()) {
            Some(shard) => {
                let parts = vec![Part::for_shard(&routes.layout, shard)];
                (Self { name, asks_all_shards: false, is_read }, parts)
            }
            None => (
                Self { name, asks_all_shards: true, is_read },
                Part::for_all_shards(&routes.layout),
            ),
        }
    }

    /// Remembers the first shard that has the index while other shards have yet to respond. The
    /// client may give up before an unavailable shard fails, and its retry must not wait again.
    pub(super) fn note_early_owner(&self, parts: &[Part], routes: &Routes) {
        if !self.is_read || parts.iter().all(|part| part.answer().is_some()) {
            return;
        }
        let mut owners = parts.iter().filter(|part| part.answer().is_some_and(is_success));
        if let (Some(owner), None) = (owners.next(), owners.next()) {
            let location = location_of(owner, unconfirmed(routes));
            routes.node_wide.indexes.lock().remember(self.name.clone(), location);
        }
    }

    /// Replaces `parts` with held parts for all shards if the remembered shard has reported the
    /// index as missing. Returns whether the parts were replaced.
    pub(super) fn widen(&mut self, parts: &mut Vec<Part>, routes: &Routes) -> bool {
        if self.asks_all_shards || !parts.iter().all(|part| part.answer().is_some_and(is_missing)) {
            return false;
        }
        routes.node_wide.indexes.lock().forget(&self.name);
        self.asks_all_shards = true;
        *parts = Part::for_all_shards(&routes.layout);
        true
    }

    /// Records what the `answers` to `parts` reveal about the index's location, and returns the
    /// response for the client.
    pub(super) fn finish(
        self,
        kind: Kind,
        parts: &[Part],
        answers: Vec<Answer>,
        routes: &Routes,
    ) -> Answer {
        if !self.is_read {
            // An earlier search of the same pipeline may have stored the location again.
            routes.node_wide.indexes.lock().forget(&self.name);
        } else if self.asks_all_shards && kind == Kind::Read {
            self.record_location(parts, &answers, routes);
        }
        merge(kind, answers)
    }

    fn record_location(self, parts: &[Part], answers: &[Answer], routes: &Routes) {
        let mut locations = routes.node_wide.indexes.lock();
        let mut owners = parts.iter().zip(answers).filter(|(_, answer)| is_success(answer));
        let Some((owner, _)) = owners.next() else { return };
        if owners.next().is_some() {
            return locations.forget(&self.name);
        }
        let certainty = if answers.iter().all(|answer| is_success(answer) || is_missing(answer)) {
            Certainty::Confirmed
        } else {
            unconfirmed(routes)
        };
        locations.remember(self.name, location_of(owner, certainty));
    }
}

fn unconfirmed(routes: &Routes) -> Certainty {
    Certainty::Unconfirmed(routes.env.clock.now() + CONFIRMATION_INTERVAL)
}

fn location_of(owner: &Part, certainty: Certainty) -> Location {
    let scope = owner.scope().expect("a part for a whole shard has a scope");
    Location { shard: owner.shard, scope, certainty }
}

fn is_success(answer: &Answer) -> bool {
    answer.as_ref().is_ok_and(|reply| !reply.is_error())
}

fn is_missing(answer: &Answer) -> bool {
    let Ok(reply @ Reply::Error(_)) = answer else { return false };
    [unknown_index(), no_such_index()].contains(reply)
}

/// Returns the response of the shard that has the index, even if other shards have failed. The
/// index is reported as missing only if every shard says so.
fn merge(kind: Kind, answers: Vec<Answer>) -> Answer {
    if kind == Kind::Read && answers.iter().filter(|answer| is_success(answer)).count() > 1 {
        return Ok(Reply::err(
            "concurrent FT.CREATE commands have used this index name on several shards; drop the \
             index, and create each index with its own name",
        ));
    }
    let rank = |answer: &Answer| match answer {
        _ if is_success(answer) => 0,
        Err(Error::Unknown { .. }) => 1,
        Ok(_) if !is_missing(answer) => 2,
        Err(_) => 3,
        Ok(_) => 4,
    };
    answers.into_iter().min_by_key(rank).expect("a command has at least one part")
}

/// Merges the replies of `FT._LIST`. A name that two shards use appears twice, which
/// [`index_creation`](super::index_creation) relies on.
pub(super) fn union(replies: Vec<Reply>) -> Option<Reply> {
    let mut all = Vec::new();
    for reply in replies {
        let Reply::Set(mut names) = reply else { return None };
        all.append(&mut names);
    }
    Some(Reply::Set(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_shard_neither_hides_the_owner_nor_makes_the_index_seem_missing() {
        let failed = Err(Error::not_applied("no leader"));
        let found = Ok(Reply::Array(vec![Reply::Int(0)]));
        assert_eq!(merge(Kind::Read, vec![failed.clone(), found.clone()]), found);
        assert_eq!(merge(Kind::Read, vec![Ok(unknown_index()), failed.clone()]), failed);
        assert!(merge(Kind::Read, vec![found.clone(), found]).unwrap().is_error());
    }
}
