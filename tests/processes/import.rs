//! Tests `quorate import` from real servers and from their data files. This file contains the code
//! that starts and controls an import.

pub(crate) mod backups;
mod check;
mod cut_over;
pub(crate) mod etcd;
mod files;
mod mapped;
pub(crate) mod running;
pub(crate) mod servers;
mod unreplayable;
mod users;
mod verdicts;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::quorate;

/// A running `quorate import` process.
pub(crate) struct ImportProcess {
    child: Child,
    log: PathBuf,
}

impl ImportProcess {
    pub(crate) fn through(cluster: &Cluster, node: usize, args: &[&str]) -> Self {
        Self::at(cluster, cluster.addr(node), args)
    }

    /// Imports through `addr`, with the cluster's directory for the spool.
    fn at(cluster: &Cluster, addr: &str, args: &[&str]) -> Self {
        let (log, path) = tempfile::NamedTempFile::new_in(cluster.dir()).unwrap().keep().unwrap();
        let mut command = quorate::command(&["import", "--addr", addr]);
        command.args(args).current_dir(cluster.dir()).stdin(Stdio::null());
        command.stdout(File::try_clone(&log).unwrap()).stderr(log);
        Self { child: command.spawn().unwrap(), log: path }
    }

    pub(crate) fn start(cluster: &Cluster, args: &[&str]) -> Self {
        Self::through(cluster, cluster.running()[0], args)
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    #[track_caller]
    pub(crate) fn caught_up(mut self) -> Self {
        until("the import to catch up", 3 * LONG, || {
            assert!(self.child.try_wait().unwrap().is_none(), "{}", self.said());
            if self.said().contains("caught up") { Ok(()) } else { Err(self.said()) }
        });
        self
    }

    pub(crate) fn cut_over(self) -> Self {
        self.signal(Signal::USR1);
        self
    }

    /// Waits for the import to exit with `code`, and returns its output.
    #[track_caller]
    fn ends(mut self, code: i32) -> String {
        let status = until("the import to end", 3 * LONG, || {
            self.child.try_wait().unwrap().ok_or_else(|| self.said())
        });
        assert_eq!(status.code(), Some(code), "{}", self.said());
        self.said()
    }

    #[track_caller]
    pub(crate) fn succeeds(self) -> String {
        self.ends(0)
    }

    /// Waits for the import to fail with a message that contains all of `parts`.
    #[track_caller]
    pub(crate) fn fails_with(self, parts: &[&str]) {
        let said = self.ends(1);
        parts.iter().for_each(|part| assert!(said.contains(part), "no {part:?} in: {said}"));
    }
}

/// Kills the import with SIGKILL.
impl Drop for ImportProcess {
    fn drop(&mut self) {
        // The process has usually exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Asserts that no import is in progress, and that no spool files remain.
#[track_caller]
pub(crate) fn assert_finished(cluster: &Cluster) {
    let status: redis::Value = cluster.ask(cluster.running()[0], &["IMPORT", "STATUS"]);
    assert_eq!(status, redis::Value::Nil);
    let names = fs::read_dir(cluster.dir()).unwrap().map(|entry| entry.unwrap().file_name());
    let is_left =
        |name: &str| name.starts_with("quorate-import") || name.starts_with("quorate-replay");
    assert_eq!(names.filter(|it| is_left(&it.to_string_lossy())).count(), 0);
}
