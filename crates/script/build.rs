//! Replaces the string table of the Lua that `mlua` builds.
//!
//! Lua 5.1 hashes only 32 bytes of a string. Jobs that differ only in their IDs then collide, and a
//! script that reads them takes quadratic time. The folder `lua` has `lstring.c` of Lua 5.1.5 with
//! a complete hash, and the unchanged headers that it needs. Their licence is in `lua/lua.h`.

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
