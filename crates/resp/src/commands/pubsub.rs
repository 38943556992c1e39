//! The commands of pub/sub.

use bytes::Bytes;
use quorate_api::{
    Args, CommandId as Id, ErrorCode, Message, Reply, Spec, Topic, TopicCounts, TopicKind,
};

use crate::calls::Counted;
use crate::commands::help;
use crate::encode::Protocol;
use crate::replies::Due;
use crate::session::{Flow, Session};
use crate::subscribing::Direction;
use crate::words::shown;

/// The size of a confirmation without the name.
const CONFIRMATION_BYTES: usize = 64;

/// The kind of topic that a command subscribes to or unsubscribes from.
fn kind(id: Id) -> TopicKind {
    match id {
        Id::Psubscribe | Id::Punsubscribe => TopicKind::Pattern,
        Id::Ssubscribe | Id::Sunsubscribe | Id::Spublish => TopicKind::ShardChannel,
        _ => TopicKind::Channel,
    }
}

fn topic(kind: TopicKind, name: &[u8]) -> Topic {
    Topic { kind, name: Bytes::copy_from_slice(name) }
}

/// The message of a PUBLISH or SPUBLISH.
fn message(spec: &Spec, args: Args<'_>) -> Result<Message, Reply> {
    let topic = Topic::named(kind(spec.id), args.at(1)).map_err(Reply::err)?;
    Ok(Message { topic, payload: Bytes::copy_from_slice(args.at(2)) })
}

/// True for a command that changes subscriptions.
pub(crate) fn subscribes(id: Id) -> bool {
    let ids = [
        Id::Subscribe,
        Id::Psubscribe,
        Id::Ssubscribe,
        Id::Unsubscribe,
        Id::Punsubscribe,
        Id::Sunsubscribe,
    ];
    ids.contains(&id)
}

impl Session {
    /// True in RESP2's subscriber mode, which allows few commands because replies and messages look
    /// alike.
    #[inline]
    pub(crate) fn only_listens(&self) -> bool {
        self.replies.protocol == Protocol::Resp2 && !self.subscriptions.counts().is_zero()
    }

    /// The error for a command that subscriber mode does not allow.
    pub(crate) fn while_listening(spec: &Spec, of: Option<String>) -> Option<Reply> {
        if subscribes(spec.id) || matches!(spec.id, Id::Ping | Id::Quit | Id::Reset) {
            return None;
        }
        let name = of.unwrap_or_else(|| spec.name.to_ascii_lowercase());
        Some(Reply::err(format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context"
        )))
    }

    /// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE.
    pub(crate) fn subscribe(&mut self, spec: &'static Spec, args: Args<'_>) -> Flow {
        // Order matters: earlier replies come first, then the confirmation, then messages.
        if !self.replies.all_answered() {
            return Flow::Later;
        }
        let bytes = args.payload_bytes() + args.len() * CONFIRMATION_BYTES;
        if !self.server.has_room_to_answer(bytes) {
            self.answer(&Err(crate::unread::overloaded()));
            return Flow::Done;
        }
        self.begin_subscribing(spec, kind(spec.id), args, Direction::Subscribe);
        Flow::Done
    }

    /// UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE.
    pub(crate) fn unsubscribe(&mut self, spec: &'static Spec, args: Args<'_>) -> Flow {
        if !self.replies.all_answered() {
            return Flow::Later;
        }
        // Order matters: waiting messages come before the confirmation, if the output has room.
        self.move_messages();
        self.begin_subscribing(spec, kind(spec.id), args, Direction::Unsubscribe);
        Flow::Done
    }

    /// Ends all subscriptions without a confirmation.
    pub(crate) fn forget_subscriptions(&mut self) {
        self.subscriptions = crate::subscriptions::Subscriptions::default();
        self.profile.subscriptions.set(TopicCounts::default());
    }

    /// PUBLISH and SPUBLISH. The message is sent after the connection's earlier commands are
    /// answered.
    pub(crate) fn publish(&mut self, spec: &'static Spec, of: Counted, args: Args<'_>) {
        let message = match message(spec, args) {
            Ok(message) => message,
            Err(reply) => return self.reply(reply),
        };
        if self.replies.all_answered() {
            let reply = self.say(message);
            return self.reply(reply);
        }
        self.replies.hold_message(of, message, self.muted);
    }

    /// Publishes at once, also within EXEC.
    pub(crate) fn publish_now(&mut self, spec: &Spec, args: Args<'_>) -> Reply {
        message(spec, args).map_or_else(|reply| reply, |message| self.say(message))
    }

    fn say(&mut self, message: Message) -> Reply {
        if !self.access.may_reach(&message.topic.name) {
            return Reply::error(ErrorCode::NoPerm, "No permissions to access a channel");
        }
        let receivers = self.server.channels().publish(message);
        self.copies = self.copies.saturating_add(receivers);
        Reply::Int(i64::try_from(receivers).unwrap_or(i64::MAX))
    }

    /// Publishes a message that has waited for earlier commands.
    pub(crate) fn say_held(&mut self) {
        let Some((of, message, muted)) = self.replies.take_message() else { return };
        let reply = self.say(message);
        self.muted = muted;
        self.meter.answered(of);
        self.deliver(of, Ok(reply), Due::Write);
    }

    /// PUBSUB; subcommand and number of arguments are already checked.
    pub(crate) fn pubsub(&self, args: Args<'_>) -> Reply {
        let channels = self.server.channels();
        let number = |count: usize| Reply::Int(i64::try_from(count).unwrap_or(i64::MAX));
        let list = |kind| {
            if args.len() > 3 {
                let name = shown(args.at(1));
                return Reply::err(format!(
                    "unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP."
                ));
            }
            let found = channels.topics(kind, args.get(2));
            Reply::Array(found.into_iter().map(Reply::Bulk).collect())
        };
        let count = |kind| {
            let row = |name| {
                let topic = topic(kind, name);
                let subscribers = channels.subscribers(&topic);
                [Reply::Bulk(topic.name), number(subscribers)]
            };
            Reply::Array(args.iter_from(2).flat_map(row).collect())
        };
        match args.at(1).to_ascii_uppercase().as_slice() {
            b"CHANNELS" => list(TopicKind::Channel),
            b"SHARDCHANNELS" => list(TopicKind::ShardChannel),
            b"NUMSUB" => count(TopicKind::Channel),
            b"SHARDNUMSUB" => count(TopicKind::ShardChannel),
            b"NUMPAT" => number(channels.topics(TopicKind::Pattern, None).len()),
            _ => help::help("PUBSUB"),
        }
    }
}
