//! Hides the names of the keys that a user may not read from listings and keyspace notifications.
//!
//! Names often contain secrets, such as session tokens. Commands whose reply would be misleading
//! after filtering, such as RANDOMKEY, are denied instead: see [`User::check`](super::User::check).

use std::sync::Arc;

use super::StoredUser;
use super::selector::Access;
use crate::{CommandId, Message, Reply, encoded, glob};

const KEYSPACE_CHANNELS: &[u8] = b"__keyspace@";
const KEYEVENT_CHANNELS: &[u8] = b"__keyevent@";

/// The keys that a user may read, for a user who may not read all keys.
#[derive(Clone, Debug)]
pub struct ReadableKeys(Arc<StoredUser>);

impl ReadableKeys {
    /// Returns the filter for the user `known`, or `None` if that user may read all keys.
    pub fn of(known: &Arc<StoredUser>) -> Option<Self> {
        (!known.user.reads_all_keys()).then(|| Self(Arc::clone(known)))
    }

    /// Returns true if the reply of the command can contain key names that the client has not sent.
    pub fn filters(id: CommandId) -> bool {
        matches!(id, CommandId::Keys | CommandId::Scan | CommandId::Pubsub)
    }

    /// Returns true if the user may read `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.user.may_know(key)
    }

    /// Returns true if one pattern grants all keys that begin with `prefix`.
    pub fn contains_all_under(&self, prefix: &[u8]) -> bool {
        let mut granted = self.0.user.selectors().flat_map(|it| it.prefixes(Access::READ));
        granted.any(|granted| prefix.starts_with(granted))
    }

    /// Returns sorted prefixes that do not overlap, and that begin with `prefix`. Every readable
    /// key under `prefix` begins with one of them.
    pub fn prefixes_under(&self, prefix: &[u8]) -> Vec<Vec<u8>> {
        let mut found = Vec::new();
        for pattern in self.0.user.selectors().flat_map(|it| it.patterns(Access::READ)) {
            let start = glob::covered_prefix(pattern);
            let start = start.as_deref().unwrap_or_else(|| glob::literal_prefix(pattern));
            if start.starts_with(prefix) {
                found.push(start.to_vec());
            } else if prefix.starts_with(start) {
                found.push(prefix.to_vec());
            }
        }
        found.sort_unstable();
        found.dedup_by(|later, earlier| later.starts_with(earlier));
        found
    }

    /// Removes the names of keys that the user may not read from the `reply` of the command `id`.
    pub fn filter(&self, id: CommandId, reply: Reply) -> Reply {
        let mut reply = encoded::expand(reply);
        let Reply::Array(items) = &mut reply else { return reply };
        if let (CommandId::Scan, [_, keys]) = (id, items.as_mut_slice()) {
            *keys = encoded::expand(std::mem::replace(keys, Reply::Nil));
        }
        let retain = |names: &mut Vec<Reply>, is_shown: &dyn Fn(&[u8]) -> bool| {
            names.retain(|name| matches!(name, Reply::Bulk(name) if is_shown(name)));
        };
        match (id, items.as_mut_slice()) {
            (CommandId::Keys, _) => retain(items, &|key| self.contains(key)),
            (CommandId::Scan, [_, Reply::Array(keys)]) => retain(keys, &|key| self.contains(key)),
            // NUMSUB only repeats the client's names, each followed by a count.
            (CommandId::Pubsub, [.., Reply::Bulk(_)]) => {
                retain(items, &|channel| self.shows_channel(channel));
            }
            _ => {}
        }
        reply
    }

    /// Returns false if `message` is a keyspace notification about a key that the user may not
    /// read.
    pub fn shows_message(&self, message: &Message) -> bool {
        let channel = &message.topic.name;
        if suffix_of(channel, KEYEVENT_CHANNELS).is_some() {
            return self.contains(&message.payload);
        }
        self.shows_channel(channel)
    }

    fn shows_channel(&self, channel: &[u8]) -> bool {
        suffix_of(channel, KEYSPACE_CHANNELS).is_none_or(|key| self.contains(key))
    }
}

/// Returns what follows `<family><db>__:` in the name of a notification's channel.
fn suffix_of<'a>(channel: &'a [u8], family: &[u8]) -> Option<&'a [u8]> {
    let rest = channel.strip_prefix(family)?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest.get(digits..)?.strip_prefix(b"__:")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{AclVersion, User};
    use crate::encoded::{ListEncoder, ReplyShape};

    #[test]
    fn unreadable_keys_are_filtered_from_encoded_keys_and_scan_replies() {
        let mut user = User::default();
        user.set(b"~own:*").unwrap();
        let (name, acl_version) = ("app".into(), AclVersion::TRUSTED);
        let known = Arc::new(StoredUser { name, user, born: 1, acl_version, changed: 1 });
        let keys = ReadableKeys::of(&known).unwrap();
        let mut encoder = ListEncoder::default();
        encoder.bulk(b"own:1");
        encoder.bulk(b"secret");
        let (all, own) =
            (encoder.finish(ReplyShape::Array), Reply::Array(vec![Reply::bulk(b"own:1")]));
        assert_eq!(keys.filter(CommandId::Keys, all.clone()), own);
        let page = |names| Reply::Array(vec![Reply::bulk(b"0"), names]);
        assert_eq!(keys.filter(CommandId::Scan, page(all)), page(own));
    }
}
