//! Tests that a script can neither crash the process nor catch a halt that the `Host` requests.

use quorate_api::Reply;
use quorate_script::{Interpreter, Limits, LogLevel, StopReason};

use crate::support::{MockHost, show};

fn run(machine: &mut Interpreter, script: &str, host: &mut MockHost) -> Result<String, StopReason> {
    match machine.run(script.as_bytes(), &[], &[], host) {
        Err(StopReason::Exceeded(error)) => Ok(format!("stopped: {}", show(&Reply::Error(error)))),
        ran => ran.map(|reply| show(&reply)),
    }
}

/// Scripts that try to catch an error and continue.
const CATCHING: [&str; 4] = [
    "pcall(ACT) return 1",
    "xpcall(ACT, function() return 1 end) return 1",
    "coroutine.resume(coroutine.create(ACT)) return 1",
    "while true do pcall(pcall, ACT) end",
];

#[test]
fn a_script_cannot_catch_a_halt_from_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    for catching in CATCHING {
        for (command, halt) in [("kill", StopReason::Killed), ("cold", StopReason::Cold)] {
            let act = format!("function() redis.call('{command}') end");
            let script = catching.replace("ACT", &act);
            assert_eq!(run(&mut machine, &script, &mut MockHost::default()), Err(halt), "{script}");
            let quietly = script.replace("redis.call", "redis.pcall");
            assert!(run(&mut machine, &quietly, &mut MockHost::default()).is_err(), "{quietly}");
        }
    }
    assert_eq!(run(&mut machine, "return 2", &mut MockHost::default()), Ok("2".to_owned()));
}

#[test]
fn an_endless_script_is_halted() {
    let mut machine = Interpreter::new(Limits::default());
    let loops = [
        "function() while true do end end",
        "function() local f f = function() return f() end f() end",
        "function() xpcall(function() while true do end end, function() while true do end end) end",
        "function() xpcall(error, function() while true do end end) end",
        "function() local function f(n) if n > 0 then wrap(f)(n - 1) wrap(f)(n - 1) end end f(99) end",
        "function() table.sort({1, 2, 3}, function() while true do end end) end",
        "function() load(function() return ' ' end) end",
        "function() pcall(error, setmetatable({}, {__index = function() while true do end end})) \
            while true do end end",
    ];
    for catching in CATCHING.iter().chain(&["(ACT)()", "coroutine.wrap(ACT)()"]) {
        for endless in loops {
            let script =
                format!("local wrap = coroutine.wrap; {}", catching.replace("ACT", endless));
            let mut host = MockHost { patience: Some(10), ..MockHost::default() };
            assert_eq!(run(&mut machine, &script, &mut host), Err(StopReason::TooLong), "{script}");
        }
    }
}

#[test]
fn a_script_that_loops_at_the_stack_limit_is_ended() {
    let mut machine = Interpreter::new(Limits::default());
    let mut scripts = vec![
        "local function try() if not pcall(try) then try() end end try()".to_owned(),
        "local function try() while true do pcall(try) end end try()".to_owned(),
        "local function try() while true do xpcall(try, try) end end try()".to_owned(),
        "local function try() while true do coroutine.resume(coroutine.create(try)) end end try()"
            .to_owned(),
        "local function f(...) while true do select(1, ...) end end f(1, 2, 3, unpack({}, 1, 7995))"
            .to_owned(),
    ];
    // These depths include the maximum that Lua allows, both for calls through C and for plain
    // calls.
    let endless = "if n == 0 then while true do end end";
    scripts.extend((190..200).map(|depth| {
        format!("local function f(n) {endless} pcall(f, n - 1) while true do end end f({depth})")
    }));
    scripts.extend((16_376..16_384).map(|depth| {
        format!("local function f(n) {endless} f(n - 1) end pcall(f, {depth}) while true do end")
    }));
    for script in scripts {
        let mut host = MockHost { patience: Some(5000), ..MockHost::default() };
        match run(&mut machine, &script, &mut host) {
            Ok(said) => assert!(said.contains("stack overflow"), "{script}: {said}"),
            Err(halt) => assert_eq!(halt, StopReason::TooLong, "{script}"),
        }
        assert_eq!(run(&mut machine, "return 2", &mut MockHost::default()), Ok("2".to_owned()));
    }
}

