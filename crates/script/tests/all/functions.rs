//! Tests that function libraries keep no state between calls, that calls are cheap, and that
//! loading a library cannot run forever.

use bytes::Bytes;
use quorate_api::functions::{Library, too_large};
use quorate_api::{Reply, ReplyError};
use quorate_script::{
    CompiledLibraries, FunctionRef, Interpreter, Limits, QUESTION_STEPS, StopReason,
};

use crate::support::{MockHost, show};

struct TestNode {
    lua: Interpreter,
    compiled: CompiledLibraries,
    keys: MockHost,
}

impl TestNode {
    fn new() -> Self {
        let (compiled, keys) = Default::default();
        Self { lua: Interpreter::new(Limits::default()), compiled, keys }
    }

    fn try_load(&mut self, text: &str) -> Result<Result<Library, ReplyError>, StopReason> {
        let code = Bytes::from(format!("#!lua name=lib\n{text}"));
        self.lua.session(|lua| lua.load(&code, &self.compiled, &mut self.keys).0)
    }

    fn load(&mut self, text: &str) -> Library {
        self.try_load(text).unwrap().unwrap()
    }

    /// Calls the function `f`. Fetching the library's code fails as if the code were only on disk.
    fn try_call(&mut self, library: &Library) -> Result<Reply, StopReason> {
        let callee = FunctionRef { name: b"f", sha: &library.sha, compiled: &self.compiled };
        let code = || Err(StopReason::Cold);
        self.lua.session(|lua| lua.call(callee, code, ["key"], ["arg"], &mut self.keys).0)
    }

    fn call(&mut self, library: &Library) -> String {
        show(&self.try_call(library).unwrap())
    }

    /// Returns the work of 1000 calls after a first one, as the number of `Host::go_on` calls.
    fn work(&mut self, mut call: impl FnMut(&mut Self)) -> usize {
        call(self);
        let before = self.keys.asked;
        (0..1000).for_each(|_| call(self));
        self.keys.asked - before
    }
}

#[test]
fn a_function_call_does_not_see_library_state_changed_by_earlier_calls() {
    let mut node = TestNode::new();
    for (top, body) in [
        ("local n = 0", "n = n + 1 return n"),
        ("local t = {}", "t[#t + 1] = 0 return #t"),
        ("local t = {{}}", "table.insert(t[1], 0) return #t[1]"),
        ("local digit = ('123'):gmatch('.')", "return tonumber(digit())"),
        ("local up = (function(n) return function() n = n + 1 return n end end)(0)", "return up()"),
    ] {
        let library =
            node.load(&format!("{top} redis.register_function('f', function() {body} end)"));
        assert_eq!([(); 3].map(|()| node.call(&library)), ["1"; 3], "{top}");
    }
}

#[test]
fn a_call_into_a_large_library_is_about_as_much_work_as_a_script() {
    const BODY: &str = "local sum = 0 for n = 1, 100 do sum = sum + n end return sum";
    let long = "M.text() ".repeat(1000);
    let others: String = (0..30)
        .map(|n| format!("redis.register_function('g{n}', function() {long} end)\n"))
        .collect();
    let mut node = TestNode::new();
    let library = node.load(&format!(
        "local M = {{}} function M.text() return 'a' end {others}
         redis.register_function('f', function() {BODY} end)"
    ));
    let function = node.work(|node| assert_eq!(node.call(&library), "5050"));
    let script = TestNode::new().work(|node| {
        node.lua.run(BODY.as_bytes(), &["key".into()], &["arg".into()], &mut node.keys).unwrap();
    });
    assert!(function < 2 * script, "{function} against {script}");
}

#[test]
fn a_vm_needs_the_source_of_a_library_only_if_no_other_vm_has_compiled_it() {
    let mut node = TestNode::new();
    let library = node.load("redis.register_function('f', function() return 1 end)");
    assert_eq!(TestNode { compiled: node.compiled, ..TestNode::new() }.call(&library), "1");
    let mut restarted = TestNode::new();
    assert_eq!(restarted.try_call(&library), Err(StopReason::Cold));
    let callee = FunctionRef { name: b"f", sha: &library.sha, compiled: &restarted.compiled };
    let code = || Ok(library.code.clone());
    let (ran, _) =
        restarted.lua.session(|lua| lua.call(callee, code, [""], [""], MockHost::default()));
    assert_eq!(ran, Ok(Reply::Int(1)));
}

#[test]
fn loading_a_library_that_loops_forever_times_out_and_leaves_the_vm_usable() {
    // The long string makes each instruction count as much work.
    const ENDLESS: &str = "local text = ('x'):rep(1e5) while true do end";
    let mut node = TestNode::new();
    let library = node.load("redis.register_function('f', function() return type(math) end)");
    let error = node.try_load(ENDLESS).unwrap().unwrap_err();
    assert_eq!(error.message, "Error registering functions: ERR FUNCTION LOAD timeout");
    assert!(node.keys.asked * QUESTION_STEPS < 600_000_000);
    assert_eq!(node.call(&library), "\"table\"");
    // The host may halt the top-level code at any instruction.
    for (patience, padding) in (0..3).flat_map(|patience| (0..25).map(move |n| (patience, n))) {
        node.keys.patience = Some(patience);
        let text = format!("{} {ENDLESS}", "do local n = 1 end ".repeat(padding));
        assert_eq!(node.try_load(&text), Err(StopReason::TooLong));
        node.keys.patience = None;
        assert_eq!(node.call(&library), "\"table\"");
    }
}

#[test]
fn each_function_description_counts_towards_the_library_size_even_if_shared() {
    let error = TestNode::new().try_load(
        "local text = ('x'):rep(1e6)
         for n = 1, 1e4 do
           redis.register_function{function_name = n, callback = redis.log, description = text}
         end",
    );
    assert!(error.unwrap().unwrap_err().message.ends_with(&too_large()));
}

#[test]
fn top_level_library_code_logs_once_at_load_and_not_at_each_function_call() {
    let mut node = TestNode::new();
    let library = node.load(
        "local log, calls = redis.log, 0
         log(redis.LOG_NOTICE, 'loaded')
         redis.register_function('f', function() calls = calls + 1 log(2, 'called') end)",
    );
    (0..2).for_each(|_| drop(node.call(&library)));
    let lines: Vec<_> = node.keys.logged.iter().map(|(_, line)| line.as_slice()).collect();
    assert_eq!(lines, [b"loaded", b"called", b"called"]);
}

#[test]
fn a_library_and_its_function_may_return_many_values() {
    let mut node = TestNode::new();
    let many = "local function many() return 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, \
                0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0 end";
    let library = node.load(&format!("{many} redis.register_function('f', many) return many()"));
    assert_eq!(node.call(&library), "7");
}
