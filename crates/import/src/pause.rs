//! Implements the cut-over: it waits for the operator's request, pauses writes at the source, and
//! unpauses the source if the import fails.

use std::io::{self, BufRead as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::say;
use quorate_client::redis::connection::{Connection, Endpoint, Info};
use quorate_env::real::Executor;
use quorate_resp::Value;
use rustix::termios;
use tokio::signal::unix::{SignalKind, signal};

use super::board::{ImportState, SourceShard, locked};
use super::options::Options;
use super::servers::{has_sentinels, primary_of_any, replicas_in};

/// The duration of the source's write pause. Blocked writes would run at the source when the pause
/// ends, and be lost, so the pause lasts until long after the server is out of use.
const PAUSE_HOURS: u64 = 24;
const STALL_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(5);

/// Installs a handler that treats SIGUSR1 as a request for the cut-over.
pub(crate) fn listen_for_cut_over(import_state: &Arc<ImportState>) -> io::Result<()> {
    let executor = Executor::new()?;
    let mut signal = executor.run(async { signal(SignalKind::user_defined1()) })?;
    let asked = Arc::clone(import_state);
    import_state.spawn("cut-over", move || {
        executor.run(signal.recv());
        asked.cuts_over.store(true, SeqCst);
        Ok(())
    });
    Ok(())
}

/// Ignores SIGHUP. The handler stays installed for the life of the process, even without a
/// listener.
fn ignore_hangups() -> io::Result<()> {
    Executor::new()?.run(async { signal(SignalKind::hangup()) }).map(drop)
}

/// Polls until `is_so` returns true. Needs no error path: if another thread fails, the process
/// exits.
pub(crate) fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        std::thread::sleep(POLL);
    }
}

/// Waits until the cluster has applied everything received so far.
pub(crate) fn catch_up(shards: &[Arc<SourceShard>]) {
    let marks: Vec<_> = shards.iter().map(|shard| shard.received.load(SeqCst)).collect();
    until(|| shards.iter().zip(&marks).all(|(shard, mark)| shard.has_reached(*mark)));
}

/// Waits until the cluster has applied a paused shard's last write. Fails if progress stalls,
/// because the source's clients are blocked meanwhile.
pub(crate) fn await_offset(shard: &SourceShard, offset: u64) -> Outcome<()> {
    while !shard.has_reached(offset) {
        let (applied, since) = (shard.applied.load(SeqCst), Instant::now());
        until(|| shard.has_reached(offset.min(applied + 1)) || since.elapsed() > STALL_MAX);
        if !shard.has_reached(offset.min(applied + 1)) {
            return Err(StepError::Failed(format!(
                "replication of the source's last writes has made no progress for {STALL_MAX:?}"
            )));
        }
    }
    Ok(())
}

/// Waits until the import has caught up, and the user wants the cut-over.
pub(crate) fn await_cut_over(
    options: &Options,
    import_state: &Arc<ImportState>,
    shards: &[Arc<SourceShard>],
) {
    // The second call covers the changes that arrived during the first.
    catch_up(shards);
    catch_up(shards);
    if !options.cuts_over {
        // A process in the background would be stopped if it read the terminal.
        let terminal = termios::tcgetpgrp(io::stdin());
        // Without a terminal, the process group may be outside the PID namespace, and have no ID.
        let is_foreground = terminal.is_ok_and(|group| group == rustix::process::getpgrp());
        // Discard input typed during the copy, so that it does not trigger the cut-over.
        let has_keyboard =
            is_foreground && termios::tcflush(io::stdin(), termios::QueueSelector::IFlush).is_ok();
        let (enter, pid) = (if has_keyboard { "press Enter, or " } else { "" }, std::process::id());
        say(&format!("caught up; to cut over, {enter}run: kill -USR1 {pid}"));
        if has_keyboard {
            let asked = Arc::clone(import_state);
            import_state.spawn("keyboard", move || {
                if io::stdin().lock().skip_until(b'\n').is_ok_and(|bytes| bytes > 0) {
                    asked.cuts_over.store(true, SeqCst);
                }
                Ok(())
            });
        }
        until(|| import_state.cuts_over.load(SeqCst));
        catch_up(shards);
    }
    // Closing the terminal must not interrupt the import and leave the source paused.
    if let Err(error) = ignore_hangups() {
        say(&format!(
            "warning: can't ignore SIGHUP ({error}); closing the terminal would interrupt the \
             cut-over"
        ));
    }
    say("cutting over; if this process is killed now, send CLIENT UNPAUSE to the source so that \
         it accepts writes again");
}

