//! Runs the `import` benchmark, which compares how long `quorate import` and redis-server take to
//! load the same RDB file.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::child::{Server, free_ports};
use crate::fault::{BenchError, Context};
use crate::fleet::quorate;
use crate::place::TempDir;
use crate::resp::{self, Connection};
use crate::sample::median;

const HELP: &str = "\
Measures quorate import of an RDB file with small keys, beside redis-server loading that file.

  --keys N         strings of 16 bytes (default 1000000)
  --runs K         each time is the median of so many runs, which take turns (default 5)
  --engine NAME    memory or disk (default: memory)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

/// The maximum ratio of an import's duration with `--compare 0` to redis-server's load time.
const TARGET: f64 = 3.0;
const LOADED_WITHIN: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(2);
/// The number of nodes, and the value of `--compare`.
const CASES: [(usize, &str); 4] = [(1, "0"), (3, "0"), (1, "all"), (3, "all")];

struct Options {
    keys: u64,
    runs: u32,
    engine: String,
    quorate: PathBuf,
    dir: Option<PathBuf>,
}

/// Returns `None` if only the help was requested.
fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, BenchError> {
    let quorate = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate");
    let engine = "memory".to_owned();
    let mut options = Options { keys: 1_000_000, runs: 5, engine, quorate, dir: None };
    while let Some(flag) = args.next() {
        if flag == "--help" {
            return Ok(None);
        }
        let missing = || BenchError::new(format!("{flag} needs a value\n{HELP}"));
        let value = args.next().ok_or_else(missing)?;
        let both = format!("{flag} {value}");
        match (flag.as_str(), value.as_str()) {
            ("--keys", number) => options.keys = number.parse().context(both)?,
            ("--runs", number) => options.runs = number.parse::<NonZeroU32>().context(both)?.get(),
            ("--engine", "memory" | "disk") => options.engine = value,
            ("--quorate", path) => options.quorate = std::fs::canonicalize(path).context(both)?,
            ("--dir", path) => options.dir = Some(path.into()),
            _ => return Err(BenchError::new(format!("unknown argument {both}\n{HELP}"))),
        }
    }
    Ok(Some(options))
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let place = TempDir::new(options.dir.as_deref())?;
    write_file(place.path(), options.keys)?;
    let (mut loads, mut imports) = (Vec::new(), CASES.map(|_| Vec::new()));
    for _ in 0..options.runs {
        let started = Instant::now();
        let redis = start_redis(place.path(), options.keys)?;
        loads.push(started.elapsed().as_secs_f64());
        drop(redis);
        for (case, times) in CASES.into_iter().zip(&mut imports) {
            let dir = place.subdirectory("nodes")?;
            times.push(import(&options, &place.path().join("dump.rdb"), &dir, case)?);
            std::fs::remove_dir_all(&dir).context("remove the nodes' data")?;
        }
    }
    let load = median(loads).unwrap_or_default();
    println!("{} keys, {} engine\n", options.keys, options.engine);
    println!("| {:32} | seconds | against redis | target |", "");
    println!("| {:-<32} | ------: | ------------: | ------ |", "");
    println!("| {:32} | {load:7.2} | {:13} | {:6} |", "redis-server starts and loads", "", "");
    for ((nodes, compare), times) in CASES.into_iter().zip(imports) {
        let seconds = median(times).unwrap_or_default();
        let verdict = match (compare, seconds / load <= TARGET) {
            ("all", _) => "",
            (_, true) => "met",
            (_, false) => "missed",
        };
        let name = format!("import into {nodes}, --compare {compare}");
        println!("| {name:32} | {seconds:7.2} | {:13.1} | {verdict:6} |", seconds / load);
    }
    Ok(())
}

/// Starts redis-server in `dir`, and waits until it has loaded `keys` keys.
fn start_redis(dir: &Path, keys: u64) -> Result<(Server, Connection), BenchError> {
    let [port] = free_ports()?;
    let words = ["redis-server", "--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()];
    let mut server = Server::start(&words.map(str::to_owned), dir)?;
    let end = Instant::now() + LOADED_WITHIN;
    while Instant::now() < end {
        if let Ok(mut connection) = Connection::open(port)
            && connection.ask(&["DBSIZE".to_owned()]).is_ok_and(|size| size == keys.to_string())
        {
            return Ok((server, connection));
        }
        server.check()?;
        thread::sleep(POLL);
    }
    Err(BenchError::new(format!("redis-server has not loaded its keys:\n{}", server.output())))
}

/// Makes redis-server write a `dump.rdb` with `keys` keys in `dir`.
fn write_file(dir: &Path, keys: u64) -> Result<(), BenchError> {
    const BATCH: usize = 1000;
    let (_server, mut connection) = start_redis(dir, 0)?;
    for first in (0..keys).step_by(BATCH) {
        let set = |number| format!("SET {} value:{number:010}", resp::key(number));
        connection.ask(&Vec::from_iter((first..keys).take(BATCH).map(set)))?;
    }
    connection.ask(&["SAVE".to_owned()]).map(drop)
}

/// Imports `file` through the leader of a new cluster, and returns the duration in seconds.
fn import(
    options: &Options,
    file: &Path,
    dir: &Path,
    (count, compare): (usize, &str),
) -> Result<f64, BenchError> {
    let flags = ["--engine".to_owned(), options.engine.clone()];
    let nodes = quorate::start_with(&options.quorate, dir, count, &flags)?;
    let port = nodes.iter().map(|node| node.port).find(|port| quorate::is_leader(*port));
    let port = port.ok_or_else(|| BenchError::new("no node leads"))?;
    let mut command = Command::new(&options.quorate);
    command.arg("import").arg(file);
    command.args(["--addr", &format!("127.0.0.1:{port}"), "--compare", compare]);
    let started = Instant::now();
    let output = command.output().context("run quorate import")?;
    let seconds = started.elapsed().as_secs_f64();
    let keys = Connection::open(port)?.ask(&["DBSIZE".to_owned()])?;
    if !output.status.success() || keys != options.keys.to_string() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(BenchError::new(format!("the import has left {keys} keys: {said}")));
    }
    Ok(seconds)
}
