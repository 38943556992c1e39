//! Runs the `stalls` benchmark, which measures how long other clients wait while one client
//! operates on a very large collection.

mod options;
mod probe;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use self::options::{HELP, Options};
use crate::fault::{BenchError, Context};
use crate::fleet::quorate;
use crate::place::TempDir;
use crate::resp::Connection;

/// Elements that are sent at once while a collection is filled.
const BATCH: u32 = 4000;
/// The number of elements that are added one at a time to a full collection.
const ADDED: u32 = 200;
/// The time per element that is allowed for background cleanup after a DEL.
const CLEANING: Duration = Duration::from_micros(3);

/// The pause between filling a collection and measuring.
const SETTLE: Duration = Duration::from_millis(500);

/// The commands for one data type. They operate on the key `large`, and store results in the key
/// `to`.
struct TypeCommands {
    name: &'static str,
    add: &'static str,
    element: fn(u32) -> String,
    read: &'static str,
    store: &'static str,
}

/// One line of the table.
struct Row {
    name: String,
    times: [Duration; 5],
}

const TYPES: [TypeCommands; 5] = [
    TypeCommands {
        name: "zset",
        add: "ZADD",
        element: |n| format!("{n} member:{n}"),
        read: "ZRANGE large 0 -1 WITHSCORES",
        store: "ZUNIONSTORE to 1 large",
    },
    TypeCommands {
        name: "hash",
        add: "HSET",
        element: |n| format!("field:{n} value:{n}"),
        read: "HGETALL large",
        store: "COPY large to",
    },
    TypeCommands {
        name: "set",
        add: "SADD",
        element: |n| format!("member:{n}"),
        read: "SMEMBERS large",
        store: "SUNIONSTORE to large",
    },
    TypeCommands {
        name: "list",
        add: "RPUSH",
        element: |n| format!("element:{n}"),
        read: "LRANGE large 0 -1",
        store: "COPY large to",
    },
    TypeCommands {
        name: "stream",
        add: "XADD",
        element: |n| format!("* field value:{n}"),
        read: "XRANGE large - +",
        store: "COPY large to",
    },
];

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = Options::parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let runs = (0..options.runs).map(|_| run_once(&options)).collect::<Result<Vec<_>, _>>()?;
    println!("{} engine, {} elements, times in ms\n", options.engine, options.elements);
    println!("| {:37} |   takes | GET max | GET p99 | SET max | SET p99 |", "beside");
    println!("| {:-<37} |{}", "", " ------: |".repeat(5));
    for (at, Row { name, times }) in runs.first().into_iter().flatten().enumerate() {
        let cell = |column: usize| {
            let mut all: Vec<_> = runs.iter().map(|rows| rows[at].times[column]).collect();
            all.sort_unstable();
            format!("{:7.1}", all[all.len() / 2].as_secs_f64() * 1000.0)
        };
        println!("| {name:37} | {} |", (0..times.len()).map(cell).collect::<Vec<_>>().join(" | "));
    }
    Ok(())
}

/// Measures all rows once, on new nodes.
fn run_once(options: &Options) -> Result<Vec<Row>, BenchError> {
    let place = TempDir::new(options.dir.as_deref())?;
    let flags = ["--engine".to_owned(), options.engine.clone()];
    let nodes = quorate::start_with(&options.quorate, place.path(), 3, &flags)?;
    let mut ports = nodes.iter().map(|node| node.port);
    let port = ports.find(|port| quorate::is_leader(*port) == options.is_through_leader);
    let port = port.ok_or_else(|| BenchError::new("no node leads"))?;
    Connection::open(port)?.ask(&["SET read value".to_owned()])?;
    let mut rows = vec![row(port, "idle", || {
        thread::sleep(CLEANING * options.elements);
        Ok(())
    })?];
    for kind in TYPES.iter().filter(|kind| options.types.iter().any(|name| name == kind.name)) {
        eprintln!("measuring {}", kind.name);
        rows.extend(measure(port, kind, options.elements)?);
    }
    Ok(rows)
}

fn measure(port: u16, kind: &TypeCommands, elements: u32) -> Result<[Row; 4], BenchError> {
    let mut client = Connection::open(port)?;
    let add = |elements: &str| format!("{} large {elements}", kind.add);
    for first in (0..elements).step_by(BATCH as usize) {
        let batch: Vec<_> = (first..elements.min(first + BATCH)).map(kind.element).collect();
        // XADD takes one element.
        let each = if kind.name == "stream" { 1 } else { batch.len() };
        client.ask(&batch.chunks(each).map(|some| add(&some.join(" "))).collect::<Vec<_>>())?;
    }
    // The last fill commands are large, and followers apply them with a delay.
    thread::sleep(SETTLE);
    let name = |command: &str| format!("{command} ({})", kind.name);
    let added = row(port, &name(&format!("{} of one, {ADDED} times", kind.add)), || {
        (0..ADDED).try_for_each(|n| client.ask(&[add(&(kind.element)(elements + n))]).map(drop))
    })?;
    let read = row(port, &name(kind.read), || read_all(port, kind.read, elements))?;
    let stored = row(port, &name(kind.store), || client.ask(&[kind.store.to_owned()]).map(drop))?;
    let deleted = row(port, &name("DEL large to"), || {
        let deleted = client.ask(&["DEL large to".to_owned()])?;
        thread::sleep(CLEANING * elements);
        if deleted == "2" {
            Ok(())
        } else {
            Err(BenchError::new(format!("{deleted} keys of 2 exist")))
        }
    })?;
    Ok([added, read, stored, deleted])
}

/// Receives a large reply without parsing it, which would take a processor from the nodes.
fn read_all(port: u16, command: &str, elements: u32) -> Result<(), BenchError> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).context("connect")?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).context("set a timeout")?;
    stream.write_all(format!("{command}\r\nQUIT\r\n").as_bytes()).context(command)?;
    let mut start = String::new();
    (&stream).take(200).read_to_string(&mut start).context(command)?;
    let bytes = std::io::copy(&mut stream, &mut std::io::sink()).context(command)?;
    if start.starts_with('*') && bytes > u64::from(elements) {
        return Ok(());
    }
    Err(BenchError::new(format!("{command}: {start}")))
}

/// Runs `work`, and measures the latency of the other clients meanwhile.
fn row(
    port: u16,
    name: &str,
    work: impl FnOnce() -> Result<(), BenchError>,
) -> Result<Row, BenchError> {
    let timed = || {
        let began = Instant::now();
        work().map(|()| began.elapsed())
    };
    let (took, [get, set]) = probe::beside(port, ["GET read", "SET written value"], timed)?;
    let times = [took, get.longest, get.p99, set.longest, set.p99];
    Ok(Row { name: name.to_owned(), times })
}
