//! Routes the commands that name a search index, and merges their responses.
//!
//! Only the shards know where an index is. The router therefore asks all shards once, and then
//! [remembers](super::index_locations) the shard that has the index. `FT.DROPINDEX` always goes to
//! all shards, so that it also removes a second index of the same name.
//!
//! A [read-only transaction](super::search_transaction) is routed like its first search.

use quorate_api::search::{no_such_index, unknown_index};
use quorate_api::{Answer, Error, Reply};

use super::index_locations::{CONFIRMATION_INTERVAL, IndexName, Location, Uniqueness};
use super::part::RequestPart;
use super::routes::Routes;
use super::saved_request::RequestBody;
use super::search_transaction::SearchTransaction;
use super::submission::RequestKind;

/// The state of one request's lookup of the shard that stores its search index.
pub(super) struct IndexLookup {
    name: IndexName,
    /// False while the command has gone only to the remembered shard.
    asks_all_shards: bool,
    is_read: bool,
    transaction: Option<SearchTransaction>,
}

impl IndexLookup {
    /// Returns the lookup for `work`, and the parts with which the lookup begins.
    pub(super) fn begin(work: &RequestBody, routes: &Routes) -> (Self, Vec<RequestPart>) {
        let (call, transaction) = match work {
            RequestBody::Command(command) => (command.as_call(), None),
            RequestBody::Transaction(transaction) => {
                let (searches, first) = SearchTransaction::new(transaction);
                (first, Some(searches))
            }
        };
        let name = (call.db, call.args.at(1).to_vec());
        let mut locations = routes.node_wide.indexes.lock();
        let is_read = !call.spec.is_write();
        if !is_read {
            locations.forget(&name);
        }
        let remembered = locations.shard_for(&name, &routes.layout, routes.env.clock.now());
        let parts = match remembered {
            Some(shard) => vec![RequestPart::for_shard(&routes.layout, shard)],
            None => RequestPart::for_all_shards(&routes.layout),
        };
        (Self { name, asks_all_shards: remembered.is_none(), is_read, transaction }, parts)
    }

    /// Returns the reply to the command that names the index, unless the shard has failed.
    fn reply_in<'a>(&self, answer: &'a Answer) -> Option<&'a Reply> {
        let reply = answer.as_ref().ok()?;
        Some(self.transaction.as_ref().map_or(reply, |it| it.first_search_in(reply)))
    }

    fn has_found(&self, answer: &Answer) -> bool {
        self.reply_in(answer).is_some_and(|reply| !reply.is_error())
    }

    fn has_missed(&self, answer: &Answer) -> bool {
        self.reply_in(answer).is_some_and(is_missing_index)
    }

    /// Remembers the first shard that has the index while other shards have yet to respond. The
    /// client may give up before an unavailable shard fails, and its retry must not wait again.
    pub(super) fn note_early_owner(&self, parts: &[RequestPart], routes: &Routes) {
        if !self.is_read || parts.iter().all(|part| part.answer().is_some()) {
            return;
        }
        let mut owners =
            parts.iter().filter(|part| part.answer().is_some_and(|it| self.has_found(it)));
        if let (Some(owner), None) = (owners.next(), owners.next()) {
            let location = location_of(owner, unconfirmed(routes));
            routes.node_wide.indexes.lock().remember(self.name.clone(), location);
        }
    }

    /// Replaces `parts` with held parts for all shards if the remembered shard has reported an
    /// index as missing. Returns whether the parts were replaced.
    pub(super) fn widen(&mut self, parts: &mut Vec<RequestPart>, routes: &Routes) -> bool {
        let lacks_index = |answer: &Answer| match &self.transaction {
            Some(transaction) => transaction.lacks_index(answer),
            None => is_missing(answer),
        };
        if self.asks_all_shards || !parts.iter().all(|it| it.answer().is_some_and(lacks_index)) {
            return false;
        }
        routes.node_wide.indexes.lock().forget(&self.name);
        self.asks_all_shards = true;
        *parts = RequestPart::for_all_shards(&routes.layout);
        true
    }

    /// Records what the `answers` to `parts` reveal about the index's location, and returns the
    /// response for the client.
    pub(super) fn finish(
        self,
        kind: RequestKind,
        parts: &[RequestPart],
        answers: Vec<Answer>,
        routes: &Routes,
    ) -> Answer {
        if !self.is_read {
            // The command drops the index, so forget its location, which an earlier search of the
            // same pipeline may have stored again.
            routes.node_wide.indexes.lock().forget(&self.name);
        } else if self.asks_all_shards && kind == RequestKind::Read {
            self.record_location(parts, &answers, routes);
        }
        match &self.transaction {
            Some(transaction) => transaction.merge(parts, answers),
            None => merge(kind, answers),
        }
    }

    fn record_location(&self, parts: &[RequestPart], answers: &[Answer], routes: &Routes) {
        let mut locations = routes.node_wide.indexes.lock();
        let mut owners = parts.iter().zip(answers).filter(|(_, answer)| self.has_found(answer));
        let Some((owner, _)) = owners.next() else { return };
        if owners.next().is_some() {
            return locations.forget(&self.name);
        }
        let certainty = if answers.iter().all(|it| self.has_found(it) || self.has_missed(it)) {
            Uniqueness::Confirmed
        } else {
            unconfirmed(routes)
        };
        locations.remember(self.name.clone(), location_of(owner, certainty));
    }
}

fn unconfirmed(routes: &Routes) -> Uniqueness {
    Uniqueness::Unconfirmed(routes.env.clock.now() + CONFIRMATION_INTERVAL)
}

fn location_of(owner: &RequestPart, certainty: Uniqueness) -> Location {
    let scope = owner.scope().expect("a part for a whole shard has a scope");
    Location { shard: owner.shard, scope, certainty }
}

fn is_success(answer: &Answer) -> bool {
    answer.as_ref().is_ok_and(|reply| !reply.is_error())
}

fn is_missing(answer: &Answer) -> bool {
    answer.as_ref().is_ok_and(is_missing_index)
}

pub(super) fn is_missing_index(reply: &Reply) -> bool {
    reply.is_error() && [unknown_index(), no_such_index()].contains(reply)
}

/// Returns the error for an index name that several shards use.
pub(super) fn ambiguous_index() -> Reply {
    Reply::err(
        "concurrent FT.CREATE commands have used this index name on several shards; drop the \
         index, and create each index with its own name",
    )
}

/// Returns the response of the shard that has the index, even if other shards have failed. The
/// index is reported as missing only if every shard says so.
fn merge(kind: RequestKind, answers: Vec<Answer>) -> Answer {
    if kind == RequestKind::Read && answers.iter().filter(|answer| is_success(answer)).count() > 1 {
        return Ok(ambiguous_index());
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
    fn a_failed_shard_fails_a_search_only_if_no_other_shard_has_the_index() {
        let failed = Err(Error::not_applied("no leader"));
        let found = Ok(Reply::Array(vec![Reply::Int(0)]));
        assert_eq!(merge(RequestKind::Read, vec![failed.clone(), found.clone()]), found);
        assert_eq!(merge(RequestKind::Read, vec![Ok(unknown_index()), failed.clone()]), failed);
        assert!(merge(RequestKind::Read, vec![found.clone(), found]).unwrap().is_error());
    }
}
