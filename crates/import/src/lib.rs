//! `quorate import`: copies the data of Redis or Valkey into a cluster, as a client of both.
//! An import from etcd has [a way of its own](from_etcd), and so has one from a [backup].
//!
//! ```text
//!  files    RDB file, AOF directory ----+              +--> survey    what is there, what is unfit
//!  replica  link --> spool (on disk) ---+-- keys and --+--> blocks --> writer --> the cluster
//!  scan     SCAN and DUMP, events ------+   commands   +--> compare   reads the cluster again
//! ```
//!
//! Each block stores the [position](record) that it reaches, and runs only after the block before
//! it. So an import goes on after any break, and applies nothing twice. With shards, a block is
//! divided among [routes], and each Raft group has one of the [chains] of steps.
//!
//! Sources have their own names and databases. Keys get those of the [mapping] on their way to a
//! [sink], and commands in their [translation].
//!
//! Every link, every shard and every writer has a thread that blocks. The main thread draws the
//! progress, and ends the process at the first failure of any of them.

mod again;
pub mod backup;
mod blocks;
mod board;
mod chains;
mod changed;
mod clock;
mod commands;
mod compare;
mod dumps;
mod etcd;
mod events;
mod files;
mod fuzzing;
mod job;
mod lag;
mod link;
mod manifest;
mod mapping;
mod obstacles;
mod options;
mod pause;
mod probes;
mod record;
mod refusals;
mod replica;
mod report;
mod rewrite;
mod routes;
mod scan;
mod servers;
mod sink;
mod sketch;
mod source;
mod spool;
mod survey;
mod target;
mod translation;
mod users;
mod writer;

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use quorate_client::halt::{Halt, Outcome};

use self::board::{Board, Display};
pub use self::etcd::{EtcdReport, run as from_etcd};
#[doc(hidden)]
pub use self::fuzzing::check_append_only;
pub use self::mapping::{Mapping, Selection};
pub use self::options::{Options, Place, UserOptions};
pub use self::report::Report;

/// How often the main thread looks for a signal, and draws.
const TICK: Duration = Duration::from_millis(100);

/// Imports from Redis or Valkey, or only checks whether that would work. After a failure the
/// process must end, because other threads go on.
///
/// # Errors
/// Not everything has arrived. The text says what is left behind, and how to go on.
pub fn run(options: Options, is_stopped: &dyn Fn() -> bool) -> Outcome<Report> {
    let options = Arc::new(options);
    let cannot = |error| Halt::Failed(format!("can't listen for signals: {error}"));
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
            Err(RecvTimeoutError::Timeout) if !is_stopped() => display.draw(&board),
            Err(_) => break Err(Halt::Failed("stopped by a signal".to_owned())),
        }
    };
    drop(display);
    end.map_err(|halt| Halt::Failed(job::give_up(&options, &board, &halt)))
}
