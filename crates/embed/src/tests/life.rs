//! Tests starting, stopping and restarting embedded nodes with different storage, listeners and
//! async runtimes.

use std::io::{Read as _, Write as _};

use super::{LONG, alone, run, stable_leader, time_limit};
use crate::{Builder, Engine, MemoryDisk, Network, OpenError};

#[test]
fn a_node_recovers_from_its_data_directory_after_a_shutdown_and_after_a_crash() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let builder = || Builder::new("n1").data_dir(dir.path());
        let node = builder().start().await.unwrap();
        let cluster = node.store().status().await.unwrap().cluster;
        for n in 1..=5 {
            assert_eq!(node.store().increment("n", 1).await.unwrap(), n);
            if n == 2 {
                node.shutdown().await.unwrap();
                break;
            }
        }
        let node = builder().start().await.unwrap();
        assert_eq!(node.store().increment("n", 1).await.unwrap(), 3);
        drop(node);
        let node = builder().start().await.unwrap();
        assert_eq!(node.store().increment("n", 1).await.unwrap(), 4);
        assert_eq!(node.store().status().await.unwrap().cluster, cluster);
    });
}

#[test]
fn a_node_restarted_on_the_same_memory_disk_keeps_its_data() {
    run(async {
        let disk = MemoryDisk::new();
        let node = Builder::new("n1").memory(&disk).start().await.unwrap();
        node.store().set("k", "v").await.unwrap();
        drop(node);
        let node = Builder::new("n1").memory(&disk).start().await.unwrap();
        assert_eq!(node.store().get("k").await.unwrap().unwrap(), "v");
        assert_eq!(alone().await.store().get("k").await.unwrap(), None);
    });
}

#[test]
fn memory_stays_bounded_however_much_is_written() {
    run(async {
        let disk = MemoryDisk::new();
        let builder = Builder::new("n1").memory(&disk).exactly_once(false);
        let builder = builder.configure(|config| {
            config.node.snapshot_log_bytes = 1 << 20;
            config.node.entries_kept = 0;
        });
        let mut plan = builder.plan().unwrap();
        // Smaller than the builder allows, so that the test fills several segments.
        plan.config.node.segment_bytes = 1 << 20;
        let node = crate::Node::start(plan).await.unwrap();
        let store = node.store().timeout(LONG);
        let value = vec![7; 100_000];
        for _ in 0..400 {
            store.set("k", &value).await.unwrap();
        }
        // Snapshots are made in the background, and can lag behind the writes.
        store.wait_until(|it| it.log_bytes < 20 << 20 && it.snapshots_made > 0).await.unwrap();
        drop(node);
        let node = Builder::new("n1").memory(&disk).start().await.unwrap();
        assert_eq!(node.store().get("k").await.unwrap().unwrap(), value);
    });
}

#[test]
fn a_redis_client_reads_a_value_written_through_the_embedded_api() {
    let node =
        Builder::new("n1").in_memory().listen("127.0.0.1:0").bootstrap().start_blocking().unwrap();
    node.store().set("k", "from the handle").unwrap();
    let addr = node.as_async().addrs()[0].clone();
    let mut client = connect(&addr);
    client.write_all(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").unwrap();
    let expected = b"$15\r\nfrom the handle\r\n";
    let mut answer = vec![0; expected.len()];
    client.read_exact(&mut answer).unwrap();
    assert_eq!(answer, expected);
}

#[test]
fn the_http_event_stream_opens_before_any_event_and_then_reports_a_new_member() {
    let n1 =
        Builder::new("n1").in_memory().listen("127.0.0.1:0").bootstrap().start_blocking().unwrap();
    let addr = n1.as_async().addrs()[0].clone();
    let mut stream = connect(&addr);
    // Without any events, a node sends a keepalive every five seconds.
    stream.set_read_timeout(Some(time_limit(std::time::Duration::from_secs(4)))).unwrap();
    write!(stream, "GET /v1/events HTTP/1.1\r\nHost: {addr}\r\n\r\n").unwrap();
    let mut read_until = |end: &str| {
        let mut text = String::new();
        while !text.ends_with(end) {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error}: {text}"));
            text.push(char::from(byte[0]));
        }
        text
    };
    read_until("retry: 1000\n\n");
    let n2 = Builder::new("n2").in_memory().listen("127.0.0.1:0").join([addr.clone()]);
    let _n2 = n2.start_blocking().unwrap();
    let told = read_until("\"}");
    assert!(told.contains("event: member-added"), "{told}");
}

#[expect(clippy::disallowed_types, reason = "a client of the machine's own network")]
fn connect(addr: &str) -> std::net::TcpStream {
    std::net::TcpStream::connect(addr).unwrap()
}

#[test]
fn a_handle_works_in_any_runtime_and_on_any_thread() {
    let node = Builder::new("n1").in_memory().start_blocking().unwrap();
    let store = node.as_async().store();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    // A runtime without timers and I/O.
    assert_eq!(runtime.block_on(store.increment("n", 1)).unwrap(), 1);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let store = store.blocking();
            scope.spawn(move || store.increment("n", 1).unwrap());
        }
    });
    // Blocking calls even work inside of async code, because the node has a thread of its own.
    let last = runtime.block_on(async { store.blocking().increment("n", 1) }).unwrap();
    assert_eq!(last, 6);
}

/// tokio lets a task use its channels only 128 times before the task must yield.
#[test]
fn an_async_task_can_make_many_blocking_calls_without_yielding() {
    let node = Builder::new("n1").in_memory().start_blocking().unwrap();
    let store = node.store();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        for _ in 0..300 {
            store.status().unwrap();
        }
    });
}