/// Checks that `server` permits the commands that the cut-over needs. Permissions are checked
/// before arguments, so these probes have no effect.
pub(crate) fn check_rights(server: &Endpoint, reads_keys: bool) -> Outcome<()> {
    let mut connection = server.connect()?;
    let mut refusal = |words: &[&str]| {
        Ok(match connection.call(words)? {
            Value::Error(why) if why.starts_with("NOPERM") || why.contains("unknown") => Some(why),
            _ => None,
        })
    };
    for words in [&["SCAN", "none"], &["DUMP", ""]].into_iter().filter(|_| reads_keys) {
        if let Some(why) = refusal(words)? {
            let addr = &server.addr;
            return Err(StepError::Failed(format!(
                "{addr} rejected SCAN or DUMP, which the comparison needs: {why}"
            )));
        }
    }
    if let Some(why) = refusal(&["CLIENT", "PAUSE", "none"])? {
        let addr = &server.addr;
        say(&format!(
            "warning: {addr} rejected CLIENT PAUSE ({why}); stop all clients that write to this \
             server before the cut-over"
        ));
    }
    Ok(())
}

/// The write pause on one shard of the source.
pub(crate) struct WritePause {
    pub(crate) primary: Endpoint,
    /// The primary's reply to INFO replication, read after it was paused.
    info: Info,
    /// What the user must know about servers that are not paused.
    notes: Vec<String>,
}

impl WritePause {
    /// Finds the primary of `servers`, and pauses its writes.
    pub(crate) fn begin(import_state: &ImportState, servers: &[Endpoint]) -> Outcome<Self> {
        let (primary, mut connection) = primary_of_any(servers)?;
        let addr = &primary.addr;
        let mut notes =
            Vec::from_iter(pause(import_state, &primary, &mut connection)?.err().map(|why| {
                format!(
                    "{why}, so writes that this server accepts after the cut-over are not copied"
                )
            }));
        let info = connection.info("replication")?;
        if info.get("role").is_none() {
            notes.push(format!(
                "{addr} does not report its replication role. If it is a replica, its primary is \
                 not paused and still accepts writes"
            ));
        }
        Ok(Self { primary, info, notes })
    }

    /// Returns false if the shard may still accept writes.
    pub(crate) fn is_certain(&self) -> bool {
        self.notes.is_empty()
    }

    /// The offset of the last write.
    pub(crate) fn offset(&self) -> Outcome<u64> {
        let why =
            || format!("{} does not report its replication offset in INFO", self.primary.addr);
        self.info.number("master_repl_offset").ok_or_else(|| StepError::Failed(why()))
    }

    /// Waits until `replica` has the primary's last write. Fails if the replica stops making
    /// progress.
    pub(crate) fn await_replica(&self, replica: &Endpoint) -> Outcome<Connection> {
        let (mut connection, wanted) = (replica.connect()?, self.offset()?);
        let (mut reached, mut since) = (None, Instant::now());
        loop {
            let info = connection.info("replication")?;
            let offset = info.number("slave_repl_offset");
            let why = match offset {
                None => {
                    "the server is no longer a replica, or does not report its replication offset"
                        .to_owned()
                }
                Some(offset) if offset >= wanted => return Ok(connection),
                Some(_) if offset == reached && since.elapsed() > STALL_MAX => {
                    format!(
                        "this replica is behind its primary and has made no progress for \
                         {STALL_MAX:?}"
                    )
                }
                Some(_) => {
                    if std::mem::replace(&mut reached, offset) != offset {
                        since = Instant::now();
                    }
                    std::thread::sleep(POLL);
                    continue;
                }
            };
            return Err(StepError::Failed(why).within(&replica.addr));
        }
    }

