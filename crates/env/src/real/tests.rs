//! Tests that the production environment satisfies its contracts.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io::{ErrorKind, IoSlice};
use std::rc::Rc;
use std::sync::mpsc;
use std::sync::{Arc, Barrier};
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::env;
use crate::disk::OpenMode;
use crate::net::Stream as _;
use crate::suite;

fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, future)
}

#[test]
fn the_real_disk_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    suite::check(&*env().disk, &dir.path().join("below"));
}

#[test]
fn allocating_on_a_full_device_fails_and_keeps_the_length() {
    let dir = tempfile::tempdir().unwrap();
    let file = env().disk.open(&dir.path().join("file"), OpenMode::CreateNew).unwrap();
    file.write_at(&[IoSlice::new(b"head")], 0).unwrap();
    // More than any disk has. Some file systems report that the file is too large instead of a full
    // disk.
    let kind = file.allocate(1 << 60).unwrap_err().kind();
    assert!(matches!(kind, ErrorKind::StorageFull | ErrorKind::FileTooLarge), "{kind:?}");
    assert_eq!(file.len().unwrap(), 4);
}

#[test]
fn a_file_without_reserved_blocks_is_filled_with_zeros() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let file =
        std::fs::File::options().read(true).write(true).create_new(true).open(&path).unwrap();
    let file = super::disk::RealFile::<super::platform::Native>::new(file);
    file.fill(0, 200_001).unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), vec![0; 200_001]);
}

#[test]
#[cfg(target_os = "linux")]
fn a_directory_that_its_file_system_can_not_sync_is_no_failure() {
    let dir = std::path::Path::new("/proc/self");
    let refused = std::fs::File::open(dir).unwrap().sync_all().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidInput);
    env().disk.sync_dir(dir).unwrap();
}

#[test]
#[cfg(target_os = "linux")]
fn a_memory_backed_directory_is_distinguished_from_one_on_disk() {
    let disk = env().disk;
    assert!(disk.is_in_memory(std::path::Path::new("/dev/shm")));
    assert!(!disk.is_in_memory(std::path::Path::new("/proc")));
}

#[test]
fn monotonic_clocks_of_two_environments_are_comparable() {
    let (one, other) = (env(), env());
    let first = one.clock.now();
    let second = other.clock.now();
    let third = one.clock.now();
    assert!(first <= second && second <= third);
    // 2020-01-01: the wall clock counts milliseconds since 1970.
    assert!(one.clock.wall_ms() > 1_577_836_800_000);
}

#[test]
fn a_sleep_never_ends_early() {
    run(async {
        let clock = env().clock;
        for micros in [0, 1, 400, 1_700, 3_000] {
            let until = clock.now() + Duration::from_micros(micros);
            clock.sleep_until(until).await;
            assert!(clock.now() >= until, "{micros}");
        }
    });
}

#[test]
fn random_numbers_differ_from_each_other_and_from_run_to_run() {
    let draw = || {
        let rng = env().rng;
        (0..8).map(|_| rng.next_u64()).collect::<Vec<_>>()
    };
    let mut all = [draw(), draw()].concat();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 16);
}

#[test]
fn a_connection_carries_bytes_in_both_directions_and_reports_eof() {
    run(async {
        let env = env();
        let mut listener = env.net.listen("127.0.0.1:0").unwrap();
        let addr = listener.local_addr();
        assert!(!addr.ends_with(":0"), "{addr}");
        let mut here = env.net.connect(&addr).await.unwrap();
        let mut there = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        assert_eq!(here.peer_addr(), there.local_addr());
        assert_eq!(here.local_addr(), there.peer_addr());
        here.write_all(b"ping").await.unwrap();
        let mut four = [0; 4];
        there.read_exact(&mut four).await.unwrap();
        assert_eq!(&four, b"ping");
        there.write_all(b"pong").await.unwrap();
        there.shutdown().await.unwrap();
        let mut all = Vec::new();
        here.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, b"pong");
    });
}

#[test]
fn a_busy_task_yields_to_tasks_with_ready_input() {
    run(async {
        let env = env();
        let mut listener = env.net.listen("127.0.0.1:0").unwrap();
        let mut here = env.net.connect(&listener.local_addr()).await.unwrap();
        let mut there = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        let (heard, tasks) = (Rc::new(Cell::new(false)), Arc::clone(&env.tasks));
        let told = Rc::clone(&heard);
        env.tasks.spawn(Box::pin(async move {
            there.read_u8().await.unwrap();
            told.set(true);
        }));
        crate::tasks::yield_now().await;
        here.write_all(b"x").await.unwrap();
        let mut turns = 0;
        let (done, ended) = tokio::sync::oneshot::channel();
        let mut done = Some(done);
        env.tasks.spawn(Box::pin(poll_fn(move |cx| {
            if heard.get() {
                done.take().unwrap().send(turns).unwrap();
                return Poll::Ready(());
            }
            turns += 1;
            tasks.wake_later(cx.waker());
            Poll::Pending
        })));
        let turns = ended.await.unwrap();
        assert!(turns < 5, "{turns}");
    });
}