/// Each script takes many milliseconds, but has so few instructions that counting only those would
/// rarely ask the host.
#[test]
fn the_host_is_polled_in_proportion_to_the_work_of_a_script() {
    let text = "local s = string.rep('x', 1e5)";
    let list = "local t = {s:byte(1, 7000)}";
    let keys: String = (0..30).map(|power| format!("[{}] = 0, ", 1 << power)).collect();
    let billion = format!("local t = {{{keys}}} assert(#t > 1e8)");
    let often = |before: &str, work: &str| format!("{text} {before} for i = 1, 500 do {work} end");
    for script in [
        "local s, piece = '', ('x'):rep(2000) for i = 1, 1000 do s = s .. piece end".to_owned(),
        often("", "redis.call('smembers', 'large')"),
        often("", "redis.call('set', 'k', s)"),
        often("", "redis.log(0, s)"),
        often("", "redis.sha1hex(s)"),
        often("", "local joined = s .. i"),
        often("s = s:rep(10)", "local joined = s .. 'x'"),
        often("s = s:rep(10) local r = s .. 'x'", "local less = s < r"),
        often("", "s:upper()"),
        often("", "s:byte(1, 7000)"),
        often("", "string.rep('x', 1e5)"),
        often("s = s:rep(5)", "s:find('y', 1, true)"),
        often("s = s:sub(1, 9000)", "s:find('%d')"),
        often("", "string.find('a', '[' .. s .. ']')"),
        often("", "('a'):gsub('a', s)"),
        often("s = s:gsub('x', ' ')", "loadstring(s)"),
        often("", "cjson.encode(s)"),
        often("s = cjson.encode(s)", "cjson.decode(s)"),
        often("", "cmsgpack.pack(s)"),
        often("", "struct.pack('c0', s)"),
        often("", "struct.size(s)"),
        often("", "unpack({}, 1, 7000)"),
        often("", "collectgarbage()"),
        often(list, "table.concat(t)"),
        often(list, "table.sort(t)"),
        often(list, "table.sort(t, rawequal)"),
        often(list, "table.maxn(t)"),
        often(list, "table.insert(t, 1, 0)"),
        often(list, "table.remove(t, 1)"),
        often(list, "table.foreachi(t, math.randomseed)"),
        often(&format!("{list} t = cmsgpack.pack(t)"), "cmsgpack.unpack(t)"),
        format!("{billion} table.insert(t, 1, 0)"),
        format!("{text} {list} return {{t, t, t, t, t, t, t, t, t, t, t, t}}"),
        format!("local n = 0 {}", "n = n + 1 ".repeat(60_000)),
    ] {
        let mut machine = Interpreter::new(Limits::default());
        let mut host = MockHost { patience: Some(250), ..MockHost::default() };
        let ran = run(&mut machine, &script, &mut host);
        assert_eq!(ran, Err(StopReason::TooLong), "asked {} times: {script:.200}", host.asked);
    }
}

#[test]
fn short_scripts_poll_the_host_for_a_halt_only_as_their_work_accumulates() {
    let mut machine = Interpreter::new(Limits::default());
    let mut host = MockHost::default();
    for _ in 0..1000 {
        run(&mut machine, "return {redis.call('get', 'text'), redis.call('ping')}", &mut host)
            .unwrap();
    }
    assert!((50..400).contains(&host.asked), "{}", host.asked);
}

#[test]
fn compiling_alone_can_be_halted() {
    let body = "n = n + 1 ".repeat(60_000);
    let host = MockHost { patience: Some(100), ..MockHost::default() };
    let mut machine = Interpreter::new(Limits::default());
    let compiled = machine.session(|session| session.compile(body.as_bytes(), host).0);
    assert_eq!(compiled, Err(StopReason::TooLong));
    assert_eq!(machine.check(body.as_bytes()), Ok(()));
}

