//! Fuzzes the reader of log archive files. The fuzzer chooses a file's header and entries, and then
//! overwrites parts of the file.
//!
//! The reader must either reject the file or return exactly the data that was written, and must
//! never panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_consensus::log::LogEntry;
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Index, Term};
use quorate_node::backup::{EntryReader, EntryWriter, Header};
use quorate_node::directory::logged;

const BASE: u64 = 4;
const DIGEST: u64 = 0xd1;

fn read(mut file: &[u8]) -> Option<(Vec<LogEntry>, u64)> {
    let (mut reader, mut entries) = (EntryReader::new(&mut file).ok()?, Vec::new());
    while let Some(entry) = reader.entry().ok()? {
        entries.push(entry);
    }
    Some((entries, reader.finish().ok()?))
}

/// The entries' kinds and bytes, an optional wrong index for the header, and the edits to the file.
type Input = (Vec<(bool, Vec<u8>)>, Option<u8>, Vec<(u16, Vec<u8>)>);

fuzz_target!(|input: Input| {
    let (contents, claimed, edits) = input;
    let entry = |(index, (is_change, data)): (u64, (bool, Vec<u8>))| LogEntry {
        index: Index(index),
        term: Term(2),
        kind: is_change.into(),
        data: data.into(),
    };
    let entries = Vec::from_iter((BASE + 1..).zip(contents).map(entry));
    for entry in &entries {
        // Checksums do not protect against entries that another version or a bug has written.
        let _ = (logged::timestamp_ms(entry), logged::is_upkeep(entry));
        let _ = logged::each_write(entry, &mut |it| {
            assert!(it.spec.key_positions(it.args).all(|at| at < it.args.len()));
        });
    }
    let last = BASE + entries.len() as u64;
    let (cluster, index, term) = (ClusterId(7), Index(claimed.map_or(last, u64::from)), Term(2));
    let header = Header { cluster, group: 1, index, term, timestamp_ms: 9, taken_ms: 0 };
    let (mut writer, mut file) = EntryWriter::new(&header, Index(BASE)).expect("memory");
    writer.add(entries.clone());
    writer.finish(DIGEST, &mut file).expect("memory");
    let whole = (index.0 == last && last > BASE).then_some((entries, DIGEST));
    assert_eq!(read(&file), whole);
    for (at, bytes) in edits {
        for (target, byte) in file.iter_mut().skip(usize::from(at)).zip(bytes) {
            *target = byte;
        }
    }
    if let Some(found) = read(&file) {
        assert_eq!(Some(found), whole, "damage that was taken for whole");
    }
});
