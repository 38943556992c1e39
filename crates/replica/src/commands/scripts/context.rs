//! Implements the keyless commands that scripts may call, and rejects the commands that scripts may
//! not call.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::{ReadableKeys, StoredUser};
use quorate_api::channels::PubSubQuery;
use quorate_api::command::{Flags, lookup};
use quorate_api::limits::{ARGS_MAX, COMMAND_BYTES_MAX, DATABASES, VALUE_BYTES_MAX};
use quorate_api::namespace::Namespaces;
use quorate_api::reply::ReplyCause;
use quorate_api::scope::{CallRejection, FullScope, is_scoped_by_first_key};
use quorate_api::{CommandId, ErrorCode, Message, OwnedArgs, Reply, Spec, Topic, TopicKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_script::Flags as Says;

use crate::commands::scripts::node::ScriptNodeInfo;

/// The state and restrictions under which a script's command calls are executed.
#[derive(Clone, Debug)]
pub(crate) struct ScriptContext {
    /// The database that the script has selected.
    pub(crate) db: u8,
    /// The script's start time. As in Redis, the clock does not advance during a script.
    pub(crate) time_us: u64,
    pub(crate) may_write: bool,
    /// The reason to reject writes that may add data. As in Redis, the script's first write clears
    /// the reason: a script must not be stopped between popping a job and pushing the job
    /// elsewhere.
    pub(crate) full: Option<&'static str>,
    pub(crate) format: u64,
    /// The calling user, if the user's permissions are restricted.
    pub(crate) user: Option<Arc<StoredUser>>,
    /// With shards: the data that the script may use, and the table that assigns keys to scopes.
    pub(crate) scope: Option<(FullScope, Arc<Namespaces>)>,
}

/// How to handle a script's call of a command.
pub(crate) enum CallAction {
    /// The call is complete, and this is its reply.
    Answered(Reply),
    /// The call accesses a key outside the script's namespace. The whole request fails with this
    /// error and has no effect.
    Aborted(Reply),
    /// The keyspace must execute this command.
    Command(&'static Spec),
    /// This message must be published once the script has taken effect.
    Message(Message),
    /// The call is a PUBSUB query about subscribers.
    Inquiry(PubSubQuery),
}

fn publishes(spec: &Spec) -> bool {
    matches!(spec.id, CommandId::Publish | CommandId::Spublish)
}

fn message(spec: &Spec, words: &[Bytes]) -> Message {
    let kind = match spec.id {
        CommandId::Spublish => TopicKind::ShardChannel,
        _ => TopicKind::Channel,
    };
    // Copy, because a script's arguments share a larger buffer.
    let word =
        |at: usize| words.get(at).map_or_else(Bytes::new, |word| Bytes::copy_from_slice(word));
    Message { topic: Topic { kind, name: word(1) }, payload: word(2) }
}

impl ScriptContext {
    /// Applies the flags that a script or function declares. Returns an error if it may not run.
    pub(crate) fn heed(&mut self, flags: Says) -> Result<(), Reply> {
        if flags.has(Says::COMPATIBLE) {
            return Ok(());
        }
        if flags.has(Says::NO_WRITES) {
            self.may_write = false;
        } else if !self.may_write {
            let text = "Can not execute a script with write flag using *_ro command.";
            return Err(Reply::err(text));
        }
        if flags.has(Says::ALLOW_OOM) {
            self.full = None;
        }
        match self.full.filter(|_| self.may_write) {
            Some(why) => Err(Reply::error(ErrorCode::Oom, why)),
            None => Ok(()),
        }
    }

    /// Validates a script's call of the command `words`, and decides how to handle the call.
    pub(crate) fn call(&mut self, words: &[Bytes], node: &ScriptNodeInfo) -> CallAction {
        match self.find(words) {
            Err(refusal) => CallAction::Answered(refusal),
            Ok(spec) if spec.is_read() || spec.is_write() => {
                if self.scope.is_some()
                    && let Some(denied) = self.check_scope(spec, words)
                {
                    return denied;
                }
                self.full = self.full.filter(|_| spec.is_read());
                node.judge_call(self.db, spec, words);
                CallAction::Command(spec)
            }
            Ok(spec) if publishes(spec) => {
                let message = message(spec, words);
                match message.topic.check_publishing() {
                    Ok(()) => CallAction::Message(message),
                    Err(why) => CallAction::Answered(Reply::err(why)),
                }
            }
            Ok(spec) if spec.id == CommandId::Pubsub => {
                let text =
                    "unknown subcommand or wrong number of arguments for 'PUBSUB' in a script";
                let pubsub_query = PubSubQuery::of(OwnedArgs::new(words).as_args());
                pubsub_query
                    .map_or_else(|| CallAction::Answered(Reply::err(text)), CallAction::Inquiry)
            }
            Ok(spec) if spec.id == CommandId::Info => {
                CallAction::Answered(node.info(words.get(1..).unwrap_or_default(), self.time_us))
            }
            Ok(spec) => CallAction::Answered(self.answer(spec, words)),
        }
    }

    /// Returns how to handle a call that accesses keys outside the script's slots or namespace, or
    /// `None` if the call is allowed.
    #[inline(never)]
    fn check_scope(&self, spec: &Spec, words: &[Bytes]) -> Option<CallAction> {
        let (scope, namespaces) = self.scope.as_ref()?;
        // Most calls can be admitted without copying their arguments.
        if is_scoped_by_first_key(spec)
            && let Some(key) = words.get(1)
            && scope.with(namespaces.scope_of_key(self.db, key)) == Some(*scope)
        {
            return None;
        }
        let args = OwnedArgs::new(words);
        match namespaces.admit_call(*scope, self.db, spec, args.as_args()).err()? {
            CallRejection { reply, aborts_script: false } => Some(CallAction::Answered(reply)),
            _ if planted::is(PlantedBug::ScriptLeavesNamespace) => None,
            CallRejection { reply, aborts_script: true } => Some(CallAction::Aborted(reply)),
        }
    }

    /// Removes the names of keys that the caller may not read from the `reply` to the call `words`.
    pub(crate) fn hide_key_names(&self, words: &[Bytes], reply: Reply) -> Reply {
        if matches!(reply, Reply::Array(_))
            && let Some(keys) = self.user.as_ref().and_then(ReadableKeys::of)
            && let Some(spec) = words.first().and_then(|name| lookup(name))
        {
            return keys.filter(spec.id, reply);
        }
        reply
    }

    /// Returns whether the caller's permissions allow the command `words`. For a restricted user, a
    /// wrong number of arguments returns false, because the keys can't be checked.
    pub(crate) fn may(&self, words: &[Bytes]) -> bool {
        let Some(known) = &self.user else { return true };
        let spec = words.first().and_then(|name| lookup(name));
        spec.filter(|spec| spec.arity_fits(words.len()))
            .is_some_and(|spec| known.user.check(spec, OwnedArgs::new(words).as_args()).is_ok())
    }

    fn find(&self, words: &[Bytes]) -> Result<&'static Spec, Reply> {
        let found = words.first().and_then(|name| lookup(name));
        let known =
            found.filter(|spec| !spec.flags.has(Flags::INTERNAL) && spec.format <= self.format);
        let spec = known.ok_or_else(|| Reply::err("Unknown Redis command called from script"))?;
        if !spec.arity_fits(words.len()) || words.len() > ARGS_MAX {
            return Err(Reply::err("Wrong number of args calling Redis command from script"));
        }
        if spec.flags.has(Flags::NO_SCRIPT | Flags::TRANSLATED | Flags::ADMIN) {
            return Err(Reply::err("This Redis command is not allowed from script"));
        }
        if let Some(known) = &self.user {
            let args = OwnedArgs::new(words);
            let args = args.as_args();
            known.user.check(spec, args).map_err(|denied| {
                let why = denied.brief(&known.name, spec, args);
                Reply::err(format!("{}{why}", quorate_api::acl::IN_SCRIPT))
            })?;
        }
        if (spec.is_write() || publishes(spec)) && !self.may_write {
            return Err(Reply::err("Write commands are not allowed from read-only scripts."));
        }
        if let Some(why) = self.full.filter(|_| spec.needs_free_space()) {
            return Err(Reply::error(ErrorCode::Oom, why));
        }
        let bytes: usize = words.iter().map(Bytes::len).sum();
        if bytes > COMMAND_BYTES_MAX || words.iter().any(|word| word.len() > VALUE_BYTES_MAX) {
            return Err(ReplyCause::StringTooLarge.reply());
        }
        Ok(spec)
    }

    fn answer(&mut self, spec: &Spec, words: &[Bytes]) -> Reply {
        match spec.id {
            CommandId::Ping => {
                words.get(1).map_or(Reply::Simple("PONG".into()), |word| Reply::Bulk(word.clone()))
            }
            CommandId::Echo => Reply::bulk_or_nil(words.get(1).cloned()),
            CommandId::Time => {
                let part = |number: u64| Reply::Bulk(Bytes::from(number.to_string()));
                Reply::Array(vec![part(self.time_us / 1_000_000), part(self.time_us % 1_000_000)])
            }
            CommandId::Select => {
                let db = words.get(1).and_then(|word| std::str::from_utf8(word).ok()?.parse().ok());
                match db {
                    Some(db) if db < DATABASES => {
                        self.db = db;
                        Reply::Ok
                    }
                    Some(_) => Reply::err("DB index is out of range"),
                    None => Reply::not_an_integer(),
                }
            }
            _ => Reply::err("This Redis command is not allowed from script"),
        }
    }
}
