//! Runs the scripts in `testscripts` in this interpreter and in a real redis-server, and compares
//! the results with the expected replies.
//!
//! In these files, an empty line separates scripts. `-->` introduces the expected reply, in the
//! format of [`show`], and `--!` explains why redis-server 7.0 returns a different reply.

use bytes::Bytes;
use quorate_api::Reply;
use quorate_script::{CompiledLibraries, FunctionRef, Interpreter, Limits};

use crate::redis;
use crate::support::{MockHost, show};

struct Case {
    script: String,
    reply: String,
    only_here: bool,
}

fn cases(name: &str) -> Vec<Case> {
    let path = format!("{}/testscripts/{name}.lua", env!("CARGO_MANIFEST_DIR"));
    #[allow(clippy::disallowed_methods, reason = "a test reads its own files")]
    let text = std::fs::read_to_string(path).unwrap();
    let case = |block: &str| {
        let (script, reply) =
            block.split_once("\n--> ").unwrap_or_else(|| panic!("no reply: {block}"));
        Case {
            script: script
                .lines()
                .filter(|line| !line.starts_with("--!"))
                .collect::<Vec<_>>()
                .join("\n"),
            reply: reply.trim_end().to_owned(),
            only_here: script.contains("--!"),
        }
    };
    text.split("\n\n").filter(|block| !block.trim().is_empty()).map(case).collect()
}

fn check(name: &str) {
    let mut machine = Interpreter::new(Limits::default());
    let mut redis = redis::start();
    for Case { script, reply, only_here } in cases(name) {
        let here = machine.run(
            script.as_bytes(),
            &["key".into()],
            &["arg".into()],
            &mut MockHost::default(),
        );
        assert_eq!(show(&here.unwrap()), reply, "here:\n{script}");
        if let Some(redis) = redis.as_mut().filter(|_| !only_here) {
            let there = redis.ask(&["EVAL", &script, "1", "key", "arg"]);
            assert_eq!(show(&there), reply, "redis-server:\n{script}");
        }
    }
}

/// Each case is a library without its first line. The reply is that of its function `f`, or the
/// error of loading it.
#[test]
fn libraries_register_and_fail_as_in_redis() {
    let (mut machine, compiled) =
        (Interpreter::new(Limits::default()), CompiledLibraries::default());
    let mut redis = redis::start();
    for Case { script, reply, only_here } in cases("functions") {
        let text = format!("#!lua name=lib\n{script}");
        let code = Bytes::from(text.clone());
        let here =
            machine.session(|lua| match lua.load(&code, &compiled, MockHost::default()).0? {
                Ok(library) => {
                    let callee = FunctionRef { name: b"f", sha: &library.sha, compiled: &compiled };
                    lua.call(callee, || Ok(library.code), ["key"], ["arg"], MockHost::default()).0
                }
                Err(error) => Ok(Reply::Error(error)),
            });
        assert_eq!(show(&here.unwrap()), reply, "here:\n{script}");
        if let Some(redis) = redis.as_mut().filter(|_| !only_here) {
            let there = match redis.ask(&["FUNCTION", "LOAD", "REPLACE", &text]) {
                Reply::Bulk(_) => redis.ask(&["FCALL", "f", "1", "key", "arg"]),
                error => error,
            };
            assert_eq!(show(&there), reply, "redis-server:\n{script}");
        }
    }
}

#[test]
fn replies_are_converted_both_ways() {
    check("replies");
}

#[test]
fn error_messages_match_redis() {
    check("errors");
}

#[test]
fn scripts_see_the_globals_of_redis_and_cannot_modify_them() {
    check("sandbox");
}

#[test]
fn built_in_lua_libraries_behave_as_in_redis() {
    check("libraries");
}

#[test]
fn patterns_find_what_lua_finds() {
    check("patterns");
}
