//! Tests the keys, transactions, watches, leases and locks of the `/v1/versioned` API on real
//! nodes.

mod large;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use serde_json::{Value, json};

use crate::cluster::{Cluster, ENGINES};
use crate::http::{self, Response};
use crate::patience::{LONG, until};

/// Sends a request. `line` is the method and the path relative to `/v1/versioned/`.
fn ask(addr: &str, line: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let line = line.replacen(' ', " /v1/versioned/", 1);
    http::request(addr, &line, headers, body.as_bytes()).unwrap()
}

/// Sends a request that must succeed, and returns the response body.
pub(crate) fn done(addr: &str, line: &str, body: &str) -> Value {
    let answer = ask(addr, line, &[], body);
    assert!(answer.status < 300, "{line}: {}", answer.text());
    if answer.body.is_empty() { Value::Null } else { answer.json() }
}

fn problem(answer: &Response) -> (u16, String) {
    let kind = answer.json()["type"].as_str().unwrap().rsplit('#').next().unwrap().to_owned();
    (answer.status, kind)
}

fn lease(addr: &str, ttl: u32) -> String {
    let granted = done(addr, "POST leases", &format!(r#"{{"ttl":{ttl}}}"#));
    granted["id"].as_str().unwrap().to_owned()
}

/// Writes a key once, however many attempts that takes.
pub(crate) fn put_once(addr: &str, key: &str) {
    until("a write", LONG, || {
        let line = format!("PUT /v1/versioned/keys/{key}");
        let answer = http::request(addr, &line, &[("Idempotency-Key", key)], b"v");
        let answer = answer.map_err(|error| error.to_string())?;
        (answer.status == 204).then_some(()).ok_or_else(|| answer.text())
    });
}

pub(crate) fn wait_for_waiters(addr: &str, name: &str, waiting: u64) {
    until(&format!("a holder and {waiting} waiters"), LONG, || {
        let lock = http::get(addr, &format!("/v1/versioned/locks/{name}"));
        let lock = lock.map_err(|error| error.to_string())?.json();
        let is_so = lock["waiting"] == waiting && !lock["holder"].is_null();
        is_so.then_some(()).ok_or_else(|| lock.to_string())
    });
}

/// A request whose response is read incrementally. It uses HTTP/1.0, so the body is not chunked.
struct StreamingResponse(BufReader<TcpStream>);

impl StreamingResponse {
    fn send(addr: &str, line: &str, headers: &str) -> Self {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        let line = line.replacen(' ', " /v1/versioned/", 1);
        write!(stream, "{line} HTTP/1.0\r\nHost: {addr}\r\n{headers}\r\n").unwrap();
        Self(BufReader::new(stream))
    }

    fn body(mut self) -> Value {
        let mut text = String::new();
        self.0.read_to_string(&mut text).unwrap();
        serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// The id and the data of the next event with this name.
    fn event(&mut self, name: &str) -> (String, Value) {
        let (mut id, mut is_wanted) = (String::new(), false);
        let deadline = Instant::now() + LONG;
        for line in self.0.by_ref().lines() {
            assert!(Instant::now() < deadline, "no event {name} has come");
            match line.unwrap().split_once(": ") {
                Some(("id", given)) => given.clone_into(&mut id),
                Some(("event", given)) => is_wanted = given == name,
                Some(("data", data)) if is_wanted => {
                    return (id, serde_json::from_str(data).unwrap());
                }
                _ => {}
            }
        }
        panic!("the stream has ended without the event {name}");
    }
}

#[test]
fn keys_have_etags_and_history_and_a_list_can_be_paged_at_a_fixed_revision() {
    for engine in ENGINES {
        let cluster = Cluster::with_flags(3, engine);
        let addr = cluster.addr(cluster.followers()[0]);
        let created = ask(addr, "PUT keys//a/1", &[("If-None-Match", "*")], "one");
        assert_eq!((created.status, created.header("etag")), (201, Some("\"2\"")));
        for condition in [("If-None-Match", "*"), ("If-Match", "\"3\"")] {
            let refused = ask(addr, "PUT keys//a/1", &[condition], "");
            assert_eq!((refused.status, refused.header("etag")), (412, Some("\"2\"")));
        }
        assert_eq!(ask(addr, "PUT keys//a/1", &[("If-Match", "\"2\"")], "two").status, 204);
        let read = ask(addr, "GET keys/%2Fa%2F1", &[], "");
        let headers = ["etag", "quorate-create-revision", "quorate-version"];
        assert_eq!(headers.map(|it| read.header(it).unwrap()), ["\"3\"", "2", "2"]);
        assert_eq!(ask(addr, "GET keys//a/1", &[("If-None-Match", "\"3\"")], "").status, 304);
        assert_eq!(ask(addr, "GET keys//a/1?revision=2", &[], "").text(), "one");
        assert_eq!(http::get(addr, "/v1/kv//a/1").unwrap().status, 404);

        done(addr, "PUT keys//a/%FF", "binary");
        done(addr, "PUT keys//b", "outside");
        let first = json!({"key": "/a/1", "value": "two", "create_revision": "2",
            "mod_revision": "3", "version": 2, "lease": null});
        let page = json!({"revision": "5", "count": 2, "keys": [first], "next": "/a/1"});
        assert_eq!(done(addr, "GET keys?prefix=/a/&limit=1", ""), page);
        assert_eq!(ask(addr, "DELETE keys//a/%FF", &[("If-Match", "\"3\"")], "").status, 412);
        assert_eq!(ask(addr, "DELETE keys//a/%FF", &[], "").status, 204);
        assert_eq!(ask(addr, "DELETE keys//a/%FF", &[], "").status, 404);
        let second = "GET keys?prefix=/a/&after=/a/1&revision=5&keys_only=true";
        let last = json!({"key": {"base64": "L2Ev/w=="}, "create_revision": "4",
            "mod_revision": "4", "version": 1, "lease": null});
        let page = json!({"revision": "5", "count": 1, "keys": [last], "next": null});
        assert_eq!(done(addr, second, ""), page);
        assert_eq!(done(addr, "GET keys?prefix=/a/&after=/z", "")["count"], 0);

        done(addr, "POST compact", r#"{"revision":"6"}"#);
        for line in [second, "GET watch?from=5"] {
            let gone = ask(addr, line, &[], "");
            assert_eq!(problem(&gone), (410, "compacted".into()), "{line}");
            assert_eq!(gone.json()["revision"], "6");
        }
        for wrong in ["keys?limit=0", "keys?revision=99", "watch?key=", "watch?key=a&prefix=a"] {
            assert_eq!(ask(addr, &format!("GET {wrong}"), &[], "").status, 400, "{wrong}");
        }
    }
}

#[test]
fn a_transaction_has_one_revision_and_applies_once_per_idempotency_key() {
    let cluster = Cluster::of(3);
    let txn = json!({
        "if": [{"key": "a", "version": 0}, {"prefix": "p/", "op": "<", "mod_revision": "9"}],
        "then": [
            {"put": {"key": "a", "value": "{[1"}},
            {"txn": {"then": [{"put": {"key": "p/1", "value": {"base64": "/w=="}}}]}},
        ],
        "else": [{"get": {"prefix": "p/", "keys_only": true}}, {"delete": {"key": "a", "previous": true}}],
    })
    .to_string();
    let put = json!({"put": {"previous": null}});
    let results = json!([put, {"txn": {"succeeded": true, "results": [put]}}]);
    for addr in cluster.addrs() {
        let answer = ask(&addr, "POST txn", &[("Idempotency-Key", "t1")], &txn);
        assert_eq!(answer.json(), json!({"revision": "2", "succeeded": true, "results": results}));
    }
    let addr = cluster.addr(cluster.followers()[0]);
    let again = done(addr, "POST txn", &txn);
    assert_eq!((&again["succeeded"], &again["revision"]), (&json!(false), &json!("3")));
    assert_eq!(again["results"][0]["get"]["keys"][0]["mod_revision"], "2");
    assert_eq!(again["results"][1]["delete"]["previous"][0]["value"], "{[1");

    let flood = format!(r#"{{"then":[{}{{}}]}}"#, r#"{"get":{"key":1}},"#.repeat(100_000));
    for (wrong, why) in [
        (r#"{"if":[{"key":"a"}]}"#, "exactly one of"),
        (r#"{"if":[{"key":"a","version":1,"op":"<="}]}"#, "The op of"),
        (r#"{"then":[{"delete":{}}]}"#, "The key range is invalid"),
        (r#"{"then":[{"put":{"key":"a","value":"","leese":1}}]}"#, "unknown field"),
        (r#"{"then":[{"put":{"key":"a","value":1}},{"delete":{"key":"a"}}]}"#, "duplicate key"),
        (&flood, "too many operations"),
    ] {
        let answer = ask(addr, "POST txn", &[], wrong);
        assert!(answer.status == 400 && answer.text().contains(why), "{why}: {}", answer.text());
    }
}

#[test]
fn a_watch_delivers_each_revision_once_across_a_failover_and_resumes_elsewhere() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let [one, other] = [0, 1].map(|at| cluster.addr(followers[at]).to_owned());
    let line = "GET watch?prefix=w/&previous=true";
    let mut at_leader = StreamingResponse::send(cluster.addr(leader), line, "");
    assert_eq!(at_leader.event("progress").0, "1");
    let puts = [("w/a", "x\n\nid: 9"), ("w/b", ""), ("other", "")];
    let puts = puts.map(|(key, value)| json!({"put": {"key": key, "value": value}}));
    done(&one, "POST txn", &json!({ "then": puts }).to_string());
    let (id, data) = at_leader.event("change");
    assert_eq!((id.as_str(), data["events"].as_array().unwrap().len()), ("2", 2));

    done(&one, "DELETE keys/w/a", "");
    cluster.kill(&[leader]);
    (0..5).for_each(|number| put_once(&one, &format!("w/{number}")));
    // `Last-Event-ID` overrides `from`, because a reconnecting browser repeats the original URL.
    let mut resumed =
        StreamingResponse::send(&other, &format!("{line}&from=1"), "Last-Event-ID: 2\r\n");
    let (id, data) = resumed.event("change");
    assert_eq!((id.as_str(), &data["events"][0]["type"]), ("3", &json!("delete")));
    assert_eq!(data["events"][0]["previous"]["value"], "x\n\nid: 9");
    (5..10).for_each(|number| put_once(&one, &format!("w/{number}")));
    for number in 0..10 {
        let (id, data) = resumed.event("change");
        assert_eq!(id, (number + 4).to_string());
        assert_eq!(data["events"][0]["key"], format!("w/{number}"));
    }
    cluster.kill(&[followers[0]]);
    assert!(resumed.event("ended").1["reason"].as_str().unwrap().contains("no leader"));
}

#[test]
fn a_lease_can_be_renewed_and_listed_and_its_expiry_or_revocation_deletes_its_keys() {
    let cluster = Cluster::of(3);
    let addr = cluster.addr(cluster.followers()[0]);
    let (kept, left) = (lease(addr, 600), lease(addr, 5));
    done(addr, &format!("PUT keys/left?lease={left}"), "");
    done(addr, &format!("PUT keys/kept?lease={kept}"), "");
    assert_eq!(done(addr, &format!("POST leases/{kept}/keep-alive"), "")["ttl"], 600);
    assert_eq!(done(addr, &format!("GET leases/{kept}?keys=true"), "")["keys"], json!(["kept"]));
    let mut watch = StreamingResponse::send(addr, "GET watch?from=4", "");
    assert_eq!(watch.event("change").1["events"], json!([{"type": "delete", "key": "left"}]));
    assert_eq!(done(addr, "GET leases", "")["leases"], json!([kept]));
    let minute = done(addr, "POST leases", r#"{"ttl":"1m"}"#);
    assert_eq!(minute["ttl"], 60);
    done(addr, &format!("DELETE leases/{}", minute["id"].as_str().unwrap()), "");
    done(addr, &format!("DELETE leases/{kept}"), "");
    assert_eq!(watch.event("change").1["events"][0]["key"], "kept");
    for line in
        ["GET leases/#", "DELETE leases/#", "POST leases/#/keep-alive", "PUT keys/k?lease=#"]
    {
        let answer = ask(addr, &line.replace('#', &left), &[], "");
        assert_eq!(problem(&answer), (404, "lease-not-found".into()), "{line}");
    }
}

#[test]
fn a_lock_queue_drops_disconnected_and_revoked_waiters_and_survives_a_leader_kill() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    let addr = &cluster.addr(followers[0]).to_owned();
    let [holder, hung_up, revoked, moved] = [(); 4].map(|()| lease(addr, 600));
    let claim = |lease: &str| format!("POST locks/job?lease={lease}");
    let held = done(addr, &claim(&holder), "me");
    assert_eq!(done(addr, &claim(&holder), "me")["token"], held["token"]);
    let taken = ask(addr, &format!("{}&wait=0", claim(&moved)), &[], "");
    assert_eq!(problem(&taken), (409, "locked".into()));
    assert_eq!(done(addr, "GET locks/job", "")["waiting"], 0);

    let mut waiters = Vec::new();
    for (at, lease) in [(addr.as_str(), &hung_up), (addr, &revoked), (cluster.addr(leader), &moved)]
    {
        waiters.push(StreamingResponse::send(at, &claim(lease), ""));
        wait_for_waiters(addr, "job", waiters.len() as u64);
    }
    drop(waiters.remove(0));
    wait_for_waiters(addr, "job", 2);
    done(addr, &format!("DELETE leases/{revoked}"), "");
    assert_eq!(waiters.remove(0).body()["status"], 409);

    // The last waiter's node fails, and the waiter keeps its queue position through another node.
    let place = done(addr, "GET keys?prefix=job/", "");
    let mut keys = place["keys"].as_array().unwrap().iter();
    let place = keys.find(|key| key["lease"] == moved).unwrap()["create_revision"].clone();
    cluster.kill(&[leader]);
    put_once(addr, "a-leader-is-back");
    let again = StreamingResponse::send(cluster.addr(followers[1]), &claim(&moved), "");
    let release = format!("DELETE locks/job?lease={holder}&token=");
    assert_eq!(ask(addr, &format!("{release}1"), &[], "").status, 404);
    assert_eq!(done(addr, "GET locks/job", "")["holder"]["value"], "me");
    done(addr, &format!("{release}{}", held["token"].as_str().unwrap()), "");
    assert_eq!(again.body()["token"], place);
    let fenced = json!({"if": [{"key": held["key"], "create_revision": held["token"]}]});
    assert_eq!(done(addr, "POST txn", &fenced.to_string())["succeeded"], false);
}

#[test]
fn a_disconnected_lock_request_does_not_cancel_a_later_request_with_the_same_lease() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let (holder, waiter) = (lease(addr, 600), lease(addr, 600));
    done(addr, &format!("POST locks/job?lease={holder}"), "");
    let mut watch = StreamingResponse::send(addr, "GET watch?from=3", "");
    let [earlier, later] = [(); 2].map(|()| {
        let pending = StreamingResponse::send(addr, &format!("POST locks/job?lease={waiter}"), "");
        watch.event("change");
        pending
    });
    // The node closes its side of the connection once it has noticed the disconnect.
    earlier.0.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(earlier.0.bytes().count(), 0);
    put_once(addr, "after-the-withdrawal");
    done(addr, &format!("DELETE leases/{holder}"), "");
    assert_eq!(later.body()["token"], "3");
}

#[test]
fn requests_need_the_versioned_acl_category_and_revoking_it_ends_a_watch() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let as_ann = |line: &str, body| ask(addr, line, &[("Authorization", "Bearer pw")], body);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "on", ">pw", "~app/*", "+@read", "+@write"]);
    assert_eq!(as_ann("GET keys?prefix=app/", "").status, 403);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "+@versioned"]);
    let (own, foreign) = (lease(addr, 600), lease(addr, 600));
    done(addr, &format!("PUT keys/secret?lease={foreign}"), "");
    for (line, status) in [
        ("GET keys?prefix=app/".to_owned(), 200),
        ("GET keys?prefix=app/&after=app/a".to_owned(), 200),
        (format!("POST locks/app/job?lease={own}"), 200),
        (format!("GET leases/{own}?keys=true"), 200),
        (format!("DELETE leases/{own}"), 204),
        ("GET keys".to_owned(), 403),
        ("GET keys/secret".to_owned(), 403),
        ("GET watch?prefix=ap".to_owned(), 403),
        (format!("POST locks/job?lease={foreign}"), 403),
        (format!("GET leases/{foreign}?keys=true"), 403),
        (format!("DELETE leases/{foreign}"), 403),
    ] {
        assert_eq!(as_ann(&line, "").status, status, "{line}");
    }
    assert_eq!(as_ann("POST txn", r#"{"if":[{"key":"secret","value":"a"}]}"#).status, 403);
    for rule in ["off", "-@versioned"] {
        cluster.tell(0, &["ACL", "SETUSER", "ann", "on"]);
        let mut watch =
            StreamingResponse::send(addr, "GET watch?prefix=app/", "Authorization: Bearer pw\r\n");
        watch.event("progress");
        cluster.tell(0, &["ACL", "SETUSER", "ann", rule]);
        done(addr, "PUT keys/app/later", "");
        watch.event("ended");
    }
}