#[test]
fn random_numbers_follow_from_the_seed_of_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    let mut draw = |seed| {
        let mut host = MockHost { seed, ..MockHost::default() };
        run(&mut machine, "return math.random(1000)", &mut host).unwrap()
    };
    assert_eq!(draw(7), draw(7));
    let drawn: std::collections::BTreeSet<String> = (0..100).map(draw).collect();
    assert!(drawn.len() > 85, "{drawn:?}");
}

#[test]
fn a_pattern_that_never_ends_is_ended() {
    let mut machine = Interpreter::new(Limits::default());
    for script in [
        "return string.find(string.rep('a', 10000), '.-.-.-.-b')",
        "return string.gsub(string.rep('a', 10000), '.*.*.*.*b', '')",
        "for _ in string.gmatch(string.rep('a', 10000), 'a-a-a-a-b') do end",
    ] {
        let mut host = MockHost { patience: Some(10), ..MockHost::default() };
        assert_eq!(run(&mut machine, script, &mut host), Err(StopReason::TooLong), "{script}");
    }
}

#[test]
fn gmatch_does_not_search_for_matches_that_the_script_never_requests() {
    let mut machine = Interpreter::new(Limits::default());
    let script = "return ('b' .. ('a'):rep(10000)):gmatch('a-a-a-a-b')()";
    let mut host = MockHost { patience: Some(10), ..MockHost::default() };
    assert_eq!(run(&mut machine, script, &mut host).as_deref(), Ok("\"b\""));
}

#[test]
fn arguments_reach_the_host_intact_whatever_their_size() {
    let mut machine = Interpreter::new(Limits::default());
    for bytes in [0, 2047, 32_764, 32_765, 100_000] {
        let script = format!("local s = ('x'):rep({bytes}) return redis.call('echo', s) == s");
        let reply = run(&mut machine, &script, &mut MockHost::default());
        assert_eq!(reply.as_deref(), Ok("1"), "{bytes} bytes");
    }
}

#[test]
fn long_running_cjson_encode_and_cmsgpack_pack_calls_are_halted() {
    let mut machine = Interpreter::new(Limits::default());
    let emptied = "local e = {} for i = 1, 1000 do e[i] = i end for i = 1, 1000 do e[i] = nil end
        local t = {} for i = 1, 10000 do t[i] = e end";
    for (end, result) in [
        ("return #t", Ok("10000".to_owned())),
        ("return cjson.encode(t)", Err(StopReason::TooLong)),
        ("return cmsgpack.pack(t)", Err(StopReason::TooLong)),
    ] {
        // Allow enough `go_on` calls for the code that builds the tables, which is metered too.
        let mut host = MockHost { patience: Some(600), ..MockHost::default() };
        assert_eq!(run(&mut machine, &format!("{emptied} {end}"), &mut host), result, "{end}");
    }
}

#[test]
fn a_small_table_that_is_a_large_reply_is_refused() {
    let mut machine = Interpreter::new(Limits::of_memory(1 << 30));
    let script = "local t = {('x'):rep(20000)} for _ = 1, 30 do t = {t, t} end return t";
    let said = run(&mut machine, script, &mut MockHost::default()).unwrap();
    assert!(said.starts_with("stopped: err ERR the reply of the script is too large"), "{said}");
    let mut host = MockHost { patience: Some(100), ..MockHost::default() };
    assert_eq!(run(&mut machine, script, &mut host), Err(StopReason::TooLong));
}

