//! Brings the events of the shards to the root, which has the readers.

use std::time::Duration;

use super::Machine;

/// What happens in several shards within this time becomes one event.
const COLLECTED_FOR: Duration = Duration::from_secs(1);

pub(super) async fn pass_on(machine: Machine) {
    loop {
        machine.0.env.clock.sleep(COLLECTED_FOR).await;
        let open = machine.members().into_iter().filter(|member| member.is_open());
        let asked =
            open.map(|it| (it.shard(), it.ask(|node| async move { node.take_shard_events() })));
        let mut happened = Vec::new();
        for (shard, events) in Vec::from_iter(asked) {
            happened.extend(events.await.into_iter().flatten().map(|event| (shard, event)));
        }
        machine.root().tell_of_shards(happened);
    }
}
