//! Implements `quorate import`, which copies data from Redis or Valkey into a cluster by acting as
//! a client of both. Imports [from etcd](from_etcd) and from a [backup] have separate entry points.
//!
//! ```text
//!  files    RDB file, AOF directory ----+              +--> survey    counts keys, finds problems
//!  replica  link --> spool (on disk) ---+-- keys and --+--> blocks --> writer --> the cluster
//!  scan     SCAN and DUMP, events ------+   commands   +--> compare   verifies the copied keys
//! ```
//!
//! Data is written in transactions called blocks. Each block stores the source [position](record)
//! that it reaches, and runs only directly after the previous block. An interrupted import can
//! therefore resume without applying anything twice. In a sharded cluster, a block is divided among
//! [routes], and each Raft group has its own sequence of blocks (see [chains]).
//!
//! The [mapping] assigns each source key its name and database in the cluster. It is applied to
//! keys before they reach a [sink], and to commands during [translation].
//!
//! Each replication link, source shard and writer runs on its own blocking thread. The main thread
//! displays the progress, and ends the process as soon as any thread fails.

mod again;
pub mod backup;
mod blocks;
mod board;
mod chains;
mod changed;
mod clock;
mod commands;
mod compare;
mod differences;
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
mod omitted;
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
mod search_indexes;
mod servers;
mod settings;
mod sink;
mod sketch;
mod source;
mod spool;
mod survey;
mod target;
mod translation;
mod unverified;
mod usage;
mod users;
mod verifier;
mod writer;

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use quorate_client::halt::{Outcome, StepError};

use self::board::{ImportState, ProgressDisplay};
pub use self::etcd::{EtcdReport, coverage as etcd_coverage, run as from_etcd};
pub use self::files::source_files;
#[doc(hidden)]
pub use self::fuzzing::check_append_only;
pub use self::mapping::{KeyFilter, Mapping};
pub use self::omitted::coverage;
pub use self::options::{Options, SourceLocation, UserOptions};
pub use self::report::Report;
pub use self::users::{acl_file_users, translate_user};

/// How often the main thread checks for a signal and redraws the progress.
const TICK: Duration = Duration::from_millis(100);

/// Imports from Redis or Valkey, or only checks whether the import would work. After a failure, the
/// caller must exit the process, because other threads keep running.
///
/// # Errors
/// The import is incomplete. The message describes the remaining state, and how to continue.
pub fn run(options: Options, is_stopped: &dyn Fn() -> bool) -> Outcome<Report> {
    let options = Arc::new(options);
    let cannot = |error| StepError::Failed(format!("can't listen for signals: {error}"));
    let (ends, ended) = mpsc::channel();
    let import_state = Arc::new(ImportState::new(ends.clone()));
    if options.follows {
        pause::listen_for_cut_over(&import_state).map_err(cannot)?;
    }
    import_state.spawn("import", {
        let (options, import_state) = (Arc::clone(&options), Arc::clone(&import_state));
        move || ends.send(Ok(job::run(&options, &import_state)?)).map_err(|_| StepError::Elsewhere)
    });
    let mut display = ProgressDisplay::new();
    let end = loop {
        match ended.recv_timeout(TICK) {
            Ok(end) => break end,
            Err(RecvTimeoutError::Timeout) if !is_stopped() => display.draw(&import_state),
            Err(_) => break Err(StepError::Failed("stopped by a signal".to_owned())),
        }
    };
    drop(display);
    end.map_err(|halt| StepError::Failed(job::give_up(&options, &import_state, &halt)))
}
