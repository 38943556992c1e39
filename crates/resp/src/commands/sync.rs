//! Implements the subset of REPLCONF and SYNC that `redis-cli --rdb` and `quorate export` need to
//! download an RDB file.

pub(crate) mod state;

use std::task::{Context, Poll, ready};

use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::backup::Target;
use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_api::{Args, Consistency, Reply};

use self::state::{RdbTransferProgress, SyncOptions};
use crate::blocked::StallReason;
use crate::decode::integer;
use crate::replies::CommandKind;
use crate::server::random_id;
use crate::session::{DispatchResult, Session};
use crate::words::is;

/// The error for a SYNC from a Redis replica. A replica would treat the RDB file as the start of
/// replication, and would serve stale data forever.
const NO_REPLICAS: &str = "Quorate does not support Redis replication. SYNC only sends an RDB \
    file, and requires REPLCONF capa eof rdb-only 1 first; use `redis-cli --rdb` or `quorate \
    export`";

impl SyncOptions {
    fn take(&mut self, option: &[u8], value: &[u8]) -> Result<(), Reply> {
        let unknown = |what: &str, word: &[u8]| {
            let word = word.get(..64).unwrap_or(word).escape_ascii();
            Reply::err(format!("{what}: {word}"))
        };
        if is(option, "CAPA") {
            // A client lists all its capabilities, so ignore every capability except EOF.
            self.takes_mark |= is(value, "EOF");
        } else if is(option, "RDB-ONLY") {
            self.is_file_only = match integer(value).ok_or_else(Reply::not_an_integer)? {
                0 => false,
                1 => true,
                _ => return Err(Reply::err("value is out of range, must be between 0 and 1")),
            };
        } else if is(option, "RDB-FILTER-ONLY") {
            if !is(value, "FUNCTIONS") {
                return Err(unknown("Unsupported rdb-filter-only option", value));
            }
            self.export.is_functions_only = true;
        } else if is(option, "FOR") {
            let is_it = |target: &Target| value.eq_ignore_ascii_case(target.name().as_bytes());
            let found = Target::ALL.into_iter().find(is_it);
            let wrong = || unknown("FOR takes any, redis, redis-7 or valkey, not", value);
            self.export.target = found.ok_or_else(wrong)?;
        } else if is(option, "CONSISTENCY") {
            self.consistency = match value {
                _ if is(value, "LINEARIZABLE") => Some(Consistency::Linearizable),
                _ if is(value, "STALE") => Some(Consistency::Stale { max_staleness: None }),
                _ => return Err(unknown("CONSISTENCY takes linearizable or stale, not", value)),
            };
        } else {
            return Err(unknown("Unrecognized REPLCONF option", option));
        }
        Ok(())
    }
}

impl Session {
    /// Executes REPLCONF. If any option is invalid, no option is applied.
    pub(crate) fn replconf(&mut self, args: Args<'_>) -> Reply {
        if args.len().is_multiple_of(2) {
            return Reply::syntax();
        }
        let mut options = self.sync_options;
        for at in (1..args.len()).step_by(2) {
            if let Err(reply) = options.take(args.at(at), args.at(at + 1)) {
                return reply;
            }
        }
        self.sync_options = options;
        Reply::Ok
    }

    /// Executes SYNC, which asks the node to export an RDB file for the client.
    pub(crate) fn sync(&mut self) -> DispatchResult {
        // Order matters: the file must contain this connection's writes, and follow their replies.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        let SyncOptions { takes_mark, is_file_only, export, consistency } = self.sync_options;
        if !(takes_mark && is_file_only) || self.muted {
            self.reply(Reply::err(NO_REPLICAS));
            return DispatchResult::Done;
        }
        let record = || Record::new(Category::Backup, "export").by(self.profile.actor());
        match self.server.audit.begin(record) {
            Err(error) => self.answer(&Err(error)),
            Ok(record) => {
                let consistency =
                    consistency.or(self.consistency).unwrap_or(Consistency::Linearizable);
                let backing = self.server.api().export(export, consistency);
                self.blocked =
                    StallReason::Sync(Box::new(RdbTransferProgress::Asked(backing, Some(record))));
            }
        }
        DispatchResult::Done
    }

    /// Returns true from the first byte of the RDB file until the connection closes. Nothing else
    /// may be sent during that time.
    pub(crate) fn is_sending_file(&self) -> bool {
        matches!(
            &self.blocked,
            StallReason::Sync(sending) if !matches!(**sending, RdbTransferProgress::Asked(..))
        )
    }

    /// Returns true if the output buffer has space for more of the RDB file.
    pub(crate) fn has_memory_for_file(&self) -> bool {
        !self.ending && self.replies.unsent_bytes() < UNREAD_BYTES_FREE
    }

    /// Continues sending the RDB file for SYNC. Returns true if the transfer has made progress.
    pub(crate) fn poll_sync(&mut self, cx: &mut Context<'_>) -> bool {
        (!self.is_sending_file() || self.has_memory_for_file())
            && self.poll_next_part(cx).is_ready()
    }

    fn poll_next_part(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let StallReason::Sync(sending) = &mut self.blocked else { return Poll::Pending };
        let bytes = match &mut **sending {
            RdbTransferProgress::Asked(backing, record) => {
                let answer = ready!(backing.as_mut().poll(cx));
                let outcome = answer.as_ref().map_or_else(Outcome::of_error, |_| Outcome::Ok);
                record.take().into_iter().for_each(|record| record.end(outcome));
                let file = match answer {
                    Ok(file) => file,
                    Err(error) => {
                        self.blocked = StallReason::No;
                        self.send(None, Err(error), CommandKind::Write);
                        return Poll::Ready(());
                    }
                };
                let mark = random_id(&self.server.env);
                let header = format!("$EOF:{mark}\r\n");
                **sending = RdbTransferProgress::Parts { file, mark };
                header.into()
            }
            RdbTransferProgress::Parts { file, mark } => match ready!(file.pieces.poll_recv(cx)) {
                Some(Ok(bytes)) if bytes.is_empty() => {
                    self.ending = true;
                    std::mem::take(mark).into()
                }
                Some(Ok(bytes)) => bytes,
                // Close without sending the EOF mark, so the client knows that the file is
                // incomplete.
                Some(Err(_)) | None => {
                    self.ending = true;
                    return Poll::Ready(());
                }
            },
        };
        self.replies.put_with(|out, _| out.extend_from_slice(&bytes));
        Poll::Ready(())
    }
}
