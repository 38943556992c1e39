//! A program that uses the library as an application does. `tests/dependent/run` also builds this
//! file outside the workspace, so the file may use only the standard library and the public API.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Cursor;

use crate::{Builder, Network, blocking};

/// Lua scripts in which a call returns many values, each with its expected reply. They would abort
/// the process if the sandbox depended on how Lua is compiled.
const SCRIPTS: [(&str, i64); 3] = [
    ("return select('#', pcall(string.byte, string.rep('a', 30), 1, 30))", 31),
    ("return select('#', xpcall(function() return unpack({}, 1, 30) end, error))", 31),
    ("return string.byte(string.rep('a', 30), 1, 30)", 97),
];

/// Starts three nodes with the same code, runs scripts, and restores a backup as a new cluster.
pub(crate) fn program() -> Result<(), Box<dyn Error>> {
    let (network, names) = (Network::new(), ["n1", "n2", "n3"]);
    let start = |name| {
        let builder = Builder::new(name).in_memory().network(&network).max_memory(64 << 20);
        builder.bootstrap_expect(3, names).start_blocking()
    };
    let [n1, n2, n3] = std::thread::scope(|scope| {
        let threads = names.map(|name| scope.spawn(move || start(name)));
        threads.map(|thread| thread.join().expect("starting a node does not panic"))
    });
    let nodes = [n1?, n2?, n3?];
    let stores = nodes
        .each_ref()
        .map(|node| node.store().as_async().timeout(std::time::Duration::from_secs(60)).blocking());
    for (visits, store) in (1..).zip(&stores) {
        assert_eq!(store.hincrby("page", "visits", 1)?, visits, "the nodes share their data");
    }
    let [store, ..] = &stores;
    for (script, expected) in SCRIPTS {
        assert_eq!(store.query::<i64>(["EVAL", script, "0"])?, expected, "{script}");
    }

    let builder = Builder::new("restored").in_memory();
    blocking::run(builder.restore(Cursor::new(store.backup(Vec::new())?)))?;
    let restored = builder.start_blocking()?;
    let page: BTreeMap<String, u64> = restored.store().query(["HGETALL", "page"])?;
    assert_eq!(page, BTreeMap::from([("visits".to_owned(), 3)]));
    Ok(restored.shutdown()?)
}

#[test]
fn an_application_bootstraps_three_nodes_runs_scripts_and_restores_a_backup() {
    program().unwrap();
}
