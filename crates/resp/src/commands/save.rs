//! Implements SAVE, BGSAVE and LASTSAVE for a node that has replaced a Redis server, whose backup
//! scripts still copy an RDB file. Also refuses BGREWRITEAOF, and registers SHUTDOWN, which
//! `shutdown` implements.
//!
//! Other nodes have no such file, so these commands are not in the command table. They use the ID
//! of SYNC, which produces the same file. SYNC's ACL rules and statistics therefore cover them.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_api::audit::{Outcome, Record, Subject};
use quorate_api::backup::{Backing, Backup, Export};
use quorate_api::command::{Family, Flags};
use quorate_api::{Args, CommandId, Consistency, Reply, Spec, Status};
use tokio::sync::oneshot;

use super::number;
use crate::blocked::StallReason;
use crate::options::ConfigParameter;
use crate::replies::CommandKind;
use crate::server::PerThreadServer;
use crate::session::{DispatchResult, Session};
use crate::words::is;

/// Stores an RDB stream, which ends with an empty chunk if it is complete. The future must succeed
/// only once the complete file is durable. An error says why the file was not stored.
pub type StoreDump = Box<dyn Fn(Backup) -> Pin<Box<dyn Future<Output = Result<(), String>>>>>;

/// The error for BGREWRITEAOF. After a success, a backup script would copy outdated files.
const NO_REWRITE: &str = "BGREWRITEAOF is not supported: Quorate stores writes in its own log and \
                          compacts that log automatically. It never updates the append-only \
                          files, so do not back them up; send BGSAVE and copy the RDB file";

static COMMANDS: [Spec; 5] = [
    row("SAVE", 1),
    row("BGSAVE", -1),
    row("LASTSAVE", 1),
    row("BGREWRITEAOF", 1),
    row("SHUTDOWN", -1).flags(Flags::ANYTIME),
];

const fn row(name: &'static str, arity: i32) -> Spec {
    Spec::new(CommandId::Sync, name, arity, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::NO_MULTI)
}

/// The state of the node's RDB file, as INFO reports it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SaveStatus {
    pub(crate) is_running: bool,
    /// The most recent save has failed.
    pub(crate) has_failed: bool,
    /// A client has sent BGREWRITEAOF, and no save has succeeded since then.
    pub(crate) has_refused_rewrite: bool,
    /// The Unix time of the most recent successful save.
    pub(crate) saved_ms: u64,
    /// The log index of the state in the file, or 0 before the first save of this process.
    pub(crate) saved_index: u64,
    /// The result of [`shard_entries`] when that save began.
    pub(crate) saved_shard_entries: u64,
    /// The number of successful saves of this process.
    pub(crate) count: u64,
}

impl SaveStatus {
    /// Counts the log entries that were applied since the last successful save.
    pub(crate) fn changes(&self, status: &Status) -> u64 {
        let in_shards = shard_entries(status).saturating_sub(self.saved_shard_entries);
        status.applied.saturating_sub(self.saved_index).saturating_add(in_shards)
    }
}

/// Sums the applied log indexes of all shards, whose writes do not advance the root group's index.
pub(crate) fn shard_entries(status: &Status) -> u64 {
    status.shards.iter().fold(0, |sum, shard| shard.nearest().applied.saturating_add(sum))
}

/// Runs one save at a time.
pub(crate) struct Saver {
    store: StoreDump,
    pub(crate) status: Cell<SaveStatus>,
    /// Whether a graceful shutdown of a single node saves.
    pub(super) saves_at_exit: Cell<bool>,
}

impl Saver {
    /// Stores the export, and returns the log index of its state.
    async fn store(&self, export: Backing) -> Result<u64, String> {
        let backup = export.await.map_err(|error| error.to_string())?;
        let index = backup.index;
        (self.store)(backup).await.map(|()| index)
    }

    fn finish(&self, result: &Result<u64, String>, shard_entries: u64, now_ms: u64) {
        let mut status = self.status.get();
        status.is_running = false;
        status.has_failed = result.is_err();
        match result {
            Ok(index) => {
                status.saved_ms = now_ms;
                status.saved_index = *index;
                status.saved_shard_entries = shard_entries;
                status.count += 1;
                status.has_refused_rewrite = false;
            }
            Err(why) => tracing::error!("the RDB file was not saved: {why}"),
        }
        self.status.set(status);
    }
}

