//! Compares searches that use postings with searches that scan, during random writes, expiry,
//! eviction, flushes and power failures.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Random};

use super::{Verdict, check_seeds, ensure};
use crate::sim::{Sim, ok};

const STEPS: u64 = 150;
const INDEXES: [&str; 2] = [
    "FT.CREATE h PREFIX 1 k1 SCHEMA g TAG n NUMERIC t TEXT",
    "FT.CREATE j ON JSON PREFIX 1 k SCHEMA $[0] AS g TAG $[1] AS n NUMERIC $[2] AS t TEXT",
];
const QUERIES: [&str; 6] =
    ["@g:{t0}", "@g:{t1} @n:[1 9]", "@g:{t2}|@n:[0 0]", "cups|öl", "\"green tea\"", "@g:{t0} gr*"];
const WORDS: [&str; 5] = ["green", "tea", "cup", "cups", "Öl"];

fn random_write(random: &mut Random) -> String {
    let [key, other] = [(); 2].map(|()| format!("k{}", random.within(8..20)));
    let (tag, number) = (random.below(3), random.below(4));
    let text = [(); 3].map(|()| WORDS[usize::try_from(random.below(5)).unwrap()]).join(".");
    match random.below(60) {
        0..=11 => format!("HSET {key} g t{tag} n {number} t {text}"),
        12..=21 => format!(r#"JSON.SET {key} $ ["t{tag}",{number},"{text}"]"#),
        22..=29 => format!("RENAME {key} {other}"),
        30..=33 => format!("COPY {key} {other} REPLACE"),
        34..=37 => format!("RESTORE-PIECE {key} 0 REPLACE hash g t{tag}"),
        38..=40 => format!("PEXPIRE {key} 100"),
        41..=43 => format!("HPEXPIRE {key} 100 FIELDS 1 g"),
        44..=46 => format!("EVAL redis.call('HINCRBY',KEYS[1],'n',1) 1 {key}"),
        47..=57 => format!("SETRANGE kfiller{} 200000 x", random.bits()),
        58 => "FT.DROPINDEX h".to_owned(),
        _ => format!("DEL {key}"),
    }
}

/// Compares each indexed search with a scanning search, and returns how many found a document.
/// Adding a suffix query as an alternative forces a scan, because postings cannot narrow that
/// union. The transaction gives both searches the same state.
fn compare(sim: &mut Sim, node: u64) -> Result<u64, String> {
    let mut nonempty = 0;
    for (index, query) in ["h", "j"].into_iter().flat_map(|it| QUERIES.map(|query| (it, query))) {
        let with_suffix = format!("({query})|(*absent)");
        let [indexed, scan] =
            [query, &with_suffix].map(|it| ["FT.SEARCH", index, it, "DIALECT", "2"]);
        let (reply, _) = sim.ask_all(node, &[&["MULTI"], &indexed, &scan, &["EXEC"]]).remove(3);
        let Frame::Array(replies) = reply else { return Err(format!("{query}: {reply:?}")) };
        ensure(replies[0] == replies[1], || format!("{index} {query}: {replies:?}"))?;
        nonempty += u64::from(matches!(&replies[0], Frame::Array(items) if items.len() > 1));
    }
    Ok(nonempty)
}

fn play(seed: u64) -> Verdict {
    let mut random = Random::new(seed, "search");
    let engine = if seed.is_multiple_of(2) { EngineKind::Memory } else { EngineKind::Disk };
    let mut sim = Sim::of_three(seed, engine, 0, |_, config| config.max_memory_bytes = 1 << 20);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]).0, ok());
    let mut nonempty = 0;
    let mut has_evicted = false;
    for step in 0..STEPS {
        let node = random.within(1..4);
        let mut lines = vec![random_write(&mut random), random_write(&mut random)];
        if step == STEPS / 2 {
            lines.push("FLUSHALL".to_owned());
        } else if step % 10 == 2 {
            lines.extend(INDEXES.map(str::to_owned));
        }
        for line in lines {
            // Writes to a key of the wrong type fail, as does the creation of an existing index.
            sim.ask(node, &Vec::from_iter(line.split(' ')));
        }
        has_evicted |= sim.status(node).evicted_keys > 0;
        if step % 50 == 40 {
            sim.stop(node, KillMode::Power);
            sim.start(node);
            sim.run_for(Duration::from_secs(10));
        }
        sim.run_for(Duration::from_millis(random.below(2) * 150));
        nonempty += compare(&mut sim, random.within(1..4))?;
    }
    ensure(nonempty > STEPS / 4, || format!("only {nonempty} searches had results"))?;
    ensure(has_evicted || engine == EngineKind::Disk, || "no key was evicted".to_owned())?;
    let violations = sim.cluster.watch().violations();
    ensure(violations.is_empty(), || format!("{violations:#?}"))
}

#[test]
fn an_indexed_search_finds_the_same_documents_as_a_full_scan() {
    check_seeds(2, play);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_rename_that_bypasses_the_indexes_is_found() {
    assert!(super::finds(
        quorate_consensus::planted::PlantedBug::RenameBypassesIndexes,
        0..=3,
        play
    ));
}
