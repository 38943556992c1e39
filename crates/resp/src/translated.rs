//! Translates commands that the node does not implement into commands that it does, and converts
//! the replies. Translated commands need no change to the log format, so they work in a
//! mixed-version cluster.

mod dump;
pub(crate) mod function;
pub(crate) mod import;
mod lcs;
mod restore;
mod script;

use quorate_api::acl::ReadableKeys;
use quorate_api::functions::{NOT_FOUND, RunningFunction};
use quorate_api::reply::ReplyClass;
use quorate_api::{Args, CommandId, OwnedArgs, Reply, Spec, command};

use crate::words::is;

/// The maximum expansion of Redis' LZF compression: three bytes can decode to 264.
const UNPACKED_PER_BYTE_MAX: usize = 88;

/// The command to submit to the node, and the conversion to apply to the node's reply.
#[derive(Debug)]
pub(crate) struct RewrittenCommand {
    pub(crate) spec: &'static Spec,
    pub(crate) args: OwnedArgs,
    pub(crate) finish: ReplyConversion,
}

/// The conversion from the node's reply to the client's reply.
#[derive(Debug)]
pub(crate) enum ReplyConversion {
    Lcs(lcs::LcsOptions),
    Dump,
    Restore,
    Caches,
    FunctionDump,
    /// For FUNCTION DELETE from a Cluster client, which sends the command to every master: replies
    /// OK even if the library no longer exists.
    FunctionGone,
    /// For FUNCTION STATS: holds the function that was running when the command arrived.
    FunctionStats(Option<Box<RunningFunction>>),
    /// The node's reply is passed on unchanged.
    Plain,
    /// RESTORE's payload or TTL is invalid. The client gets this error, or BUSYKEY if the key
    /// exists.
    NotRestored(Reply),
    /// The node has checked a user's access to a search index. This is the reply of ACL DRYRUN if
    /// the access was denied.
    DryRun(Reply),
    /// Removes the keys that the user may not read from the reply of this command.
    KeyNames(CommandId, ReadableKeys),
}

/// Rewrites PUBLISH or SPUBLISH as a script, so that the message goes through the log.
pub(crate) fn publishing_script(args: Args<'_>) -> RewrittenCommand {
    const EVAL: [&[u8]; 3] = [b"EVAL", b"return redis.call(ARGV[1], ARGV[2], ARGV[3])", b"0"];
    let args = OwnedArgs::new(EVAL.into_iter().chain(args.iter_from(0)));
    RewrittenCommand { spec: command::spec(CommandId::Eval), args, finish: ReplyConversion::Plain }
}

/// How many more cells of the dynamic programming table the LCS commands of one request may
/// compute. See [`lcs::CELLS_MAX`].
#[derive(Debug)]
pub(crate) struct LcsBudget {
    cells: usize,
}

impl Default for LcsBudget {
    fn default() -> Self {
        Self { cells: lcs::CELLS_MAX }
    }
}

/// Returns an upper bound on the bytes that translating a command must process.
pub(crate) fn bytes_at_most(spec: &Spec, args: Args<'_>) -> usize {
    let is_packed = spec.id == CommandId::Restore
        || (spec.id == CommandId::Function && is(args.at(1), "RESTORE"));
    args.payload_bytes() * if is_packed { UNPACKED_PER_BYTE_MAX } else { 1 }
}

/// Translates a command that has the `TRANSLATED` flag. `format` returns the cluster's format
/// version.
///
/// # Errors
/// Returns the client's reply if nothing needs to be submitted to the node.
pub(crate) fn translate(
    spec: &Spec,
    args: Args<'_>,
    format: impl Fn() -> u64,
) -> Result<RewrittenCommand, Reply> {
    match spec.id {
        CommandId::Import => import::translate(args),
        CommandId::Lcs => lcs::translate(args),
        CommandId::Dump => Ok(dump::translate(args, format())),
        CommandId::Restore => restore::translate(args, format),
        CommandId::Function => function::translate(args),
        CommandId::Script => script::translate(args),
        // Not reached: no other command has the `TRANSLATED` flag.
        _ => Err(Reply::err(format!("'{}' can't be executed here", spec.name))),
    }
}

impl ReplyConversion {
    /// Returns whether converting the node's reply may be expensive, in which case the connection's
    /// later commands wait.
    ///
    /// Other rewritten commands are pipelined, so that an import with RESTORE needs few log
    /// entries.
    pub(crate) fn is_work(&self) -> bool {
        match self {
            Self::Lcs(_) | Self::Dump | Self::FunctionDump | Self::KeyNames(..) => true,
            Self::Restore
            | Self::Caches
            | Self::Plain
            | Self::NotRestored(_)
            | Self::DryRun(_)
            | Self::FunctionGone
            | Self::FunctionStats(_) => false,
        }
    }

    /// Takes the conversion, and leaves `Plain` in its place.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::Plain)
    }

    /// Converts the node's `reply` into the client's reply.
    pub(crate) fn reply(&self, reply: Reply, budget: &mut LcsBudget) -> Reply {
        match (self, reply) {
            (Self::FunctionGone, reply) if reply == Reply::err(NOT_FOUND) => Reply::Ok,
            (Self::DryRun(denial), Reply::Error(error))
                if ReplyClass::of(&error) == Some(ReplyClass::IndexDenied) =>
            {
                denial.clone()
            }
            // ACL DRYRUN reports only missing permissions, so other errors, such as a missing
            // search index, become OK.
            (Self::DryRun(_), _) => Reply::Ok,
            (_, Reply::Error(error)) => Reply::Error(error),
            (Self::Lcs(lcs), reply) => lcs.reply(&reply, budget),
            (Self::FunctionDump, reply) => function::dumped(reply),
            (Self::FunctionStats(running), counts) => function::stated(running.as_deref(), counts),
            (Self::KeyNames(id, keys), reply) => keys.filter(*id, reply),
            (Self::Caches, reply) => import::caches(&reply),
            (Self::Dump, reply) => dump::reply(&reply),
            (Self::Restore, Reply::Nil) | (Self::NotRestored(_), Reply::Int(1)) => {
                restore::busy_key()
            }
            (Self::Restore | Self::Plain | Self::FunctionGone, reply) => reply,
            (Self::NotRestored(why), _) => why.clone(),
        }
    }
}
