//! Tests that a connection moves to a front thread and back, and still reads its own writes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use quorate_sim::http::{Reader, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::sim::Sim;

/// Sends inline commands and checks their replies.
async fn expect(stream: &mut Box<dyn Stream>, commands: &str, expected: &str) {
    stream.write_all(commands.as_bytes()).await.unwrap();
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&replies), expected);
}

/// Returns the number of connections on front threads, after any move has had time to finish.
async fn front_connections(env: &Env, addr: &str) -> u64 {
    env.clock.sleep(Duration::from_millis(200)).await;
    let request = Request { method: "GET", path: "/metrics".to_owned(), ..Request::default() };
    let mut bytes = Vec::new();
    request.encode(addr, &mut bytes);
    let mut stream = env.net.connect(addr).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    let (mut reader, mut buffer) = (Reader::default(), vec![0; 4096]);
    loop {
        let length = stream.read(&mut buffer).await.unwrap();
        assert_ne!(length, 0, "the response is incomplete");
        reader.feed(&buffer[..length]);
        if let Some(response) = reader.next_response().unwrap() {
            let (_, rest) = response.body.split_once("\nquorate_redis_front_connections ").unwrap();
            return rest.lines().next().unwrap().parse().unwrap();
        }
    }
}

async fn move_back_and_forth(env: &Env, addr: &str) {
    let mut stream = env.net.connect(addr).await.unwrap();
    // A connection moves only after its login is confirmed, which a read awaits but PING does not.
    expect(&mut stream, "EXISTS a\r\n", ":0\r\n").await;
    // This many commands exceed the threshold for the third move to a front thread. Each of the two
    // earlier, short stays on that thread has doubled the threshold.
    let (pings, pongs) = ("PING\r\n".repeat(300), "+PONG\r\n".repeat(300));
    for round in 1..=3 {
        expect(&mut stream, &pings, &pongs).await;
        expect(&mut stream, "PING\r\n", "+PONG\r\n").await;
        assert_eq!(front_connections(env, addr).await, 1, "round {round}");

        // The keys are in different shards. READONLY arrives while both writes are in flight.
        let commands = "INCR a\r\nINCR b\r\nREADONLY\r\nGET a\r\nGET b\r\n";
        let replies = format!(":{round}\r\n:{round}\r\n+OK\r\n$1\r\n{round}\r\n$1\r\n{round}\r\n");
        expect(&mut stream, commands, &replies).await;
        expect(&mut stream, &pings, &pongs).await;
        assert_eq!(front_connections(env, addr).await, 0, "stale reads need the main thread");
        expect(&mut stream, "READWRITE\r\n", "+OK\r\n").await;
    }
}

#[test]
fn a_stale_read_after_a_return_to_the_main_thread_sees_the_connections_own_writes() {
    // The settings are unchanged, to prove that n2 has a front thread in other simulations, too.
    let mut sim = Sim::of_three(1, EngineKind::Memory, 2, |_, _| ());
    let addr = sim.cluster.addresses()[1].clone();
    let host = sim.world.add_host("a busy client");
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            move_back_and_forth(&env, &addr).await;
            done.set(true);
            std::future::pending::<()>().await;
        })
    });
    sim.until("the client has finished", |_| is_done.get());
}
