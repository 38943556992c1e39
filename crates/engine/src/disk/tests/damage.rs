//! Tests that corruption is detected, recorded, and distinguished from device errors.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::disk::errors::damage;

/// A flipped bit in a table's index can cause a read at an impossible file position.
#[test]
fn an_impossible_file_offset_is_corruption_and_not_a_disk_failure() {
    use std::io::{Error, ErrorKind};
    use std::os::unix::fs::FileExt as _;

    let dir = tempfile::tempdir().unwrap();
    let file = std::fs::File::create_new(dir.path().join("table")).unwrap();
    let read = file.read_at(&mut [0; 16], 1 << 63).unwrap_err();
    assert_eq!(read.kind(), ErrorKind::InvalidInput);
    let told = |error| base::told(lsm_tree::Error::Io(error));
    assert!(matches!(told(read), EngineError::Damage(_)));
    let failed = Error::from_raw_os_error(5);
    assert!(matches!(told(failed), EngineError::Io(_)), "of a device that fails nothing is known");
}

#[test]
fn a_flipped_bit_anywhere_is_found_or_does_no_harm() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model) = sealed(dir.path());
    let applied = engine.applied();
    drop(engine);
    // The first start removes files that compaction has left behind.
    drop(DiskFactory::new(SMALL).open(dir.path()).unwrap());
    let mut files = Vec::new();
    let mut dirs = vec![dir.path().to_owned()];
    while let Some(next) = dirs.pop() {
        for entry in std::fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { dirs.push(path) } else { files.push(path) }
        }
    }
    files.sort();
    let expected = (applied, model.clone());
    let read = || -> Result<bool, EngineError> {
        let engine = DiskFactory::new(SMALL).open(dir.path())?;
        let engine = engine.ok_or_else(|| damage("no whole state"))?;
        for (key, value) in &model {
            if engine.get(key)?.as_deref() != Some(value) {
                return Ok(false);
            }
        }
        Ok((engine.applied(), content(&*engine)?) == expected)
    };
    // The tree panics on some damaged data. The engine catches that, so the test need not print it.
    std::panic::set_hook(Box::new(|panic| {
        if panic.location().is_some_and(|place| place.file() == file!()) {
            println!("{panic}");
        }
    }));
    let (mut found, mut harmless, mut wrong) = (0, 0, Vec::new());
    for (nth, file) in files.iter().enumerate() {
        let good = std::fs::read(file).unwrap();
        let bits = good.len() * 8;
        // Every bit of a short file, and a sample of a long one.
        let step = (bits / 200).max(1);
        for bit in (nth % step..bits).step_by(step) {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(file, &bad).unwrap();
            match catch_unwind(AssertUnwindSafe(&read)) {
                Ok(Ok(true)) => harmless += 1,
                Ok(Err(EngineError::Damage(_))) => found += 1,
                other => wrong.push(format!("{} bit {bit}: {other:?}", file.display())),
            }
            std::fs::write(file, &good).unwrap();
            drop(std::fs::remove_file(dir.path().join("damaged")));
        }
    }
    drop(std::panic::take_hook());
    println!("{} files: {found} flips found, {harmless} in bytes that nobody reads", files.len());
    assert!(wrong.is_empty(), "{} times not noticed: {wrong:#?}", wrong.len());
    assert!(found > harmless);
}

/// Flips the highest bit of a 32-bit count in each file in `folder`. `find` returns the count's
/// offset, or `None` to skip the file.
fn flip_counts(folder: &Path, find: impl Fn(&[u8]) -> Option<usize>) {
    let mut flipped = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        let Some(at) = find(&bytes) else { continue };
        bytes[at + 3] ^= 0x80;
        std::fs::write(&path, bytes).unwrap();
        flipped += 1;
    }
    assert!(flipped > 0, "nothing to flip in {}", folder.display());
}

fn last(bytes: &[u8], mark: &[u8]) -> Option<usize> {
    bytes.windows(mark.len()).rposition(|window| window == mark)
}

#[test]
fn a_corrupt_length_field_is_detected_before_memory_is_allocated_for_it() {
    let contents = |bytes: &[u8]| Some(last(bytes, b"TOC!")? + 4);
    let links = |bytes: &[u8]| {
        let section = last(bytes, b"linked_blob_files")? - 18;
        usize::try_from(u64::from_le_bytes(*bytes[section..].first_chunk()?)).ok()
    };
    let first_value = |_: &[u8]| Some(internals::separated::HEADER_BYTES - 4);
    type Find = fn(&[u8]) -> Option<usize>;
    let cases: [(&str, Find, &str); 4] = [
        ("tables", contents, "the table of contents"),
        ("blobs", contents, "the table of contents"),
        ("tables", links, "the list of value files"),
        ("blobs", first_value, "the length of a value"),
    ];
    for (folder, find, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = ThreadedEngine::inline(fresh(dir.path(), SMALL));
        for key in 0..400_u64 {
            engine.put(&key.to_be_bytes(), Bytes::from(vec![1; 5_000])).unwrap();
            engine.write(engine.applied() + 1).unwrap();
        }
        engine.seal(b"").unwrap();
        drop(engine);
        flip_counts(&dir.path().join("state-1").join(folder), find);
        // Half of each value file is deleted, so that compaction rewrites the rest.
        let met = DiskFactory::new(SMALL).open(dir.path()).and_then(|engine| {
            let mut engine = ThreadedEngine::inline(engine.unwrap());
            for key in (0..400_u64).step_by(2) {
                engine.delete(&key.to_be_bytes())?;
            }
            engine.write(engine.applied() + 1)?;
            (0..120).try_for_each(|_| {
                engine.background_mut().unwrap().tidy(u64::MAX);
                engine.attend().map(drop)
            })
        });
        let is_found = matches!(&met, Err(EngineError::Damage(what)) if what.contains(expected));
        assert!(is_found, "{expected} in {folder}: {met:?}");
    }
}

#[test]
fn corruption_found_by_a_read_is_remembered_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = sealed(dir.path());
    drop(engine);
    let tables = dir.path().join("state-1").join("tables");
    for entry in std::fs::read_dir(tables).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        for byte in bytes.iter_mut().skip(600).take(200) {
            *byte ^= 1;
        }
        std::fs::write(&path, bytes).unwrap();
    }
    let factory = DiskFactory::new(SMALL);
    let engine = factory.open(dir.path());
    let met = match engine {
        Ok(engine) => content(&*engine.unwrap()).map(drop),
        Err(error) => Err(error),
    };
    assert!(matches!(met, Err(EngineError::Damage(_))), "{met:?}");
    assert!(matches!(factory.open(dir.path()), Err(EngineError::Damage(_))), "noted");
    factory.clear(dir.path()).unwrap();
    assert!(factory.open(dir.path()).unwrap().is_none());
}
