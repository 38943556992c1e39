//! Measures the nanoseconds per script execution, using a stub `Host` that replies immediately.
//! `cargo test` runs only a few iterations, to check that the benchmark still works.
//!
//! Run it with `cargo bench -p quorate-script`.

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use quorate_api::Reply;
use quorate_script::{
    CompiledLibraries, FunctionRef, Host, Interpreter, Limits, LogLevel, StopReason,
};

struct Counter;

impl Host for Counter {
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, StopReason> {
        Ok(Reply::Int(i64::try_from(black_box(args).len()).unwrap_or_default()))
    }
    fn go_on(&mut self) -> Result<(), StopReason> {
        Ok(())
    }
    fn seed(&self) -> u64 {
        0
    }
    fn log(&mut self, _: LogLevel, _: &[u8]) {}
}

const NOTHING: &str = "return 1";
/// A typical rate limiter script.
const LIMITER: &str = "
local current = redis.call('INCRBY', KEYS[1], ARGV[2])
if tonumber(current) == tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[1])
end
return {current, redis.call('PTTL', KEYS[1])}
";
const LIMITER_WITH_THREE: &str = "
local current = redis.call('INCRBY', KEYS[1], ARGV[2])
redis.call('PEXPIRE', KEYS[1], ARGV[1])
return {current, redis.call('PTTL', KEYS[1])}
";
const HUNDRED: &str = "for i = 1, 100 do redis.call('HSET', KEYS[1], i, ARGV[1]) end";
const PATTERNS: &str = "for key, value in ('key=value '):rep(100):gmatch('(%a+)=(%a+)') do end";
const JSON: &str = "
local items = {}
for i = 1, 100 do items[i] = {id = i, name = 'item'} end
return #cjson.decode(cjson.encode(items))
";

#[allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark measures and prints"
)]
fn measure(name: &str, rounds: u32, mut run: impl FnMut() -> Result<Reply, StopReason>) {
    // Take the fastest of several batches, because other processes may use the machine too.
    let batch = || {
        let begin = Instant::now();
        for _ in 0..rounds {
            assert!(matches!(black_box(run()), Ok(reply) if !reply.is_error()));
        }
        begin.elapsed().as_nanos() / u128::from(rounds.max(1))
    };
    let fastest = std::iter::repeat_with(batch).take(100).min().unwrap_or_default();
    println!("{name}: {fastest} ns");
}

fn main() {
    let rounds = if std::env::args().any(|word| word == "--bench") { 2000 } else { 10 };
    let mut machine = Interpreter::new(Limits::default());
    let (keys, args) = ([Bytes::from("limit:user:1")], [Bytes::from("60000"), Bytes::from("1")]);
    for (name, script) in [
        ("nothing", NOTHING),
        ("a limiter's script, 2 calls", LIMITER),
        ("a limiter's script, 3 calls", LIMITER_WITH_THREE),
        ("100 calls", HUNDRED),
        ("100 matches of a pattern", PATTERNS),
        ("100 objects to JSON and back", JSON),
    ] {
        let rounds = if name.starts_with("100") { rounds / 10 } else { rounds };
        measure(name, rounds, || machine.run(script.as_bytes(), &keys, &args, &mut Counter));
    }
    let compiled = CompiledLibraries::default();
    for (name, top) in [
        ("the limiter as one of 50 functions", ""),
        ("the same, if the library has state", "local n = 0 local function up() n = n + 1 end"),
    ] {
        let register =
            |n| format!("redis.register_function('f{n}', function(KEYS, ARGV) {LIMITER} end)\n");
        let code = format!("#!lua name=lib\n{top}\n{}", (0..50).map(register).collect::<String>());
        let (sha, code) = (quorate_script::sha1_hex(code.as_bytes()), Bytes::from(code));
        let callee = FunctionRef { name: b"f0", sha: &sha, compiled: &compiled };
        measure(name, rounds, || {
            machine.session(|lua| lua.call(callee, || Ok(code.clone()), &keys, &args, Counter).0)
        });
    }
}
