//! Serializes a sharded cluster's splits, moves and per-node usage as JSON.

use quorate_api::Status;
use quorate_api::placement::LayoutStatus;
use quorate_api::status::MemberStatus;
use serde_json::{Value, json};

/// What `/v1/cluster/shards/changes` has, with what the node's `status` adds to it. `None` until
/// the cluster has shards, or a plan for the first.
pub(crate) fn of(status: &Status) -> Option<Value> {
    let layout = status.layout.as_ref()?;
    let mut view = crate::growth::view(layout);
    let machines = status.members.iter().map(|it| machine(status, layout, it));
    let more = [
        ("machines", machines.collect()),
        ("changes", status.changes().into()),
        ("obstacles", status.obstacles().into()),
    ];
    view.as_object_mut()?.extend(more.map(|(name, value)| (name.to_owned(), value)));
    Some(view)
}

/// The amounts are null until the machine has reported.
fn machine(status: &Status, layout: &LayoutStatus, row: &MemberStatus) -> Value {
    let load = layout.loads.iter().find(|it| it.name == row.id);
    let led = status.shards.iter().filter(|it| it.leader().is_some_and(|it| it.id == row.id));
    json!({
        "id": row.id,
        "zone": Some(&row.zone).filter(|zone| !zone.is_empty()),
        "alive": row.alive,
        "shards": load.map(|it| it.shards),
        "leads": led.count(),
        "memory_bytes": load.map(|it| it.memory_bytes),
        "max_memory_bytes": load.map(|it| it.max_memory_bytes).filter(|max| *max != u64::MAX),
        "disk_bytes": load.map(|it| it.disk_bytes),
        "free_disk_bytes": load.map(|it| it.free_disk_bytes),
        "arriving_bytes": load.map(|it| it.arriving_bytes),
    })
}
