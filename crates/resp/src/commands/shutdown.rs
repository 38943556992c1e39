//! Implements SHUTDOWN, and the save at the end of a process, for a node that has replaced a Redis
//! server. `save` registers the command.
//!
//! The node's own data is always durable. These saves keep the RDB and append-only files current,
//! so that an operator can switch back to Redis. A member of a larger cluster saves only on
//! request, because the other members continue to accept writes.

use std::rc::Rc;
use std::time::Duration;

use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::{Args, Consistency, Reply};

use super::save::RdbSaver;
use crate::server::PerThreadServer;
use crate::session::Session;
use crate::words::is;

/// How often a shutdown checks whether its current step has ended.
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// The options of SHUTDOWN.
struct ShutdownOptions {
    /// True for SAVE, and false for NOSAVE. With `None`, the configuration decides whether to save.
    saves: Option<bool>,
    is_forced: bool,
}

impl ShutdownOptions {
    fn parse(args: Args<'_>) -> Result<Self, Reply> {
        const WORDS: [&str; 5] = ["SAVE", "NOSAVE", "NOW", "FORCE", "ABORT"];
        let [save, no_save, now, force, abort] =
            WORDS.map(|word| args.iter_from(1).any(|arg| is(arg, word)));
        let are_known = args.iter_from(1).all(|arg| WORDS.iter().any(|word| is(arg, word)));
        if !are_known || (save && no_save) || (abort && (save || no_save || now || force)) {
            return Err(Reply::syntax());
        }
        // NOW and ABORT concern Redis' wait for lagging replicas, which Raft does not need.
        if abort {
            return Err(Reply::err("No shutdown in progress."));
        }
        Ok(Self { saves: (save || no_save).then_some(save), is_forced: force })
    }
}

impl PerThreadServer {
    /// Waits until a client's SHUTDOWN has succeeded. The caller must then stop the node.
    pub async fn shutdown_requested(&self) {
        // The sender lives as long as `self`, so this can't fail.
        drop(self.is_shutdown_requested.subscribe().wait_for(|is_requested| *is_requested).await);
    }

    /// Returns true if a shutdown must call [`PerThreadServer::save_at_exit`].
    pub fn saves_at_exit(&self) -> bool {
        let Some(saver) = self.saver.borrow().clone() else { return false };
        let has_rules = !saver.rules.borrow().is_empty();
        // Redis leaves a complete append-only file even after SHUTDOWN NOSAVE.
        let is_enabled = saver.status.get().is_append_only
            || saver.has_shutdown_saved.get().unwrap_or(has_rules);
        // A node that has not joined a cluster has no data.
        is_enabled && !self.api().status().members.is_empty()
    }

    /// Saves the RDB file unless it is already current. Call this once clients can no longer write.
    /// Returns true if the file is current. A failure is logged.
    pub async fn save_at_exit(&self) -> bool {
        let Some(saver) = self.saver.borrow().clone() else { return false };
        let (status, saves) = (self.api().status(), saver.status.get());
        // Only a single unsharded node can tell from its applied index that the file is current.
        // The index covers neither shards nor the writes that other members have applied.
        let is_alone = status.shards.is_empty() && status.members.len() == 1;
        let is_current = is_alone && saves.saved_index == status.applied && !saves.is_rewrite_due;
        is_current || self.save_next(&saver).await
    }

    /// Waits for a running save, whose state may be old, and then saves. Returns true on success.
    async fn save_next(&self, saver: &Rc<RdbSaver>) -> bool {
        while saver.status.get().is_running {
            self.env.clock.sleep(POLL_PAUSE).await;
        }
        let save = async |consistency| self.begin_save(Rc::clone(saver), consistency).await.is_ok();
        if self.api().status().members.len() == 1 {
            return save(Consistency::Linearizable).await;
        }
        // Fall back to a stale save if the linearizable save is impossible: when a whole cluster is
        // being stopped, its last members have no majority.
        if self.api().status().leader != 0 && save(Consistency::Linearizable).await {
            return true;
        }
        tracing::warn!("saving this node's own state, which can lack the other nodes' last writes");
        save(Consistency::Stale { max_staleness: None }).await
    }

    /// Counts the connections that are not waiting in a blocking command.
    pub fn unblocked_connections(&self) -> usize {
        self.shared.registry.all().iter().filter(|profile| !profile.blocked.get()).count()
    }
}

impl Session {
    /// SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]. On success, the connection closes without a
    /// reply.
    pub(super) fn shutdown(&mut self, args: Args<'_>, saver: Rc<RdbSaver>) {
        let options = match ShutdownOptions::parse(args) {
            Ok(options) => options,
            Err(reply) => return self.reply(reply),
        };
        let record = || Record::new(Category::Start, "shutdown").by(self.profile.actor());
        let record = match self.server.audit.begin(record) {
            Ok(record) => record,
            Err(error) => return self.answer(&Err(error)),
        };
        tracing::info!(addr = %self.profile.addr, "a client has sent SHUTDOWN");
        let server = Rc::clone(&self.server);
        let saves = options.saves.unwrap_or_else(|| server.saves_at_exit());
        self.wait_for_task(async move {
            let is_saved = saves && server.save_next(&saver).await;
            if saves && !is_saved && !options.is_forced {
                record.end(Outcome::Failed);
                return Some(Reply::err("Errors trying to SHUTDOWN. Check logs."));
            }
            record.end(Outcome::Ok);
            // After a successful save, save again at exit, because other clients may have written
            // in the meantime.
            saver.has_shutdown_saved.set(Some(is_saved));
            server.is_shutdown_requested.send_replace(true);
            // Scripts expect the port to be closed once the command has returned.
            while !server.is_draining() {
                server.env.clock.sleep(POLL_PAUSE).await;
            }
            None
        });
    }
}
