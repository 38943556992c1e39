//! Tests that searches have their own threads, take turns, time out, and stop with their clients.

use super::world::ReplicaFixture;

/// The search exceeds the budget of the event loop, but fits that of the `searches` thread.
const SHORT: &str = "FT.SEARCH short *zz LIMIT 0 0";
const LONG: &str = "FT.SEARCH long *zz LIMIT 0 0";

fn with_indexes() -> ReplicaFixture {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    for (name, bytes) in [("short", 2 << 20), ("long", 9 << 20)] {
        world.command(&format!("FT.CREATE {name} PREFIX 1 {name} SCHEMA t TEXT"));
        // The text ends at the NUL byte, so a search counts the work without taking that long.
        world.submit(vec!["HSET", name, "t", &"\0".repeat(bytes)]);
    }
    // List elements of this length are stored as one engine record each.
    world.submit([&["RPUSH", "list"][..], &vec![&*"x".repeat(256); 40_000]].concat());
    world.pass_ms(300);
    world
}

fn hold(world: &ReplicaFixture, lanes: &[&str]) {
    *world.outside.held.lock().unwrap() = lanes.iter().map(|lane| (*lane).to_owned()).collect();
}

fn send(world: &mut ReplicaFixture, client: &str, line: &str) {
    world.speak_as(client);
    world.command(line);
}

/// Returns the replies that clients receive within `ms` milliseconds.
fn replies(world: &mut ReplicaFixture, ms: u64) -> Vec<String> {
    world.shown.clear();
    world.settle();
    world.pass_ms(ms);
    world.shown.lines().filter(|line| line.contains(" < ")).map(str::to_owned).collect()
}

#[test]
fn a_search_and_other_reads_never_wait_for_the_same_thread() {
    let world = &mut with_indexes();
    hold(world, &["reads", "long-reads"]);
    send(world, "a", SHORT);
    send(world, "b", LONG);
    assert_eq!(replies(world, 0), ["a < [0]", "b < [0]"]);

    hold(world, &["long-searches"]);
    send(world, "a", LONG);
    send(world, "b", SHORT);
    send(world, "c", "LPOS list y");
    assert_eq!(replies(world, 0), ["b < [0]", "c < (nothing)"]);
}

#[test]
fn the_timeout_of_a_search_includes_the_wait_for_its_thread() {
    let world = &mut with_indexes();
    hold(world, &["long-searches"]);
    send(world, "running", &format!("{LONG} TIMEOUT 50"));
    send(world, "queued", &format!("{LONG} TIMEOUT 50"));
    send(world, "patient", LONG);
    let [reply] = &replies(world, 90)[..] else { panic!("{}", world.shown) };
    assert!(reply.starts_with("queued < ") && reply.contains("Timeout limit"), "{reply}");

    hold(world, &[]);
    let [running, patient] = &replies(world, 0)[..] else { panic!("{}", world.shown) };
    assert!(running.contains("Timeout limit"), "{running}");
    assert_eq!(patient, "patient < [0]");
}

#[test]
fn the_timeout_of_a_search_also_applies_in_a_transaction_with_a_script() {
    let world = &mut with_indexes();
    hold(world, &["script-reads"]);
    for (client, timeout_ms) in [("hurried", 50), ("patient", 5000)] {
        send(world, client, "MULTI");
        world.submit(vec!["EVAL_RO", "return 1", "0"]);
        world.command(&format!("{SHORT} TIMEOUT {timeout_ms}"));
        world.command("EXEC");
    }
    assert!(replies(world, 90).is_empty(), "{}", world.shown);

    hold(world, &[]);
    let [hurried, patient] = &replies(world, 0)[..] else { panic!("{}", world.shown) };
    assert!(hurried.starts_with("hurried < ") && hurried.contains("Timeout limit"), "{hurried}");
    assert_eq!(patient, "patient < [1, [0]]");
}

#[test]
fn a_queued_search_does_not_run_after_its_client_has_left() {
    let world = &mut with_indexes();
    hold(world, &["searches"]);
    send(world, "stays", SHORT);
    send(world, "leaves", SHORT);
    world.settle();
    world.hang_up();
    world.pass_ms(30);
    let before = world.replica.reads.served;
    hold(world, &[]);
    assert_eq!(replies(world, 0), ["stays < [0]"]);
    assert_eq!(world.replica.reads.served - before, 1);
}

#[test]
fn another_users_search_does_not_wait_for_a_whole_pipeline_of_searches() {
    let world = &mut with_indexes();
    world.command("ACL.PUT light 0 0 on");
    world.pass_ms(60);
    hold(world, &["searches"]);
    (0..10).for_each(|_| send(world, "busy", SHORT));
    world.speak_as("light");
    world.log_in("light");
    world.command(SHORT);
    world.settle();
    for _ in 0..2 {
        hold(world, &[]);
        let job = world.outside.next_work().unwrap();
        hold(world, &["searches"]);
        job();
        world.settle();
    }
    assert!(world.shown.ends_with("busy < [0]\nlight < [0]\n"), "{}", world.shown);
}

/// A backlog of unindexed text would later add several times its size to the memory use, and would
/// delay eviction.
#[test]
fn a_large_write_indexes_its_own_words_without_waiting_for_housekeeping() {
    let world = &mut with_indexes();
    let text = Vec::from_iter((0..2000).map(|number| format!("w{number}"))).join(" ");
    for (text, is_left) in [(text.as_str(), false), ("small", true)] {
        world.submit(vec!["HSET", "short:1", "t", text]);
        world.settle();
        assert_eq!(world.replica.keyspace().has_outdated_postings(), is_left);
    }
}

/// If such a write were charged only for its bytes, even the smallest admission window would admit
/// more text than one log entry can index.
#[test]
fn a_write_whose_words_are_indexed_takes_more_of_the_admission_window() {
    let world = &mut with_indexes();
    world.clients.push(("writer".to_owned(), world.replica.open_for_client()));
    world.speak_as("writer");
    let [plain, indexed] = ["other", "short:1"].map(|key| {
        world.submit(vec!["HSET", key, "t", &"tea ".repeat(1000)]);
        let cost = world.replica.admitted_cost();
        world.settle();
        cost
    });
    assert!(plain > 0 && indexed > 8 * plain, "{plain} {indexed}");
}
