//! Computes the memory size of a reply, and limits the total size of a transaction's replies.

use quorate_api::Reply;
use quorate_api::encoded::EncodedList;
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::reply::ReplyCause;

/// Returns the heap memory that `reply` holds, excluding the size of the `Reply` itself.
pub fn bytes_of(reply: &Reply) -> usize {
    let of_one = |reply: &Reply| size_of::<Reply>() + bytes_of(reply);
    match reply {
        Reply::Bulk(bytes) => bytes.len(),
        Reply::Array(items) | Reply::Set(items) => items.iter().map(of_one).sum(),
        Reply::Map(pairs) => pairs.iter().map(|(key, value)| of_one(key) + of_one(value)).sum(),
        _ => EncodedList::of(reply).map_or(0, |list| list.elements.len()),
    }
}

/// Collects the replies of a transaction. Once they exceed what a client can receive, further
/// replies with data become errors. Otherwise many reads of one large key would fill the memory of
/// every replica, and do so again at each restart.
pub fn transaction_reply<E>(replies: impl Iterator<Item = Result<Reply, E>>) -> Result<Reply, E> {
    let mut kept_bytes = 0;
    let mut bounded = |reply: Reply| {
        let bytes = bytes_of(&reply);
        if bytes > 0 && kept_bytes > OUTPUT_BYTES_MAX {
            return ReplyCause::TransactionReplyTooLarge.reply();
        }
        kept_bytes += bytes;
        reply
    };
    replies.map(|reply| reply.map(&mut bounded)).collect::<Result<_, _>>().map(Reply::Array)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_transaction_replies_beyond_the_output_limit_are_replaced_by_errors() {
        let large = Reply::Bulk(vec![0; 1 << 20].into());
        let replies = std::iter::repeat_n(large, 1000).chain([Reply::Int(7)]);
        let reply = transaction_reply(replies.map(Ok::<_, ()>)).unwrap();
        assert!(bytes_of(&reply) < OUTPUT_BYTES_MAX + (2 << 20));
        let Reply::Array(all) = reply else { panic!("no list") };
        assert!(all[999].is_error() && all[1000] == Reply::Int(7));
    }
}
