//! Implements the pub/sub commands.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_api::channels::{Channels, NoChannels, PubSubQuery, PubSubReply, ReplyFuture};
use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::{
    Answer, Args, CommandId as Id, ErrorCode, Message, Reply, ReplyError, Spec, Topic, TopicCounts,
    TopicKind,
};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::help;
use crate::encode::{self, Protocol};
use crate::error;
use crate::replies::CommandKind;
use crate::session::{DispatchResult, Session, TURN_COPIES_MAX};
use crate::subscribing::SubscriptionAction;
use crate::transaction::ExecReplyMerger;
use crate::translated::publishing_script;
use crate::words::{is, shown};

/// The pending replies to a transaction's pub/sub commands, with their positions in EXEC's reply.
pub(crate) type PendingPubSubReplies = Vec<(usize, ReplyFuture)>;

/// The estimated size of a subscription confirmation, excluding the channel name.
const CONFIRMATION_BYTES: usize = 64;
/// This many payload bytes count as one message delivery in a publisher's budget per poll, so that
/// the publisher yields after 64 KiB.
///
/// Otherwise a few publishers could fill a subscriber's queue before the subscriber is polled
/// again.
const BYTES_PER_COPY: usize = 64 * 1024 / TURN_COPIES_MAX;

/// The kind of topic that a command subscribes to or unsubscribes from.
fn kind(id: Id) -> TopicKind {
    match id {
        Id::Psubscribe | Id::Punsubscribe => TopicKind::Pattern,
        Id::Ssubscribe | Id::Sunsubscribe | Id::Spublish => TopicKind::ShardChannel,
        _ => TopicKind::Channel,
    }
}

/// Converts a failure into an error reply, which can be an element of EXEC's reply.
pub(super) fn within_transaction(answer: Answer) -> Reply {
    answer.unwrap_or_else(|failure| {
        let (word, text) = error::failure(&failure);
        Reply::Error(ReplyError::from_spelled(format!("{word} {text}")))
    })
}

