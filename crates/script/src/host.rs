//! Defines the [`Host`] trait, through which the caller executes a script's commands and decides
//! whether the script may continue.

use bytes::Bytes;
use quorate_api::{Reply, ReplyError};

/// Carries out what a script asks for.
pub trait Host {
    /// Carries out a command. An error that is a result is a [`Reply::Error`]; the script may catch
    /// it.
    ///
    /// `Err` ends the script: nothing catches it, not even `pcall`.
    ///
    /// The arguments share one buffer. Copy an argument to keep it for long.
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, Halt>;

    /// `redis.acl_check_cmd`: whether the user may execute this command, which exists.
    fn may(&self, _args: &[Bytes]) -> bool {
        true
    }

    /// Whether the script may go on. Each call stands for the same amount of work, some tens of
    /// microseconds, so the host can count calls instead of reading a clock. What the host does in
    /// [`Host::call`] is not part of it.
    fn go_on(&mut self) -> Result<(), Halt>;

    /// Decides the numbers of `math.random`, unless the script calls `math.randomseed`.
    ///
    /// Must: differ between runs of scripts. Counting up is enough.
    fn seed(&self) -> u64;

    /// `redis.log`.
    fn log(&mut self, level: LogLevel, message: &[u8]);
}

impl<H: Host + ?Sized> Host for &mut H {
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, Halt> {
        (**self).call(args)
    }

    fn may(&self, args: &[Bytes]) -> bool {
        (**self).may(args)
    }

    fn go_on(&mut self) -> Result<(), Halt> {
        (**self).go_on()
    }

    fn seed(&self) -> u64 {
        (**self).seed()
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        (**self).log(level, message);
    }
}

/// Why a script was stopped. Nothing that it has done may take effect. A reason of the host is
/// returned unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// A client asked to kill it.
    Killed,
    /// It takes too long for this thread.
    TooLong,
    /// It needs data that are only on the disk.
    Cold,
    /// The state can't be read or written.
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
