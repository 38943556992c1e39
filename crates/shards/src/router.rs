//! Takes the place of the node for the front-ends.

use std::rc::Rc;

use quorate_api::acl::{AclVersion, Roster};
use quorate_api::api::{Administering, CatchingUp};
use quorate_api::backup::{Backing, Export};
use quorate_api::tracking::TrackingFigures;
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminRequest, Api, Args, Channels, Consistency, Error, Figures, Session, Spec, Status, Topology,
};
use quorate_env::Env;

use crate::machine::Machine;

/// The [`Api`] of a machine.
#[derive(Debug)]
pub struct Router {
    machine: Machine,
}

impl Router {
    /// Starts to route the commands of this machine's clients.
    pub fn start(_: &Env, machine: Machine) -> Rc<dyn Api> {
        Rc::new(Self { machine })
    }
}

impl Api for Router {
    fn open(&self) -> Box<dyn Session> {
        self.machine.root().open()
    }

    fn status(&self) -> Status {
        self.machine.status()
    }

    fn figures(&self) -> Figures {
        self.machine.root().figures()
    }

    fn topology(&self) -> Topology {
        self.machine.root().topology()
    }

    fn is_loading(&self) -> bool {
        self.machine.is_loading()
    }

    fn administer(&self, request: AdminRequest) -> Administering {
        self.machine.administer(request)
    }

    fn back_up(&self, consistency: Consistency) -> Backing {
        self.machine.root().back_up(consistency)
    }

    fn back_up_on_schedule(&self) -> Backing {
        self.machine.root().back_up_on_schedule()
    }

    fn export(&self, export: Export, consistency: Consistency) -> Backing {
        self.machine.root().export(export, consistency)
    }

    fn free(&self, garbage: Box<dyn Send>) {
        self.machine.root().free(garbage);
    }

    fn roster(&self) -> Rc<Roster> {
        self.machine.root().roster()
    }

    fn catch_up(&self) -> CatchingUp {
        self.machine.root().catch_up()
    }

    fn running_function(&self) -> Option<quorate_api::functions::Running> {
        self.machine.root().running_function()
    }

    fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        self.machine.root().is_read_only_script(spec, args)
    }

    fn channels(&self) -> Rc<dyn Channels> {
        self.machine.root().channels()
    }

    fn tracking(&self) -> TrackingFigures {
        self.machine.root().tracking()
    }

    fn limit_tracking(&self, keys_max: usize) {
        self.machine.root().limit_tracking(keys_max);
    }

    fn revision(&self) -> i64 {
        self.machine.root().revision()
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        self.machine.root().watch(acl_version)
    }
}
