//! Serves the static files and the API of the demo's web page. The API is private to the page, and
//! may change in any version.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::{Env, Listener};
use quorate_http::{Denial, PageServer};
use serde_json::{Value, json};

use super::child::{LINK_DELAY, SLOWDOWN};
use super::drill::{self, Action, DemoState, SharedDemo};
use super::nodes::ProcessState;

/// Further connections are closed at once. A browser opens up to six.
const CONNECTIONS_MAX: usize = 64;
/// The pause after a connection could not be accepted, mostly for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

macro_rules! files {
    ($($name:literal),*) => {
        &[$((concat!("/drill/", $name), include_str!(concat!("../../web/", $name)))),*]
    };
}

const INDEX: &str = include_str!("../../web/index.html");
const FILES: &[(&str, &str)] = files![
    "cluster.js",
    "drill.css",
    "drill.js",
    "logs.js",
    "messages.js",
    "panels.js",
    "player.js",
    "recording.js",
    "scenes.js",
    "state.js"
];

/// Serves the page for ever.
pub(super) async fn serve(env: Env, mut listener: Box<dyn Listener>, drill: SharedDemo) {
    let page = Rc::new(PageServer::new(INDEX, FILES));
    loop {
        let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // Each connection holds a reference to `page`, so the reference count limits the
        // connections.
        if Rc::strong_count(&page) > CONNECTIONS_MAX {
            continue;
        }
        let (page, clock, drill) = (Rc::clone(&page), env.clock.clone(), Rc::clone(&drill));
        env.tasks.spawn(Box::pin(async move {
            page.serve(stream, &*clock, &|path| answer(&mut drill.borrow_mut(), path)).await;
        }));
    }
}

fn answer(drill: &mut DemoState, path: &str) -> Result<Value, Denial> {
    let segments: Vec<&str> = path.split('/').collect();
    match segments[..] {
        ["", "drill", "watch", seen] => {
            let seen = seen.parse().map_err(|_| Denial::NoSuchPath)?;
            drill.watch();
            drill.tend();
            return Ok(state(drill, seen));
        }
        ["", "drill", "speed", speed @ ("slow" | "real")] => drill.wants_slow = speed == "slow",
        ["", "drill", "count-again"] => drill.count_again().map_err(Denial::Refused)?,
        ["", "drill", "nodes"] => drill.add().map_err(Denial::Refused)?,
        ["", "drill", "nodes", id, action] => {
            let action = match action {
                "kill" => Action::Kill,
                "restart" => Action::Restart,
                "pause" => Action::Pause,
                "resume" => Action::Resume,
                "cut-off" => Action::CutOff,
                "heal" => Action::Heal,
                _ => return Err(Denial::NoSuchPath),
            };
            drill.act(id, action).map_err(Denial::Refused)?;
        }
        _ => return Err(Denial::NoSuchPath),
    }
    Ok(json!({}))
}

/// Returns the state that the page renders, with the events and messages after sequence number
/// `seen`. `web/state.js` defines the types.
fn state(drill: &DemoState, seen: u64) -> Value {
    let own = drill.nodes.iter().map(|node| {
        let foreign = drill.foreign.get(&node.id);
        json!({
            "id": node.id,
            "addr": node.addr,
            "pid": node.pid,
            "process": if foreign.is_some() { ProcessState::Foreign } else { node.process() },
            "is_cut_off": node.is_cut_off,
            "raft": drill.last_foreign.get(&node.id).or(node.state.as_ref()),
        })
    });
    let members = drill.members();
    let others = members.iter().filter(|it| drill.nodes.iter().all(|node| node.id != it.id));
    let others = others.map(|member| {
        let foreign = drill.foreign.get(&member.id);
        json!({
            "id": member.id,
            "addr": member.addr,
            "pid": null,
            "process": if foreign.is_some() { ProcessState::Foreign } else { ProcessState::Down },
            "is_cut_off": false,
            "raft": drill.last_foreign.get(&member.id),
        })
    });
    json!({
        "started_us": drill.started_us,
        "now_us": drill::now_us(),
        "newest": drill.history.newest,
        "is_slow": drill.is_slow(),
        "slowdown": SLOWDOWN,
        "link_delay_ms": LINK_DELAY.as_millis(),
        "has_space": drill.has_space(),
        "voters": members.iter().filter(|member| member.is_voter).count(),
        "nodes": own.chain(others).collect::<Vec<_>>(),
        "writes": drill.write_tracker.counts,
        "last_read": drill.write_tracker.last_read,
        "events": drill.history.events(seen),
        "messages": drill.history.messages(seen),
    })
}
