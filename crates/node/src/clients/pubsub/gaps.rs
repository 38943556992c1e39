//! Disconnects the subscribers that may have missed a message. Applications resynchronize only
//! after a reconnect, so a gap on an open connection would go unnoticed.

use quorate_api::{Topic, TopicKind, glob};
use quorate_env::Mono;
use quorate_replica::Replica;

use super::hub::State;
use super::sources::Gap;

/// The prefix of the channels of keyspace notifications.
const KEY_EVENT_PREFIX: &[u8] = b"__key";

/// The kinds of messages, which take different paths and are therefore lost independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// Messages that clients or scripts publish.
    Published,
    /// Keyspace notifications.
    KeyEvents,
}

impl MessageKind {
    pub(super) const ALL: [Self; 2] = [Self::Published, Self::KeyEvents];

    /// Returns true if a subscription to `topic` expects messages of this kind.
    pub(super) fn reaches(self, topic: &Topic) -> bool {
        let name = &*topic.name;
        match (self, topic.kind) {
            (_, TopicKind::ShardChannel) => self == Self::Published,
            (Self::KeyEvents, TopicKind::Channel) => name.starts_with(KEY_EVENT_PREFIX),
            (Self::KeyEvents, TopicKind::Pattern) => {
                glob::literal_prefix(name).iter().zip(KEY_EVENT_PREFIX).all(|(a, b)| a == b)
            }
            // Exclude the channels whose messages each node generates itself, such as keyspace
            // notifications.
            (Self::Published, _) => {
                let prefixes: [&[u8]; 3] = [b"__keyspace@", b"__keyevent@", b"__redis__:"];
                topic.check_publishing().is_ok() && !prefixes.iter().any(|it| name.starts_with(it))
            }
        }
    }
}

impl State {
    /// Disconnects the subscribers that expect messages of the kind `traffic`. If `until` is given,
    /// subscribers that connected later are spared. `cause` says why messages are missing.
    pub(super) fn disconnect(&self, traffic: MessageKind, until: Option<Mono>, cause: &str) {
        let affected = self.mailboxes.values().filter(|mailbox| {
            mailbox.expects(traffic) && until.is_none_or(|until| mailbox.since <= until)
        });
        let subscribers = affected.map(|mailbox| mailbox.disconnect_at_gap()).count();
        if subscribers > 0 {
            tracing::warn!(subscribers, "disconnected subscribers that may miss messages: {cause}");
        }
    }

    /// Disconnects the subscribers that `gap` affects.
    pub(super) fn disconnect_at(&self, replica: &Replica, gap: Option<Gap>) {
        if let Some(Gap { member, until }) = gap {
            let name = replica.name_of(member);
            let cause = format!("{name} has crashed, was unreachable, or has published too fast");
            self.disconnect(MessageKind::Published, Some(until), &cause);
        }
    }

    /// Returns true if a subscriber expects published messages.
    pub(super) fn expects_published(&self) -> bool {
        self.mailboxes.values().any(|mailbox| mailbox.expects(MessageKind::Published))
    }
}