impl PerThreadServer {
    /// Enables SAVE, BGSAVE, LASTSAVE and SHUTDOWN. `saved_ms` is the modification time of the
    /// existing RDB file, if any. `location` contains the CONFIG settings with which scripts find
    /// that file. `saves_at_exit` applies unless SHUTDOWN specifies SAVE or NOSAVE.
    pub fn enable_saves(
        &self,
        store: StoreDump,
        saved_ms: Option<u64>,
        location: Vec<ConfigParameter>,
        saves_at_exit: bool,
    ) {
        let saved_ms = saved_ms.unwrap_or(self.started_ms);
        let status = Cell::new(SaveStatus { saved_ms, ..SaveStatus::default() });
        let saves_at_exit = Cell::new(saves_at_exit);
        self.saver.replace(Some(Rc::new(Saver { store, status, saves_at_exit })));
        let mut settings = self.settings.borrow_mut();
        settings.retain(|known| location.iter().all(|new| new.name != known.name));
        settings.extend(location);
    }

    /// Returns the save command called `name`, if saves are enabled.
    pub(crate) fn save_command(&self, name: &[u8]) -> Option<&'static Spec> {
        self.saver.borrow().as_ref()?;
        COMMANDS.iter().find(|spec| is(name, spec.name))
    }

    /// Starts a save, and returns the future that completes it. No other save may be running.
    pub(super) fn begin_save(
        &self,
        saver: Rc<Saver>,
    ) -> impl Future<Output = Result<u64, String>> + use<> {
        saver.status.set(SaveStatus { is_running: true, ..saver.status.get() });
        let entries = shard_entries(&self.api().status());
        let export = self.api().export(Export::default(), Consistency::Linearizable);
        let env = self.env.clone();
        async move {
            let result = saver.store(export).await;
            saver.finish(&result, entries, env.clock.wall_ms());
            result
        }
    }
}

impl Session {
    /// Executes one of the commands that have the ID of SYNC.
    pub(crate) fn sync_or_save(&mut self, spec: &Spec, args: Args<'_>) -> DispatchResult {
        let saver = self.server.saver.borrow().clone();
        let Some(saver) = saver.filter(|_| spec.name != "SYNC") else { return self.sync() };
        // Order matters: the file must contain this connection's writes, and the reply to SAVE
        // bypasses the reply queue.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        let status = saver.status.get();
        if spec.name == "LASTSAVE" {
            self.reply(number(status.saved_ms / 1000));
        } else if spec.name == "SHUTDOWN" {
            self.shutdown(args, saver);
        } else if spec.name == "BGREWRITEAOF" {
            // Many scripts discard the reply, so INFO and the log report the failure too.
            if !status.has_refused_rewrite {
                tracing::error!(addr = %self.profile.addr, "{NO_REWRITE}");
            }
            saver.status.set(SaveStatus { has_refused_rewrite: true, ..status });
            self.reply(Reply::err(NO_REWRITE));
        } else if args.len() > 2 || args.get(1).is_some_and(|option| !is(option, "SCHEDULE")) {
            self.reply(Reply::syntax());
        } else if status.is_running {
            self.reply(Reply::err("Background save already in progress"));
        } else {
            self.save(spec, saver);
        }
        DispatchResult::Done
    }

    fn save(&mut self, spec: &Spec, saver: Rc<Saver>) {
        let record = || Record::new(Subject::Backup, "save").by(self.profile.actor());
        let record = match self.server.audit.begin(record) {
            Ok(record) => record,
            Err(error) => return self.answer(&Err(error)),
        };
        let saving = self.server.begin_save(saver);
        let saved = async move {
            let result = saving.await;
            record.end(if result.is_ok() { Outcome::Ok } else { Outcome::Failed });
            Some(match result {
                Ok(_) => Reply::Ok,
                Err(why) => Reply::err(format!("the RDB file was not saved: {why}")),
            })
        };
        if spec.name == "SAVE" {
            self.wait_for_task(saved);
        } else {
            self.server.env.tasks.spawn(Box::pin(async move { drop(saved.await) }));
            self.reply(Reply::Simple("Background saving started".into()));
        }
    }

    /// Blocks the connection until `task` returns the reply, or `None` to close the connection.
    /// The task continues if the client disconnects.
    pub(super) fn wait_for_task(&mut self, task: impl Future<Output = Option<Reply>> + 'static) {
        let (sender, done) = oneshot::channel();
        // After a disconnect, nobody waits for the reply.
        self.server.env.tasks.spawn(Box::pin(async move { drop(sender.send(task.await)) }));
        self.blocked = StallReason::Save { done, muted: self.muted };
        self.profile.blocked.set(true);
    }

    /// Completes SAVE or SHUTDOWN once its task has ended. Returns whether the task has ended.
    pub(crate) fn poll_save(&mut self, cx: &mut Context<'_>) -> bool {
        let StallReason::Save { done, muted } = &mut self.blocked else { return false };
        let Poll::Ready(reply) = Pin::new(done).poll(cx) else { return false };
        match reply.unwrap_or_else(|_| Some(Reply::err("the save was interrupted"))) {
            None => self.ending = true,
            Some(_) if *muted => {}
            Some(reply) => self.send(None, Ok(reply), CommandKind::Write),
        }
        self.blocked = StallReason::No;
        self.profile.blocked.set(false);
        true
    }
}
