//! Defines the [`Host`] trait, through which the caller executes a script's commands and decides
//! whether the script may continue.

use bytes::Bytes;
use quorate_api::{Reply, ReplyError};

/// Executes the commands of a script, and decides whether the script may continue.
pub trait Host {
    /// Executes a command. A command error is returned as a [`Reply::Error`], which the script may
    /// catch.
    ///
    /// `Err` ends the script: nothing catches it, not even `pcall`.
    ///
    /// The arguments share one buffer. Copy an argument to keep it for long.
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, StopReason>;

    /// Returns whether the user may execute this known command, for `redis.acl_check_cmd`.
    fn may(&self, _args: &[Bytes]) -> bool {
        true
    }

    /// Decides whether the script may continue. Each call represents the same amount of work, a few
    /// tens of microseconds, so the host can count calls instead of reading a clock. The host's own
    /// work in [`Host::call`] is not included.
    fn go_on(&mut self) -> Result<(), StopReason>;

    /// Returns the seed for `math.random`, which applies unless the script calls `math.randomseed`.
    ///
    /// Must: differ between script executions. A counter suffices.
    fn seed(&self) -> u64;

    /// Writes a message from `redis.log`.
    fn log(&mut self, level: LogLevel, message: &[u8]);
}

impl<H: Host + ?Sized> Host for &mut H {
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, StopReason> {
        (**self).call(args)
    }

    fn may(&self, args: &[Bytes]) -> bool {
        (**self).may(args)
    }

    fn go_on(&mut self) -> Result<(), StopReason> {
        (**self).go_on()
    }

    fn seed(&self) -> u64 {
        (**self).seed()
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        (**self).log(level, message);
    }
}

/// Why a script was stopped. None of its writes may take effect. A reason that the host has given
/// is returned unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A client asked to kill the script.
    Killed,
    /// The script runs too long for the current thread.
    TooLong,
    /// The script needs data that is only on disk.
    Cold,
    /// The storage engine failed to read or write the state.
    Engine(String),
    /// The script hit a limit that Redis does not have, such as the memory limit, so its author did
    /// not expect it to stop there. Holds the error for the client.
    Exceeded(ReplyError),
}

/// The levels of `redis.log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// `redis.LOG_DEBUG`
    Debug,
    /// `redis.LOG_VERBOSE`
    Verbose,
    /// `redis.LOG_NOTICE`
    Notice,
    /// `redis.LOG_WARNING`
    Warning,
}
