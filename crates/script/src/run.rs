//! The state of the script that is running.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, LightUserData, MultiValue, Value};

use crate::calls::Request;
use crate::failure::Raised;
use crate::host::Halt;
use crate::json::settings::Settings;
use crate::random::Random;

/// Steps that are counted for each table that a library iterates, because its capacity is unknown.
pub(crate) const TABLE_STEPS: usize = 100;

/// The state of the running script that native functions need.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) resp3: Cell<bool>,
    pub(crate) random: Cell<Random>,
    /// Set once the host has ended the script.
    pub(crate) halt: RefCell<Option<Halt>>,
    /// The error that ended it, and where.
    pub(crate) failure: RefCell<Option<(Vec<u8>, Option<String>)>>,
    /// The function that asks the host whether the script may continue.
    pub(crate) host: RefCell<Option<Function>>,
    /// Steps of the libraries since the host was asked.
    steps: Cell<usize>,
    pub(crate) memory_bytes: Cell<usize>,
    pub(crate) json: Rc<Cell<Settings>>,
}

impl Run {
    pub(crate) fn unless_halted(&self) -> mlua::Result<()> {
        if self.halt.borrow().is_some() { Err(Raised::Halted.into()) } else { Ok(()) }
    }

    /// Asks the host whether the script may go on.
    pub(crate) fn go_on(&self) -> mlua::Result<()> {
        let host = self.host.borrow().clone();
        let question = Value::LightUserData(LightUserData(Request::GoOn.marker()));
        host.map_or(Ok(()), |host| host.call(question))
    }

    /// Asks the host whether the user may execute a command.
    pub(crate) fn may(&self, mut words: MultiValue) -> mlua::Result<bool> {
        let host = self.host.borrow().clone();
        words.push_front(Value::LightUserData(LightUserData(Request::Check.marker())));
        host.map_or(Ok(true), |host| host.call(words))
    }

    /// Counts the work of a library, and asks the host from time to time. Lua's hook does not run
    /// inside of native functions.
    pub(crate) fn step(&self, steps: usize) -> mlua::Result<()> {
        const STEPS_MAX: usize = 1000;
        self.steps.set(self.steps.get() + steps);
        if self.steps.get() < STEPS_MAX {
            return Ok(());
        }
        self.steps.set(0);
        self.go_on()
    }

    /// Starts a script that may use `memory_bytes`.
    pub(crate) fn begin(&self, memory_bytes: usize) {
        self.memory_bytes.set(memory_bytes);
        self.json.set(Settings::default());
        self.resp3.set(false);
        self.random.set(Random::default());
        self.halt.replace(None);
        self.failure.replace(None);
    }
}
