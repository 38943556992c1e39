//! The large results that are being staged, and the commands that wait for their turn.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_api::acl::AclVersion;
use quorate_api::{OwnedArgs, Spec};
use quorate_env::Mono;
use quorate_keyspace::Plan;

use crate::session::{Load, Pipeline, Waiter};

/// A client's command.
pub(super) struct Request {
    pub(super) waiter: Waiter,
    pub(super) db: u8,
    pub(super) spec: &'static Spec,
    pub(super) args: OwnedArgs,
    pub(super) acl_version: AclVersion,
    pub(super) since: Mono,
    /// Counts it among the commands that wait on this node.
    pub(super) _load: Load,
}

/// What a build waits for.
pub(super) enum Step {
    Begin,
    Plan,
    /// The first of the plan's pieces.
    Put(Plan),
    Publish(Plan),
}

/// The command that is being staged.
pub(super) struct Build {
    pub(super) request: Request,
    pub(super) step: Step,
    /// The answer to STAGE.BEGIN, which is also its revision.
    pub(super) object: Option<u64>,
    /// Receives the answers to the steps.
    pub(super) session: Pipeline,
    pub(super) attempts: u32,
    pub(super) cancelled: Arc<AtomicBool>,
}

/// See the top of this file.
#[derive(Default)]
pub(crate) struct Staging {
    /// Commands whose sources are read from the disk to learn their sizes, by number.
    pub(super) measuring: BTreeMap<u64, Request>,
    /// The last of those numbers.
    pub(super) measured: u64,
    pub(super) waiting: VecDeque<Request>,
    pub(super) build: Option<Box<Build>>,
}

impl Staging {
    /// True when no client waits here.
    pub(crate) fn is_idle(&self) -> bool {
        self.build.is_none() && self.waiting.is_empty() && self.measuring.is_empty()
    }
}
