//! Tests that no listing or notification shows a user the name of a key that it may not read.

use serde_json::Value;

use super::{log_in, refusal, say};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::http;

/// A cluster with the user `shop`, who must never see the word `hidden`.
fn cluster_with(patterns: &str, keys: &[&str], flags: &[&str]) -> Cluster {
    let cluster = Cluster::with_flags(1, flags);
    let mut admin = connect(cluster.addr(0)).unwrap();
    say(&mut admin, &format!("ACL SETUSER shop on >pw +@all &* {patterns}")).unwrap();
    keys.iter().for_each(|key| cluster.tell(0, &["SET", key, "v"]));
    cluster
}

#[test]
fn commands_transactions_and_scripts_list_only_readable_keys() {
    let keys = ["shop:1", "hidden", "hidden:write-only"];
    let cluster = cluster_with("~shop:* %W~hidden:*", &keys, &["--cluster-mode"]);
    let mut listener = connect(cluster.addr(0)).unwrap();
    let mut listener = listener.as_pubsub();
    listener.subscribe(&["__keyspace@0__:hidden", "__keyspace@0__:shop:1"]).unwrap();
    let mut shop = log_in(&cluster, 0, "shop", "pw");
    for line in ["KEYS *", "SCAN 0 COUNT 100", "PUBSUB CHANNELS"] {
        let words = Vec::from_iter(line.split(' '));
        let mut replies = vec![say(&mut shop, line).unwrap()];
        let mut transaction = redis::pipe();
        replies.push(transaction.atomic().add_command(command(&words)).query(&mut shop).unwrap());
        for eval in ["EVAL", "EVAL_RO"] {
            let script = [eval, "return cjson.encode(redis.call(unpack(ARGV)))", "0"];
            replies.push(command(&[&script[..], &words].concat()).query(&mut shop).unwrap());
        }
        for reply in replies.iter().map(|reply| format!("{reply:?}")) {
            assert!(reply.contains("shop:1") && !reply.contains("hidden"), "{line}: {reply}");
        }
    }
    for line in ["RANDOMKEY", "CLUSTER GETKEYSINSLOT 0 1"] {
        assert!(refusal(&mut shop, line).contains("to read all keys"), "{line}");
    }
}

#[test]
fn keyspace_notifications_name_only_readable_keys() {
    let cluster = cluster_with("~shop:*", &[], &[]);
    cluster.tell(0, &["CONFIG", "SET", "notify-keyspace-events", "KEA"]);
    let mut shop = log_in(&cluster, 0, "shop", "pw");
    let mut shop = shop.as_pubsub();
    shop.psubscribe("*").unwrap();
    for words in [["SET", "hidden", "v"], ["SET", "shop:1", "v"], ["PUBLISH", "news", "end"]] {
        cluster.tell(0, &words);
    }
    let messages = [(); 3].map(|()| {
        let message = shop.get_message().unwrap();
        format!("{} {}", message.get_channel_name(), message.get_payload::<String>().unwrap())
    });
    assert_eq!(messages, ["__keyspace@0__:shop:1 set", "__keyevent@0__:set shop:1", "news end"]);
}

/// Returns the keys and prefixes of all pages, and checks that no cursor names another key.
fn list(cluster: &Cluster, query: &str) -> String {
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let (line, login) =
            (format!("GET /v1/keys?{query}{after}"), ("Authorization", "Bearer pw"));
        let answer = http::request(cluster.addr(0), &line, &[login], b"").unwrap();
        assert!(answer.status == 200 && !answer.text().contains("hidden"), "{}", answer.text());
        let page = answer.json();
        let keys = page["keys"].as_array().unwrap().iter().map(|key| &key["key"]);
        let found = keys.chain(page["prefixes"].as_array().unwrap());
        names.extend(found.map(|name| name.as_str().unwrap().to_owned()));
        let Value::String(next) = &page["next"] else { break };
        assert!(names.len() < 100, "{query} repeats its pages: {names:?}");
        after = format!("&after={next}");
    }
    names.sort();
    names.join(" ")
}

#[test]
fn http_pages_of_any_size_contain_only_readable_keys_and_their_prefixes() {
    let keys =
        "a:hidden a:shop:1 a:shop:2:x b:hidden hidden:1 u:1:public u:hidden:private v v:hidden";
    let cluster = cluster_with("~a:shop:* ~u:*:public ~v", &Vec::from_iter(keys.split(' ')), &[]);
    let many = Vec::from_iter((0..250).flat_map(|n| [format!("u:0hidden{n}"), "v".to_owned()]));
    cluster.tell(0, &Vec::from_iter(["MSET"].into_iter().chain(many.iter().map(String::as_str))));
    for (query, expected) in [
        ("prefix=", "a:shop:1 a:shop:2:x u:1:public v"),
        ("separator=:", "a: u: v"),
        ("separator=:&prefix=a:", "a:shop:"),
        ("separator=:&prefix=a:shop:", "a:shop:1 a:shop:2:"),
        ("separator=:&prefix=u:", "u:1:"),
        ("separator=:&match=*hidden*", ""),
        ("match=*1*", "a:shop:1 u:1:public"),
        ("prefix=b", ""),
    ] {
        for limit in [1, 2, 100] {
            assert_eq!(list(&cluster, &format!("{query}&limit={limit}")), expected, "{query}");
        }
    }
}
