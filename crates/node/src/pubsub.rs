//! Pub/sub between the clients of all members. Nothing of it is in the log: each message is one
//! frame to each other member, delivered at most once.

pub(crate) mod channels;
mod delivery;
mod directory;
pub(crate) mod event_buffer;
mod hub;
mod key_events;
mod losses;
mod mailbox;
mod reports;
pub(crate) mod root_hub;
mod table;
#[cfg(test)]
mod tests;

use std::task::Context;

use bytes::Bytes;
use quorate_api::channels::Told;
use quorate_api::{Message, Topic};
use quorate_consensus::NodeId;
use quorate_consensus::codec::put_varint;
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::{Frame, put_topic};

use self::hub::News;
use self::losses::Losses;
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
        let known = members.filter(|node| !new.contains_key(node));
        // Newcomers that already have a part of the list also need the changes, which later parts
        // don't repeat. The others don't, because the first part replaces everything.
        let begun = new.iter().filter(|(_, (is_first, _))| !is_first).map(|(node, _)| *node);
        let changes = known.chain(begun).map(|node| (node, false, &news.changes));
        let lists = new.iter().map(|(node, (is_first, counts))| (*node, *is_first, counts));
        for (node, is_first, counts) in changes.chain(lists) {
            if !tell_of_topics(is_first, counts, |frame| send(node, frame)) {
                self.owe_news(node);
            }
        }
    }

    /// Hands a message of a script of this node to all subscribers.
    pub(crate) fn broadcast(&self, replica: &Replica, formats: &MemberFormats, message: Message) {
        if let Some(root) = &self.0.borrow().root {
            return root.pass_on(message);
        }
        let told = self.send(message, &spread(replica, formats));
        if matches!(told, Told::Now(Err(_))) {
            self.lose(None);
        }
    }

    /// A member has published a message.
    pub(crate) fn published(&self, mut message: Message) {
        if message.payload.len() < KEPT_WHOLE_BYTES_MIN {
            message.payload = Bytes::copy_from_slice(&message.payload);
        }
        self.arrive(message);
    }

    /// At the end of a turn: delivers waiting messages, and exchanges subscriptions with the other
    /// members.
    pub(crate) fn end_turn(
        &self,
        local: &LocalNode,
        replica: &Replica,
        formats: &MemberFormats,
        cx: &Context<'_>,
    ) {
        self.mute();
        // Take reports first, so that a member's subscription counts before its next message is
        // seen.
        let has_more = self.take_reports()
            | self.serve_shards(&spread(replica, formats), cx.waker())
            | self.hand_out(&spread(replica, formats), &mut Context::from_waker(cx.waker()))
            | self.remove_leaving();
        self.submit_jobs(&*local.env.tasks);
        let mut news = self.news(cx.waker());
        if has_more || self.has_newcomers() {
            local.env.tasks.wake_later(cx.waker());
        }
        if news.changes.is_empty() && news.newcomers.is_empty() {
            return;
        }
        news.newcomers.retain(|node, _| hears_messages(formats, *node));
        self.tell(&news, listening_members(replica, formats), |node, frame| {
            // An unreachable member gets all topics when its link is back.
            replica.send_frame(node, LinkKind::Bulk, frame) || !replica.has_bulk_link(node)
        });
    }

    /// On each tick: repeats subscriptions that a member has missed, and logs dropped messages.
    pub(crate) fn on_tick(&self, replica: &Replica) {
        self.repeat_news(|node| replica.queued_bytes(node) <= QUEUED_BYTES_MAX);
        self.tell_of_losses(replica.now());
    }
}

/// Returns a function that sends a message to the other members.
fn spread(replica: &Replica, formats: &MemberFormats) -> impl Fn(&Message, &mut Losses) {
    move |message, losses| {
        let frame = Frame::Publish { message: message.clone() };
        for node in listening_members(replica, formats) {
            if replica.queued_bytes(node) <= QUEUED_BYTES_MAX {
                // At most once: an unreachable member misses the message.
                replica.send_frame(node, LinkKind::Bulk, &frame);
            } else {
                losses.add(Some(node));
            }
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
