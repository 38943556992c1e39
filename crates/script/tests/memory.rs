//! Tests that a script's memory limit covers all allocations that the script causes in the process.
//!
//! One test measures the memory of the entire process. This file is therefore a separate test
//! executable, and its other tests must use little memory.

#![allow(clippy::unwrap_used, reason = "test code")]

#[path = "all/support/mod.rs"]
mod support;

use quorate_script::{Interpreter, Limits, StopReason};
use support::{MockHost, show};

const MIB: usize = 1024 * 1024;
const LIMITS: Limits = Limits::of_memory(8 * MIB);

fn run(machine: &mut Interpreter, script: &str) -> String {
    match machine.run(script.as_bytes(), &[], &[], &mut MockHost::default()) {
        Err(StopReason::Exceeded(error)) => error.message.into_owned(),
        ran => show(&ran.unwrap()),
    }
}

/// Returns the peak resident memory of this process.
fn peak_bytes() -> usize {
    #[allow(clippy::disallowed_methods, reason = "a test looks at its own process")]
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn nothing_is_copied_before_the_limit_is_checked() {
    let mut machine = Interpreter::new(LIMITS);
    let before = peak_bytes();
    let many = "local s = string.rep('x', 1e6) local t = {} for i = 1, 300 do t[i] = s end";
    let no_memory = "not enough memory: a script may use 8388608 bytes";
    for (work, error) in [
        ("redis.call('mset', unpack(t))", "string exceeds maximum allowed size"),
        ("redis.acl_check_cmd('mset', unpack(t))", "string exceeds maximum allowed size"),
        ("redis.call('mset', unpack(t, 1, 30))", no_memory),
        ("redis.log(0, unpack(t))", no_memory),
        ("s:gsub('.+', ('%0'):rep(300))", no_memory),
        ("('x'):rep(300):gsub('.', s)", no_memory),
        ("('x'):rep(300):gsub('.', {x = s})", no_memory),
        ("s:rep(300)", no_memory),
        ("table.concat(t)", no_memory),
        ("string.format(('%s'):rep(300), unpack(t))", no_memory),
        ("cjson.encode(t)", no_memory),
        ("cjson.encode(('\\1'):rep(1e6))", no_memory),
        ("cjson.decode('[' .. ('{},'):rep(3e5) .. '1]')", no_memory),
        ("local u = {} for i = 1, 1e7 do u[i] = cjson.decode('[[1],[2]]') end", no_memory),
        ("local u = {} for i = 1, 1e7 do u[i] = ('x' .. i):upper() end", no_memory),
        ("cmsgpack.pack(t)", no_memory),
        ("cmsgpack.unpack('\\221\\0\\15\\0\\0' .. ('\\144'):rep(1e6))", no_memory),
        ("struct.pack(('c0'):rep(300), unpack(t))", no_memory),
        ("assert(loadstring(('a=1 '):rep(7e5)))", "not enough memory"),
        ("return t", no_memory),
        ("for i = 1, 300 do t[i] = {ok = s} end return t", no_memory),
        ("for i = 1, 300 do t[i] = {err = s} end return t", no_memory),
        ("for i = 1, 300 do t[i] = {big_number = s} end return t", no_memory),
        (
            "for i = 1, 300 do t[i] = {verbatim_string = {format = 'txt', string = s}} end return t",
            no_memory,
        ),
        ("for i = 1, 300 do t[i] = redis.call('echo', s:sub(1, 6e4 - i)) end", no_memory),
    ] {
        let said = run(&mut machine, &format!("{many} {work}"));
        assert!(said.contains(error), "{work}: {said:.200}");
        let grown = peak_bytes() - before;
        assert!(grown < 8 * LIMITS.memory_bytes, "{work}: the process has grown by {grown}");
        assert!(machine.memory_bytes() < MIB, "{work}: {} stay", machine.memory_bytes());
    }
}

#[test]
fn arguments_and_code_count_towards_the_memory_limit() {
    let mut machine = Interpreter::new(Limits::of_memory(MIB));
    let args = [vec![b'x'; MIB].into()];
    let ran = machine.run(b"return 1", &[], &args, &mut MockHost::default());
    assert!(matches!(ran, Err(StopReason::Exceeded(_))), "{ran:?}");
    let error = machine.check("a=1 ".repeat(100_000).as_bytes()).unwrap_err();
    assert!(error.message.contains("not enough memory"), "{error:?}");
    machine.set_limits(LIMITS);
    let reply = machine.run(b"return #ARGV[1]", &[], &args, &mut MockHost::default());
    assert_eq!(show(&reply.unwrap()), "1048576");
}

#[test]
fn garbage_and_cached_scripts_do_not_exhaust_a_scripts_memory() {
    let mut machine = Interpreter::new(Limits::of_memory(2 * MIB));
    for number in 0..200 {
        let body = format!("local n = {number} {}", "n = n + 1 ".repeat(1000));
        machine.check(body.as_bytes()).unwrap();
    }
    let joins =
        "local s, piece = '', ('x'):rep(100) for _ = 1, 1000 do s = s .. piece end return #s";
    assert_eq!(run(&mut machine, joins), "100000");
    assert_eq!(run(&mut machine, "for i = 1, 1e5 do local t = {i} end return 1"), "1");
}
