//! Replaces the string interning code (`lstring.c`) in the Lua library that `mlua` builds.
//!
//! Lua 5.1 hashes only 32 bytes of a string. Long strings that differ in only a few bytes, such as
//! a queue's jobs with different IDs, then collide, and a script that reads them takes quadratic
//! time. The folder `lua` has `lstring.c` of Lua 5.1.5 with a complete hash, and the unchanged
//! headers that it needs. Their licence is in `lua/lua.h`.

fn main() {
    println!("cargo::rerun-if-changed=lua");
    cc::Build::new()
        .file("lua/lstring.c")
        .opt_level(2)
        .warnings(false)
        // The linker then has all symbols of `lstring.o`, and skips that object in Lua's archive.
        .link_lib_modifier("+whole-archive")
        .compile("lua-strings");
}
