//! Provides a stub implementation of [`Api`] for front-end tests and benchmarks. Each test supplies
//! the behaviour that it needs.

use std::future::ready;
use std::rc::Rc;

use crate::acl::{AclVersion, SharedUsers};
use crate::api::{AclSyncFuture, AdminFuture};
use crate::backup::{BackupFuture, ExportOptions};
use crate::channels::{Channels, NoChannels};
use crate::functions::RunningFunction;
use crate::tracking::TrackingStats;
use crate::versioned::watch::WatchStream;
use crate::{
    AdminRequest, Api, Args, Consistency, Error, Figures, Session, Spec, Status, Topology,
};

/// A configurable test double. Each field implements the [`Api`] method of the same name.
#[expect(missing_docs, missing_debug_implementations, reason = "its fields are functions")]
pub struct Stub {
    pub open: Box<dyn Fn() -> Box<dyn Session>>,
    pub status: Box<dyn Fn() -> Status>,
    pub administer: Box<dyn Fn(AdminRequest) -> AdminFuture>,
    pub channels: Box<dyn Fn() -> Rc<dyn Channels>>,
    pub roster: Rc<SharedUsers>,
}

impl Default for Stub {
    fn default() -> Self {
        Self {
            open: Box::new(|| panic!("this test has no sessions")),
            status: Box::new(Status::default),
            administer: Box::new(|_| Box::pin(ready(Err(lacks("operators"))))),
            channels: Box::new(|| Rc::new(NoChannels)),
            roster: Rc::default(),
        }
    }
}

fn lacks(what: &str) -> Error {
    Error::not_applied(format!("this member has no {what}"))
}

impl Api for Stub {
    fn open(&self) -> Box<dyn Session> {
        (self.open)()
    }
    fn status(&self) -> Status {
        (self.status)()
    }
    fn figures(&self) -> Figures {
        Figures::of(&self.status(), env!("CARGO_PKG_VERSION"))
    }
    fn topology(&self) -> Topology {
        Topology::of(&self.status())
    }
    fn is_loading(&self) -> bool {
        self.status().loading
    }
    fn administer(&self, request: AdminRequest) -> AdminFuture {
        (self.administer)(request)
    }
    fn back_up(&self, _: Consistency) -> BackupFuture {
        Box::pin(ready(Err(Error::not_applied("this member makes no backups"))))
    }
    fn back_up_on_schedule(&self) -> BackupFuture {
        self.back_up(Consistency::Linearizable)
    }
    fn export(&self, _: ExportOptions, consistency: Consistency) -> BackupFuture {
        self.back_up(consistency)
    }
    fn free(&self, garbage: Box<dyn Send>) {
        drop(garbage);
    }
    fn roster(&self) -> Rc<SharedUsers> {
        Rc::clone(&self.roster)
    }
    fn catch_up(&self) -> AclSyncFuture {
        Box::pin(ready(Ok(())))
    }
    fn running_function(&self) -> Option<RunningFunction> {
        None
    }
    fn is_read_only_script(&self, _: &Spec, _: Args<'_>) -> bool {
        false
    }
    fn channels(&self) -> Rc<dyn Channels> {
        (self.channels)()
    }
    fn tracking(&self) -> TrackingStats {
        TrackingStats::default()
    }
    fn limit_tracking(&self, _: usize) {}
    fn revision(&self) -> i64 {
        0
    }
    fn watch(&self, _: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        Err(lacks("watchers"))
    }
}
