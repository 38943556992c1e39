//! A cache of the most recently used compiled scripts.

use std::collections::BTreeMap;

use mlua::Function;

/// Scripts that a VM keeps. Applications have some dozens.
const SCRIPTS_MAX: usize = 500;
/// Bytes of their texts; compiled, they take several times as much.
const TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

struct Entry {
    script: Function,
    used: u64,
}

#[derive(Default)]
pub(crate) struct Cache {
    /// The key is the whole text, so a hash collision can't mix scripts up.
    entries: BTreeMap<Box<[u8]>, Entry>,
    text_bytes: usize,
    uses: u64,
}

impl Cache {
    pub(crate) fn get(&mut self, body: &[u8]) -> Option<Function> {
        self.uses += 1;
        let entry = self.entries.get_mut(body)?;
        entry.used = self.uses;
        Some(entry.script.clone())
    }

    pub(crate) fn insert(&mut self, body: &[u8], script: Function) {
        if body.len() > TEXT_BYTES_MAX {
            return;
        }
        while self.entries.len() >= SCRIPTS_MAX || self.text_bytes + body.len() > TEXT_BYTES_MAX {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used);
            let Some(oldest) = oldest.map(|(body, _)| body.clone()) else { return };
            self.text_bytes -= oldest.len();
            self.entries.remove(&oldest);
        }
        self.text_bytes += body.len();
        self.entries.insert(body.into(), Entry { script, used: self.uses });
    }
}

#[cfg(test)]
mod tests {
    use mlua::Lua;

    use super::*;

    #[test]
    fn the_script_that_was_not_used_for_longest_goes_first() {
        let lua = Lua::new();
        let script = || lua.load("return 1").into_function().unwrap();
        let mut cache = Cache::default();
        for number in 0..SCRIPTS_MAX {
            cache.insert(number.to_string().as_bytes(), script());
            assert!(cache.get(b"0").is_some());
        }
        cache.insert(b"one more", script());
        assert!(cache.get(b"0").is_some() && cache.get(b"one more").is_some());
        assert!(cache.get(b"1").is_none());
    }

    #[test]
    fn a_text_that_is_too_large_is_not_kept_and_drives_no_other_out() {
        let lua = Lua::new();
        let mut cache = Cache::default();
        let script = || lua.load("return 1").into_function().unwrap();
        cache.insert(b"small", script());
        let body = vec![b' '; TEXT_BYTES_MAX + 1];
        cache.insert(&body, script());
        assert!(cache.get(&body).is_none());
        assert!(cache.get(b"small").is_some());
        assert_eq!(cache.text_bytes, 5);
    }
}