#[test]
fn calls_that_would_hang_in_the_c_implementation_return_immediately() {
    let mut machine = Interpreter::new(Limits::default());
    for (script, reply) in [
        ("return string.rep('', 2^50)", "\"\""),
        ("local t = {} table.insert(t, -2^40, 1) return #t", "0"),
        ("return (pcall(string.match, string.rep('a', 100000), string.rep('a?', 100000)))", "nil"),
    ] {
        assert_eq!(
            run(&mut machine, script, &mut MockHost::default()),
            Ok(reply.to_owned()),
            "{script}"
        );
    }
}

#[test]
fn a_script_that_exceeds_its_memory_limit_fails_and_the_next_script_runs() {
    let mut machine = Interpreter::new(Limits::of_memory(8 * 1024 * 1024));
    for script in [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {} end",
        "return string.rep('x', 2^40)",
    ] {
        let said = run(&mut machine, script, &mut MockHost::default()).unwrap();
        assert!(said.starts_with("stopped: err ERR not enough memory"), "{script}: {said}");
        let next = "return #string.rep('x', 1024 * 1024)";
        assert_eq!(run(&mut machine, next, &mut MockHost::default()), Ok("1048576".to_owned()));
    }
}

#[test]
fn excessive_recursion_or_nesting_does_not_crash_the_process() {
    let mut machine = Interpreter::new(Limits::default());
    for script in [
        "local function f() return f() + 1 end return f()",
        "local t = {} setmetatable(t, {__index = function(t, k) return t[k] end}) return t.x",
        "local function f() return pcall(f) end return f()",
        "local t = {} for _ = 1, 100000 do t = {t} end return t",
        "return loadstring('return ' .. string.rep('(', 100000))()",
    ] {
        drop(run(&mut machine, script, &mut MockHost::default()).unwrap());
    }
    assert_eq!(run(&mut machine, "return 2", &mut MockHost::default()), Ok("2".to_owned()));
}

#[test]
fn thousands_of_arguments_reach_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    // Fill the script cache, which must not use up the stack space for arguments.
    for number in 0..500 {
        machine.check(format!("return {number}").as_bytes()).unwrap();
    }
    let mut call = |count: usize| {
        let script = format!(
            "local t = {{'set'}} for i = 2, {count} do t[i] = i .. '' end return redis.call(unpack(t))"
        );
        run(&mut machine, &script, &mut MockHost::default()).unwrap()
    };
    assert_eq!(call(7950), "ok OK");
    assert!(call(7999).contains("too many values at once"), "{}", call(7999));
    assert!(call(8000).contains("too many results to unpack"));
}

#[test]
fn what_a_script_logs_reaches_the_host() {
    let mut machine = Interpreter::new(Limits::default());
    let mut host = MockHost::default();
    run(&mut machine, "redis.log(redis.LOG_WARNING, 'low on', 3)", &mut host).unwrap();
    assert_eq!(host.logged, [(LogLevel::Warning, b"low on 3".to_vec())]);
}

#[test]
fn a_huge_redis_call_reply_exceeds_the_script_memory_but_many_small_replies_do_not() {
    let mut machine = Interpreter::new(Limits::of_memory(8 * 1024 * 1024));
    let mut run = |script: &str| run(&mut machine, script, &mut MockHost::default()).unwrap();
    let said = run("return #redis.call('lrange', 'large', '0', '-1')");
    assert!(said.contains("not enough memory"), "{said}");
    let many = "local s = string.rep('x', 1e6) local n = 0
        for _ = 1, 100 do n = n + #redis.call('echo', s) end return n";
    assert_eq!(run(many), "100000000");
}

