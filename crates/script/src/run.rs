//! Holds the state of the running script that native (Rust) functions need, and counts each call to
//! such a function as work.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, IntoLuaMulti, Lua, MultiValue, Value};

use crate::json::settings::Settings;
use crate::library::Registrations;
use crate::meter::{CALL_STEPS, ResourceMeter, VALUE_STEPS};
use crate::random::Random;

/// The state of the running script that native functions need.
#[derive(Default)]
pub(crate) struct RunState {
    pub(crate) meter: ResourceMeter,
    pub(crate) resp3: Cell<bool>,
    pub(crate) random: Cell<Random>,
    /// The error that ended the script, and its location.
    pub(crate) failure: RefCell<Option<(Vec<u8>, Option<String>)>>,
    pub(crate) json: Rc<Cell<Settings>>,
    /// The functions registered so far. `Some` only during FUNCTION LOAD.
    pub(crate) registered: RefCell<Option<Registrations>>,
}

impl RunState {
    /// Starts a script whose random numbers follow from `seed`.
    pub(crate) fn begin(&self, seed: u64) {
        self.json.set(Settings::default());
        self.resp3.set(false);
        self.random.set(Random::mixed(seed));
        self.failure.replace(None);
    }

    /// Wraps `function` for use by scripts. Each call is charged, because Lua's hook does not run
    /// in native code. `function` must charge for the work in its own loops.
    pub(crate) fn function<R: IntoLuaMulti>(
        self: &Rc<Self>,
        lua: &Lua,
        function: impl Fn(&Lua, &Self, &[Value]) -> mlua::Result<R> + 'static,
    ) -> mlua::Result<Function> {
        let run = Rc::clone(self);
        lua.create_function(move |lua, mut args: MultiValue| {
            run.meter.charge(lua, CALL_STEPS + args.len() * VALUE_STEPS)?;
            function(lua, &run, args.make_contiguous())
        })
    }
}
