//! Implements the connection's side of MULTI/EXEC. It queues commands, submits the node's commands
//! as one transaction, and merges the replies of local commands into the node's response.

use quorate_api::limits::{
    CHANNEL_BYTES_MAX, COMMAND_BYTES_MAX, TRANSACTION_ARGS_MAX, TRANSACTION_COMMANDS_MAX,
};
use quorate_api::scope::is_cross_slot;
use quorate_api::{Answer, Args, CommandId, Consistency, Error, OwnedArgs, OwnedCall, Reply, Spec};
use quorate_api::{Transaction, Watch, command::Flags};

use crate::calls::CommandStatsIndex;
use crate::error;
use crate::translated::{self, LcsBudget, ReplyConversion, RewrittenCommand};
use crate::words::{database, is_about_node};

/// A command queued by MULTI.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub(crate) spec: &'static Spec,
    pub(crate) of: CommandStatsIndex,
    pub(crate) args: OwnedArgs,
    /// The node command into which [`QueuedTransaction::translate`] has rewritten this command, or
    /// the error reply. `None` if the command needs no rewriting, or was not rewritten yet.
    translation: Option<Box<Result<RewrittenCommand, Reply>>>,
}

/// The transaction between MULTI and EXEC.
#[derive(Debug, Default)]
pub(crate) struct QueuedTransaction {
    queued: Vec<QueuedCommand>,
    bytes: usize,
    args: usize,
    untranslated_bytes: usize,
    /// After rewriting into node commands (which decompresses RESTORE payloads), the queued
    /// commands exceed the size limit of a transaction.
    is_too_large: bool,
    /// PUBLISH and SPUBLISH are submitted as scripts.
    logs_messages: bool,
    /// A command could not be queued, so EXEC will fail with EXECABORT.
    pub(crate) aborted: bool,
}

impl QueuedTransaction {
    /// Returns the number of queued commands.
    pub(crate) fn len(&self) -> usize {
        self.queued.len()
    }

    /// Returns whether any queued command is a write.
    pub(crate) fn has_writes(&self) -> bool {
        self.queued.iter().any(|queued| queued.spec.flags.has(Flags::WRITE))
    }

    /// Returns whether any queued command satisfies `is_meant`.
    pub(crate) fn has(&self, is_meant: impl Fn(&Spec, Args<'_>) -> bool) -> bool {
        self.queued.iter().any(|queued| is_meant(queued.spec, queued.args.as_args()))
    }

    /// Returns the queued commands.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static Spec, Args<'_>)> {
        self.queued.iter().map(|queued| (queued.spec, queued.args.as_args()))
    }

    /// Returns whether a queued command could overtake the connection's earlier commands: PUBLISH,
    /// SPUBLISH, or FUNCTION, which does not wait for commands that a shard is still executing.
    pub(crate) fn could_overtake(&self) -> bool {
        let could =
            |id| matches!(id, CommandId::Publish | CommandId::Spublish | CommandId::Function);
        self.queued.iter().any(|queued| could(queued.spec.id))
    }

    /// Decides whether the transaction's messages go through the log. They do if the transaction
    /// contains scripts, so that all its messages stay in order. They also do if
    /// [`is_heard`](quorate_api::Channels::is_heard) returns false.
    pub(crate) fn choose_message_path(&mut self, is_heard: impl FnOnce() -> bool) {
        let is_script = |id| matches!(id, CommandId::Eval | CommandId::Evalsha | CommandId::Fcall);
        self.logs_messages =
            self.has(is_valid_message) && (self.has(|spec, _| is_script(spec.id)) || !is_heard());
    }

