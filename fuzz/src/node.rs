//! Runs the real node code as a single-node cluster on a simulated host, sends it a client's bytes,
//! and returns the response.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_sim::cluster::{Cluster, LogThresholds};
use quorate_sim::member::boot;
use quorate_sim::world::{ExitReason, TraceMode, World};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Sends `bytes` to a node in chunks of `step`, closes the client's side, and returns the response.
/// Panics if the node exits or never closes the connection.
pub fn converse(bytes: &[u8], step: usize) -> Vec<u8> {
    talk(bytes, step, Duration::ZERO)
}

/// Like [`converse`], but waits for responses before closing the client's side, which in HTTP/2
/// would end all calls.
pub fn converse_with_pause(bytes: &[u8], step: usize) -> Vec<u8> {
    talk(bytes, step, Duration::from_millis(500))
}

fn talk(bytes: &[u8], step: usize, pause: Duration) -> Vec<u8> {
    let mut world = World::new(1, TraceMode::Digest);
    let mut cluster = Cluster::new(&mut world, 1, 0, boot(), LogThresholds::default());
    cluster.start_all(&mut world);
    let client = world.add_host("client");
    let (answer, done) = (Rc::new(RefCell::new(Vec::new())), Rc::new(Cell::new(false)));
    let (said, over, bytes) = (Rc::clone(&answer), Rc::clone(&done), bytes.to_vec());
    let addr = cluster.addresses().remove(0);
    world.start(client, move |env| {
        Box::pin(async move {
            env.clock.sleep(Duration::from_millis(50)).await;
            let mut stream = env.net.connect(&addr).await.expect("the node listens");
            let mut pieces = bytes.chunks(step.max(1));
            let mut buffer = [0; 4096];
            // The node may close the connection while the client is writing, but its earlier
            // responses are still readable.
            while let Some(piece) = pieces.next() {
                if stream.write_all(piece).await.is_err() {
                    break;
                }
            }
            env.clock.sleep(pause).await;
            if stream.shutdown().await.is_ok() {
                while let Ok(len @ 1..) = stream.read(&mut buffer).await {
                    said.borrow_mut().extend_from_slice(&buffer[..len]);
                }
            }
            over.set(true);
            std::future::pending::<()>().await;
        })
    });
    for _ in 0..200 {
        world.run_for(Duration::from_secs(1));
        if let Some((_, ending)) = world.take_ending() {
            match ending {
                ExitReason::Panicked(message) => panic!("{message}"),
                ending => panic!("{ending:?}"),
            }
        }
        if done.get() {
            break;
        }
    }
    assert!(done.get(), "the connection is never closed");
    drop(world);
    answer.take()
}
