//! Starts the front threads of a sharded node: additional threads that serve busy Redis
//! connections. Each thread has its own Redis server and its own router to the shards.

use std::rc::Rc;
use std::time::Duration;

use quorate_api::versioned::first;
use quorate_api::{Api as _, Session};
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_resp::{ConnectionThreadApi, ThreadContext};
use quorate_shards::{IoThreadRouter, MainThreadHandle};

use crate::member::NodeApiProxy;

/// How often a starting node checks whether its shard router is ready, before the node starts the
/// additional threads for Redis connections.
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Lets the Redis server of an additional connection thread open sessions on that thread's shard
/// router.
struct RouterSessionOpener(IoThreadRouter);

impl ConnectionThreadApi for RouterSessionOpener {
    fn open(&self) -> Box<dyn Session> {
        self.0.open()
    }

    fn free(&self, garbage: Box<dyn Send>) {
        self.0.free(garbage);
    }
}

/// Waits until the node serves shards, which may never happen, and then runs `count` additional
/// threads for Redis connections. Dropping the future stops the threads.
pub(crate) async fn run(
    env: Env,
    member: NodeApiProxy,
    resp: Rc<quorate_resp::PerThreadServer>,
    count: usize,
) {
    let machine = member.with_shards().await;
    let mut changes = machine.changes();
    while machine.layout().is_none_or(|layout| layout.map.count() == 0) {
        if changes.changed().await.is_err() {
            return;
        }
    }
    while member.is_loading() {
        env.clock.sleep(READY_CHECK_INTERVAL).await;
    }
    resp.set_sharded();
    let Some(clients) = member.clients().filter(|_| count > 0) else { return };
    let (main_thread, serving) = MainThreadHandle::new(clients, machine.clone());
    for number in 1..=count {
        let started = resp.add_front(|front| {
            let (front_env, main_thread) = (env.clone(), main_thread.clone());
            let main = move || -> Task { Box::pin(run_front(front_env, front, main_thread)) };
            env.tasks.spawn_thread(&format!("front-{number}"), Box::new(main))
        });
        if let Err(error) = started {
            tracing::warn!(
                %error,
                "can't start front thread {number} of {count}: raise the limits on threads and \
                 open files, and restart the node"
            );
            break;
        }
    }
    serving.await;
}

async fn run_front(env: Env, front: ThreadContext, main_thread: MainThreadHandle) {
    let connect = || -> Box<dyn ConnectionThreadApi> {
        Box::new(RouterSessionOpener(IoThreadRouter::start(main_thread.clone())))
    };
    first(main_thread.stopped(), front.run(env, connect)).await;
}
