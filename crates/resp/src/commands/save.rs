//! Implements SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE and automatic saves for a node that has replaced
//! a Redis server, whose backup scripts still copy Redis' files. Also registers SHUTDOWN, which
//! `shutdown` implements.
//!
//! Other nodes have no such file, so these commands are not in the command table. They use the ID
//! of SYNC, which produces the same file. SYNC's statistics therefore cover them, but ACL rules
//! apply by name, as in Redis.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::backup::{Backup, BackupFuture, ExportOptions, Target};
use quorate_api::command::{Family, Flags};
use quorate_api::{Args, CommandId, Consistency, Reply, Spec, Status};
use quorate_env::{Clock, Mono};
use tokio::sync::oneshot;

use super::number;
use super::save_rules::SaveRules;
use crate::blocked::StallReason;
use crate::options::ConfigParameter;
use crate::replies::CommandKind;
use crate::server::PerThreadServer;
use crate::session::{DispatchResult, Session};
use crate::words::is;

/// Stores an RDB stream, which ends with an empty chunk if it is complete. The future must succeed
/// only once the complete file is durable. An error says why the file was not stored. The second
/// argument is true if the append-only file must be replaced too.
pub type StoreDumpFn =
    Box<dyn Fn(Backup, bool) -> Pin<Box<dyn Future<Output = Result<(), String>>>>>;

/// The error for BGREWRITEAOF while `appendonly` is off. If the command reported success, a backup
/// script would copy outdated files.
const NO_REWRITE: &str = "BGREWRITEAOF requires the directive appendonly yes; send BGSAVE and copy \
                          the RDB file instead";
/// How often the rules for automatic saves are evaluated.
const RULES_PAUSE: Duration = Duration::from_secs(1);
/// The pause after an automatic save has failed, as in Redis.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Describes the files that a node maintains in place of a Redis server.
pub struct SaveOptions {
    /// Replaces the files.
    pub store: StoreDumpFn,
    /// The server that must be able to load the files.
    pub target: Target,
    /// The modification time of the existing RDB file, if there is one.
    pub saved_ms: Option<u64>,
    /// The initial value of the setting `save`.
    pub rules: SaveRules,
    /// The initial value of the setting `appendonly`.
    pub is_append_only: bool,
    /// The CONFIG settings with which scripts find the server and its files.
    pub settings: Vec<ConfigParameter>,
}

impl std::fmt::Debug for SaveOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SaveOptions").field("rules", &self.rules).finish_non_exhaustive()
    }
}

static COMMANDS: [Spec; 5] = [
    row("SAVE", 1),
    row("BGSAVE", -1),
    row("LASTSAVE", 1).flags(Flags::ANYTIME),
    row("BGREWRITEAOF", 1),
    row("SHUTDOWN", -1).flags(Flags::ANYTIME),
];

const fn row(name: &'static str, arity: i32) -> Spec {
    Spec::new(CommandId::Sync, name, arity, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::NO_MULTI)
}

fn yes_or_no(text: &str) -> Result<&'static str, String> {
    let word = ["yes", "no"].into_iter().find(|word| text.eq_ignore_ascii_case(word));
    word.ok_or_else(|| "argument must be 'yes' or 'no'".to_owned())
}

/// The state of the node's RDB file, as INFO reports it.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent fields of INFO")]
pub(crate) struct SaveStatus {
    pub(crate) is_running: bool,
    /// The most recent save has failed.
    pub(crate) has_failed: bool,
    /// Each save also rewrites the append-only file.
    pub(crate) is_append_only: bool,
    /// CONFIG SET has enabled the append-only file, and no save has written that file yet.
    pub(crate) is_rewrite_due: bool,
    /// A client's BGREWRITEAOF was refused, and no save has succeeded since then.
    pub(crate) has_refused_rewrite: bool,
    /// The Unix time of the most recent successful save.
    pub(crate) saved_ms: u64,
    /// The log index of the state in the file, or 0 before the first save of this process.
    pub(crate) saved_index: u64,
    /// The node's change counters when the most recent successful save began.
    pub(crate) saved_counts: ChangeCounts,
    /// The number of successful saves of this process.
    pub(crate) count: u64,
}

