//! A cache of the most recently used compiled scripts.

use std::collections::BTreeMap;

use mlua::{Function, Lua, RegistryKey};

/// Scripts that a VM keeps. Applications have some dozens.
const SCRIPTS_MAX: usize = 500;
/// The memory of their texts and their code, however much a script may use.
const BYTES_MAX: usize = 16 * 1024 * 1024;

struct Entry {
    /// A `Function` would take a place on the stack that mlua needs for the arguments of a call.
    script: RegistryKey,
    bytes: usize,
    used: u64,
}

#[derive(Default)]
pub(crate) struct Cache {
    /// The key is the whole text, so a hash collision can't mix scripts up.
    entries: BTreeMap<Box<[u8]>, Entry>,
    bytes: usize,
    bytes_max: usize,
    uses: u64,
}

impl Cache {
    /// Leaves most of `memory_bytes` to the script that runs.
    pub(crate) fn fit(&mut self, lua: &Lua, memory_bytes: usize) {
        self.bytes_max = BYTES_MAX.min(memory_bytes / 4);
        self.evict(lua, self.bytes_max, SCRIPTS_MAX);
    }

    pub(crate) fn get(&mut self, lua: &Lua, body: &[u8]) -> Option<Function> {
        self.uses += 1;
        let entry = self.entries.get_mut(body)?;
        entry.used = self.uses;
        lua.registry_value(&entry.script).ok()
    }

    pub(crate) fn insert(
        &mut self,
        lua: &Lua,
        body: &[u8],
        script: &Function,
        code_bytes: usize,
    ) -> mlua::Result<()> {
        let bytes = body.len() + code_bytes;
        let Some(others) = self.bytes_max.checked_sub(bytes) else { return Ok(()) };
        self.evict(lua, others, SCRIPTS_MAX - 1);
        let entry = Entry { script: lua.create_registry_value(script)?, bytes, used: self.uses };
        self.bytes += bytes;
        self.entries.insert(body.into(), entry);
        Ok(())
    }

    fn evict(&mut self, lua: &Lua, bytes_max: usize, scripts_max: usize) {
        while self.entries.len() > scripts_max || self.bytes > bytes_max {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used);
            let oldest = oldest.map(|(body, _)| body.clone());
            let Some(entry) = oldest.and_then(|body| self.entries.remove(&body)) else { break };
            self.bytes -= entry.bytes;
        }
        lua.expire_registry_values();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(memory_bytes: usize) -> (Lua, Function, Cache) {
        let (lua, mut cache) = (Lua::new(), Cache::default());
        let script = lua.load("return 1").into_function().unwrap();
        cache.fit(&lua, memory_bytes);
        (lua, script, cache)
    }

    #[test]
    fn the_script_that_was_not_used_for_longest_goes_first() {
        let (lua, script, mut cache) = cache(usize::MAX);
        for number in 0..SCRIPTS_MAX {
            cache.insert(&lua, number.to_string().as_bytes(), &script, 0).unwrap();
            assert!(cache.get(&lua, b"0").is_some());
        }
        cache.insert(&lua, b"one more", &script, 0).unwrap();
        assert!(cache.get(&lua, b"0").is_some() && cache.get(&lua, b"one more").is_some());
        assert!(cache.get(&lua, b"1").is_none());
    }

    #[test]
    fn a_script_that_is_too_large_is_not_kept_and_drives_no_other_out() {
        let (lua, script, mut cache) = cache(4000);
        cache.insert(&lua, b"small", &script, 10).unwrap();
        cache.insert(&lua, b"large", &script, 1000).unwrap();
        assert!(cache.get(&lua, b"large").is_none());
        assert!(cache.get(&lua, b"small").is_some());
        assert_eq!(cache.bytes, 15);
        cache.fit(&lua, 40);
        assert!(cache.get(&lua, b"small").is_none());
    }
}