    /// Returns the memory that the queued commands use.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + size_of_val(&*self.queued)
    }

    /// Queues a command, or fails if the transaction would exceed `bytes_max`. `watched_bytes`
    /// counts towards the limit, because the watched keys are part of the transaction.
    pub(crate) fn queue(
        &mut self,
        spec: &'static Spec,
        of: CommandStatsIndex,
        args: Args<'_>,
        (watched_bytes, bytes_max): (usize, usize),
    ) -> Result<(), Reply> {
        if self.queued.len() >= TRANSACTION_COMMANDS_MAX {
            let text =
                format!("a transaction can have at most {TRANSACTION_COMMANDS_MAX} commands");
            return Err(Reply::err(text));
        }
        if self.args + args.len() > TRANSACTION_ARGS_MAX {
            let text = format!("a transaction can have at most {TRANSACTION_ARGS_MAX} arguments");
            return Err(Reply::err(text));
        }
        let bytes = args.payload_bytes() + args.len() * size_of::<quorate_api::Span>();
        if watched_bytes + self.bytes + bytes > bytes_max {
            let text = format!("a transaction can have at most {bytes_max} bytes");
            return Err(Reply::err(text));
        }
        self.bytes += bytes;
        self.args += args.len();
        if spec.flags.has(Flags::TRANSLATED) {
            self.untranslated_bytes += translated::bytes_at_most(spec, args);
        }
        self.queued.push(QueuedCommand { spec, of, args: args.into(), translation: None });
        Ok(())
    }

    /// Returns an upper bound on the bytes that [`QueuedTransaction::translate`] must process.
    pub(crate) fn untranslated_bytes(&self) -> usize {
        self.untranslated_bytes
    }

    /// Translates the commands that the node does not implement, unless already done. `format`
    /// returns the cluster's format version.
    pub(crate) fn translate(&mut self, format: impl Fn() -> u64) {
        if std::mem::take(&mut self.untranslated_bytes) == 0 {
            return;
        }
        let mut bytes = 0;
        for queued in self.queued.iter_mut().filter(|it| it.spec.flags.has(Flags::TRANSLATED)) {
            let translation = translated::translate(queued.spec, queued.args.as_args(), &format);
            bytes += translation.as_ref().map_or(0, |it| it.args.as_args().payload_bytes());
            queued.translation = Some(Box::new(translation));
            // Stop early, because decompressed RESTORE payloads could exhaust the memory.
            if bytes > COMMAND_BYTES_MAX {
                self.is_too_large = true;
                return;
            }
        }
    }

    /// Returns whether rewriting the queued commands into node commands stopped at the size limit,
    /// so that the transaction must not run.
    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// Splits the [translated](QueuedTransaction::translate) transaction into commands for the node
    /// and commands for the connection. `db` is the database at EXEC; a SELECT in the transaction
    /// changes it for later commands. `denial` returns the error for a command that is no longer
    /// allowed, and `filter` the conversion that hides key names from the user.
    pub(crate) fn split(
        self,
        mut db: u8,
        watches: Vec<Watch>,
        denial: impl Fn(&'static Spec, Args<'_>) -> Option<Reply>,
        filter: impl Fn(&Spec) -> Option<ReplyConversion>,
    ) -> (Transaction, ExecReplyMerger) {
        let mut calls = Vec::with_capacity(self.queued.len());
        let mut parts = Vec::with_capacity(self.queued.len());
        for QueuedCommand { spec, mut of, args, translation } in self.queued {
            let consistency = Consistency::Configured;
            let call = |spec, args| OwnedCall { spec, db, args, consistency, idempotency: None };
            let by = if let Some(denied) = denial(spec, args.as_args()) {
                ExecReplySource::Nobody(denied)
            } else if self.logs_messages && is_valid_message(spec, args.as_args()) {
                let script = translated::publishing_script(args.as_args());
                calls.push(call(script.spec, script.args));
                // The node counts the commands that scripts call, so do not count this PUBLISH
                // twice.
                of = CommandStatsIndex::NONE;
                ExecReplySource::Node
            } else if let Some(translation) = translation {
                match *translation {
                    Ok(RewrittenCommand { spec, args, finish }) => {
                        calls.push(call(spec, args));
                        ExecReplySource::Translation(finish)
                    }
                    Err(reply) => ExecReplySource::Nobody(reply),
                }
            } else if (spec.is_read() || spec.is_write()) && !is_about_node(spec, args.as_args()) {
                calls.push(call(spec, args));
                filter(spec).map_or(ExecReplySource::Node, ExecReplySource::Translation)
            } else {
                if spec.id == CommandId::Select {
                    db = database(args.as_args().at(1)).unwrap_or(db);
                }
                ExecReplySource::Connection(spec, args)
            };
            parts.push(ExecReplySlot { of, by });
        }
        (Transaction { watches, calls, idempotency: None }, ExecReplyMerger { parts })
    }
}

fn is_valid_message(spec: &Spec, args: Args<'_>) -> bool {
    matches!(spec.id, CommandId::Publish | CommandId::Spublish)
        && args.at(1).len() <= CHANNEL_BYTES_MAX
}

