//! No script can crash the process, or catch a halt by the host.

#![allow(clippy::unwrap_used, reason = "test code")]

mod support;

use quorate_api::Reply;
use quorate_script::{Halt, Interpreter, Limits, LogLevel};
use support::{Keys, show};

fn run(machine: &mut Interpreter, script: &str, host: &mut Keys) -> Result<String, Halt> {
    machine.run(script.as_bytes(), &[], &[], host).map(|reply: Reply| show(&reply))
}

/// Ways to catch an error and go on.
const CATCHING: [&str; 4] = [
    "pcall(ACT) return 1",
    "xpcall(ACT, function() return 1 end) return 1",
    "coroutine.resume(coroutine.create(ACT)) return 1",
    "while true do pcall(pcall, ACT) end",
];

#[test]
fn nothing_catches_what_the_host_refuses() {
    let mut machine = Interpreter::new(Limits::default());
    for catching in CATCHING {
        for (command, halt) in [("kill", Halt::Killed), ("cold", Halt::Cold)] {
            let act = format!("function() redis.call('{command}') end");
            let script = catching.replace("ACT", &act);
            assert_eq!(run(&mut machine, &script, &mut Keys::default()), Err(halt), "{script}");
            let quietly = script.replace("redis.call", "redis.pcall");
            assert!(run(&mut machine, &quietly, &mut Keys::default()).is_err(), "{quietly}");
        }
    }
    assert_eq!(run(&mut machine, "return 2", &mut Keys::default()), Ok("2".to_owned()));
}

#[test]
fn a_script_without_an_end_is_ended() {
    let mut machine = Interpreter::new(Limits::default());
    let loops = [
        "function() while true do end end",
        "function() local f f = function() return f() end f() end",
    ];
    for catching in CATCHING.iter().chain(&["(ACT)()", "coroutine.wrap(ACT)()"]) {
        for endless in loops {
            let script = catching.replace("ACT", endless);
            let mut host = Keys { patience: Some(3), ..Keys::default() };
            assert_eq!(run(&mut machine, &script, &mut host), Err(Halt::TooLong), "{script}");
        }
    }
}

#[test]
fn a_pattern_that_never_ends_is_ended() {
    let mut machine = Interpreter::new(Limits::default());
    for script in [
        "return string.find(string.rep('a', 10000), '.-.-.-.-b')",
        "return string.gsub(string.rep('a', 10000), '.*.*.*.*b', '')",
        "for _ in string.gmatch(string.rep('a', 10000), 'a-a-a-a-b') do end",
    ] {
        let mut host = Keys { patience: Some(3), ..Keys::default() };
        assert_eq!(run(&mut machine, script, &mut host), Err(Halt::TooLong), "{script}");
    }
}

#[test]
fn a_library_that_never_ends_is_ended() {
    let mut machine = Interpreter::new(Limits::default());
    let emptied = "local e = {} for i = 1, 1000 do e[i] = i end for i = 1, 1000 do e[i] = nil end
        local t = {} for i = 1, 10000 do t[i] = e end";
    for (end, result) in [
        ("return #t", Ok("10000".to_owned())),
        ("return cjson.encode(t)", Err(Halt::TooLong)),
        ("return cmsgpack.pack(t)", Err(Halt::TooLong)),
    ] {
        // The code that builds the tables asks the host, too.
        let mut host = Keys { patience: Some(100), ..Keys::default() };
        assert_eq!(run(&mut machine, &format!("{emptied} {end}"), &mut host), result, "{end}");
    }
}

#[test]
fn a_small_table_that_is_a_large_reply_is_refused() {
    let mut machine = Interpreter::new(Limits::default());
    let script = "local t = {} for _ = 1, 30 do t = {t, t} end return t";
    let said = run(&mut machine, script, &mut Keys::default()).unwrap();
    assert!(said.contains("the reply of the script is too large"), "{said}");
    let mut host = Keys { patience: Some(100), ..Keys::default() };
    assert_eq!(run(&mut machine, script, &mut host), Err(Halt::TooLong));
}

#[test]
fn functions_that_c_would_not_end_answer_at_once() {
    let mut machine = Interpreter::new(Limits::default());
    for (script, reply) in [
        ("return string.rep('', 2^50)", "\"\""),
        ("local t = {} table.insert(t, -2^40, 1) return #t", "0"),
        ("return (pcall(string.match, string.rep('a', 100000), string.rep('a?', 100000)))", "nil"),
    ] {
        assert_eq!(
            run(&mut machine, script, &mut Keys::default()),
            Ok(reply.to_owned()),
            "{script}"
        );
    }
}

#[test]
fn a_script_that_wants_too_much_memory_hears_of_it_and_the_next_one_runs() {
    let mut machine = Interpreter::new(Limits { memory_bytes: 8 * 1024 * 1024 });
    for script in [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {} end",
        "return string.rep('x', 2^40)",
    ] {
        let said = run(&mut machine, script, &mut Keys::default()).unwrap();
        assert!(said.contains("not enough memory"), "{script}: {said}");
        let next = "return #string.rep('x', 1024 * 1024)";
        assert_eq!(run(&mut machine, next, &mut Keys::default()), Ok("1048576".to_owned()));
    }
}

#[test]
fn depth_is_an_error() {
    let mut machine = Interpreter::new(Limits::default());
    for script in [
        "local function f() return f() + 1 end return f()",
        "local t = {} setmetatable(t, {__index = function(t, k) return t[k] end}) return t.x",
        "local function f() return pcall(f) end return f()",
        "local t = {} for _ = 1, 100000 do t = {t} end return t",
        "return loadstring('return ' .. string.rep('(', 100000))()",
    ] {
        drop(run(&mut machine, script, &mut Keys::default()).unwrap());
    }
    assert_eq!(run(&mut machine, "return 2", &mut Keys::default()), Ok("2".to_owned()));
}

#[test]
fn thousands_of_arguments_reach_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    let script =
        "local t = {'set'} for i = 2, 7000 do t[i] = i .. '' end return redis.call(unpack(t))";
    assert_eq!(run(&mut machine, script, &mut Keys::default()), Ok("ok OK".to_owned()));
}

#[test]
fn what_a_script_logs_reaches_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    let mut host = Keys::default();
    run(&mut machine, "redis.log(redis.LOG_WARNING, 'low on', 3)", &mut host).unwrap();
    assert_eq!(host.logged, [(LogLevel::Warning, b"low on 3".to_vec())]);
}

#[test]
fn a_reply_for_which_a_script_has_no_memory_is_refused_and_small_ones_never_add_up() {
    let mut machine = Interpreter::new(Limits { memory_bytes: 8 * 1024 * 1024 });
    let mut run = |script: &str| run(&mut machine, script, &mut Keys::default()).unwrap();
    let said = run("return #redis.call('lrange', 'large', '0', '-1')");
    assert!(said.contains("not enough memory"), "{said}");
    let many = "local s = string.rep('x', 1e6) local n = 0
        for _ = 1, 100 do n = n + #redis.call('echo', s) end return n";
    assert_eq!(run(many), "100000000");
}
