//! Tests listing and inspecting keys through `/v1/keys` and `/v1/key` on real nodes.

use serde_json::{Value, json};

use crate::cluster::{Cluster, ENGINES};
use crate::http::{self, Response};
use crate::http_commands::run;

pub(crate) fn get(addr: &str, path: &str) -> Value {
    let answer = http::get(addr, path).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    answer.json()
}

/// One field of each key on a page.
fn column(page: &Value, name: &str) -> Value {
    page["keys"].as_array().unwrap().iter().map(|key| key[name].clone()).collect()
}

#[test]
fn a_follower_lists_keys_of_every_type_in_byte_order() {
    for engine in ENGINES {
        let cluster = Cluster::with_flags(3, engine);
        let addr = cluster.addr(cluster.followers()[0]);
        let binary = json!({"base64": "/zr/"});
        run(
            addr,
            json!([
                ["MSET", "", "", "..", "12345", "a b+", "v", "d:1", "v", "d:2", "v", binary, "v"],
                ["HSET", "h", "a", 1, "b", 2],
                ["RPUSH", "l", 1, 2, 3],
                ["SADD", "s", 1],
                ["XADD", "x", "*", "a", 1],
                ["ZADD", "z", 1, "a", 2, "b"],
                ["PEXPIREAT", "z", 4_000_000_000_000_u64],
                ["SELECT", 1],
                ["SET", "other", "v"],
            ]),
        );
        let page = get(addr, "/v1/keys?separator=:");
        assert_eq!(column(&page, "key"), json!(["", "..", "a b+", "h", "l", "s", "x", "z"]));
        let types = json!(["string", "string", "string", "hash", "list", "set", "stream", "zset"]);
        assert_eq!(column(&page, "type"), types);
        assert_eq!(column(&page, "size"), json!([0, 5, 1, 2, 3, 1, 1, 2]));
        assert_eq!(page["keys"][7]["expires_at_ms"], 4_000_000_000_000_u64);
        assert_eq!(page["prefixes"], json!(["d:", {"base64": "/zo="}]));
        assert_eq!(page["next"], Value::Null);
        assert_eq!(column(&get(addr, "/v1/keys?type=list"), "key"), json!(["l"]));
        assert_eq!(http::get(addr, "/v1/keys?type=queue").unwrap().status, 400);
        for (at, key) in [(0, ""), (1, ".."), (2, "a+b%2B"), (7, "z")] {
            assert_eq!(get(addr, &format!("/v1/key?key={key}")), page["keys"][at]);
        }
        let etag = http::get(addr, "/v1/kv/a%20b+").unwrap();
        assert_eq!(etag.header("etag"), Some(page["keys"][2]["revision"].to_string().as_str()));

        assert_eq!(get(addr, "/v1/keys?limit=1")["next"], "");
        let page = get(addr, "/v1/keys?separator=:&after=&limit=3");
        assert_eq!((column(&page, "key"), &page["next"]), (json!(["..", "a b+"]), &json!("d:")));
        for (query, keys) in [
            ("separator=:&after=d:&limit=1", json!(["h"])),
            ("prefix=%FF:&separator=:", json!([binary])),
            ("match=*:%5B2-9%5D&consistency=stale", json!(["d:2"])),
            ("db=1", json!(["other"])),
        ] {
            assert_eq!(column(&get(addr, &format!("/v1/keys?{query}")), "key"), keys, "{query}");
        }
        assert_eq!(http::get(addr, "/v1/key?key=d:").unwrap().status, 404);
        for wrong in ["s?limit=0", "s?limit=1001", "s?db=16", "s?prefx=a", "s?after=%F", "?db=0"] {
            assert_eq!(http::get(addr, &format!("/v1/key{wrong}")).unwrap().status, 400, "{wrong}");
        }
    }
}

