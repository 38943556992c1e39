//! `quorate import`: copies the data of Redis or Valkey into a cluster, as a client of both.
//! [`etcd`] is a way of its own.
//!
//! ```text
//!  files    RDB file, AOF directory ----+              +--> survey    what is there, what is unfit
//!  replica  link --> spool (on disk) ---+-- keys and --+--> blocks --> writer --> the cluster
//!  scan     SCAN and DUMP, events ------+   commands   +--> compare   reads the cluster again
//! ```
//!
//! Each block stores the [position](record) that it reaches, and runs only after the block before
//! it. So an import goes on after any break, and applies nothing twice.
//!
//! Every link, every shard and the writer has a thread that blocks. The main thread draws the
//! progress, and ends the process at the first failure of any of them.

mod again;
mod blocks;
mod board;
mod commands;
mod compare;
mod dumps;
mod etcd;
mod events;
mod files;
pub(crate) mod fuzzing;
mod job;
mod link;
mod manifest;
mod options;
mod pause;
mod probes;
mod record;
mod refusals;
mod replica;
mod report;
mod rewrite;
mod scan;
mod servers;
mod sink;
mod sketch;
mod source;
mod spool;
mod survey;
mod target;
mod writer;

use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use quorate_env::mux::Protocol;

use self::board::{Board, Display};
use self::options::{Options, Place};
use crate::failure::Failure;
use crate::flags::IMPORT;
use crate::layers::Layer;
use crate::redis::halt::Halt;
use crate::{stop, tool};

/// How often the main thread looks for a signal, and draws.
const TICK: Duration = Duration::from_millis(100);

/// `quorate import`.
///
/// # Errors
/// Not everything has arrived, or `--check` has found something.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(IMPORT, flags, Protocol::Resp)?;
    let options = Arc::new(Options::of(&layers)?);
    let cannot = |error| Failure::other(format!("can't listen for signals: {error}"));
    let stop = stop::on_signals(false, None).map_err(cannot)?;
    if let (Place::Server(endpoint), true) = (&options.source, options.is_etcd) {
        return etcd::run(&layers, &options, endpoint, &stop, out);
    }
    let (ends, ended) = mpsc::channel();
    let board = Arc::new(Board::new(ends.clone()));
    if options.follows {
        pause::listen_for_cut_over(&board).map_err(cannot)?;
    }
    board.spawn("import", {
        let (options, board) = (Arc::clone(&options), Arc::clone(&board));
        move || ends.send(Ok(job::run(&options, &board)?)).map_err(|_| Halt::Elsewhere)
    });
    let mut display = Display::new();
    let end = loop {
        match ended.recv_timeout(TICK) {
            Ok(end) => break end,
            Err(RecvTimeoutError::Timeout) if !stop.is_asked() => display.draw(&board),
            Err(_) => break Err(Halt::Failed("stopped by a signal".to_owned())),
        }
    };
    drop(display);
    match end {
        Ok(report) => report.show(options.output, out),
        Err(halt) => Err(Failure::other(job::give_up(&options, &board, &halt))),
    }
}
