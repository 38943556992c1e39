//! Embeds one member of a cluster, and runs the library's workloads of `bench/breadth`.
//!
//! The arguments are `DATA_DIR WORKLOAD_PORT PORT MEMBER_PORT...`. A workload is the line
//! `OPERATION TASKS CALLS KEYS VALUE_BYTES`, and its outcome is reported as a RESP reply. The
//! program uses the system's allocator, as an application does by default.

#![allow(clippy::disallowed_types, reason = "the benchmark connects to a real port")]

use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use futures_util::future::try_join_all;
use quorate::{Builder, Node, Transaction};

type Outcome = Result<(), Box<dyn Error>>;

/// A prime, so that consecutive calls visit all keys in a scattered order.
const KEY_STRIDE: usize = 7_919;

/// Calls the library once. A read fails if it finds nothing, because that would be cheaper.
async fn call(node: &Node, operation: &str, number: usize, value: &[u8]) -> Outcome {
    let store = node.store();
    let key = format!("key:{number}");
    let has_worked = match operation {
        "get" => store.get(key).await?.is_some(),
        "set" => store.set(key, value).await.map(|_| true)?,
        "hgetall" => !store.hgetall(format!("user:{number}")).await?.is_empty(),
        "rpush-lpop" => {
            let queue = format!("queue:{number}");
            store.rpush(&queue, [value]).await?;
            store.lpop(&queue).await?.is_some()
        }
        "transaction" => {
            let transaction = Transaction::new().set(key, value).increment("writes", 1);
            store.transaction(transaction).await?.is_some()
        }
        "query" => store.query::<usize>(["STRLEN", key.as_str()]).await? > 0,
        "versioned-put" => node.versioned().put(key, value).await? > 0,
        _ => return Err(format!("there is no operation {operation}").into()),
    };
    if has_worked { Ok(()) } else { Err(format!("{operation} found nothing").into()) }
}

/// Runs the workload in `line`. `calls_before` makes consecutive workloads use different keys.
async fn run(node: &Node, line: &str, calls_before: &mut usize) -> Outcome {
    let (operation, numbers) = line.split_once(' ').ok_or("the workload has no numbers")?;
    let numbers: Vec<usize> = numbers.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [tasks, calls, keys, value_bytes] = numbers[..] else {
        return Err("a workload is OPERATION TASKS CALLS KEYS VALUE_BYTES".into());
    };
    let value = &vec![b'v'; value_bytes];
    let first = *calls_before;
    *calls_before += tasks * calls;
    let task = async |task: usize| -> Outcome {
        for index in task * calls..(task + 1) * calls {
            call(node, operation, (first + index) * KEY_STRIDE % keys, value).await?;
        }
        Ok(())
    };
    try_join_all((0..tasks).map(task)).await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [data_dir, workload_port, port, members @ ..] = arguments.as_slice() else {
        return Err("usage: library_load DATA_DIR WORKLOAD_PORT PORT MEMBER_PORT...".into());
    };
    let address = |port: &String| format!("127.0.0.1:{port}");
    let listener = TcpListener::bind(address(workload_port))?;
    let node = Builder::new(format!("n{port}"))
        .data_dir(data_dir)
        .listen(address(port))
        .bootstrap_expect(members.len(), members.iter().map(address))
        .start()
        .await?;
    let mut calls = 0;
    // The node has its own thread, so this thread may block between workloads.
    for connection in listener.incoming() {
        let connection = connection?;
        for line in BufReader::new(&connection).lines() {
            let reply = match run(&node, &line?, &mut calls).await {
                Ok(()) => "+OK\r\n".to_owned(),
                Err(error) => format!("-ERR {error}\r\n"),
            };
            (&connection).write_all(reply.as_bytes())?;
        }
    }
    Ok(())
}
