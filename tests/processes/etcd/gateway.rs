//! Tests etcd's JSON gateway with the requests that Patroni and etcd3gw send.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::patience::LONG;

/// Sends a request. Returns the response status and a reader positioned at the start of the body.
fn send(addr: &str, request: &str, headers: &str, body: &str) -> (u16, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    let host = if headers.contains("host:") { "" } else { "host: localhost\r\n" };
    let fields = format!("{host}{headers}connection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.1\r\n{fields}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    (head[0].split(' ').nth(1).unwrap().parse().unwrap(), reader)
}

fn ask(addr: &str, request: &str, headers: &str, body: &str) -> (u16, Value) {
    let (status, reader) = send(addr, request, headers, body);
    (status, serde_json::from_reader(reader).unwrap())
}

fn post(addr: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = ask(addr, &format!("POST {path}"), "", &body.to_string());
    assert_eq!(status, 200, "{answer}");
    answer
}

/// The next chunk, which must be one whole message; `None` at the end.
fn chunk(reader: &mut BufReader<TcpStream>) -> Option<Value> {
    let mut length = String::new();
    reader.read_line(&mut length).unwrap();
    let length = usize::from_str_radix(length.trim(), 16).unwrap();
    let mut chunk = vec![0; length + 2];
    reader.read_exact(&mut chunk).unwrap();
    (length > 0).then(|| serde_json::from_slice(&chunk).unwrap())
}

#[test]
fn the_json_gateway_serves_the_txn_watch_and_lease_calls_of_a_client_election() {
    let cluster = Cluster::of(3);
    let addr = cluster.addr(cluster.followers()[0]);
    assert_eq!(ask(addr, "GET /version", "", "").1["etcdserver"], "3.6.5");
    assert_eq!(ask(addr, "GET /health", "", "").1["health"], "true");
    let members = post(addr, "/v3beta/cluster/member/list", &json!({}));
    assert!(
        members["members"].to_string().contains(&format!("\"clientURLs\":[\"http://{addr}\"]"))
    );

    let create = json!({ "create_request": { "key": "aw==", "filters": [] } });
    let (_, mut watch) = send(addr, "POST /v3/watch", "", &create.to_string());
    assert_eq!(chunk(&mut watch).unwrap()["result"]["created"], true);
    let id = post(addr, "/v3/lease/grant", &json!({ "TTL": 600, "retry": null }))["ID"].take();
    let take = json!({
        "compare": [{ "target": "CREATE", "create_revision": 0, "key": "aw==" }],
        "success": [{ "requestPut": { "key": "aw==", "value": "dg", "lease": id } }],
    });
    assert_eq!(post(addr, "/v3/kv/txn", &take)["succeeded"], true);
    assert_eq!(post(addr, "/v3/kv/txn", &take).get("succeeded"), None);
    let kv = json!({
        "key": "aw==", "create_revision": "2", "mod_revision": "2", "version": "1",
        "value": "dg==", "lease": id,
    });
    assert_eq!(
        post(addr, "/v3/kv/range", &json!({ "key": "aw==", "sort_order": 0 }))["kvs"][0],
        kv
    );
    assert_eq!(chunk(&mut watch).unwrap()["result"]["events"], json!([{ "kv": kv }]));

    let lease = json!({ "ID": id });
    let (_, mut renewals) =
        send(addr, "POST /v3/lease/keepalive", "", &format!("{lease}\n{lease}"));
    let seconds = std::iter::from_fn(|| Some(chunk(&mut renewals)?["result"]["TTL"].take()));
    assert_eq!(seconds.collect::<Vec<_>>(), ["600", "600"]);
    post(addr, "/v3/kv/lease/revoke", &lease);
    assert_eq!(chunk(&mut watch).unwrap()["result"]["events"][0]["type"], "DELETE");
    let (status, error) = ask(addr, "POST /v3/lease/revoke", "", &lease.to_string());
    assert_eq!((status, &error["code"]), (404, &json!(5)));
    assert_eq!(error["error"], "etcdserver: requested lease not found");
}

#[test]
fn the_gateway_refuses_invalid_unauthenticated_and_cross_site_requests() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let deep = format!("{}{}", r#"{"success":[{"request_txn":"#.repeat(5000), "}]}".repeat(5000));
    for (request, headers, body, status, text) in [
        ("POST /v3/kv/put", "", r#"{"key":"?"}"#, 400, "key: expected a string in base64"),
        ("POST /v3/kv/put", "", "{", 400, "can't be decoded"),
        ("POST /v3/kv/range", "", r#"{"sort_order":"UP"}"#, 400, "one of NONE, ASCEND, DESCEND"),
        ("POST /v3/kv/txn", "", &deep, 400, "recursion limit"),
        ("POST /v3/watch", "", "nonsense", 400, "\"grpc_code\":3"),
        ("POST /v3/cluster/member/add", "", "{}", 501, "quorate member"),
        ("GET /v3/kv/range", "", "", 501, "use POST"),
        ("POST /v3/kv/put", "host: elsewhere.invalid\r\n", "{}", 421, "http-host"),
        ("POST /v3/kv/put", "origin: http://elsewhere.invalid\r\n", "{}", 403, "origin"),
    ] {
        let (found, answer) = ask(addr, request, headers, body);
        assert!(
            found == status && answer.to_string().contains(text),
            "{request}: {found} {answer}"
        );
    }
    cluster.tell(0, &["ACL", "SETUSER", "default", ">pw"]);
    let put = |headers: &str| ask(addr, "POST /v3/kv/put", headers, r#"{"key":"aw=="}"#);
    assert_eq!(put("").1["message"], "etcdserver: user name is empty");
    assert_eq!(put("authorization: made.up\r\n").0, 401);
    let login = post(addr, "/v3/auth/authenticate", &json!({ "name": "root", "password": "pw" }));
    assert_eq!(put(&format!("authorization: {}\r\n", login["token"].as_str().unwrap())).0, 200);
}
