//! Merges the responses to search commands. A router does not know which shard has an index, so
//! the router sends those commands to all shards.

use quorate_api::search::{no_such_index, unknown_index};
use quorate_api::{Answer, Error, Reply};

use super::submission::Kind;

/// Returns the response of the shard that has the index, even if other shards have failed. The
/// index is reported as missing only if every shard says so.
pub(super) fn merge(kind: Kind, answers: Vec<Answer>) -> Answer {
    let is_success = |answer: &Answer| answer.as_ref().is_ok_and(|reply| !reply.is_error());
    if kind == Kind::Read && answers.iter().filter(|answer| is_success(answer)).count() > 1 {
        return Ok(Reply::err(
            "concurrent FT.CREATE commands have used this index name on several shards; drop the \
             index, and create each index with its own name",
        ));
    }
    let rank = |answer: &Answer| match answer {
        _ if is_success(answer) => 0,
        Err(Error::Unknown { .. }) => 1,
        Ok(reply) if ![unknown_index(), no_such_index()].contains(reply) => 2,
        Err(_) => 3,
        Ok(_) => 4,
    };
    answers.into_iter().min_by_key(rank).expect("a command has at least one part")
}

/// Merges the replies of `FT._LIST`.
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
