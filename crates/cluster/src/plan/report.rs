//! Converts the result of a watch into the document that the operator sees.

use quorate_api::duration;
use quorate_api::prefix::Prefix;

use super::ObservedTraffic;
use super::proposals::{GROUPS_MAX, Group};
use super::summary::{ClientInfo, ExampleRequest};
use crate::NEVER_MERGED;
use crate::documents::plan::{self, Client, IncompatibleRequest, Plan, UnobservedNode};
use crate::documents::prefix::Prefixes;

pub(super) fn plan(watched: &ObservedTraffic, groups: &[Group]) -> Plan {
    let broken = Vec::from_iter(watched.summary.broken_requests().iter().map(broken_request));
    let is_safe = broken.is_empty() && watched.unwatched.is_empty();
    let group = |group: &Group| plan::Group {
        prefixes: Prefixes(group.prefixes.clone()),
        text: Prefix::describe_all(&group.prefixes),
        requests: group.requests,
        writes: group.writes,
        clients: group.clients.iter().map(client).collect(),
        command: if is_safe { group.command.clone() } else { None },
        note: group.note.clone(),
    };
    let unwatched = watched.unwatched.clone().into_iter();
    Plan {
        watch_ms: u64::try_from(watched.duration.as_millis()).unwrap_or(u64::MAX),
        groups: groups.iter().map(group).collect(),
        broken,
        unwatched: unwatched.map(|(node, reason)| UnobservedNode { node, reason }).collect(),
        warnings: warnings(watched, groups),
    }
}

fn client(info: &ClientInfo) -> Client {
    let ClientInfo { addr, name, user, library } = info.clone();
    Client { addr, name, user, library, text: info.to_string() }
}

fn broken_request(example: &ExampleRequest) -> IncompatibleRequest {
    IncompatibleRequest {
        client: example.client.as_ref().map(client),
        command: example.command.clone(),
        keys: example.keys.clone(),
        text: example.to_string(),
    }
}

fn warnings(watched: &ObservedTraffic, groups: &[Group]) -> Vec<String> {
    let summary = &watched.summary;
    let mut all = Vec::new();
    if summary.rows.is_empty() {
        all.push("No request used a key. Watch while the applications are running.".to_owned());
    }
    if summary.has_overflowed && !groups.is_empty() {
        let text = "There were too many prefixes, so the plan has only databases and caches.";
        all.push(text.to_owned());
    }
    if groups.len() == GROUPS_MAX {
        all.push(format!("The plan is limited to the {GROUPS_MAX} busiest groups."));
    }
    if let Some(example) = &summary.reordered {
        all.push(format!("After the split, some writes can take effect in any order: {example}."));
    }
    if let Some(example) = &summary.divided_writer {
        all.push(format!(
            "The split probably divides one application, whose rare transactions or scripts can \
             then fail: on one connection, {example}."
        ));
    }
    if groups.iter().any(|group| group.command.is_some()) {
        all.push(format!(
            "{NEVER_MERGED} A split raises throughput only if `quorate doctor` reports a \
             saturated thread."
        ));
    }
    all.push(format!(
        "A watch of {} can miss rare requests, such as those of a nightly job.",
        duration::show(watched.duration)
    ));
    all
}
