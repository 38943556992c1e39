//! Derives Sentinel events, such as `+switch-master`, by comparing the previous and current
//! topology of a Raft group.

use quorate_api::channels::SentinelEvent as Event;
use quorate_api::topology::{Group, Member};

use crate::commands::role::host_and_port;

/// Formats a member's address as `host port`.
fn place(member: &Member) -> String {
    let (host, port) = host_and_port(&member.addr);
    format!("{host} {port}")
}

/// Returns the Sentinel events, with their payloads, that describe how the group of the master
/// `name` has changed from `before` to `after`.
pub(crate) fn between(name: &str, before: &Group, after: &Group) -> Vec<(Event, String)> {
    let mut events = Vec::new();
    let master = format!("{name} {}", place(&after.leader));
    // Order matters: `+switch-master` comes first, because the other events name the new master.
    if before.leader.addr != after.leader.addr {
        let text = format!("{name} {} {}", place(&before.leader), place(&after.leader));
        events.push((Event::SwitchMaster, text));
    }
    for member in after.members() {
        let known = before.members().find(|it| it.id == member.id && it.addr == member.addr);
        let is_master = member.id == after.leader.id;
        let as_server = if is_master {
            format!("master {master}")
        } else {
            format!("slave {} {} @ {master}", member.addr, place(member))
        };
        let as_sentinel = format!("sentinel {} {} @ {master}", member.addr, place(member));
        let is_new_replica = !is_master && (known.is_none() || member.id == before.leader.id);
        if is_new_replica {
            events.push((Event::Replica, as_server.clone()));
        }
        if known.is_none() {
            events.push((Event::Sentinel, as_sentinel.clone()));
        }
        let mut compare = |is_down: fn(&Member) -> bool, text| {
            if is_down(member) != known.is_some_and(is_down) {
                events.push((if is_down(member) { Event::Down } else { Event::Up }, text));
            }
        };
        compare(|it| !it.has_data_to_offer(), as_server);
        compare(|it| it.is_down, as_sentinel);
    }
    events
}