/// Builds the message of a PUBLISH or SPUBLISH, and validates the channel name.
fn message(spec: &Spec, args: Args<'_>) -> Result<Message, Reply> {
    let topic = Topic::named(kind(spec.id), args.at(1)).map_err(Reply::err)?;
    topic.check_publishing().map_err(Reply::err)?;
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

    /// Executes SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
    pub(crate) fn subscribe(&mut self, spec: &'static Spec, args: Args<'_>) -> DispatchResult {
        // Order matters: earlier replies come first, then the confirmation, then messages.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        let bytes = args.payload_bytes() + args.len() * CONFIRMATION_BYTES;
        if let Err(error) = self.replies.check_memory(bytes) {
            self.answer(&Err(error));
            return DispatchResult::Done;
        }
        self.begin_subscribing(spec, kind(spec.id), args, SubscriptionAction::Subscribe);
        DispatchResult::Done
    }

    /// Executes UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE.
    pub(crate) fn unsubscribe(&mut self, spec: &'static Spec, args: Args<'_>) -> DispatchResult {
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        // Order matters: queued messages precede the confirmation, if the output buffer has space.
        self.move_messages();
        self.begin_subscribing(spec, kind(spec.id), args, SubscriptionAction::Unsubscribe);
        DispatchResult::Done
    }

    /// Ends all subscriptions without a confirmation.
    pub(crate) fn forget_subscriptions(&mut self) {
        self.subscriptions = crate::subscriptions::Subscriptions::default();
        self.profile.subscriptions.set(TopicCounts::default());
    }

    /// PUBLISH and SPUBLISH. The message is sent after the connection's earlier commands are
    /// answered.
    pub(crate) fn publish(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
    ) -> DispatchResult {
        match message(spec, args) {
            Err(reply) => self.reply(reply),
            // On a node whose messages would be lost, publish through the log, so that the command
            // waits for the cluster and fails like a write.
            Ok(_) if !self.server.channels().is_heard() => {
                if !self.replies.all_answered() {
                    return DispatchResult::Later;
                }
                self.submit_translation(spec, of, args, publishing_script(args));
            }
            Ok(message) if self.replies.all_answered() => {
                let told = self.say(message);
                self.tell(of, told);
            }
            Ok(message) => self.replies.hold_message(of, message, self.muted),
        }
        DispatchResult::Done
    }

    fn say(&mut self, message: Message) -> PubSubReply {
        if !self.access.may_reach(&message.topic.name) {
            let text = "No permissions to access a channel";
            return PubSubReply::Now(Ok(Reply::error(ErrorCode::NoPerm, text)));
        }
        let size_in_copies = message.payload.len() / BYTES_PER_COPY;
        let told = self.server.channels().send(message);
        let copies = match &told {
            PubSubReply::Now(Ok(Reply::Int(receivers))) => {
                usize::try_from(*receivers).unwrap_or_default()
            }
            PubSubReply::Now(_) => 0,
            PubSubReply::Later(_) => TURN_COPIES_MAX,
        };
        if copies > 0 {
            self.copies = self.copies.saturating_add(copies).saturating_add(size_in_copies);
        }
        told
    }

    /// Replies to the current command with the result of a pub/sub operation, which may be
    /// deferred.
    fn tell(&mut self, of: CommandStatsIndex, told: PubSubReply) {
        match told {
            PubSubReply::Now(Ok(reply)) => self.reply(reply),
            PubSubReply::Now(failure) => self.answer(&failure),
            PubSubReply::Later(telling) => self.replies.await_told((telling, of, self.muted)),
        }
    }

    /// Processes the pub/sub item at the head of the reply queue: either publishes a message that
    /// has waited for earlier commands, or polls the deferred reply of a pub/sub operation.
    pub(crate) fn poll_channels(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (answer, of, muted) = match self.replies.take_message() {
            Some((of, message, muted)) => match self.say(message) {
                PubSubReply::Now(answer) => (answer, of, muted),
                PubSubReply::Later(telling) => {
                    self.replies.await_told_first((telling, of, muted));
                    return Poll::Ready(());
                }
            },
            None => ready!(self.replies.poll_told(cx)),
        };
        self.muted = muted;
        if !of.is(Id::Exec) {
            self.meter.answered(of);
        }
        let has_effect = [Id::Exec, Id::Publish, Id::Spublish].into_iter().any(|id| of.is(id));
        self.deliver(of, answer, if has_effect { CommandKind::Write } else { CommandKind::List });
        Poll::Ready(())
    }

    /// Executes PUBSUB. The caller has validated the subcommand and the argument count.
    pub(crate) fn pubsub(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let told = self.inquire(args);
        if matches!(told, PubSubReply::Later(_)) {
            // Order matters: block later commands, because PUBSUB's reply must not include the
            // subscriptions that they create.
            self.blocked = StallReason::Answers;
        }
        self.tell(of, told);
    }

    fn inquire(&self, args: Args<'_>) -> PubSubReply {
        match PubSubQuery::of(args) {
            Some(pubsub_query) if self.counts_at_the_master() => NoChannels.inquire(pubsub_query),
            Some(pubsub_query) => self.hide_key_names(self.server.channels().inquire(pubsub_query)),
            None if is(args.at(1), "HELP") => PubSubReply::Now(Ok(help::help("PUBSUB"))),
            None => PubSubReply::Now(Ok(Reply::err(format!(
                "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                shown(args.at(1))
            )))),
        }
    }

    /// Removes the notification channels of unreadable keys from a reply of PUBSUB.
    fn hide_key_names(&self, told: PubSubReply) -> PubSubReply {
        let Some(keys) = self.access.readable_keys() else { return told };
        let filter = move |answer: Answer| answer.map(|reply| keys.filter(Id::Pubsub, reply));
        match told {
            PubSubReply::Now(answer) => PubSubReply::Now(filter(answer)),
            PubSubReply::Later(telling) => {
                PubSubReply::Later(Box::pin(async move { filter(telling.await) }))
            }
        }
    }

    /// Executes the commands of a transaction that the front-end handles itself, and merges their
    /// replies with the node's replies. `local` executes all such commands except pub/sub commands.
    pub(crate) fn splice(
        &mut self,
        splice: &ExecReplyMerger,
        answer: Answer,
        mut local: impl FnMut(&mut Self, &'static Spec, Args<'_>) -> Reply,
    ) -> (Answer, PendingPubSubReplies) {
        let mut missing = PendingPubSubReplies::new();
        let answer = splice.splice(answer, |at, spec, args| {
            let told = match spec.id {
                Id::Publish | Id::Spublish => match message(spec, args) {
                    Ok(message) => self.say(message),
                    Err(refusal) => return refusal,
                },
                Id::Pubsub => self.inquire(args),
                _ => return local(self, spec, args),
            };
            match told {
                PubSubReply::Now(answer) => within_transaction(answer),
                PubSubReply::Later(telling) => {
                    missing.push((at, telling));
                    Reply::Nil
                }
            }
        });
        (answer, missing)
    }

    /// Sends the reply to EXEC once the `missing` replies of its pub/sub commands are available.
    ///
    /// No later reply is queued, because a transaction with front-end commands blocks the
    /// connection until EXEC completes.
    pub(crate) fn await_transaction(
        &mut self,
        exec: CommandStatsIndex,
        answer: Answer,
        missing: PendingPubSubReplies,
    ) {
        let completed = async move {
            let Ok(Reply::Array(mut replies)) = answer else { return answer };
            let mut bytes = 0;
            for (at, telling) in missing {
                let mut reply = within_transaction(telling.await);
                bytes += encode::bytes(&reply);
                if bytes > OUTPUT_BYTES_MAX && matches!(reply, Reply::Array(_)) {
                    reply = Reply::err(
                        "the replies of the transaction are too large; request less data",
                    );
                }
                if let Some(place) = replies.get_mut(at) {
                    *place = reply;
                }
            }
            Ok(Reply::Array(replies))
        };
        self.replies.await_told((Box::pin(completed), exec, self.muted));
        if matches!(self.blocked, StallReason::No) {
            self.blocked = StallReason::Answers;
        }
    }
}
