//! Executes SUBSCRIBE and UNSUBSCRIBE incrementally, a few hundred channels or patterns per poll of
//! the connection.
//!
//! A SUBSCRIBE succeeds for all of its arguments or for none. Its confirmations and all messages
//! are therefore held back until the last subscription is accepted.

use bytes::Bytes;
use quorate_api::{Answer, Args, OwnedArgs, Reply, Spec, Topic, TopicKind};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::session::{Session, TURN_COPIES_MAX};
use crate::subscriptions::put_confirmation;

/// The number of topics (channels or patterns) per step. A step takes about a millisecond.
const STEP_TOPICS: usize = 512;
/// A command with at most this many arguments runs even while the pub/sub service is busy.
const FEW_TOPICS: usize = 8;
/// Subscribing to or unsubscribing from one channel or pattern counts as this many message
/// deliveries against a connection's per-poll limit, `TURN_COPIES_MAX`.
const TOPIC_COPIES: usize = 8;

/// Whether the next step of a SUBSCRIBE or UNSUBSCRIBE adds its topics, removes them, or rolls them
/// back.
pub(crate) enum SubscriptionAction {
    Subscribe,
    Unsubscribe,
    /// A SUBSCRIBE has failed with this error, so the topics that it added are being removed.
    Undo(Answer),
}

/// The progress of a command that subscribes or unsubscribes.
pub(crate) struct SubscribeProgress {
    spec: &'static Spec,
    kind: TopicKind,
    args: OwnedArgs,
    direction: SubscriptionAction,
    /// The index of the argument that names the next topic.
    next: usize,
    /// The topics that this command has newly subscribed to, which a failure must remove.
    added: Vec<Topic>,
    /// The encoded confirmations, with one buffer per step.
    confirmations: Vec<Vec<u8>>,
    /// The version of the ACL users when the command's permissions were checked.
    users_version: u64,
}

impl SubscribeProgress {
    /// Returns the topic names for the next step, and advances past them.
    fn take_names(&mut self) -> impl Iterator<Item = &[u8]> {
        let args = self.args.as_args();
        let end = args.len().min(self.next + STEP_TOPICS);
        (std::mem::replace(&mut self.next, end)..end).map(move |at| args.at(at))
    }

    fn has_names_left(&self) -> bool {
        self.next < self.args.as_args().len()
    }
}

impl Session {
    /// Starts subscribing or unsubscribing. All earlier commands must already have their replies.
    pub(crate) fn begin_subscribing(
        &mut self,
        spec: &'static Spec,
        kind: TopicKind,
        args: Args<'_>,
        direction: SubscriptionAction,
    ) {
        self.step(Box::new(SubscribeProgress {
            spec,
            kind,
            args: args.into(),
            direction,
            next: 1,
            added: Vec::new(),
            confirmations: Vec::new(),
            users_version: self.server.users_version(),
        }));
    }

    /// Runs the next step of a large SUBSCRIBE or UNSUBSCRIBE. Returns false instead if this poll
    /// of the connection has used up its budget for pub/sub work.
    pub(crate) fn go_on_subscribing(&mut self) -> bool {
        if self.has_said_much() {
            return false;
        }
        if let StallReason::Subscribing(command) =
            std::mem::replace(&mut self.blocked, StallReason::No)
            && !self.ending
        {
            self.step(command);
        }
        true
    }