impl SaveStatus {
    /// Counts the changes since the last successful save. One log entry can contain many write
    /// commands, and other entries, such as expirations, contain none.
    pub(crate) fn changes(&self, status: &Status) -> u64 {
        let (now, saved) = (ChangeCounts::of(status), self.saved_counts);
        let in_shards = now.shard_entries.saturating_sub(saved.shard_entries);
        let entries = status.applied.saturating_sub(self.saved_index).saturating_add(in_shards);
        entries.max(now.writes.saturating_sub(saved.writes))
    }

    pub(crate) fn is_rewriting(&self) -> bool {
        self.is_append_only && self.is_running
    }

    pub(crate) fn has_rewrite_failed(&self) -> bool {
        self.has_refused_rewrite || (self.is_append_only && self.has_failed)
    }
}

/// Counts the changes that the root group's log index does not show: the entries of shards, and the
/// individual write commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChangeCounts {
    /// The sum of the applied log indexes of all shards.
    shard_entries: u64,
    writes: u64,
}

impl ChangeCounts {
    pub(crate) fn of(status: &Status) -> Self {
        let applied = status.shards.iter().map(|shard| shard.nearest().applied);
        Self { shard_entries: applied.fold(0, u64::saturating_add), writes: status.writes }
    }
}

/// Runs one save at a time.
pub(crate) struct RdbSaver {
    store: StoreDumpFn,
    target: Target,
    pub(crate) status: Cell<SaveStatus>,
    pub(super) rules: RefCell<SaveRules>,
    /// The end of the last successful save, or the start of the node.
    saved_at: Cell<Mono>,
    /// Whether a client's SHUTDOWN has saved the RDB file, or `None` before any SHUTDOWN. If set,
    /// this value, and not the `save` rules, decides whether the node saves again when it exits.
    pub(super) has_shutdown_saved: Cell<Option<bool>>,
}

impl RdbSaver {
    /// Writes the RDB stream `export` to the files, and returns the log index of the exported
    /// state.
    async fn store(&self, export: BackupFuture) -> Result<u64, String> {
        let backup = export.await.map_err(|error| error.to_string())?;
        let (index, is_append_only) = (backup.index, self.status.get().is_append_only);
        (self.store)(backup, is_append_only).await?;
        if is_append_only {
            self.status.set(SaveStatus { is_rewrite_due: false, ..self.status.get() });
        }
        Ok(index)
    }

    /// Applies CONFIG SET appendonly. As in Redis, enabling the file causes a rewrite.
    fn set_append_only(&self, is_append_only: bool) {
        let before = self.status.get();
        let is_rewrite_due = is_append_only && (before.is_rewrite_due || !before.is_append_only);
        self.status.set(SaveStatus { is_append_only, is_rewrite_due, ..before });
    }

    fn finish(&self, result: &Result<u64, String>, counts: ChangeCounts, clock: &dyn Clock) {
        let mut status = self.status.get();
        status.is_running = false;
        status.has_failed = result.is_err();
        match result {
            Ok(index) => {
                status.saved_ms = clock.wall_ms();
                status.saved_index = *index;
                status.saved_counts = counts;
                status.count += 1;
                status.has_refused_rewrite = false;
                self.saved_at.set(clock.now());
            }
            Err(why) => tracing::error!("the RDB file was not saved: {why}"),
        }
        self.status.set(status);
    }

    /// Returns the number of changes from which an automatic save is due now, or `None` if no save
    /// is due at all. Redis keeps an append-only file current even without `save` rules, so the
    /// default rules apply if that file is enabled and no rules are set.
    fn changes_due(&self, now: Mono) -> Option<u64> {
        let (rules, status) = (self.rules.borrow(), self.status.get());
        let since_save = now.since(self.saved_at.get());
        if status.is_running {
            None
        } else if status.is_rewrite_due {
            Some(0)
        } else if rules.is_empty() && status.is_append_only {
            SaveRules::default().changes_due(since_save)
        } else {
            rules.changes_due(since_save)
        }
    }
}

