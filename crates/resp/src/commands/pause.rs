//! Implements CLIENT PAUSE and UNPAUSE, which suspend and resume the Redis commands sent to this
//! node. Other nodes, and HTTP endpoints other than `/v1/commands`, are not affected.

pub(crate) mod state;

use std::time::Duration;

use quorate_api::{Args, CommandId, Reply, Spec, command::Flags};

use self::state::ClientPause;
use crate::blocked::StallReason;
use crate::commands::subcommands;
use crate::decode::integer;
use crate::session::Session;
use crate::words::is;

/// The longest CLIENT PAUSE, one year. The limit also prevents an overflow.
const PAUSE_MS_MAX: u64 = 365 * 24 * 3600 * 1000;

impl Session {
    /// CLIENT PAUSE timeout [WRITE | ALL].
    pub(crate) fn pause(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let writes_only = match args.get(3) {
            _ if args.len() > 4 => return Err(Reply::syntax()),
            Some(mode) if is(mode, "WRITE") => true,
            Some(mode) if !is(mode, "ALL") => {
                return Err(Reply::err("CLIENT PAUSE mode must be WRITE or ALL"));
            }
            _ => false,
        };
        let timeout = integer(args.at(2))
            .ok_or_else(|| Reply::err("timeout is not an integer or out of range"))?;
        let timeout = u64::try_from(timeout).map_err(|_| Reply::err("timeout is negative"))?;
        let now = self.server.env.clock.now();
        let mut pause = ClientPause {
            until: now + Duration::from_millis(timeout.min(PAUSE_MS_MAX)),
            writes_only,
        };
        // As in Redis, a second pause can only extend the active pause, or make it stricter.
        if let Some(old) = self.server.pause.get().filter(|old| old.until > now) {
            pause.until = pause.until.max(old.until);
            pause.writes_only &= old.writes_only;
        }
        self.server.set_pause(Some(pause));
        Ok(Reply::Ok)
    }

    /// Executes CLIENT UNPAUSE, and wakes all connections so that paused commands resume.
    pub(crate) fn unpause(&self) -> Reply {
        self.server.set_pause(None);
        self.server.shared.registry.all().iter().for_each(|profile| profile.wake());
        Reply::Ok
    }

    /// Blocks the connection and returns true if the command must wait for the end of `pause`.
    pub(crate) fn is_paused(
        &mut self,
        pause: ClientPause,
        found: Option<&'static Spec>,
        args: Args<'_>,
    ) -> bool {
        let clock = &self.server.env.clock;
        if clock.now() >= pause.until {
            self.server.set_pause(None);
            return false;
        }
        let Some(spec) = found.filter(|_| self.access.is_known()) else { return false };
        // A command with invalid arguments receives its error immediately.
        if subcommands::check(spec, args).1.is_err() {
            return false;
        }
        // Classify writes as Redis does, although Quorate writes SCRIPT LOAD to the Raft log and
        // does not write PFCOUNT.
        let may_write = |spec: &Spec, args: Args<'_>| match spec.id {
            CommandId::Publish | CommandId::Spublish | CommandId::Pfcount => true,
            CommandId::Script | CommandId::Function => {
                subcommands::find(spec.id, args.at(1)).is_some_and(|it| it.flags.has(Flags::WRITE))
            }
            _ => spec.flags.has(Flags::WRITE) && !self.server.api().is_read_only_script(spec, args),
        };
        let waits = match spec.id {
            // Unlike in Redis, CLIENT UNPAUSE is never paused. Otherwise nobody could end a pause
            // of all commands.
            CommandId::Client if is(args.at(1), "UNPAUSE") => false,
            _ if !pause.writes_only => true,
            CommandId::Exec => self.multi.as_ref().is_some_and(|multi| multi.has(may_write)),
            _ => may_write(spec, args),
        };
        if waits {
            self.blocked = StallReason::Pause(clock.sleep_until(pause.until));
            self.profile.blocked.set(true);
        }
        waits
    }
}