    fn step(&mut self, mut command: Box<SubscribeProgress>) {
        // Yield if all connections together have changed enough subscriptions to delay the event
        // loop.
        if self.server.channels().is_busy() {
            self.copies = TURN_COPIES_MAX;
            if !(2..=FEW_TOPICS).contains(&command.args.as_args().len()) {
                self.blocked = StallReason::Subscribing(command);
                return;
            }
        }
        let is_done = match command.direction {
            SubscriptionAction::Subscribe => {
                self.add_topics(&mut command).unwrap_or_else(|refusal| {
                    command.direction = SubscriptionAction::Undo(refusal);
                    self.undo_topics(&mut command)
                })
            }
            SubscriptionAction::Unsubscribe => self.remove_topics(&mut command),
            SubscriptionAction::Undo(_) => self.undo_topics(&mut command),
        };
        if !is_done {
            self.blocked = StallReason::Subscribing(command);
            return;
        }
        self.profile.subscriptions.set(self.subscriptions.counts());
        let of = CommandStatsIndex::command(command.spec);
        if let SubscriptionAction::Undo(refusal) = &command.direction {
            return self.answer_late(of, refusal);
        }
        self.meter.answered(of);
        // As in Redis, CLIENT REPLY does not suppress push messages such as confirmations.
        for bytes in &command.confirmations {
            self.replies.push_with(|out, _| out.extend_from_slice(bytes));
        }
        if command.confirmations.len() > 1 {
            self.server.free(command);
        }
    }

    /// Subscribes to the next batch of topics. Returns true after the last batch.
    fn add_topics(&mut self, command: &mut SubscribeProgress) -> Result<bool, Answer> {
        let (spec, kind) = (command.spec, command.kind);
        let topics = command.take_names().map(|name| Topic::named(kind, name));
        let topics = topics.collect::<Result<Vec<_>, _>>().map_err(|why| Ok(Reply::err(why)))?;
        self.subscriptions.subscribe(&*self.server.channels(), &topics).map_err(Err)?;
        let mut told = Vec::new();
        for topic in topics {
            let before = self.subscriptions.counts();
            told.push((Some(topic.name.clone()), self.subscriptions.add(topic.clone())));
            command.added.extend((self.subscriptions.counts() != before).then_some(topic));
        }
        self.confirm(command, &told);
        let (args, is_done) = (command.args.as_args(), !command.has_names_left());
        if is_done
            && command.users_version != self.server.users_version()
            && let Some(denied) = self.access.denial(spec, args)
        {
            self.note_denied(denied, spec, args);
            return Err(Ok(denied.reply(&self.access.name(), spec, args)));
        }
        Ok(is_done)
    }

    /// Unsubscribes from the next batch of topics, and returns true after the last batch. A command
    /// without arguments removes all subscriptions of its kind.
    fn remove_topics(&mut self, command: &mut SubscribeProgress) -> bool {
        let (kind, is_all) = (command.kind, command.args.as_args().len() == 1);
        let topic = |name: &[u8]| Topic { kind, name: Bytes::copy_from_slice(name) };
        let topics: Vec<_> = if is_all {
            self.subscriptions.of_kind(kind).take(STEP_TOPICS).cloned().collect()
        } else {
            command.take_names().map(topic).collect()
        };
        self.subscriptions.unsubscribe(&topics);
        let remove = |topic: &Topic| (Some(topic.name.clone()), self.subscriptions.remove(topic));
        let mut told: Vec<_> = topics.iter().map(remove).collect();
        if told.is_empty() {
            told.push((None, self.subscriptions.remove(&topic(b""))));
        }
        self.confirm(command, &told);
        if is_all {
            self.subscriptions.of_kind(kind).next().is_none()
        } else {
            !command.has_names_left()
        }
    }

    /// Removes a batch of the topics that a failed SUBSCRIBE added. Returns true after the last
    /// batch.
    fn undo_topics(&mut self, command: &mut SubscribeProgress) -> bool {
        let topics = command.added.split_off(command.added.len().saturating_sub(STEP_TOPICS));
        self.subscriptions.unsubscribe(&topics);
        for topic in &topics {
            self.subscriptions.remove(topic);
        }
        self.copies += topics.len() * TOPIC_COPIES;
        command.added.is_empty()
    }

    /// Buffers a confirmation for each topic name in `told`, with the resulting subscription count.
    fn confirm(&mut self, command: &mut SubscribeProgress, told: &[(Option<Bytes>, usize)]) {
        let (word, mut out) = (command.spec.name.to_ascii_lowercase(), Vec::new());
        for (name, count) in told {
            put_confirmation(&mut out, self.replies.protocol, &word, name.as_deref(), *count);
        }
        command.confirmations.push(out);
        self.copies += told.len() * TOPIC_COPIES;
    }
}