impl PerThreadServer {
    /// Enables the commands of this module, and starts the task for automatic saves.
    pub fn enable_saves(self: &Rc<Self>, options: SaveOptions) {
        let SaveOptions { store, target, saved_ms, rules, is_append_only, mut settings } = options;
        let saved_ms = saved_ms.unwrap_or(self.started_ms);
        let initial_rules = rules.to_string();
        let saver = Rc::new(RdbSaver {
            store,
            target,
            status: Cell::new(SaveStatus { saved_ms, is_append_only, ..SaveStatus::default() }),
            rules: RefCell::new(rules),
            saved_at: Cell::new(self.env.clock.now()),
            has_shutdown_saved: Cell::new(None),
        });
        self.saver.replace(Some(Rc::clone(&saver)));
        self.env.tasks.spawn(Box::pin(Rc::clone(self).save_by_rules(Rc::clone(&saver))));
        let (switch, initial) = (Rc::clone(&saver), if is_append_only { "yes" } else { "no" });
        let set_append_only = move |word| switch.set_append_only(word == "yes");
        settings.push(ConfigParameter::changeable(
            "appendonly",
            initial,
            yes_or_no,
            set_append_only,
        ));
        let set_rules = move |rules| drop(saver.rules.replace(rules));
        settings.push(ConfigParameter::changeable(
            "save",
            initial_rules,
            SaveRules::parse,
            set_rules,
        ));
        let mut known = self.settings.borrow_mut();
        known.retain(|old| settings.iter().all(|new| new.name != old.name));
        known.extend(settings);
    }

    /// Saves whenever a rule requires that, until the shutdown begins.
    async fn save_by_rules(self: Rc<Self>, saver: Rc<RdbSaver>) {
        let clock = &self.env.clock;
        while !self.is_draining() {
            if let Some(changes) = saver.changes_due(clock.now())
                && !self.is_loading()
                && saver.status.get().changes(&self.api().status()) >= changes
                && self.begin_save(Rc::clone(&saver), Consistency::Linearizable).await.is_err()
            {
                clock.sleep(RETRY_PAUSE).await;
            } else {
                clock.sleep(RULES_PAUSE).await;
            }
        }
    }

    /// Returns the save command called `name`, if saves are enabled. A node enables them only after
    /// it has loaded its snapshot. Until then, such a command waits or gets `LOADING`, as in Redis.
    pub(crate) fn save_command(&self, name: &[u8]) -> Option<&'static Spec> {
        let may_be_enabled_later = self.is_loading() && !self.is_draining();
        if self.saver.borrow().is_none() && !may_be_enabled_later {
            return None;
        }
        COMMANDS.iter().find(|spec| is(name, spec.name))
    }

    /// Starts a save, and returns the future that completes it. No other save may be running.
    pub(super) fn begin_save(
        &self,
        saver: Rc<RdbSaver>,
        consistency: Consistency,
    ) -> impl Future<Output = Result<u64, String>> + use<> {
        saver.status.set(SaveStatus { is_running: true, ..saver.status.get() });
        let counts = ChangeCounts::of(&self.api().status());
        let options = ExportOptions { target: saver.target, ..ExportOptions::default() };
        let export = self.api().export(options, consistency);
        let env = self.env.clone();
        async move {
            let result = saver.store(export).await;
            saver.finish(&result, counts, &*env.clock);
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
        } else if spec.name == "BGREWRITEAOF" && !status.is_append_only {
            // Many scripts discard the reply, so INFO and the log report the failure too.
            if !status.has_refused_rewrite {
                tracing::error!(addr = %self.profile.addr, "{NO_REWRITE}");
            }
            saver.status.set(SaveStatus { has_refused_rewrite: true, ..status });
            self.reply(Reply::err(NO_REWRITE));
        } else if args.len() > 2 || args.get(1).is_some_and(|option| !is(option, "SCHEDULE")) {
            self.reply(Reply::syntax());
        } else if status.is_running && spec.name == "BGREWRITEAOF" {
            self.reply(Reply::err("Background append only file rewriting already in progress"));
        } else if status.is_running {
            self.reply(Reply::err("Background save already in progress"));
        } else {
            self.save(spec, saver);
        }
        DispatchResult::Done
    }

    fn save(&mut self, spec: &Spec, saver: Rc<RdbSaver>) {
        let record = || Record::new(Category::Backup, "save").by(self.profile.actor());
        let record = match self.server.audit.begin(record) {
            Ok(record) => record,
            Err(error) => return self.answer(&Err(error)),
        };
        let saving = self.server.begin_save(saver, Consistency::Linearizable);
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
            let started = match spec.name {
                "BGSAVE" => "Background saving started",
                _ => "Background append only file rewriting started",
            };
            self.reply(Reply::Simple(started.into()));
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
