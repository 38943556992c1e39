//! Provides a fake environment whose clock only advances when a test advances it. Facilities that
//! the tests do not need are unavailable.

use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_env::clock::Sleep;
use quorate_env::disk::DirLock;
use quorate_env::net::ConnectFuture;
use quorate_env::tasks::Task;
use quorate_env::{Clock, CpuTime, Disk, DiskFile, Env, Lane, Listener, Mono, Net, OpenMode, Rng};
use quorate_env::{Tasks, Usage};

/// The fake clock's current time, and the wakers of the tasks that are sleeping.
#[derive(Default)]
struct ClockState {
    now_ms: u64,
    sleepers: Vec<Waker>,
}

#[derive(Default)]
pub struct FakeClock {
    time: Arc<Mutex<ClockState>>,
}

impl FakeClock {
    pub fn advance_ms(&self, ms: u64) {
        let mut time = self.time.lock().unwrap();
        time.now_ms += ms;
        time.sleepers.drain(..).for_each(Waker::wake);
    }
}

struct FakeSleep {
    time: Arc<Mutex<ClockState>>,
    at: Mono,
}

impl Future for FakeSleep {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut time = self.time.lock().unwrap();
        if Duration::from_millis(time.now_ms) >= self.at.0 {
            return Poll::Ready(());
        }
        time.sleepers.push(cx.waker().clone());
        Poll::Pending
    }
}

impl Clock for FakeClock {
    fn now(&self) -> Mono {
        Mono(Duration::from_millis(self.time.lock().unwrap().now_ms))
    }
    fn wall_ms(&self) -> u64 {
        1_700_000_000_123 + self.time.lock().unwrap().now_ms
    }
    fn sleep_until(&self, at: Mono) -> Sleep {
        Box::pin(FakeSleep { time: Arc::clone(&self.time), at })
    }
}

struct StubServices;

impl Rng for StubServices {
    fn next_u64(&self) -> u64 {
        0x0123_4567_89ab_cdef
    }
}

impl Net for StubServices {
    fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn connect(&self, _: &str) -> ConnectFuture {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

impl Tasks for StubServices {
    /// Runs `task` to completion immediately. The front-end spawns a task only to cancel a closed
    /// connection's blocking pop, which the fake node does without delay.
    fn spawn(&self, mut task: Task) {
        assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }
    fn lane(&self, _: &str) -> Box<dyn Lane> {
        Box::new(DeferredJobQueue)
    }
    fn usage(&self) -> Option<Usage> {
        let cpu = |user, system| CpuTime {
            user: Duration::from_millis(user),
            system: Duration::from_millis(system),
        };
        Some(Usage {
            cores: 2,
            process_id: 42,
            open_files: None,
            open_files_max: None,
            system_name: "Linux 6.1.0 x86_64".to_owned(),
            cpu: cpu(12_340, 5_060),
            cpu_main_thread: cpu(10_000, 5_000),
            cpu_children: CpuTime::default(),
            resident_bytes: 3 << 20,
            resident_bytes_peak: 4 << 20,
            machine_bytes: 16 << 30,
        })
    }
}

impl Disk for StubServices {
    fn open(&self, _: &Path, _: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn list(&self, _: &Path) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn exists(&self, _: &Path) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn lock(&self, _: &Path) -> io::Result<Box<dyn DirLock>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Returns a fake environment that uses `clock`.
pub fn fake(clock: Arc<FakeClock>) -> Env {
    let walled = Arc::new(StubServices);
    Env {
        clock,
        rng: Arc::clone(&walled) as Arc<dyn Rng>,
        net: Arc::clone(&walled) as Arc<dyn Net>,
        disk: Arc::clone(&walled) as Arc<dyn Disk>,
        tasks: walled,
    }
}

thread_local! {
    static JOBS: std::cell::RefCell<Vec<quorate_env::tasks::Job>> = std::cell::RefCell::default();
}

/// A fake worker thread, which queues its jobs until the test calls [`run_jobs`].
struct DeferredJobQueue;

impl Lane for DeferredJobQueue {
    fn submit(&self, job: quorate_env::tasks::Job) {
        JOBS.with_borrow_mut(|jobs| jobs.push(job));
    }
}

/// Runs the queued jobs of the fake worker thread, and returns how many jobs ran.
pub fn run_jobs() -> usize {
    JOBS.take().into_iter().map(|job| job()).fold(0, |count, ()| count + 1)
}