#[test]
fn a_node_keeps_serving_after_calls_are_cancelled_in_flight() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let mut completed = 0;
        for _ in 0..100 {
            let mut call = Box::pin(store.increment("n", 1));
            let polled = std::future::poll_fn(|cx| std::task::Poll::Ready(call.as_mut().poll(cx)));
            // If this thread is preempted during the poll, the node can reply before the poll
            // returns.
            completed += i64::from(polled.await.is_ready());
        }
        assert!(completed < 100, "no call was abandoned");
        // The abandoned increments were sent before this request, so the sum includes them.
        let sum = store.increment("n", 0).await.unwrap();
        assert!((completed..=100).contains(&sum), "{sum}");
        node.shutdown().await.unwrap();
    });
}

#[test]
fn an_eighth_node_joins_without_a_vote() {
    run(async {
        let network = Network::new();
        let builder = |name: &str| stable_leader(Builder::new(name).in_memory()).network(&network);
        let mut nodes = vec![builder("n1").bootstrap().start().await.unwrap()];
        for n in 2..=8 {
            nodes.push(builder(&format!("n{n}")).join(["n1"]).start().await.unwrap());
        }
        let last = nodes[7].store().timeout(LONG);
        assert_eq!(last.status().await.unwrap().role.as_str(), "learner");
        last.set("k", "v").await.unwrap();
        assert_eq!(last.get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn a_member_leaves_the_cluster_permanently() {
    run(async {
        let network = Network::new();
        let builder = |name: &str| stable_leader(Builder::new(name).in_memory()).network(&network);
        let n1 = builder("n1").bootstrap().start().await.unwrap();
        let n2 = builder("n2").join(["n1"]).start().await.unwrap();
        let n3 = builder("n3").join(["n1"]).start().await.unwrap();
        // n1 may still be promoting n3 to a voter. In that case, the library retries the transfer.
        n3.store().timeout(LONG).transfer_leadership(Some("n2")).await.unwrap();
        n3.store()
            .wait_until(|status| status.members.iter().any(|it| it.leader && it.id == "n2"))
            .await
            .unwrap();
        n1.store().timeout(LONG).remove_member("n3").await.unwrap();
        drop(n3);
        let store = n2.store().timeout(LONG);
        let members = store.wait_until(|status| status.members.len() < 3).await.unwrap().members;
        assert_eq!(
            members.iter().map(|member| member.id.as_str()).collect::<Vec<_>>(),
            ["n1", "n2"]
        );
        store.set("k", "v").await.unwrap();
        let again = builder("n3").join(["n1"]).start().await;
        assert!(again.is_err(), "a name is never used again");
    });
}

#[test]
fn stopped_completes_with_the_cause_when_the_node_is_removed() {
    run(async {
        let network = Network::new();
        let builder = |name: &str| stable_leader(Builder::new(name).in_memory()).network(&network);
        let n1 = builder("n1").bootstrap().start().await.unwrap();
        let n2 = builder("n2").join(["n1"]).start().await.unwrap();
        let mut stopped = std::pin::pin!(n2.stopped());
        let polled = std::future::poll_fn(|cx| std::task::Poll::Ready(stopped.as_mut().poll(cx)));
        assert!(polled.await.is_pending());
        n1.store().timeout(LONG).remove_member("n2").await.unwrap();
        // This wait has a deadline, and fails as soon as the node stops.
        let ended = n2.store().timeout(LONG).wait_until(|_| false).await.unwrap_err();
        assert_eq!(ended.kind(), crate::ErrorKind::Stopped, "{ended}");
        let cause = stopped.await;
        assert_eq!(cause.kind(), crate::ErrorKind::Stopped);
        assert!(cause.to_string().contains("removed"), "{cause}");
    });
}

#[test]
fn a_disk_engine_node_with_an_in_memory_peer_recovers_more_data_than_its_cache() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::new();
        let engine = Engine::Disk { cache_bytes: 1 << 20 };
        let n1 = || {
            let builder = Builder::new("n1").data_dir(dir.path()).engine(engine).network(&network);
            // The engine flushes early, so that even a small test reads from the disk.
            builder.configure(|config| config.node.snapshot_log_bytes = 256 * 1024).bootstrap()
        };
        let node = n1().start().await.unwrap();
        let in_memory =
            Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await.unwrap();
        let value = vec![7; 50_000];
        for n in 0..100 {
            in_memory.store().timeout(LONG).set(format!("k{n}"), &value).await.unwrap();
        }
        let status = node.store().status().await.unwrap();
        assert_eq!(status.engine, "disk");
        drop(node);
        let node = n1().start().await.unwrap();
        let store = node.store().timeout(LONG);
        for n in 0..100 {
            assert_eq!(store.get(format!("k{n}")).await.unwrap().unwrap(), value);
        }
        store.wait_until(|status| status.engine_durable > 50).await.unwrap();
    });
}

#[test]
fn the_disk_engine_rejects_in_memory_storage_and_a_memory_engine_directory() {
    run(async {
        let nowhere =
            Builder::new("n1").in_memory().engine(Engine::disk()).start().await.unwrap_err();
        assert!(matches!(nowhere, OpenError::Invalid(_)), "{nowhere}");
        let dir = tempfile::tempdir().unwrap();
        let builder = || Builder::new("n1").data_dir(dir.path());
        builder().start().await.unwrap().shutdown().await.unwrap();
        let other = builder().engine(Engine::disk()).start().await.unwrap_err();
        assert!(other.to_string().contains("was created with the memory engine"), "{other}");
        builder().start().await.unwrap().shutdown().await.unwrap();
    });
}
