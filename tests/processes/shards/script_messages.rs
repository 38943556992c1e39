//! Tests that the messages of scripts keep their connection's order across shards and nodes.

use redis::RedisResult;

use super::{three_machines, wait_for_members};
use crate::client::connect;
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::quorate::done;

/// A key of each shard.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];
const MESSAGES: usize = 300;
/// Publishes `ARGV[2]` to the channel `ARGV[1]`, after `ARGV[3]` iterations of a loop.
const SCRIPT: &str = "for _ = 1, tonumber(ARGV[3]) do end \
    return redis.call('PUBLISH', ARGV[1], ARGV[2])";

/// Builds a pipeline that publishes the numbers below [`MESSAGES`] in order. Each group of messages
/// starts with a slow script, which the scripts of the other shards would overtake.
fn pipeline(channel: &str) -> redis::Pipeline {
    let mut pipeline = redis::pipe();
    for number in 0..MESSAGES {
        let key = KEYS[(number + number / 10) % KEYS.len()];
        let iterations = if number % 10 == 0 { 200_000 } else { 0 };
        let mut script = redis::cmd("EVAL");
        match number % 10 {
            5 => script.arg(SCRIPT).arg(0),
            _ => script.arg(SCRIPT).arg(1).arg(key),
        };
        script.arg(channel).arg(number).arg(iterations);
        match number % 10 {
            6 => pipeline.cmd("MULTI").add_command(script).cmd("EXEC"),
            9 => pipeline.publish(channel, number),
            _ => pipeline.add_command(script),
        };
    }
    pipeline
}

/// Sends the pipeline to `publisher`, and returns what a subscriber on each node has received.
fn publish(cluster: &Cluster, publisher: usize, channel: &str) -> RedisResult<Vec<Vec<usize>>> {
    let connections = cluster.addrs().into_iter().map(|addr| connect(&addr));
    let mut connections = connections.collect::<RedisResult<Vec<_>>>()?;
    let mut subscribers = Vec::from_iter(connections.iter_mut().map(redis::Connection::as_pubsub));
    for subscriber in &mut subscribers {
        subscriber.subscribe(channel)?;
    }
    pipeline(channel).exec(&mut connect(cluster.addr(publisher))?)?;
    let receive = |subscriber: &mut redis::PubSub<'_>| {
        (0..MESSAGES).map(|_| subscriber.get_message()?.get_payload()).collect()
    };
    subscribers.iter_mut().map(receive).collect()
}

#[test]
fn scripts_of_local_and_remote_shards_publish_in_the_order_of_their_pipeline() {
    let mut cluster = three_machines(&[]);
    cluster.add(JoinMode::Join);
    wait_for_members(&cluster, "n1 n2 n3 n4");
    done(&["shard", "balance", "--addr", cluster.addr(0)]);
    for node in 0..4 {
        cluster.wait_for_log(node, "this member has left its shard");
    }
    let mut attempt = 0;
    for publisher in 0..4 {
        // A leadership transfer may fail a script, so each attempt has its own channel.
        let received = until("the whole pipeline succeeds", LONG, || {
            attempt += 1;
            publish(&cluster, publisher, &format!("news{attempt}")).map_err(|it| it.to_string())
        });
        for numbers in received {
            assert_eq!(numbers, Vec::from_iter(0..MESSAGES), "published on n{}", publisher + 1);
        }
    }
}

#[test]
fn a_publish_follows_the_thousands_of_messages_of_an_earlier_script() {
    let cluster = three_machines(&[]);
    let mut connection = connect(cluster.addr(1)).unwrap();
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe("news").unwrap();
    let script = "for number = 0, 9999 do redis.call('PUBLISH', 'news', number) end";
    let mut pipeline = redis::pipe();
    pipeline.cmd("EVAL").arg(script).arg(1).arg(KEYS[0]).publish("news", 10_000);
    pipeline.exec(&mut connect(cluster.addr(0)).unwrap()).unwrap();
    for number in 0..=10_000 {
        assert_eq!(subscriber.get_message().unwrap().get_payload::<usize>().unwrap(), number);
    }
}

#[test]
fn a_huge_transaction_publishes_after_an_earlier_slow_script_on_another_shard() {
    let cluster = three_machines(&[]);
    let mut connection = connect(cluster.addr(1)).unwrap();
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe("news").unwrap();
    let mut pipeline = redis::pipe();
    pipeline.cmd("EVAL").arg(SCRIPT).arg(1).arg(KEYS[0]).arg("news").arg(0).arg(100_000_000);
    pipeline.cmd("MULTI");
    (0..70_000).for_each(|_| _ = pipeline.incr(KEYS[1], 1));
    pipeline.cmd("EVAL").arg(SCRIPT).arg(1).arg(KEYS[1]).arg("news").arg(1).arg(0);
    pipeline.cmd("EXEC").publish("news", 2);
    let mut publisher = connect(cluster.addr(0)).unwrap();
    publisher.set_read_timeout(Some(LONG)).unwrap();
    pipeline.exec(&mut publisher).unwrap();
    for number in 0..3 {
        assert_eq!(subscriber.get_message().unwrap().get_payload::<usize>().unwrap(), number);
    }
}