    /// Also pauses the replicas if sentinels monitor the primary. The pause blocks the sentinels'
    /// PUBLISH and the PING behind it, so they consider the primary down and would fail over to a
    /// replica. A paused replica applies nothing, so the import must already have the last write.
    pub(crate) fn extend(&mut self, import_state: &ImportState) -> Outcome<()> {
        let replicas = replicas_in(&self.info);
        if replicas.is_empty() || !self.is_certain() {
            return Ok(());
        }
        let is_watched = match has_sentinels(&mut self.primary.connect()?)? {
            Some(false) => return Ok(()),
            Some(true) => true,
            None => false,
        };
        for replica in replicas.iter().map(|addr| self.primary.at(addr)) {
            let paused = self.await_replica(&replica).and_then(|mut it| {
                pause(import_state, &replica, &mut it)?.map_err(StepError::Failed)
            });
            let advice = "a sentinel could promote this unpaused replica, and later writes to it \
                          would be lost";
            match paused {
                Ok(()) => {}
                Err(StepError::Elsewhere) => return Err(StepError::Elsewhere),
                Err(why) if is_watched => {
                    return Err(StepError::Failed(format!(
                        "{why}; {advice}: stop the sentinels first"
                    )));
                }
                Err(why) => self.notes.push(format!("{why}; {advice}: stop any sentinels now")),
            }
        }
        Ok(())
    }
}

/// Pauses writes on `server` through `connection`. The inner error means that the server refused.
fn pause(
    import_state: &ImportState,
    server: &Endpoint,
    connection: &mut Connection,
) -> Outcome<Result<(), String>> {
    // Hold the lock until the server has replied, so that `undo` can't run in between.
    let mut paused = locked(&import_state.paused);
    let paused = paused.as_mut().ok_or(StepError::Elsewhere)?;
    paused.push(server.clone());
    let ms = (PAUSE_HOURS * 3_600_000).to_string();
    if let Value::Error(why) = connection.call(&["CLIENT", "PAUSE", &ms, "WRITE"])? {
        paused.pop();
        return Ok(Err(format!("{} rejected CLIENT PAUSE ({why})", server.addr)));
    }
    import_state.paused_at.get_or_init(Instant::now);
    Ok(Ok(()))
}

/// What the user must know after a cut-over.
pub(crate) fn notes(import_state: &ImportState, pauses: Vec<WritePause>) -> Vec<String> {
    let paused = locked(&import_state.paused);
    let addrs: Vec<_> = paused.iter().flatten().map(|server| server.addr.as_str()).collect();
    let paused = (!addrs.is_empty()).then(|| {
        format!(
            "the source's writes stay paused for {PAUSE_HOURS} hours, unless the source restarts. \
             Point the application at the cluster, and then shut the source down. To keep using \
             the source instead, send CLIENT UNPAUSE to {}",
            addrs.join(", ")
        )
    });
    pauses.into_iter().flat_map(|pause| pause.notes).chain(paused).collect()
}

/// Unpauses the source after a failed cut-over, and returns the messages for the user.
pub(crate) fn undo(import_state: &ImportState) -> Vec<String> {
    let unpause = |server: Endpoint| match server
        .connect()
        .and_then(|mut it| it.demand(&["CLIENT", "UNPAUSE"]))
    {
        Ok(_) => format!("{} accepts writes again.", server.addr),
        Err(why) => format!("{} may still be paused ({why}): send CLIENT UNPAUSE.", server.addr),
    };
    locked(&import_state.paused).take().into_iter().flatten().map(unpause).collect()
}
