//! Tests that the dashboard's files are served. `tests/browser` covers their behaviour in a
//! browser.

use std::path::Path;

use quorate_api::Kind;
use quorate_cluster::content::Content;

use super::world::Fixture;

const CHROMIUM: &str = "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
const JAVA: &str = "Accept: text/html, image/gif, image/jpeg, */*; q=0.2";

#[test]
fn a_browser_gets_the_page_and_programs_get_json() {
    let mut world = Fixture::new();
    let page = world.send("GET /", &[CHROMIUM], b"");
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert_eq!(page.header("vary"), Some("accept"));
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
    for headers in [&[][..], &["Accept: */*"], &["Accept: application/json"], &[JAVA]] {
        let index = world.send("GET /", headers, b"");
        assert_eq!(index.json()["name"], "quorate", "{headers:?}");
        assert_eq!(index.header("vary"), Some("accept"));
    }
}

#[test]
fn a_browser_gets_a_value_as_binary_only_if_it_sends_sec_fetch_site() {
    let mut world = Fixture::new();
    world.send("PUT /v1/kv/k", &[], b"v");
    for (headers, kind) in [
        (&[CHROMIUM][..], "text/plain; charset=utf-8"),
        (&[CHROMIUM, "Sec-Fetch-Site: none"], "application/octet-stream"),
        (&[JAVA], "application/octet-stream"),
    ] {
        assert_eq!(world.send("GET /v1/kv/k", headers, b"").header("content-type"), Some(kind));
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it compares the binary with the source")]
fn every_file_of_the_page_is_served() {
    let mut world = Fixture::new();
    let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("web");
    let mut paths = vec![web.clone()];
    while let Some(path) = paths.pop() {
        let name = path.strip_prefix(&web).unwrap().to_str().unwrap();
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if name != "index.html" && !name.contains(".d.") {
            let answer = world.get(&format!("GET /dashboard/{name}"));
            assert!(answer.body == std::fs::read(&path).unwrap(), "{name} is not in FILES");
        }
    }
}

/// Returns the dashboard script that displays `content`, and a code snippet that the script must
/// contain. Returns `None` if the dashboard must report the content as omitted.
fn script_that_shows(content: Content) -> Option<(&'static str, &'static str)> {
    Some(match content {
        Content::Keys(Kind::String) => ("keys/key.js", "readString("),
        Content::Keys(Kind::Hash) => ("keys/types.js", "const hash = {"),
        Content::Keys(Kind::List) => ("keys/types.js", "const list = {"),
        Content::Keys(Kind::Set) => ("keys/types.js", "const set = {"),
        Content::Keys(Kind::Zset) => ("keys/types.js", "const zset = {"),
        Content::Keys(Kind::Stream) => ("keys/types.js", "const stream = {"),
        Content::Keys(Kind::Json) => ("keys/key.js", "readDocument("),
        Content::VersionedKeys => ("app.js", "Versioned],"),
        Content::Leases => ("app.js", "Leases],"),
        Content::SearchIndexes => ("app.js", "Indexes],"),
        Content::Users => ("app.js", "Users],"),
        Content::Caches => ("memory.js", "v1/cluster/caches"),
        Content::NodeSettings => ("app.js", "Settings],"),
        Content::Members => ("cluster/members.js", "cluster.members"),
        Content::MemberPolicy => ("cluster/members.js", "cluster.policy"),
        Content::ShardLayout => ("cluster/growth.js", "<${Shards}"),
        Content::Functions
        | Content::Scripts
        | Content::Roles
        | Content::Quotas
        | Content::ReplicatedSettings => return None,
    })
}

#[test]
fn the_dashboard_shows_each_kind_of_stored_data_or_lists_it_as_omitted() {
    let mut world = Fixture::new();
    let mut script_contains = |script: &str, text: &str| {
        String::from_utf8_lossy(&world.get(&format!("GET /dashboard/{script}")).body).contains(text)
    };
    for content in Content::all() {
        let is_reported = script_contains("console/omitted.js", &format!("[{:?},", content.name()));
        match script_that_shows(content) {
            Some((script, text)) => {
                assert!(script_contains(script, text), "{script} does not show {content:?}");
                assert!(!is_reported, "remove {content:?} from console/omitted.js");
            }
            None => assert!(is_reported, "add {content:?} to console/omitted.js"),
        }
    }
}

#[test]
fn a_huffleraft_store_may_be_called_dashboard() {
    let mut world = Fixture::new();
    assert_eq!(world.post("POST /dashboard/key", r#"{"key":"app.js","val":"v"}"#).status, 200);
    assert_eq!(world.get("GET /dashboard/key/app.js").json()["val"], "v");
}
