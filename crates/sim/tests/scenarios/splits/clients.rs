//! Tests that clients that stay connected see no errors during shard splits.

use std::time::Duration;

use quorate_api::Api as _;
use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;

use super::{FIRST, KEYS, ROOT, comes_to_rest_with, layout, plan, with_keys};
use crate::sim::LONG;

#[test]
fn clients_see_no_error_in_the_first_split_and_the_next() {
    let mut sim = with_keys(3, 3, EngineKind::Memory, 0);
    let set_up: [&[&str]; 3] = [
        &["XADD", "{k0}stream", "1-1", "old", "v"],
        &["XGROUP", "CREATE", "{k0}stream", "group", "$"],
        &["MSET", "{k0}count", "0", "{k2}count", "0"],
    ];
    sim.ask_all(1, &set_up);
    let blocked: [&[&str]; 3] = [
        &["BLMOVE", "{k0}list", "{k0}taken", "LEFT", "LEFT", "0"],
        &["XREAD", "BLOCK", "0", "STREAMS", "{k0}stream", "$"],
        &["XREADGROUP", "GROUP", "group", "c", "BLOCK", "60000", "STREAMS", "{k0}stream", ">"],
    ];
    let blocked = Vec::from_iter((1..).zip(blocked).map(|(node, it)| sim.begin(node, &[it])));
    let timed = sim.begin(2, &[&["BLPOP", "{k0}never", "6"]]);
    let round: [&[&str]; 4] = [
        &["INCR", "{k0}count"],
        &["INCR", "{k2}count"],
        &["EXISTS", "k0", "k1", "k2", "k3"],
        &["DBSIZE"],
    ];
    let mut count = 0;
    for parent in [ROOT, FIRST] {
        let working = sim.begin_in_parts(3, &round.repeat(400), Duration::from_millis(2));
        sim.run_for(Duration::from_millis(100));
        plan(&mut sim, parent);
        let limit = sim.world.now() + LONG;
        while layout(&sim).map.count() == parent.0 {
            if sim.world.now() > limit {
                let all = sim.cluster.watch().members().into_iter();
                let all = all.map(|(_, group, it)| (group, it.status().stopped, it.split_report()));
                panic!("the split of {parent} does not end: {:?}", Vec::from_iter(all));
            }
            sim.run_for(Duration::from_millis(10));
        }
        assert!(working.so_far().is_empty(), "the client has ended before the split");
        for replies in sim.answers(working).chunks(round.len()) {
            count += 1;
            let expected = [count, count, 4, i64::try_from(KEYS).unwrap() + 3].map(Frame::Int);
            assert!(replies.iter().map(|(reply, _)| reply).eq(&expected), "{replies:?}");
        }
    }
    let (nil, waited) = sim.answers(timed).remove(0);
    assert!(
        !matches!(nil, Frame::Error(_)) && waited.as_millis() / 200 == 30,
        "{nil:?} {waited:?}"
    );
    sim.ask_all(1, &[&["RPUSH", "{k0}list", "new"], &["XADD", "{k0}stream", "2-1", "new", "v"]]);
    for asked in blocked {
        let (reply, _) = sim.answers(asked).remove(0);
        assert!(!matches!(reply, Frame::Error(_)) && reply != nil, "{reply:?}");
    }
    let added = ["DEL", "{k0}stream", "{k0}taken", "{k0}count", "{k2}count"];
    assert_eq!(sim.ask(2, &added).0, Frame::Int(4));
    comes_to_rest_with(&mut sim, 2);
}
