//! Runs one node of the demo as a child process. The node is a normal `serve` node with a clock
//! that can be slowed down, a network that can be partitioned, and tracing of Raft messages.
//!
//! The node accepts control messages only on standard input, so only its parent process can inject
//! faults. The node shuts down when standard input is closed.
//!
//! A proxy between the nodes would not work without other advertised addresses, because members and
//! clients share a port.

mod clock;
mod net;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate::{Env, Server};
use quorate_node::trace::{self, Trace};
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::watch;

use super::pipe::{self, ControlMessage, Member, Message, RaftState, Sample};
use crate::failure::Failure;
use crate::platform;
use crate::serve::allocator;
use crate::serve::{self, NodeHooks};
use crate::settings::layers::Layer;
use clock::{SlowClock, Speed};
use net::FaultyNet;

/// The name of the hidden subcommand. It has no flag table, so help and completions omit it.
pub(super) const COMMAND: &str = "demo-node";
/// How many times slower timers run in slow motion.
pub(super) const SLOWDOWN: u32 = 10;
/// How long a message travels in slow motion. A round trip must stay far below an election timeout.
pub(super) const LINK_DELAY: Duration = Duration::from_millis(450);

/// The sampling interval while the web page is open. The next constant applies otherwise.
const WATCHED_PAUSE: Duration = Duration::from_millis(25);
const UNWATCHED_PAUSE: Duration = Duration::from_millis(250);
/// The sample queue limit. If the demo stops reading, the node drops samples instead of blocking.
const SAMPLES_QUEUED_MAX: usize = 16;

/// Replaces [`COMMAND`] in `args` with `serve`, which has the same flags. Also returns whether a
/// replacement was made.
pub(crate) fn as_serve(mut args: Vec<OsString>) -> (Vec<OsString>, bool) {
    let command = args.get_mut(1).filter(|command| *command == COMMAND);
    let is_demo_node = command.map(|command| *command = "serve".into()).is_some();
    (args, is_demo_node)
}

/// Runs the command.
///
/// # Errors
/// The process was not started by the demo, or `serve` fails.
pub(crate) fn run(flags: Layer, version: &'static str, out: &mut dyn Write) -> Result<(), Failure> {
    // Order matters: this may re-execute the binary, which would lose control messages already
    // read.
    allocator::tune();
    let failed = |error: io::Error| Failure::Other(format!("can't connect to the demo: {error}"));
    // If the demo is killed while this node is paused, the node must wake up to see that.
    platform::resume_when_parent_exits().map_err(failed)?;
    // A node that restarts during a partition must learn of it before connecting to its peers.
    let first = next_orders().ok_or_else(|| {
        Failure::other(
            "only `quorate demo` can run this internal command; to start a node, use `quorate \
             serve`",
        )
    })?;
    let (speed_sender, speed) = watch::channel(Speed::new(slowdown(&first)));
    let (orders_sender, orders) = watch::channel(first);
    spawn("orders", move || follow_orders(orders_sender, &speed_sender)).map_err(failed)?;
    // The main thread holds the lock of standard output.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(failed)?);
    let (samples, queued) = mpsc::sync_channel::<Vec<u8>>(SAMPLES_QUEUED_MAX);
    // A write fails only if the demo has exited, which also closes standard input.
    spawn("samples", move || drop(queued.iter().try_for_each(|line| output.write_all(&line))))
        .map_err(failed)?;
    serve::run_in(Some(&DemoHooks { orders, speed, samples }), flags, version, out)
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

fn next_orders() -> Option<ControlMessage> {
    serde_json::from_str(&io::stdin().lines().next()?.ok()?).ok()
}

fn slowdown(orders: &ControlMessage) -> u32 {
    if orders.is_slow { SLOWDOWN } else { 1 }
}

fn follow_orders(orders: watch::Sender<ControlMessage>, speed: &watch::Sender<Speed>) {
    let follow = |next: ControlMessage| {
        speed.send_modify(|speed| speed.change(slowdown(&next)));
        orders.send_replace(next);
    };
    std::iter::from_fn(next_orders).for_each(follow);
    // Restore the normal clock speed, so that the timeouts of the shutdown are not slowed down.
    follow(ControlMessage::default());
    // Order matters: close the control channel, which makes `stops_all` true, before sending
    // SIGTERM.
    drop(orders);
    tracing::info!("standard input has ended");
    if let Err(error) = kill_process(getpid(), Signal::TERM) {
        tracing::error!(%error, "can't shut down");
    }
}

struct DemoHooks {
    orders: watch::Receiver<ControlMessage>,
    speed: watch::Receiver<Speed>,
    samples: mpsc::SyncSender<Vec<u8>>,
}

impl NodeHooks for DemoHooks {
    fn surround(&self, env: Env) -> Env {
        let clock = Arc::new(SlowClock { real: env.clock, speed: self.speed.clone() });
        let net = Arc::new(FaultyNet { real: env.net, orders: self.orders.clone() });
        Env { clock, net, ..env }
    }

    fn attach(&self, env: &Env, server: &Server) {
        let (trace, clock) = (Trace::of(server.node()), Arc::clone(&env.clock));
        let (orders, samples) = (self.orders.clone(), self.samples.clone());
        env.tasks.spawn(Box::pin(async move {
            loop {
                let sample = named(trace.sample(), &orders.borrow(), clock.wall_us());
                drop(samples.try_send(pipe::line(&sample)));
                let is_watched = orders.borrow().is_watched;
                tokio::time::sleep(if is_watched { WATCHED_PAUSE } else { UNWATCHED_PAUSE }).await;
            }
        }));
    }

    fn stops_all(&self) -> bool {
        self.orders.has_changed().is_err()
    }
}

/// `sample` with the names of members in place of their numbers.
fn named(sample: trace::Sample, orders: &ControlMessage, at_us: u64) -> Sample {
    let status = &sample.status;
    let member = |node: u64| status.members.iter().find(|member| member.node == node);
    // A joining node replies to its leader before it knows any member names.
    let messages = sample.messages.iter().filter_map(|&trace::Message { at_us, sent, is_lost }| {
        let to = member(sent.to.0)?;
        Some(Message {
            at_us,
            from: status.id.clone(),
            to: to.id.clone(),
            kind: sent.kind.to_owned(),
            term: sent.term.0,
            entries: sent.entries,
            is_response: sent.is_response,
            is_rejection: sent.is_rejection,
            is_lost: is_lost || orders.unreachable.contains(&to.peer_addr),
        })
    });
    let members = status.members.iter().map(|member| Member {
        id: member.id.clone(),
        addr: member.addr.clone(),
        is_voter: member.voter,
    });
    let role = if sample.is_pre_candidate { "pre-candidate" } else { status.role.as_str() };
    let state = RaftState {
        role: role.to_owned(),
        term: status.term,
        vote: sample.vote.and_then(member).map(|member| member.id.clone()),
        timer: sample.timer,
        commit: status.commit,
        last: sample.last,
        terms: sample.terms,
        snapshots: status.snapshots_installed,
        members: members.collect(),
    };
    Sample { at_us, state, messages: messages.collect(), elected: sample.elected }
}
