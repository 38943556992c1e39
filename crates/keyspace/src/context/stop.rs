//! Lets a command handler return early with `?`, either because its reply is already determined or
//! because the storage engine has failed.

use quorate_api::Reply;
use quorate_engine::EngineError;

/// Ends a command early, with `?`.
#[derive(Debug)]
pub(crate) enum EarlyExit {
    /// The reply is already determined. It is usually an error reply.
    Answer(Reply),
    /// The storage engine has failed, so the replica must stop.
    Engine(EngineError),
}

/// The result of a command's implementation.
pub(crate) type CommandResult = Result<Reply, EarlyExit>;

impl From<Reply> for EarlyExit {
    fn from(reply: Reply) -> Self {
        Self::Answer(reply)
    }
}

impl From<EngineError> for EarlyExit {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

/// Converts a handler's outcome, including an early return, into the command's reply.
pub(crate) fn settle(outcome: CommandResult) -> Result<Reply, EngineError> {
    match outcome {
        Ok(reply) | Err(EarlyExit::Answer(reply)) => Ok(reply),
        Err(EarlyExit::Engine(error)) => Err(error),
    }
}

/// The error for a wrong number of arguments.
pub(crate) fn wrong_arity(name: &str) -> Reply {
    Reply::err(format!("wrong number of arguments for '{}' command", name.to_lowercase()))
}

/// The WRONGTYPE error.
pub(crate) fn wrong_type() -> EarlyExit {
    Reply::wrong_type().into()
}
