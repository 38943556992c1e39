//! Runs the `life` benchmark, which sends both engines a steady mix of commands that keeps the data
//! size constant. It reveals costs that grow over time, such as the overhead of deleted records.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crate::fault::{BenchError, Context};
use crate::fleet::{Node, quorate};
use crate::meter;
use crate::place::TempDir;
use crate::resp::Connection;
use crate::sample::median;

const HELP: &str = "\
Sends three nodes of each engine the same 6,000 commands a second, side by side.

  --seconds N      how long a row takes (default 180)
  --rows K         how many rows (default 10)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

/// The maximum ratio of the disk engine's CPU time to the memory engine's.
const TARGET: f64 = 2.0;
/// The number of steps per pipeline. One pipeline is sent after each pause.
const STEPS: u64 = 15;
const PAUSE: Duration = Duration::from_millis(40);
/// The number of elements that the set, the sorted set and the stream retain.
const KEPT: u64 = 20_000;
const LIMITERS: u64 = 500;
/// A sliding window rate limiter. It uses line breaks instead of spaces, because commands are split
/// at spaces.
const LIMITER: &str = "redis.call('ZREMRANGEBYSCORE',KEYS[1],0,ARGV[1]-ARGV[2])\n\
    redis.call('ZADD',KEYS[1],ARGV[1],ARGV[1])\n\
    redis.call('PEXPIRE',KEYS[1],60000)\n\
    return\nredis.call('ZCARD',KEYS[1])";

struct Options {
    seconds: u32,
    rows: u32,
    quorate: PathBuf,
    dir: Option<PathBuf>,
}

/// Returns `None` if only the help was requested.
fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, BenchError> {
    let quorate = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate");
    let mut options = Options { seconds: 180, rows: 10, quorate, dir: None };
    while let Some(flag) = args.next() {
        if flag == "--help" {
            return Ok(None);
        }
        let value =
            args.next().ok_or_else(|| BenchError::new(format!("{flag} needs a value\n{HELP}")))?;
        let both = format!("{flag} {value}");
        match flag.as_str() {
            "--seconds" => options.seconds = value.parse::<NonZeroU32>().context(both)?.get(),
            "--rows" => options.rows = value.parse::<NonZeroU32>().context(both)?.get(),
            "--quorate" => options.quorate = std::fs::canonicalize(value).context(both)?,
            "--dir" => options.dir = Some(value.into()),
            _ => return Err(BenchError::new(format!("unknown argument {both}\n{HELP}"))),
        }
    }
    Ok(Some(options))
}

/// Returns the commands of step `number`, counted from 1. `limiter` is the SHA-1 of the rate
/// limiter's script.
fn step(number: u64, limiter: &str) -> [String; 16] {
    let (value, old) = (format!("{number:064}"), number.saturating_sub(KEPT));
    let limit = |key: u64| {
        format!("EVALSHA {limiter} 1 limit:{} {number} {}", key % LIMITERS, 40 * LIMITERS)
    };
    [
        format!("LPUSH jobs {value}"),
        "LMOVE jobs active RIGHT LEFT".to_owned(),
        format!("LREM active 1 {value}"),
        format!("HSET session:{number} user {number} token {value}"),
        format!("PEXPIRE session:{number} 30000"),
        format!("HSET seen:{} field:{number} 1", number % 20),
        format!("HPEXPIRE seen:{} 30000 FIELDS 1 field:{number}", number % 20),
        format!("ZADD newest {number} member:{number}"),
        format!("ZREMRANGEBYRANK newest 0 -{}", KEPT + 1),
        format!("SADD known member:{number}"),
        format!("SREM known member:{old}"),
        format!("XADD events MAXLEN ~ {KEPT} {number}-0 data {value}"),
        "XREADGROUP GROUP workers one COUNT 1 STREAMS events >".to_owned(),
        format!("XACK events workers {number}-0"),
        limit(number),
        limit(number + LIMITERS / 2),
    ]
}

/// Three nodes, and a connection to a follower.
struct Cluster {
    nodes: Vec<Node>,
    connection: Connection,
    limiter: String,
    steps: u64,
}

/// A cluster's measurements for the interval of one table row.
struct IntervalStats {
    cpu_us: f64,
    per_second: f64,
    resident_mib: u64,
}

impl Cluster {
    fn start(options: &Options, place: &TempDir, engine: &str) -> Result<Self, BenchError> {
        let flags = ["--engine", engine].map(str::to_owned);
        let nodes = quorate::start_with(&options.quorate, &place.subdirectory(engine)?, 3, &flags)?;
        let follower = nodes.iter().find(|node| !quorate::is_leader(node.port));
        let mut connection =
            Connection::open(follower.ok_or_else(|| BenchError::new("no follower"))?.port)?;
        let group = "XGROUP CREATE events workers 0 MKSTREAM".to_owned();
        let limiter = connection.ask(&[group, format!("SCRIPT LOAD {LIMITER}")])?;
        Ok(Self { nodes, connection, limiter, steps: 0 })
    }

    fn live(&mut self, time: Duration) -> Result<IntervalStats, BenchError> {
        let pids: Vec<_> = self.nodes.iter().map(|node| node.server.pid()).collect();
        let before = pids.iter().map(|pid| meter::read(*pid)).collect::<Result<Vec<_>, _>>()?;
        let (began, mut commands) = (Instant::now(), 0);
        let mut due = began;
        while began.elapsed() < time {
            let numbers = (1..=STEPS).map(|nth| self.steps + nth);
            let pipeline: Vec<_> = numbers.flat_map(|it| step(it, &self.limiter)).collect();
            self.connection.ask(&pipeline)?;
            (self.steps, commands, due) =
                (self.steps + STEPS, commands + pipeline.len(), due + PAUSE);
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        let (mut cpu, mut resident_kib) = (Duration::ZERO, 0);
        for (pid, before) in pids.into_iter().zip(before) {
            cpu += meter::read(pid)?.since(&before);
            resident_kib = resident_kib.max(meter::resident_kib(pid)?);
        }
        Ok(IntervalStats {
            cpu_us: cpu.as_secs_f64() * 1e6 / commands as f64,
            per_second: commands as f64 / began.elapsed().as_secs_f64(),
            resident_mib: resident_kib / 1024,
        })
    }
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let place = TempDir::new(options.dir.as_deref())?;
    let mut memory = Cluster::start(&options, &place, "memory")?;
    let mut disk = Cluster::start(&options, &place, "disk")?;
    println!(
        "| until s | CPU us, memory | CPU us, disk | ratio | per second, disk | MiB, memory | MiB, disk |"
    );
    println!("| ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let (time, mut ratios) = (Duration::from_secs(options.seconds.into()), Vec::new());
    for row in 1..=options.rows {
        let (memory, disk) = thread::scope(|scope| {
            let memory = scope.spawn(|| memory.live(time));
            let disk = disk.live(time);
            (memory.join().unwrap_or_else(|_| Err(BenchError::new("the load has panicked"))), disk)
        });
        let (memory, disk) = (memory?, disk?);
        let (until, ratio) = (time.as_secs() * u64::from(row), disk.cpu_us / memory.cpu_us);
        println!(
            "| {until} | {:.1} | {:.1} | {ratio:.2} | {:.0} | {} | {} |",
            memory.cpu_us, disk.cpu_us, disk.per_second, memory.resident_mib, disk.resident_mib
        );
        ratios.push(ratio);
    }
    let ratio = median(ratios).unwrap_or_default();
    println!(
        "\nmedian {ratio:.2}, target {TARGET}: {}",
        if ratio <= TARGET { "met" } else { "missed" }
    );
    Ok(())
}
