//! Tests that a connection on an I/O thread behaves like the underlying socket.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};

use super::*;
use crate::{Env, real};

type StreamPair = (Box<dyn Stream>, Box<dyn Stream>);

/// Runs `test` with a pool of I/O threads and both ends of a connection. The server's end has been
/// moved to an I/O thread.
fn with_connection<F: Future<Output = ()>>(test: impl FnOnce(Env, IoThreads, StreamPair) -> F) {
    real::run(async {
        let env = real::env();
        let threads = IoThreads::start(&env.tasks, 2).unwrap();
        let mut listener = env.net.listen("127.0.0.1:0").unwrap();
        let client = env.net.connect(&listener.local_addr()).await.unwrap();
        let server = threads.take(poll_fn(|cx| listener.poll_accept(cx)).await.unwrap());
        assert_eq!(server.peer_addr(), client.local_addr());
        test(env, threads, (server, client)).await;
    })
    .unwrap();
}

#[test]
fn data_larger_than_the_queues_arrives_in_order_in_both_directions_before_eof() {
    with_connection(|env, threads, (server, client)| async move {
        let sent: Vec<u8> = (0..2_000_000_u32).flat_map(u32::to_le_bytes).collect();
        let ((mut reading, mut writing), copy) = (tokio::io::split(client), sent.clone());
        env.tasks.spawn(Box::pin(async move {
            writing.write_all(&copy).await.unwrap();
            writing.shutdown().await.unwrap();
        }));
        env.tasks.spawn(Box::pin(async move {
            let (mut from, mut to) = tokio::io::split(server);
            tokio::io::copy(&mut from, &mut to).await.unwrap();
            to.shutdown().await.unwrap();
        }));
        let mut echo = Vec::new();
        reading.read_to_end(&mut echo).await.unwrap();
        assert!(echo == sent, "{} of {} bytes", echo.len(), sent.len());
        drop(threads);
    });
}

#[test]
fn a_socket_shutdown_with_no_pending_output_does_not_wait_for_the_io_thread() {
    with_connection(|_, threads, (mut server, mut client)| async move {
        let polled = Pin::new(&mut server).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(polled, Poll::Ready(Ok(()))));
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        client.write_all(b"!").await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), b'!', "the other half stays open");
        drop(threads);
    });
}

#[test]
fn data_written_before_a_drop_is_delivered() {
    with_connection(|_, threads, (mut server, mut client)| async move {
        server.write_all(b"goodbye").await.unwrap();
        drop(server);
        let mut read = String::new();
        client.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "goodbye");
        drop(threads);
    });
}

#[test]
fn a_blocked_writer_fails_when_the_client_disconnects() {
    with_connection(|env, threads, (mut server, mut client)| async move {
        env.tasks.spawn(Box::pin(async move {
            client.read_u8().await.unwrap();
        }));
        while server.write_all(&[0; 4096]).await.is_ok() {}
        assert!(server.shutdown().await.is_err());
        drop(threads);
    });
}

#[test]
fn stopping_the_threads_closes_their_connections() {
    with_connection(|_, threads, (mut server, mut client)| async move {
        drop(threads);
        assert!(server.read_u8().await.is_err());
        assert!(client.read_u8().await.is_err());
    });
}