/// One element of the reply to EXEC: the command's index in the statistics, and the source of its
/// reply.
#[derive(Debug)]
struct ExecReplySlot {
    of: CommandStatsIndex,
    by: ExecReplySource,
}

/// The source of the reply to one command of a transaction.
#[derive(Debug)]
enum ExecReplySource {
    Node,
    /// The node executes a rewritten form of the command, and `ReplyConversion` converts the node's
    /// reply into the client's reply.
    Translation(ReplyConversion),
    Connection(&'static Spec, OwnedArgs),
    /// The command is not executed (because it was denied, for example), and this is its reply.
    Nobody(Reply),
}

impl ExecReplySource {
    /// Returns whether the node's response contains a reply for this command.
    fn is_node(&self) -> bool {
        matches!(self, Self::Node | Self::Translation(_))
    }
}

/// Records the source of each reply of a transaction, so that local replies can be merged in.
#[derive(Debug)]
pub(crate) struct ExecReplyMerger {
    parts: Vec<ExecReplySlot>,
}

impl ExecReplyMerger {
    /// Returns whether all replies come unchanged from the node, so that nothing must be merged.
    pub(crate) fn is_remote(&self) -> bool {
        self.parts.iter().all(|part| matches!(part.by, ExecReplySource::Node))
    }

    /// Returns whether converting one of the node's replies may be expensive.
    pub(crate) fn has_work(&self) -> bool {
        self.parts.iter().any(
            |part| matches!(&part.by, ExecReplySource::Translation(finish) if finish.is_work()),
        )
    }

    /// Takes the conversion for each of the node's replies. The caller must apply the conversions.
    pub(crate) fn take_finishes(&mut self) -> Vec<ReplyConversion> {
        let take = |part: &mut ExecReplySlot| match &mut part.by {
            ExecReplySource::Node => Some(ReplyConversion::Plain),
            ExecReplySource::Translation(finish) => Some(finish.take()),
            ExecReplySource::Connection(..) | ExecReplySource::Nobody(_) => None,
        };
        self.parts.iter_mut().filter_map(take).collect()
    }

    /// True when the transaction has a WAIT, which counts the replicas after the transaction has
    /// taken effect.
    pub(crate) fn counts_replicas(&self) -> bool {
        let is_wait = |spec: &Spec| matches!(spec.id, CommandId::Wait | CommandId::Waitaof);
        self.parts
            .iter()
            .any(|it| matches!(&it.by, ExecReplySource::Connection(spec, _) if is_wait(spec)))
    }

    /// Returns each command's index in the statistics.
    pub(crate) fn counted(&self) -> impl Iterator<Item = CommandStatsIndex> {
        self.parts.iter().map(|part| part.of)
    }

    /// Merges local replies into the node's response. If the transaction took effect, calls `local`
    /// for each local command in order, with the command's position.
    pub(crate) fn splice(
        &self,
        answer: Answer,
        mut local: impl FnMut(usize, &'static Spec, Args<'_>) -> Reply,
    ) -> Answer {
        let replies = match answer? {
            Reply::Array(replies) => replies,
            Reply::Error(why) if is_cross_slot(&why) => return Ok(Reply::Error(why)),
            // The node rejected the whole transaction. Reply with EXECABORT, because nil would mean
            // that a watched key has changed.
            Reply::Error(why) => {
                return Ok(error::exec_abort_because(&why.spelled()));
            }
            _ => return Ok(Reply::NilArray),
        };
        let remote = self.parts.iter().filter(|part| part.by.is_node()).count();
        if replies.len() != remote {
            return Err(Error::unknown(
                "the node returned an unexpected response to the transaction",
            ));
        }
        if self.is_remote() {
            return Ok(Reply::Array(replies));
        }
        let mut replies = replies.into_iter();
        let mut budget = LcsBudget::default();
        let spliced = self.parts.iter().enumerate().map(|(at, part)| match &part.by {
            ExecReplySource::Node => replies.next().unwrap_or(Reply::Nil),
            ExecReplySource::Translation(finish) => {
                finish.reply(replies.next().unwrap_or(Reply::Nil), &mut budget)
            }
            ExecReplySource::Connection(spec, args) => local(at, spec, args.as_args()),
            ExecReplySource::Nobody(reply) => reply.clone(),
        });
        Ok(Reply::Array(spliced.collect()))
    }
}
