//! Implements clients that test guarantees spanning several Raft groups. Each client checks its own
//! replies.
//!
//! | property | guarantee |
//! | --- | --- |
//! | `every shard` | Once the creation or deletion of a user or function is acknowledged, it is in effect in every shard. |
//! | `messages` | A published message is delivered only after the earlier writes of the publishing connection have taken effect. |

use std::rc::Rc;
use std::time::Duration;

use quorate_env::Env;
use quorate_env::tasks::Task;

use super::connection::Connection;
use super::{ClientContext, ReadLevel};
use crate::check::Violation;
use crate::observe::RunObserver;
use crate::resp::Frame;

/// After a change with an unknown outcome, the client stops with a probability of one in this
/// number. A later change would copy the uncertain change to the shards too, which would hide a bug
/// in which the cluster does not copy it automatically.
const LAST_ONE_IN: u64 = 4;

struct Client {
    clients: ClientContext,
    env: Env,
    watch: Rc<RunObserver>,
    /// Whether a change went unacknowledged, so that its outcome is unknown.
    is_in_doubt: bool,
}

/// The main task of a client that changes users, functions and settings.
pub fn administrator(clients: ClientContext, watch: Rc<RunObserver>, env: Env) -> Task {
    let mut client = Client { clients, env, watch, is_in_doubt: false };
    Box::pin(async move {
        let mut number = 0;
        while client.goes_on_after(600).await {
            number += 1;
            match client.env.rng.below(4) {
                0 => client.change_settings().await,
                1 => client.try_function(&format!("f{number}")).await,
                _ => client.try_user(&format!("u{number}")).await,
            };
            if std::mem::take(&mut client.is_in_doubt) && client.env.rng.below(LAST_ONE_IN) == 0 {
                break;
            }
        }
        std::future::pending::<()>().await;
    })
}

/// The main task of a client that publishes a message after a write, and subscribes to it.
pub fn publisher(clients: ClientContext, watch: Rc<RunObserver>, env: Env) -> Task {
    let client = Client { clients, env, watch, is_in_doubt: false };
    Box::pin(async move {
        let mut number = 0;
        while client.goes_on_after(400).await {
            number += 1;
            client.try_message(&format!("m{number}")).await;
        }
        std::future::pending::<()>().await;
    })
}

fn is_ok(reply: &Frame) -> bool {
    matches!(reply, Frame::Simple(text) if text == "OK")
}

fn says(reply: &Frame, words: &str) -> bool {
    matches!(reply, Frame::Error(text) if text.contains(words))
}

impl Client {
    async fn goes_on_after(&self, ms_max: u64) -> bool {
        self.env.clock.sleep(Duration::from_millis(self.env.rng.below(ms_max))).await;
        !self.clients.stopping.get()
    }

    fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.get(usize::try_from(self.env.rng.below(items.len() as u64)).ok()?)
    }

    /// Connects to a random node.
    async fn connect(&self) -> Option<Connection> {
        Connection::open(&self.env, self.pick(self.clients.addresses())?, 0, ReadLevel::Quorum)
            .await
    }

    async fn ask(&self, connection: &mut Connection, words: &[&str]) -> Option<Frame> {
        connection.send(&[words]).await?;
        let reply = connection.receive(&self.env, 1).await?.pop()?;
        self.clients.now.tell(&format!("{words:?} at {connection:?}: {reply:?}"));
        Some(reply)
    }

    /// Sends a change to a random node. Returns `None` unless the change is acknowledged.
    async fn change(&mut self, words: &[&str]) -> Option<Frame> {
        let mut connection = self.connect().await?;
        let reply = self.ask(&mut connection, words).await;
        let reply = reply.filter(|reply| !matches!(reply, Frame::Error(_)));
        self.is_in_doubt |= reply.is_none();
        reply
    }

    /// Pipelines `words` once per shard, followed by a key of that shard. Reports a violation if
    /// any reply satisfies `is_wrong`.
    async fn try_everywhere(
        &self,
        connection: &mut Connection,
        (what, words): (&str, &[&str]),
        is_wrong: impl Fn(&Frame) -> bool,
    ) -> Option<()> {
        let tags = &self.clients.tags;
        let requests = Vec::from_iter(tags.iter().map(|tag| [words, &[tag.as_str()]].concat()));
        connection.send(&Vec::from_iter(requests.iter().map(Vec::as_slice))).await?;
        self.clients.now.count(&format!("{what} was tried"));
        let replies = connection.receive(&self.env, tags.len()).await?;
        if replies.iter().any(is_wrong) {
            let at = self.clients.now.get();
            let evidence = format!("{what} got {replies:?} from {connection:?}, at {at}");
            self.watch.tell(Violation::new("every shard", evidence));
        }
        Some(())
    }

    async fn try_user(&mut self, user: &str) -> Option<()> {
        self.change(&["ACL", "SETUSER", user, "on", ">pw", "~*", "+incr"]).await?;
        let mut own = self.connect().await?;
        self.ask(&mut own, &["AUTH", user, "pw"]).await.filter(is_ok)?;
        let is_refused = |reply: &Frame| says(reply, "permissions") || says(reply, "NOPERM");
        self.try_everywhere(&mut own, ("a new user", &["INCR"]), is_refused).await?;
        self.change(&["ACL", "DELUSER", user]).await.filter(|count| *count == Frame::Int(1))?;
        let is_done = |reply: &Frame| matches!(reply, Frame::Int(_));
        self.try_everywhere(&mut own, ("a deleted user", &["INCR"]), is_done).await
    }

    async fn try_function(&mut self, name: &str) -> Option<()> {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function(keys) return \
             redis.call('INCR', keys[1]) end)"
        );
        let call: &[&str] = &["FCALL", name, "1"];
        self.change(&["FUNCTION", "LOAD", &code]).await?;
        let mut caller = self.connect().await?;
        let is_missing = |reply: &Frame| says(reply, "not found");
        self.try_everywhere(&mut caller, ("a new function", call), is_missing).await?;
        self.change(&["FUNCTION", "DELETE", name]).await?;
        let is_done = |reply: &Frame| matches!(reply, Frame::Int(_));
        self.try_everywhere(&mut caller, ("a deleted function", call), is_done).await
    }

    async fn change_settings(&mut self) -> Option<()> {
        let settings = [
            ["notify-keyspace-events", "KEA"],
            ["notify-keyspace-events", ""],
            ["maxmemory-policy", "volatile-lru"],
            ["maxmemory-policy", "noeviction"],
        ];
        let [name, value] = *self.pick(&settings)?;
        self.change(&["CONFIG", "SET", name, value]).await.map(drop)
    }

    /// Checks that a message is delivered only after the preceding write. The write after the
    /// message may complete first if it goes to another shard.
    async fn try_message(&self, name: &str) -> Option<()> {
        let (mut writer, mut subscriber) = (self.connect().await?, self.connect().await?);
        let mut reader = self.connect().await?;
        let before = format!("{name}{}", self.pick(&self.clients.tags)?);
        let after = format!("after{}", self.pick(&self.clients.tags)?);
        let subscribed = self.ask(&mut subscriber, &["SUBSCRIBE", name]).await;
        subscribed.filter(|reply| matches!(reply, Frame::Array(_)))?;
        let publish = ["PUBLISH", name, "news"];
        writer.send(&[&["SET", &before, "v"], &publish, &["SET", &after, "v"]]).await?;
        let message = subscriber.receive(&self.env, 1).await?.pop();
        message.filter(|message| matches!(message, Frame::Array(_)))?;
        let exists = self.ask(&mut reader, &["EXISTS", &before]).await?;
        writer.receive(&self.env, 1).await?.pop().filter(is_ok)?;
        match exists {
            Frame::Int(0) => {
                let evidence =
                    format!("{name} was heard before the acknowledged write of {before}");
                self.watch.tell(Violation::new("messages", evidence));
            }
            Frame::Int(_) => self.clients.now.count("a message followed its write"),
            _ => {}
        }
        Some(())
    }
}
