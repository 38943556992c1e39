//! Serves the busy connections of a sharded node on several *connection threads*, which metrics and
//! some identifiers call *front threads* (`docs/design/shards.md`).
//!
//! Each connection thread has its own [`PerThreadServer`], which executes only data commands. A
//! connection starts on the main thread, and [`placement`] decides when the connection moves. The
//! connection's task on the main thread waits until the connection returns or closes.
//!
//! The threads share the client registry, the diagnostics and the memory limits. State that every
//! command uses is private to each thread, and [`sharing`] keeps that state up to date.

pub(crate) mod placement;
pub(crate) mod sharing;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::audit::Audit;
use quorate_api::traffic::TrafficTap;
use quorate_api::versioned::first;
use quorate_api::{Consistency, Session};
use quorate_env::Env;
use tokio::sync::{mpsc, oneshot, watch};

use self::sharing::MainThreadSnapshot;
use crate::connection::moving::DetachedConnection;
use crate::connection::{Connection, ExitReason};
use crate::options::Options;
use crate::server::{CrossThreadState, PerThreadServer, ThreadRole};
use crate::{audited_writes, stats};

/// How often a connection thread adds its counters to the node's statistics.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The part of [`quorate_api::Api`] that is available on a connection thread.
pub trait ConnectionThreadApi {
    /// Opens a session for data commands and transactions.
    fn open(&self) -> Box<dyn Session>;
    /// Frees a large value on another thread.
    fn free(&self, garbage: Box<dyn Send>);
}

/// A connection that the main thread hands to a connection thread, and the channel on which that
/// thread sends the connection back.
type ConnectionHandoff = (Box<DetachedConnection>, oneshot::Sender<Box<DetachedConnection>>);

/// The main thread's handle to a connection thread.
pub(crate) struct ThreadHandle {
    /// Sends connections to the thread. The queue holds at most one entry per open connection.
    arrivals: mpsc::UnboundedSender<ConnectionHandoff>,
    pub(crate) connections: Cell<usize>,
}

/// Everything that a connection thread needs from the main thread's server.
pub struct ThreadContext {
    arrivals: mpsc::UnboundedReceiver<ConnectionHandoff>,
    main_snapshot: watch::Receiver<MainThreadSnapshot>,
    shared: Arc<CrossThreadState>,
    is_unlocked: bool,
    password: Option<String>,
    audit: Audit,
    tap: TrafficTap,
    consistency: Consistency,
}

impl std::fmt::Debug for ThreadContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Front")
    }
}

impl PerThreadServer {
    /// Tells the server that the node has shards and has loaded its data.
    pub fn set_sharded(&self) {
        // `is_loading` also subscribes to changes of ACL users, which the connection threads need.
        self.is_sharded.set(!self.is_loading());
    }

    /// Adds a connection thread. `start` must spawn a thread that calls
    /// [`ThreadContext::run`].
    ///
    /// # Errors
    /// Returns the error of `start`. The server then continues without that thread.
    pub fn add_front<E>(
        &self,
        start: impl FnOnce(ThreadContext) -> Result<(), E>,
    ) -> Result<(), E> {
        let (sender, arrivals) = mpsc::unbounded_channel();
        let mut main_snapshot = self.shared.main_snapshot.subscribe();
        main_snapshot.mark_changed();
        start(ThreadContext {
            arrivals,
            main_snapshot,
            shared: Arc::clone(&self.shared),
            is_unlocked: self.logins.is_unlocked(),
            password: self.password.clone(),
            audit: self.audit.clone(),
            tap: self.tap.clone(),
            consistency: self.consistency,
        })?;
        let handle = ThreadHandle { arrivals: sender, connections: Cell::new(0) };
        self.fronts.borrow_mut().push(Rc::new(handle));
        Ok(())
    }

    /// Sends `connection` to the connection thread with the fewest connections, and waits until the
    /// connection returns. Returns `None` if the connection has closed on the connection thread.
    pub(crate) async fn serve_on_front(
        &self,
        connection: Box<DetachedConnection>,
    ) -> Option<Box<DetachedConnection>> {
        let front = self.fronts.borrow().iter().min_by_key(|it| it.connections.get()).cloned();
        let Some(front) = front else { return Some(connection) };
        let (sender, returned) = oneshot::channel();
        if let Err(mpsc::error::SendError((connection, _))) =
            front.arrivals.send((connection, sender))
        {
            self.fronts.borrow_mut().retain(|other| !Rc::ptr_eq(other, &front));
            return Some(connection);
        }
        stats::add(&self.moves, 1);
        front.connections.update(|count| count + 1);
        let returned = returned.await.ok();
        front.connections.update(|count| count - 1);
        stats::add(&self.moves, u64::from(returned.is_some()));
        returned
    }
}

impl ThreadContext {
    /// Serves connections on the calling thread until the main thread's server is dropped. Calls
    /// `connect` when the first connection arrives, so that an unused thread costs nothing.
    pub async fn run(self, env: Env, connect: impl FnOnce() -> Box<dyn ConnectionThreadApi>) {
        let Self {
            mut arrivals,
            main_snapshot,
            shared,
            is_unlocked,
            password,
            audit,
            tap,
            consistency,
        } = self;
        let Some(arrival) = arrivals.recv().await else { return };
        let options =
            Options { password, is_unlocked, audit, tap, consistency, ..Options::default() };
        let thread = ThreadRole::Front {
            api: connect(),
            changes: RefCell::new(main_snapshot),
            main_snapshot: RefCell::default(),
        };
        let server =
            PerThreadServer::on_thread(thread, shared, String::new(), env.clone(), options);
        server.set_sharded();
        env.tasks.spawn(Box::pin(serve(Rc::clone(&server), arrival)));
        let accepting = async {
            while let Some(arrival) = arrivals.recv().await {
                env.tasks.spawn(Box::pin(serve(Rc::clone(&server), arrival)));
            }
        };
        let reporting = async {
            loop {
                env.clock.sleep(REPORT_INTERVAL).await;
                server.report_counters();
            }
        };
        first(accepting, reporting).await;
    }
}

/// Serves a connection on a connection thread until the connection closes or must return to the
/// main thread.
async fn serve(server: Rc<PerThreadServer>, (detached, main_thread): ConnectionHandoff) {
    let node = audited_writes::open(&server, &detached.profile);
    let mut connection = Connection::attach(Rc::clone(&server), *detached, node);
    let end = poll_fn(|cx| connection.poll(cx)).await;
    server.unauthenticated.leave(connection.session.profile.id);
    // Order matters: report this thread's counters before the connection returns to the main
    // thread. If the client's next command is INFO, the reply must include them.
    server.report_counters();
    if end == ExitReason::Moving {
        // Return the connection to the main thread. The send fails only if the node has stopped,
        // and dropping the result then closes the connection.
        drop(main_thread.send(connection.detach().0));
    } else {
        connection.session.close();
    }
}
