//! Nanoseconds per run of a script with a host that answers at once. Under `cargo test` a few
//! rounds only, so that this never rots.
//!
//! `cargo bench -p quorate-script`

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use quorate_api::Reply;
use quorate_script::{Halt, Host, Interpreter, Limits, LogLevel};

struct Counter;

impl Host for Counter {
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, Halt> {
        Ok(Reply::Int(i64::try_from(black_box(args).len()).unwrap_or_default()))
    }
    fn go_on(&mut self) -> Result<(), Halt> {
        Ok(())
    }
    fn seed(&self) -> u64 {
        0
    }
    fn log(&mut self, _: LogLevel, _: &[u8]) {}
}

const NOTHING: &str = "return 1";
/// As rate limiters have it.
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

#[allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark measures and prints"
)]
fn main() {
    let rounds = if std::env::args().any(|word| word == "--bench") { 2000 } else { 10 };
    let mut machine = Interpreter::new(Limits::default());
    let (keys, args) = ([Bytes::from("limit:user:1")], [Bytes::from("60000"), Bytes::from("1")]);
    for (name, script) in [
        ("nothing", NOTHING),
        ("a limiter's script, 2 calls", LIMITER),
        ("a limiter's script, 3 calls", LIMITER_WITH_THREE),
        ("100 calls", HUNDRED),
    ] {
        let rounds = if script == HUNDRED { rounds / 10 } else { rounds };
        // The fastest of some batches: others may use the machine, too.
        let batch = || {
            let begin = Instant::now();
            for _ in 0..rounds {
                let reply = machine.run(script.as_bytes(), &keys, &args, &mut Counter);
                assert!(matches!(black_box(reply), Ok(reply) if !reply.is_error()));
            }
            begin.elapsed().as_nanos() / u128::from(rounds.max(1_u32))
        };
        let fastest = std::iter::repeat_with(batch).take(100).min().unwrap_or_default();
        println!("{name}: {fastest} ns");
    }
}
