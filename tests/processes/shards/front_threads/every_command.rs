//! Sends every command and subcommand on a connection that a front thread serves. This finds
//! commands that need the main thread, but do not return their connection to that thread.

use redis::Value;

use super::{THREADS, expect, move_all_to_front, stop_cleanly};
use crate::cluster::SHARDS;
use crate::shards::machines::alone;
use crate::tracking::Connection;

/// Each command gets a new connection. This many connections move together, to save time.
const CONNECTIONS: usize = 64;

/// Returns calls with the fewest allowed arguments for an entry of COMMAND and its subcommands.
fn calls_of(entry: &Value) -> Vec<String> {
    let Value::Array(fields) = entry else { panic!("{entry:?}") };
    let [Value::BulkString(name), Value::Int(arity), .., Value::Array(subcommands)] = &**fields
    else {
        panic!("{fields:?}")
    };
    let name = String::from_utf8_lossy(name);
    // "1" is valid as a key, a value, an index and a number of keys, but is a long timeout.
    let argument = if name.starts_with('b') && name.contains("pop") { "0.01" } else { "1" };
    let mut words = Vec::from_iter(name.split('|'));
    words.resize(usize::try_from(arity.abs()).unwrap(), argument);
    std::iter::once(words.join(" ")).chain(subcommands.iter().flat_map(calls_of)).collect()
}

#[test]
fn every_redis_command_gets_a_reply_on_a_front_thread_inside_and_outside_multi() {
    let mut cluster = alone(&[THREADS, SHARDS].concat());
    let addr = cluster.addr(0);
    let table: Vec<Value> = cluster.ask(0, &["COMMAND"]);
    assert_eq!(table.len(), quorate_api::command::all().count());
    let mut calls = Vec::from_iter(table.iter().flat_map(calls_of));
    // CLIENT PAUSE returns the other connections to the main thread, so send it last.
    calls.sort_by_key(|call| call.starts_with("client pause"));
    for in_transaction in [false, true] {
        for batch in calls.chunks(CONNECTIONS) {
            let mut clients = Vec::from_iter(batch.iter().map(|_| Connection::open(addr, "3")));
            move_all_to_front(addr, &mut clients);
            for (call, mut client) in batch.iter().zip(clients) {
                if in_transaction {
                    expect(&mut client, "MULTI", "OK");
                }
                client.send(call);
                let mut reply = client.receive();
                if reply == "QUEUED" {
                    client.send("EXEC");
                    reply = client.receive();
                }
                assert_ne!(reply, "(nothing)", "{call} (in a transaction: {in_transaction})");
            }
        }
    }
    stop_cleanly(&mut cluster, 0);
}
