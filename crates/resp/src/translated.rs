//! Translates commands that the node does not implement into commands that it does, and converts
//! the replies. Translated commands need no change to the log format, so they work in a
//! mixed-version cluster.

mod dump;
pub(crate) mod function;
pub(crate) mod import;
mod lcs;
mod restore;
mod script;

use quorate_api::functions::{NOT_FOUND, Running};
use quorate_api::reply::ReplyClass;
use quorate_api::{Args, CommandId, OwnedArgs, Reply, Spec};

use crate::words::is;

/// In the compression of Redis' payloads, three bytes stand for up to 264.
const UNPACKED_PER_BYTE_MAX: usize = 88;

/// What to ask the node, and what to do with its reply.
#[derive(Debug)]
pub(crate) struct Translation {
    pub(crate) spec: &'static Spec,
    pub(crate) args: OwnedArgs,
    pub(crate) finish: Finish,
}

/// How the node's reply becomes the client's.
#[derive(Debug)]
pub(crate) enum Finish {
    Lcs(lcs::Lcs),
    Dump,
    Restore,
    Caches,
    FunctionDump,
    /// A library that is gone already is no error.
    FunctionGone,
    /// With the function that was running when it was asked.
    FunctionStats(Option<Box<Running>>),
    /// It is passed on unchanged.
    Plain,
    /// There is nothing to restore: this is the reply, unless the key exists.
    NotRestored(Reply),
    /// The node has checked a user's access to a search index. This is the reply of ACL DRYRUN if
    /// the access was denied.
    DryRun(Reply),
}

/// Work that one turn of the connection may do for its client. See [`lcs::CELLS_MAX`].
#[derive(Debug)]
pub(crate) struct LcsBudget {
    cells: usize,
}

impl Default for LcsBudget {
    fn default() -> Self {
        Self { cells: lcs::CELLS_MAX }
    }
}

/// How many bytes the translation of a command may have to go through.
pub(crate) fn bytes_at_most(spec: &Spec, args: Args<'_>) -> usize {
    let is_packed = spec.id == CommandId::Restore
        || (spec.id == CommandId::Function && is(args.at(1), "RESTORE"));
    args.payload_bytes() * if is_packed { UNPACKED_PER_BYTE_MAX } else { 1 }
}

/// Translates a command with the flag `TRANSLATED`, for a cluster of this format.
///
/// # Errors
/// The reply, if the node is not needed.
pub(crate) fn translate(
    spec: &Spec,
    args: Args<'_>,
    format: impl Fn() -> u64,
) -> Result<Translation, Reply> {
    match spec.id {
        CommandId::Import => import::translate(args),
        CommandId::Lcs => lcs::translate(args),
        CommandId::Dump => Ok(dump::translate(args, format())),
        CommandId::Restore => restore::translate(args, format),
        CommandId::Function => function::translate(args),
        CommandId::Script => script::translate(args),
        // No other command has this flag.
        _ => Err(Reply::err(format!("'{}' can't be executed here", spec.name))),
    }
}

impl Finish {
    /// True if making the reply may take long. Other commands are pipelined, so that an import with
    /// RESTORE needs few log entries.
    pub(crate) fn is_work(&self) -> bool {
        match self {
            Self::Lcs(_) | Self::Dump | Self::FunctionDump => true,
            Self::Restore
            | Self::Caches
            | Self::Plain
            | Self::NotRestored(_)
            | Self::DryRun(_)
            | Self::FunctionGone
            | Self::FunctionStats(_) => false,
        }
    }

    /// Takes the work away: what is left passes a reply on as it is.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::Plain)
    }

    /// The reply to the client.
    pub(crate) fn reply(&self, reply: Reply, budget: &mut LcsBudget) -> Reply {
        match (self, reply) {
            (Self::FunctionGone, reply) if reply == Reply::err(NOT_FOUND) => Reply::Ok,
            (Self::DryRun(denial), Reply::Error(error))
                if ReplyClass::of(&error) == Some(ReplyClass::IndexDenied) =>
            {
                denial.clone()
            }
            // A dry run reports only missing permissions, and not a missing index.
            (Self::DryRun(_), _) => Reply::Ok,
            (_, Reply::Error(error)) => Reply::Error(error),
            (Self::Lcs(lcs), reply) => lcs.reply(&reply, budget),
            (Self::FunctionDump, reply) => function::dumped(reply),
            (Self::FunctionStats(running), counts) => function::stated(running.as_deref(), counts),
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