/// Development builds compile Lua with API checks, which abort the process if a native function
/// exceeds its part of the stack.
#[test]
fn any_number_of_values_passes_through_protected_calls() {
    let mut machine = Interpreter::new(Limits::default());
    let calls = [
        "select(2, pcall(many))",
        "select(2, pcall(unpack, {many()}))",
        "select(3, pcall(pcall, many))",
        "select(2, xpcall(many, error))",
        "select(2, pcall(coroutine.wrap(many)))",
        "select(2, pcall(select, 1, many()))",
        "select(2, pcall(string.byte, string.char(many()), 1, -1))",
        "select(2, coroutine.resume(coroutine.create(function() coroutine.yield(many()) end)))",
    ];
    for count in (1..=24).chain([100, 7000]) {
        let many = format!(
            "local t = {{}} for i = 1, {count} do t[i] = 7 end \
             local function many() return unpack(t) end"
        );
        let mut check = |code: &str, expected: &str| {
            let reply = run(&mut machine, &format!("{many} {code}"), &mut MockHost::default());
            assert_eq!(reply.as_deref(), Ok(expected), "{count} values: {code}");
        };
        for call in calls {
            let code = format!("local all = {{{call}}} return {{#all, all[#all]}}");
            check(&code, &format!("[{count}, 7]"));
        }
        check("return many()", "7");
        check("return {xpcall(error, many)}", "[nil, 7]");
    }
}

#[test]
fn pcall_returns_trailing_nils_and_more_values_than_unpack_can() {
    let mut machine = Interpreter::new(Limits::default());
    let mut check = |script: &str, expected: &str| {
        assert_eq!(run(&mut machine, script, &mut MockHost::default()).as_deref(), Ok(expected));
    };
    check("return select('#', pcall(unpack, {}, 1, 30))", "31");
    check(
        "local t = {} for i = 1, 7998 do t[i] = i + 3 end \
         local all = {select(2, pcall(function() return 1, 2, 3, unpack(t) end))} \
         for i = 1, #all do assert(all[i] == i) end return #all",
        "8001",
    );
}

#[test]
fn error_messages_do_not_mention_the_internal_pcall_wrapper() {
    let mut machine = Interpreter::new(Limits::default());
    let cases = [
        ("error, 'mine'", "mine"),
        ("function() error('mine', 2) end", "mine"),
        ("nil", "attempt to call a nil value"),
        ("math.floor", "bad argument #1 to '?' (number expected, got no value)"),
        ("coroutine.wrap(function() error('mine', 0) end)", "mine"),
    ];
    for (arguments, message) in cases {
        let script = format!("return select(2, pcall({arguments}))");
        let reply = run(&mut machine, &script, &mut MockHost::default());
        assert_eq!(reply, Ok(format!("\"{message}\"")), "{script}");
    }
    let reply = run(&mut machine, "error('mine', 2)", &mut MockHost::default());
    assert_eq!(reply.as_deref(), Ok("err ERR mine script: SHA, on @user_script:1."));
}

/// No function may trip Lua's API checks, whether it accepts the arguments or not.
#[test]
fn every_function_survives_many_arguments() {
    let mut machine = Interpreter::new(Limits::default());
    let script = "local called = 0 \
        for _, library in ipairs{_G, string, table, math, coroutine, bit, cjson, cmsgpack, \
                                 struct, redis} do \
          for _, f in pairs(library) do \
            for _, count in ipairs{19, 20, 21, 300, 7990} do \
              if type(f) == 'function' then \
                local t = {} for i = 1, count do t[i] = '1' end \
                pcall(f, unpack(t)) \
                called = called + 1 \
              end \
            end \
          end \
        end \
        return called > 500";
    assert_eq!(run(&mut machine, script, &mut MockHost::default()).as_deref(), Ok("1"));
}

/// The test detects hash collisions through the iteration order of a table's keys. If such strings
/// had equal hashes, a script that reads a queue's jobs would take quadratic time.
#[test]
fn long_strings_that_differ_only_in_their_first_bytes_get_different_hashes() {
    let mut machine = Interpreter::new(Limits::default());
    let mut order = |first: u32| {
        let script = format!(
            "local t, order = {{}}, {{}} \
             for i = 1, 16 do t[({first} + i) .. ('x'):rep(1200)] = i end \
             for _, i in pairs(t) do order[#order + 1] = i end return table.concat(order, ' ')"
        );
        run(&mut machine, &script, &mut MockHost::default()).unwrap()
    };
    assert_ne!(order(100), order(200));
}