#[test]
fn get_returns_a_json_document_with_an_etag_but_rejects_a_hash() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let ask = |key: &str, header: (&str, &str)| -> Response {
        http::request(addr, &format!("GET /v1/kv/{key}"), &[header], b"").unwrap()
    };
    run(
        addr,
        json!([
            ["JSON.SET", "order", "$", r#"{"items":[1]}"#],
            ["PEXPIREAT", "order", 4_000_000_000_000_u64],
            ["HSET", "hash", "a", 1],
        ]),
    );
    let first = http::get(addr, "/v1/kv/order").unwrap();
    assert_eq!((first.status, first.json()), (200, json!({"items": [1]})));
    assert_eq!(first.header("content-type"), Some("application/json"));
    assert_eq!(first.header("quorate-expires-at-ms"), Some("4000000000000"));
    let etag = first.header("etag").unwrap();
    assert_eq!(ask("order", ("If-None-Match", etag)).status, 304);
    assert_eq!(ask("order", ("If-Match", etag)).status, 200);

    run(addr, json!([["JSON.ARRAPPEND", "order", "$.items", 2]]));
    assert_eq!(ask("order", ("If-None-Match", etag)).json(), json!({"items": [1, 2]}));
    assert_eq!(ask("order", ("If-Match", etag)).status, 412);
    assert_eq!(http::get(addr, "/v1/kv/hash").unwrap().status, 409);

    // Permission to run GET does not permit reading JSON documents over HTTP.
    let login = ("Authorization", "Bearer pw");
    cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "+get", "+type"]);
    assert_eq!((ask("order", login).status, ask("hash", login).status), (409, 409));
    cluster.tell(0, &["ACL", "SETUSER", "ann", "+json.get"]);
    assert_eq!((ask("order", login).status, ask("hash", login).status), (200, 409));
}

#[test]
fn a_glob_filter_over_many_keys_needs_several_pages_but_a_prefix_listing_needs_one() {
    for engine in ENGINES {
        let cluster = Cluster::with_flags(1, engine);
        let addr = cluster.addr(0);
        let pairs = (0..40_000).flat_map(|number| [format!("k:{number:05}"), "v".to_owned()]);
        let command = Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs));
        run(addr, json!([command]));
        let page = get(addr, "/v1/keys?separator=:");
        assert_eq!(page, json!({"keys": [], "prefixes": ["k:"], "next": null}));
        let (mut after, mut pages) = (Some(String::new()), Vec::new());
        while let Some(key) = after {
            let page = get(addr, &format!("/v1/keys?match=*39999&after={key}"));
            pages.push(column(&page, "key"));
            after = page["next"].as_str().map(str::to_owned);
        }
        assert_eq!(json!(pages), json!([[], [], ["k:39999"]]));
    }
}

#[test]
fn a_user_sees_only_readable_keys_and_needs_command_permissions_for_their_metadata() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let ask = |path: &str| -> Response {
        http::request(addr, &format!("GET {path}"), &[("Authorization", "Bearer pw")], b"").unwrap()
    };
    run(addr, json!([["MSET", "read", "v", "secret", "v", "write", "v"], ["HSET", "rh", "a", 1]]));
    let rules = ["on", ">pw", "%R~r*", "%W~w*", "+@read", "-hgetall"];
    cluster.tell(0, &[&["ACL", "SETUSER", "ann"][..], &rules].concat());
    let page = ask("/v1/keys").json();
    assert_eq!(column(&page, "key"), json!(["read", "rh"]));
    assert_eq!(column(&page, "type"), json!(["string", null]));
    let hidden =
        json!({"key": "rh", "type": null, "revision": null, "expires_at_ms": null, "size": null});
    assert_eq!(page["keys"][1], hidden);
    for (key, status) in [("read", 200), ("rh", 403), ("write", 403), ("none", 403), ("r", 404)] {
        assert_eq!(ask(&format!("/v1/key?key={key}")).status, status, "{key}");
    }
    assert_eq!(ask("/v1/keys?db=1").status, 403);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "-scan"]);
    assert_eq!((ask("/v1/keys").status, ask("/v1/key?key=read").status), (403, 200));
}
