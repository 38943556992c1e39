//! Keeps the Lua VMs of worker threads alive between jobs. A new VM would have to recompile its
//! scripts, which usually costs more than running them.
//!
//! A VM can't move between threads, so each thread keeps its own, one for each replica: the
//! simulator runs all nodes on one thread, and a run must not depend on earlier ones.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use quorate_script::Interpreter;

thread_local! {
    static KEPT: RefCell<Vec<(Weak<()>, Option<Interpreter>)>> = const { RefCell::new(Vec::new()) };
}

/// Identifies the Lua VMs of one replica. Clones refer to the same VMs.
#[derive(Clone, Debug, Default)]
pub(crate) struct LuaVmHandle(Arc<()>);

impl LuaVmHandle {
    /// Calls `work` with this thread's VM, or with `None`, which `work` may replace with a new VM.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Option<Interpreter>) -> T) -> T {
        let owner = Arc::downgrade(&self.0);
        let mut lua = KEPT.with_borrow_mut(|kept| {
            kept.retain(|(other, _)| other.strong_count() > 0);
            let at = kept.iter().position(|(other, _)| other.ptr_eq(&owner))?;
            kept.swap_remove(at).1
        });
        let result = work(&mut lua);
        KEPT.with_borrow_mut(|kept| kept.push((owner, lua)));
        result
    }
}

#[cfg(test)]
mod tests {
    use quorate_script::Limits;

    use super::*;

    #[test]
    fn a_thread_keeps_one_lua_vm_per_replica_until_the_replica_is_dropped() {
        let (one, other) = (LuaVmHandle::default(), LuaVmHandle::default());
        one.with(|lua| *lua = Some(Interpreter::new(Limits::default())));
        assert!(other.with(|lua| lua.is_none()));
        assert!(one.with(|lua| lua.is_some()));
        drop(one);
        other.with(|_| ());
        assert_eq!(KEPT.with_borrow(Vec::len), 1);
    }
}