#[test]
fn keepalive_is_enabled_for_idle_clients() {
    use rustix::net::sockopt;
    run(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let stream = super::net::RealStream::new(stream).unwrap();
        stream.keep_alive(Some(Duration::from_secs(300))).unwrap();
        assert!(sockopt::socket_keepalive(&stream.0).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream.0).unwrap().as_secs(), 300);
        assert_eq!(sockopt::tcp_keepintvl(&stream.0).unwrap().as_secs(), 100);
        stream.keep_alive(None).unwrap();
        assert!(!sockopt::socket_keepalive(&stream.0).unwrap());
    });
}

#[test]
fn a_port_has_one_listener_and_can_be_rebound_immediately_after_closing() {
    run(async {
        let env = env();
        let mut listener = env.net.listen("127.0.0.1:0").unwrap();
        let addr = listener.local_addr();
        let taken = env.net.listen(&addr).err().map(|error| error.kind());
        assert_eq!(taken, Some(ErrorKind::AddrInUse));
        // When the listener's side closes a connection, it stays in TIME_WAIT for a while.
        let here = env.net.connect(&addr).await.unwrap();
        let there = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        drop((there, listener));
        env.net.listen(&addr).unwrap();
        drop(here);
    });
}

#[test]
fn raising_the_open_file_limit_falls_back_to_a_smaller_increase_but_never_lowers_it() {
    use super::net::raise_limit;
    let like_macos = |files| files <= 10_240;
    assert_eq!(raise_limit(256, 30_000, |_| true), 30_000);
    assert_eq!(raise_limit(256, 30_000, like_macos), 10_240);
    assert_eq!(raise_limit(20_000, 30_000, like_macos), 20_000);
    assert_eq!(raise_limit(256, 0, |_| true), 256);
}

#[test]
fn an_invalid_address_is_an_error() {
    run(async {
        assert!(env().net.listen("not an address").is_err());
        assert!(env().net.connect("127.0.0.1").await.is_err());
    });
}

#[test]
fn a_spawned_task_runs_while_its_parent_task_waits() {
    run(async {
        let (done, waiting) = tokio::sync::oneshot::channel();
        env().tasks.spawn(Box::pin(async move { done.send(7).unwrap() }));
        assert_eq!(waiting.await.unwrap(), 7);
    });
}

#[test]
fn a_worker_thread_runs_all_its_jobs_in_order_before_it_ends() {
    let lane = env().tasks.lane("test lane");
    let (log, logged) = mpsc::channel();
    let start = Arc::new(Barrier::new(2));
    let gate = Arc::clone(&start);
    lane.submit(Box::new(move || {
        gate.wait();
    }));
    for n in 0..1_000 {
        let log = log.clone();
        lane.submit(Box::new(move || log.send(n).unwrap()));
    }
    assert!(logged.try_recv().is_err(), "one at a time");
    start.wait();
    drop((lane, log));
    assert_eq!(logged.iter().collect::<Vec<_>>(), (0..1_000).collect::<Vec<_>>());
}

#[test]
fn a_worker_thread_dropped_by_its_own_job_does_not_wait_for_itself() {
    let lane = env().tasks.lane("test lane");
    let (own, owned) = mpsc::channel();
    let (log, logged) = mpsc::channel();
    let later = log.clone();
    lane.submit(Box::new(move || {
        let lane: Box<dyn crate::Lane> = owned.recv().unwrap();
        lane.submit(Box::new(move || later.send("later").unwrap()));
        drop(lane);
        log.send("first").unwrap();
    }));
    own.send(lane).unwrap();
    assert_eq!(logged.iter().collect::<Vec<_>>(), ["first", "later"]);
}

#[test]
#[should_panic(expected = "the lane has ended")]
fn submitting_to_a_worker_thread_panics_after_a_job_has_panicked() {
    let lane = env().tasks.lane("test lane");
    let (log, logged) = mpsc::channel::<()>();
    lane.submit(Box::new(move || {
        let _dropped_last = log;
        panic!("on purpose");
    }));
    assert!(logged.recv().is_err());
    // The worker's queue closes shortly after the panic has dropped `log`, so submit jobs until
    // `submit` panics.
    for _ in 0..1_000_000 {
        lane.submit(Box::new(|| {}));
        std::thread::yield_now();
    }
}
