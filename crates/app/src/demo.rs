//! Implements `quorate demo`, which runs a small local cluster with one process per node, so that
//! the user can kill individual nodes.
//!
//! The demo starts the nodes, prints connection instructions, reports state changes, and stops the
//! nodes on exit. It never restarts a node automatically, because its purpose is to show how the
//! cluster handles the failure. It also serves the drill, a web page that visualizes the cluster
//! and lets the user inject faults.

pub(crate) mod child;
mod drill;
mod history;
mod ledger;
mod nodes;
mod page;
mod pipe;
mod plan;
mod watch;
mod writer;

use std::cell::RefCell;
use std::io::Write;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_env::Env;
use quorate_env::real::Executor;

use crate::commands::status::StatusView;
use crate::failure::Failure;
use crate::flags::DEMO;
use crate::settings::layers::{Layer, Layers};
use crate::stop::{self, ShutdownFlag};
use drill::{DemoState, SharedDemo};
use nodes::Nodes;
use plan::DemoConfig;
use quorate_client::report::Report;
use watch::ClusterState;

/// How long all nodes may need to become voters. The first start takes longer, because it allocates
/// files.
const START_TIME: Duration = Duration::from_secs(60);
/// How often the nodes are checked.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

const DEVELOPMENT_BUILD: &str =
    "This is a development build. For an optimized build, run `cargo run --release -- demo`.";

/// Runs the command.
///
/// # Errors
/// The flags are wrong, or the cluster does not start.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let env = Layer::of_env(DEMO, |name| std::env::var_os(name))?;
    let plan = DemoConfig::make(&Layers::new(DEMO, vec![flags, env, Layer::of_defaults(DEMO)]))?;
    if cfg!(debug_assertions) {
        writeln!(std::io::stderr(), "{DEVELOPMENT_BUILD}")?;
    }
    let stop = stop::on_signals(false, None)?;
    let executor = Executor::new()?;
    executor.run(play(plan, &stop, out))
}

async fn play(plan: DemoConfig, stop: &ShutdownFlag, out: &mut dyn Write) -> Result<(), Failure> {
    let env = quorate::env::real::env();
    let listener = plan.listen_for_drill(&env)?;
    let verb = if plan.resumes() { "Resuming" } else { "Starting" };
    let count = plan.nodes.len();
    writeln!(out, "{verb} {count} nodes, data and logs in {} ...", plan.dir.display())?;
    let mut nodes = Nodes::start(&plan)?;
    let outcome = match wait_until_ready(&env, &plan, &mut nodes, stop, out).await {
        Ok(Some(report)) => {
            let invitation = invitation(&plan, &nodes, &report, &listener.local_addr());
            let drill = Rc::new(RefCell::new(DemoState::new(plan, nodes)));
            env.tasks.spawn(Box::pin(page::serve(env.clone(), listener, Rc::clone(&drill))));
            drill::start(&env, &drill);
            writer::start(&env, &drill);
            let outcome = show(&env, &drill, (&report, &invitation), stop, out).await;
            drill.borrow_mut().end();
            writer::clean_up(&env, &drill).await;
            nodes = std::mem::take(&mut drill.borrow_mut().nodes);
            outcome
        }
        not_ready => not_ready.map(drop),
    };
    // Always stop the nodes, even if the output has been closed.
    drop(writeln!(out, "Stopping the nodes ..."));
    nodes.stop().await;
    outcome
}

async fn show(
    env: &Env,
    drill: &SharedDemo,
    (report, invitation): (&Report, &str),
    stop: &ShutdownFlag,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    writeln!(out)?;
    for line in StatusView::of(report.clone()).lines() {
        writeln!(out, "{line}")?;
    }
    writeln!(out)?;
    writeln!(out, "{invitation}")?;
    let mut watch = ClusterState::new(report);
    while !stop.is_asked() {
        for line in watch.look(env, drill).await {
            writeln!(out, "{line}")?;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    writeln!(out)?;
    Ok(())
}

/// Waits until all nodes are ready, and returns the leader's report. Returns `None` if interrupted.
async fn wait_until_ready(
    env: &Env,
    plan: &DemoConfig,
    nodes: &mut Nodes,
    stop: &ShutdownFlag,
    out: &mut dyn Write,
) -> Result<Option<Report>, Failure> {
    let deadline = Instant::now() + START_TIME;
    loop {
        if stop.is_asked() {
            return Ok(None);
        }
        for ended in nodes.ended() {
            if ended.command.is_some() {
                return Err(Failure::Other(ended.how));
            }
            // The node was removed from the cluster while it was down, and has just learned that.
            writeln!(out, "{}", ended.how)?;
            nodes.forget_removed();
        }
        for node in nodes.iter() {
            let report = nodes::report(env, &node.addr).await.ok().filter(Report::is_leaders);
            if let Some(report) = report.filter(|report| has_all(nodes, report)) {
                let voters = report.members.iter().filter(|member| member.voter).count();
                if nodes::vote_in_all_shards(env, &node.addr, voters).await {
                    return Ok(Some(report));
                }
            }
        }
        if Instant::now() > deadline {
            return Err(Failure::Other(format!(
                "timed out after {} s waiting for all {} nodes to join the cluster; check their \
                 logs in {}",
                START_TIME.as_secs(),
                plan.nodes.len(),
                plan.dir.display()
            )));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Returns true if all nodes are reachable members. New nodes must be voters, while existing nodes
/// may be learners.
fn has_all(nodes: &Nodes, report: &Report) -> bool {
    nodes.iter().all(|node| {
        let member = report.members.iter().find(|member| member.id == node.id);
        member.is_some_and(|member| member.alive && (member.voter || !node.is_new))
    })
}

fn invitation(plan: &DemoConfig, nodes: &Nodes, report: &Report, drill: &str) -> String {
    let leader = report.leading().map_or("", |leader| &leader.id);
    let pid = nodes.iter().find(|node| node.id == leader).map_or(0, |node| node.pid);
    let port = |number: Option<&usize>| plan.port(number.copied().unwrap_or(1));
    let (first, last) = (port(plan.nodes.first()), port(plan.nodes.last()));
    // With all addresses, the command still works when a node was killed.
    let addr = |number| format!("127.0.0.1:{}", port(Some(number)));
    let addrs = plan.nodes.iter().map(addr).collect::<Vec<_>>().join(",");
    let exe = nodes::exe_shown();
    let (kill, raft) = if report.shards.is_empty() {
        (format!("Kill the leader, {leader}, and watch another node take over"), "Raft")
    } else {
        (
            format!("Kill {leader}, and watch the other nodes take over leadership of its groups"),
            "the root Raft group",
        )
    };
    format!(
        "Every node accepts reads and writes. With redis-cli:\n\
         \n  \
           redis-cli -p {first} set greeting hello\n  \
           redis-cli -p {last} get greeting\n\
         \n\
         With curl:\n\
         \n  \
           curl -X PUT -d hello localhost:{first}/v1/kv/greeting\n  \
           curl localhost:{last}/v1/kv/greeting\n\
         \n\
         Show the cluster status in another terminal:\n\
         \n  \
           {exe} status --addr {addrs}\n\
         \n\
         {kill}:\n\
         \n  \
           kill -9 {pid}\n\
         \n\
         Or watch {raft} in slow motion, and kill, pause and cut off nodes with a click:\n\
         \n  \
           http://{drill}/\n\
         \n\
         Ctrl-C stops all nodes; their data stays in {}.\n",
        plan.dir.display()
    )
}
