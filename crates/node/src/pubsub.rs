//! Pub/sub between the clients of all members. Nothing of it is in the log: each message is one
//! frame to each other member, delivered at most once.

pub(crate) mod channels;
mod hub;
mod key_events;
mod losses;
mod mailbox;
#[cfg(test)]
mod tests;

use std::task::Context;

use bytes::Bytes;
use quorate_api::{Message, Topic};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader, put_varint};
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::{Frame, put_topic, read_topic};

use self::hub::News;
use crate::local::LocalNode;
use crate::membership::formats::MemberFormats;

pub(crate) use self::hub::Hub;

/// Members that support this cluster format understand pub/sub frames. The format in force does not
/// matter, because nothing is stored.
const KNOWN_FROM_FORMAT: u64 = 2;
/// A link with this many bytes queued takes no messages, because log entries need it too.
const QUEUED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Topics are sent in frames of about this size.
const NEWS_BYTES: usize = 256 * 1024;
/// Smaller payloads are copied on arrival. Otherwise they would keep the whole receive buffer in
/// memory.
const KEPT_WHOLE_BYTES_MIN: usize = 64 * 1024;

/// Topics with how many subscribers each has: `(topic | count)*`.
fn read_counts(counts: Bytes) -> Result<Vec<(Topic, usize)>, DecodeError> {
    let mut reader = Reader::new(counts);
    let mut all = Vec::new();
    while reader.left() > 0 {
        let topic = read_topic(&mut reader)?;
        all.push((topic, usize::try_from(reader.varint()?).unwrap_or(usize::MAX)));
    }
    Ok(all)
}

impl Hub {
    /// Sends `news` to `members` and to newcomers, which need not be members yet. `send` returns
    /// false if the link is full; then all topics are sent again later.
    fn tell(
        &self,
        news: &News,
        members: impl Iterator<Item = NodeId>,
        mut send: impl FnMut(NodeId, &Frame) -> bool,
    ) {
        let new = &news.newcomers;
        let known = members.filter(|node| !new.contains(node));
        let all = if new.is_empty() { Vec::new() } else { self.all() };
        let told = known.map(|node| (node, false, &news.changes));
        for (node, is_all, changes) in told.chain(new.iter().map(|node| (*node, true, &all))) {
            if !tell_of_topics(is_all, changes, |frame| send(node, frame)) {
                self.owe_news(node);
            }
        }
    }

    /// Hands a message of a client or a script of this node to all subscribers; returns how many
    /// there are.
    pub(crate) fn broadcast(
        &self,
        replica: &Replica,
        formats: &MemberFormats,
        message: Message,
    ) -> usize {
        self.spread(replica, formats, &message);
        self.publish(message)
    }

    /// Sends a message to the other members.
    fn spread(&self, replica: &Replica, formats: &MemberFormats, message: &Message) {
        let Some(peers) = &replica.peers else { return };
        let frame = Frame::Publish { message: message.clone() };
        for node in listening_members(replica, formats) {
            if peers.queued_bytes(node, LinkKind::Bulk) <= QUEUED_BYTES_MAX {
                // At most once: an unreachable member misses the message.
                replica.send_frame(node, LinkKind::Bulk, &frame);
            } else {
                self.lose(Some(node));
            }
        }
    }

    /// A member has published a message.
    pub(crate) fn published(&self, mut message: Message) {
        if message.payload.len() < KEPT_WHOLE_BYTES_MIN {
            message.payload = Bytes::copy_from_slice(&message.payload);
        }
        self.arrive(message);
    }

    /// At the end of a turn: delivers the messages of other members, and sends them changed
    /// subscriptions.
    pub(crate) fn tend_channels(
        &self,
        local: &LocalNode,
        replica: &Replica,
        formats: &MemberFormats,
        cx: &Context<'_>,
    ) {
        if self.hand_out() | self.remove_leaving() {
            local.env.tasks.wake_later(cx.waker());
        }
        let mut news = self.news(cx.waker());
        if news.changes.is_empty() && news.newcomers.is_empty() {
            return;
        }
        news.newcomers.retain(|node| hears_messages(formats, *node));
        self.tell(&news, listening_members(replica, formats), |node, frame| {
            // An unreachable member gets all topics when its link is back.
            replica.send_frame(node, LinkKind::Bulk, frame)
                || replica.peers.as_ref().is_none_or(|peers| !peers.is_up(node, LinkKind::Bulk))
        });
    }

    /// On each tick: repeats subscriptions that a member has missed, and logs dropped messages.
    pub(crate) fn tend_messages(&self, replica: &Replica) {
        let Some(peers) = &replica.peers else { return };
        self.repeat_news(|node| peers.queued_bytes(node, LinkKind::Bulk) <= QUEUED_BYTES_MAX);
        self.tell_of_losses(replica.now());
    }

    /// A member tells how many subscribers it has.
    pub(crate) fn subscriptions_told(&self, from: NodeId, is_first: bool, counts: Bytes) {
        match read_counts(counts) {
            Ok(changes) => self.hear(from, is_first, changes),
            Err(error) => tracing::warn!(from = from.0, %error, "malformed subscriptions"),
        }
    }
}

/// Sends topics in frames of limited size; false as soon as one is refused.
fn tell_of_topics(
    is_all: bool,
    changes: &[(Topic, usize)],
    mut send: impl FnMut(&Frame) -> bool,
) -> bool {
    let mut changes = changes.iter().peekable();
    let mut is_first = is_all;
    while changes.peek().is_some() || is_first {
        let mut counts = Vec::new();
        while counts.len() < NEWS_BYTES
            && let Some((topic, count)) = changes.next()
        {
            put_topic(&mut counts, topic);
            put_varint(&mut counts, *count as u64);
        }
        if !send(&Frame::Subscriptions { is_first, counts: counts.into() }) {
            return false;
        }
        is_first = false;
    }
    true
}

/// The other members that understand pub/sub frames.
fn listening_members(replica: &Replica, formats: &MemberFormats) -> impl Iterator<Item = NodeId> {
    let own = replica.node();
    let others = replica.members().iter().map(|(node, _)| node);
    others.filter(move |node| *node != own && hears_messages(formats, *node))
}

fn hears_messages(formats: &MemberFormats, node: NodeId) -> bool {
    let formats = formats.get(node);
    formats.is_some_and(|formats| formats.highest >= KNOWN_FROM_FORMAT)
}
