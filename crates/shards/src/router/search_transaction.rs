//! Selects the reply to a read-only transaction that searches.
//!
//! Each shard that the router asks executes the whole transaction. The client receives the reply of
//! the shard that has all of the transaction's indexes and keys, so the reply shows one state.

use quorate_api::command::Routing;
use quorate_api::scope::search_in_several_shards;
use quorate_api::{Answer, Call, Reply, Transaction};

use super::part::{PartScope, RequestPart};
use super::search::{ambiguous_index, is_missing_index};

pub(super) struct SearchTransaction {
    transaction: Transaction,
    /// The positions of the commands that name an index. There is at least one.
    searches: Vec<usize>,
}

impl SearchTransaction {
    /// Locates the searches in `transaction`. Also returns the first command that names an index.
    pub(super) fn new(transaction: &Transaction) -> (Self, Call<'_>) {
        let calls = transaction.calls.iter().enumerate();
        let mut searches = calls.filter(|(_, call)| call.spec.routing == Routing::Index);
        let positions = searches.clone().map(|(position, _)| position).collect();
        let (_, first) = searches.next().expect("the transaction was routed by an index");
        (Self { transaction: transaction.clone(), searches: positions }, first.as_call())
    }

    /// Returns the reply to the first search, or else the error of the whole transaction.
    pub(super) fn first_search_in<'a>(&self, reply: &'a Reply) -> &'a Reply {
        self.searches.first().and_then(|position| element(reply, *position)).unwrap_or(reply)
    }

    /// Returns whether a shard has reported one of the indexes as missing.
    pub(super) fn lacks_index(&self, answer: &Answer) -> bool {
        self.searches.iter().any(|position| has_index(answer, *position) == Some(false))
    }

    /// Returns whether the shard of `part` owned the transaction's keys when it executed the part.
    fn owns_keys(&self, part: &RequestPart) -> bool {
        let PartScope::Shard(layout) = &part.target else { unreachable!("searches ask shards") };
        match layout.map.namespaces().scope_beside_searches(&self.transaction) {
            Ok(scope) => scope.is_none_or(|scope| layout.map.shard_of_scope(scope) == part.shard),
            Err(_) => false,
        }
    }

    /// Returns the response for the client. An index is reported as missing only if every shard
    /// says so, and a failed shard matters only if it could have an index or the keys.
    pub(super) fn merge(&self, parts: &[RequestPart], mut answers: Vec<Answer>) -> Answer {
        let has_replies = |answer: &Answer| matches!(answer, Ok(Reply::Array(_)));
        let failed = answers.iter().position(|answer| !has_replies(answer));
        let mut eligible = Vec::from_iter(0..answers.len());
        eligible.retain(|at| answers.get(*at).is_some_and(has_replies));
        eligible.retain(|at| parts.get(*at).is_some_and(|part| self.owns_keys(part)));
        for position in &self.searches {
            let has_it =
                |(_, answer): &(usize, &Answer)| has_index(answer, *position) == Some(true);
            let mut owners = answers.iter().enumerate().filter(has_it);
            match (owners.next(), owners.next(), failed) {
                (Some((owner, _)), None, _) => eligible.retain(|at| *at == owner),
                (Some(_), Some(_), _) if !is_error_everywhere(&answers, *position) => {
                    return Ok(ambiguous_index());
                }
                (None, _, Some(_)) => eligible.clear(),
                _ => {}
            }
        }
        match eligible.first().copied().or(failed) {
            Some(at) => answers.swap_remove(at),
            None => Ok(search_in_several_shards()),
        }
    }
}

/// Returns whether the command at `position` is malformed, so that no shard could execute it.
fn is_error_everywhere(answers: &[Answer], position: usize) -> bool {
    answers.iter().flatten().all(|reply| element(reply, position).is_none_or(Reply::is_error))
}

fn element(reply: &Reply, position: usize) -> Option<&Reply> {
    if let Reply::Array(replies) = reply { replies.get(position) } else { None }
}

/// Returns whether the shard that sent `answer` has the index that the command at `position` names,
/// or `None` if the shard has failed.
fn has_index(answer: &Answer, position: usize) -> Option<bool> {
    element(answer.as_ref().ok()?, position).map(|reply| !is_missing_index(reply))
}
