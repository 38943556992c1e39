//! The cut-over: who asks for it, and the pause of the source's writes.

use std::io::{self, BufRead as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_env::real::Executor;
use quorate_resp::Value;
use rustix::termios;
use tokio::signal::unix::{SignalKind, signal};

use super::board::{Board, Shard, locked, say};
use super::connection::{Connection, Endpoint};
use super::halt::{Halt, Outcome};
use super::options::Options;

/// Writes that wait at the source would take effect there when the pause ends, and be lost. So it
/// lasts until the server is long out of use.
const PAUSE_HOURS: u64 = 24;
const STALL_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(5);

/// From now on SIGUSR1 asks for the cut-over.
pub(super) fn listen_for_cut_over(board: &Arc<Board>) -> io::Result<()> {
    let executor = Executor::new()?;
    let mut signal = executor.run(async { signal(SignalKind::user_defined1()) })?;
    let asked = Arc::clone(board);
    board.spawn("cut-over", move || {
        executor.run(signal.recv());
        asked.cuts_over.store(true, SeqCst);
        Ok(())
    });
    Ok(())
}

/// Waits for what other threads do. If one of them fails, the process ends.
pub(super) fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        std::thread::sleep(POLL);
    }
}

/// Waits until the cluster has what has arrived by now.
pub(super) fn catch_up(shards: &[Arc<Shard>]) {
    let marks: Vec<_> = shards.iter().map(|shard| shard.received.load(SeqCst)).collect();
    until(|| shards.iter().zip(&marks).all(|(shard, mark)| shard.has_reached(*mark)));
}

/// Waits until the cluster has a paused shard's last write, as long as it comes nearer: the
/// source's clients wait, too.
pub(super) fn await_offset(shard: &Shard, offset: u64) -> Outcome<()> {
    while !shard.has_reached(offset) {
        let (applied, since) = (shard.applied.load(SeqCst), Instant::now());
        until(|| shard.has_reached(offset.min(applied + 1)) || since.elapsed() > STALL_MAX);
        if !shard.has_reached(offset.min(applied + 1)) {
            return Err(Halt::Failed(format!("its last writes have not come for {STALL_MAX:?}")));
        }
    }
    Ok(())
}

/// Waits until the import has caught up, and the user wants the cut-over.
pub(super) fn await_cut_over(options: &Options, board: &Arc<Board>, shards: &[Arc<Shard>]) {
    // The second round is for what has arrived during the first.
    catch_up(shards);
    catch_up(shards);
    if !options.cuts_over {
        // A process in the background would be stopped if it read the terminal.
        let terminal = termios::tcgetpgrp(io::stdin());
        // What was typed during the copy is no answer to this.
        let has_keyboard = terminal == Ok(rustix::process::getpgrp())
            && termios::tcflush(io::stdin(), termios::QueueSelector::IFlush).is_ok();
        let (enter, pid) = (if has_keyboard { "press Enter, or " } else { "" }, std::process::id());
        say(&format!("caught up; to cut over, {enter}run: kill -USR1 {pid}"));
        if has_keyboard {
            let asked = Arc::clone(board);
            board.spawn("keyboard", move || {
                if io::stdin().lock().skip_until(b'\n').is_ok_and(|bytes| bytes > 0) {
                    asked.cuts_over.store(true, SeqCst);
                }
                Ok(())
            });
        }
        until(|| board.cuts_over.load(SeqCst));
        catch_up(shards);
    }
    say("cutting over");
}

/// Pauses the writes of `server`, on `connection` to it. The inner error is its refusal.
pub(super) fn pause(
    board: &Board,
    server: &Endpoint,
    connection: &mut Connection,
) -> Outcome<Result<(), String>> {
    // Held until the server has answered, so that `undo` can't come in between.
    let mut paused = locked(&board.paused);
    let paused = paused.as_mut().ok_or(Halt::Elsewhere)?;
    paused.push(server.clone());
    let ms = (PAUSE_HOURS * 3_600_000).to_string();
    if let Value::Error(why) = connection.call(&["CLIENT", "PAUSE", &ms, "WRITE"])? {
        paused.pop();
        return Ok(Err(format!(
            "{} refuses CLIENT PAUSE ({why}), so what was written there after the comparison is \
             not copied",
            server.addr
        )));
    }
    Ok(Ok(()))
}

/// What the user must know after a cut-over with these results of [`pause`].
pub(super) fn notes(pauses: Vec<Result<(), String>>) -> Vec<String> {
    let paused = pauses.iter().any(Result::is_ok).then(|| {
        format!(
            "the source's writes stay paused for {PAUSE_HOURS} hours. Point the application at the \
             cluster, and then shut the source down; CLIENT UNPAUSE there goes back"
        )
    });
    pauses.into_iter().filter_map(Result::err).chain(paused).collect()
}

/// Lets the source go on after a cut-over that has failed; returns what to tell the user.
pub(super) fn undo(board: &Board) -> Vec<String> {
    let unpause = |server: Endpoint| match server
        .connect()
        .and_then(|mut it| it.demand(&["CLIENT", "UNPAUSE"]))
    {
        Ok(_) => format!("{} takes writes again.", server.addr),
        Err(why) => format!("{} may still be paused ({why}): send CLIENT UNPAUSE.", server.addr),
    };
    locked(&board.paused).take().into_iter().flatten().map(unpause).collect()
}
