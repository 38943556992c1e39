//! Runs random histories of one directory, in which Redis, Quorate and an operator take turns.
//!
//! Every run of a server adds one numbered write, and each file lists the writes that it contains.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::Config;
use tempfile::TempDir;

use super::*;
use crate::redis_server::saves::tests::export;

const REDIS_HEADER: &[u8] = b"REDIS0010\xfa\x09redis-ver\x017\xfa\x05ctime\x011\n";
const QUORATE_HEADER: &[u8] = b"REDIS0010\xfa\x05ctime\x011\n";

type Writes = BTreeSet<usize>;

/// The directives of a run.
#[derive(Clone, Copy, Debug)]
struct Directives {
    /// Selects the file names of a second server.
    is_second: bool,
    is_append_only: bool,
}

/// How far a run of Quorate gets with its save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SaveOutcome {
    Skipped,
    KilledBeforeRename(FileKind),
    KilledAfterRename(FileKind),
    Complete,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Redis {
        saves: bool,
        /// Converts a single append-only file to a directory, as Redis 7 does.
        uses_directory: bool,
    },
    Quorate {
        may_import: bool,
        save: SaveOutcome,
    },
    /// Restores one of the earlier RDB files.
    Restore(usize),
    EmptyAppendOnly,
    RemoveAppendOnly,
    RemoveDump,
    RemoveDataDir,
}

fn steps() -> impl Strategy<Value = (Directives, Step)> {
    let directives = (prop::bool::weighted(0.1), any::<bool>())
        .prop_map(|(is_second, is_append_only)| Directives { is_second, is_append_only });
    let mut saves = vec![SaveOutcome::Skipped, SaveOutcome::Complete, SaveOutcome::Complete];
    for kind in [FileKind::AppendOnly, FileKind::Dump] {
        saves.extend([SaveOutcome::KilledBeforeRename(kind), SaveOutcome::KilledAfterRename(kind)]);
    }
    let step = prop_oneof![
        3 => any::<[bool; 2]>().prop_map(|[saves, uses_directory]| Step::Redis { saves, uses_directory }),
        8 => (prop::bool::weighted(0.9), prop::sample::select(saves))
            .prop_map(|(may_import, save)| Step::Quorate { may_import, save }),
        2 => any::<usize>().prop_map(Step::Restore),
        1 => Just(Step::EmptyAppendOnly),
        1 => Just(Step::RemoveAppendOnly),
        1 => Just(Step::RemoveDump),
        2 => Just(Step::RemoveDataDir),
    ];
    (directives, step)
}

/// What the data directory contains, and what the node has seen.
struct NodeModel {
    is_second: bool,
    writes: Writes,
    /// The writes of an RDB file that Redis, too, would have ignored at the node's first start.
    ignored: Writes,
    /// The RDB file at the end of the node's last run.
    dump: Vec<u8>,
    /// The RDB file that a killed save has just replaced.
    replaced: Option<Vec<u8>>,
}

struct History {
    dir: TempDir,
    node: Option<NodeModel>,
    backups: Vec<Vec<u8>>,
}

/// Returns the contents of the file at `path`, which are empty if the file does not exist.
fn contents(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_default()
}

fn writes_in(path: &Path) -> Writes {
    let text = String::from_utf8_lossy(&contents(path)).into_owned();
    text.lines().skip(1).map(|line| line.parse().unwrap()).collect()
}

fn encode(header: &[u8], writes: &Writes) -> Vec<u8> {
    let lines = Vec::from_iter(writes.iter().map(usize::to_string));
    [header, lines.join("\n").as_bytes()].concat()
}

/// Replaces or removes a file. Like Redis and `mv`, this leaves other links to the file unchanged.
fn replace(path: &Path, bytes: Option<&[u8]>) {
    if path.exists() {
        fs::remove_file(path).unwrap();
    }
    if let Some(bytes) = bytes {
        fs::write(path, bytes).unwrap();
    }
}

fn append_file(files: &DataFiles) -> PathBuf {
    files.dir.join(&files.append_file_name)
}

fn append_dir(files: &DataFiles) -> PathBuf {
    files.dir.join(&files.append_dir_name)
}

fn writes_at(files: &DataFiles, source: &Path) -> Writes {
    files.loaded_files(source).unwrap().iter().flat_map(|file| writes_in(file)).collect()
}

fn loaded_by_redis(files: &DataFiles) -> Writes {
    if files.is_append_only && files.loaded_files(&append_dir(files)).is_some() {
        return writes_at(files, &append_dir(files));
    }
    let has_append_only = files.is_append_only && append_file(files).exists();
    writes_in(&if has_append_only { append_file(files) } else { files.dump() })
}

/// Stores `writes` as Redis does, which appends to the last file of an existing manifest.
fn append(files: &DataFiles, writes: &Writes, uses_directory: bool) {
    let (dir, commands) = (append_dir(files), encode(b"commands\n", writes));
    if let Some(listed) = files.loaded_files(&dir) {
        replace(listed.last().unwrap(), Some(&commands));
    } else if uses_directory {
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("redis.incr.aof"), commands).unwrap();
        fs::write(files.import_path(&dir), "file redis.incr.aof seq 1 type i").unwrap();
        replace(&append_file(files), None);
    } else {
        replace(&append_file(files), Some(&commands));
    }
}

/// Returns true if a file below `dir` contains exactly `bytes`.
fn has_file_with(dir: &Path, bytes: &[u8]) -> bool {
    let mut paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.any(|it| if it.is_dir() { has_file_with(&it, bytes) } else { contents(&it) == bytes })
}

impl History {
    fn new() -> Self {
        // A file system in memory makes the many syncs free.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Self { dir, node: None, backups: Vec::new() }
    }

    fn files(&self, directives: Directives) -> DataFiles {
        let name = if directives.is_second { "second" } else { "first" };
        DataFiles {
            dir: self.dir.path().to_owned(),
            dump_name: format!("{name}.rdb"),
            append_file_name: format!("{name}.aof"),
            append_dir_name: name.to_owned(),
            is_append_only: directives.is_append_only,
            ..DataFiles::default()
        }
    }

    fn take_step(&mut self, write: usize, directives: Directives, step: Step) {
        let files = self.files(directives);
        match step {
            Step::Redis { saves, uses_directory } => {
                let mut writes = loaded_by_redis(&files);
                writes.insert(write);
                if files.is_append_only {
                    append(&files, &writes, uses_directory);
                }
                if saves {
                    replace(&files.dump(), Some(&encode(REDIS_HEADER, &writes)));
                }
            }
            Step::Quorate { may_import, save } => {
                if let Ok(plan) = StartPlan::of(&files, may_import) {
                    assert!(may_import || plan.import.is_none(), "a joining node has imported");
                    let node = self.start(&files, directives, &plan);
                    self.node = Some(run(&files, node, write, save));
                    StartPlan::of(&files, may_import).expect("a node can always restart");
                }
            }
            Step::Restore(choice) => {
                if let Some(index) = choice.checked_rem(self.backups.len()) {
                    replace(&files.dump(), Some(&self.backups[index]));
                }
            }
            Step::EmptyAppendOnly => replace(&append_file(&files), Some(b"")),
            Step::RemoveAppendOnly => {
                replace(&append_file(&files), None);
                if append_dir(&files).exists() {
                    fs::remove_dir_all(append_dir(&files)).unwrap();
                }
            }
            Step::RemoveDump => replace(&files.dump(), None),
            Step::RemoveDataDir => {
                if self.node.take().is_some() {
                    fs::remove_dir_all(files.data_dir()).unwrap();
                }
            }
        }
        self.backups.extend(fs::read(files.dump()));
    }

    /// Executes `plan`, and checks that the node ignores no data.
    fn start(&mut self, files: &DataFiles, directives: Directives, plan: &StartPlan) -> NodeModel {
        let dump = contents(&files.dump());
        let node = if let Some(node) = self.node.take() {
            assert_eq!(plan.import, None, "a node has imported twice");
            assert_eq!(node.is_second, directives.is_second, "a server has the data of another");
            let is_unchanged = dump == node.dump || Some(&dump) == node.replaced.as_ref();
            assert!(dump.is_empty() || is_unchanged, "a changed RDB file was ignored");
            node
        } else {
            fs::create_dir(files.data_dir()).unwrap();
            let writes = plan.import.as_ref().map(|it| writes_at(files, it)).unwrap_or_default();
            assert_eq!(writes, loaded_by_redis(files));
            let ignored = &writes_in(&files.dump()) - &writes;
            assert!(ignored.is_empty() || dump.starts_with(REDIS_HEADER), "a save was ignored");
            NodeModel { is_second: directives.is_second, writes, ignored, dump, replaced: None }
        };
        let is_complete = loaded_by_redis(files).is_subset(&(&node.writes | &node.ignored));
        assert!(is_complete, "Redis would serve a write that the node lacks");
        plan.known.write(&files.data_dir()).unwrap();
        node
    }
}

/// Adds `write` to `node`, and saves. Checks that the save destroys no file of Redis, and that
/// Redis would load all writes after a complete save.
fn run(files: &DataFiles, mut node: NodeModel, write: usize, save: SaveOutcome) -> NodeModel {
    node.writes.insert(write);
    let (old, new) = (contents(&files.dump()), encode(QUORATE_HEADER, &node.writes));
    let sources = files.kinds().filter_map(|kind| files.locate(kind).unwrap());
    let parts = sources.flat_map(|source| files.loaded_files(&source).unwrap());
    let mut originals = Vec::from_iter(parts.map(|part| contents(&part)));
    originals.retain(|bytes| !bytes.is_empty() && !bytes.starts_with(QUORATE_HEADER));
    if save == SaveOutcome::Complete {
        files.save(export(&[&new, b""])).unwrap();
        assert_eq!(loaded_by_redis(files), node.writes, "a return to Redis would lose writes");
    } else if save != SaveOutcome::Skipped {
        save_until_killed(files, &new, save);
    }
    for original in originals {
        assert!(has_file_with(&files.dir, &original), "a file of Redis was destroyed");
    }
    node.dump = contents(&files.dump());
    node.replaced = (save == SaveOutcome::KilledAfterRename(FileKind::Dump)).then_some(old);
    node
}

fn save_until_killed(files: &DataFiles, bytes: &[u8], save: SaveOutcome) {
    let export = files.dir.join("partial");
    fs::write(&export, bytes).unwrap();
    for kind in files.kinds() {
        match save {
            SaveOutcome::KilledBeforeRename(last) if last == kind => {
                return drop(files.prepare_replacement(kind, &export).unwrap());
            }
            SaveOutcome::KilledAfterRename(last) if last == kind => {
                let replacement = files.prepare_replacement(kind, &export).unwrap();
                return fs::rename(replacement.partial, replacement.target).unwrap();
            }
            _ => files.publish(kind, &export).unwrap(),
        }
    }
}

proptest! {
    #![proptest_config(Config { cases: 1_000, failure_persistence: None, ..Config::default() })]

    #[test]
    fn startup_never_ignores_redis_data_files_or_serves_the_data_of_another_server(
        steps in prop::collection::vec(steps(), 1..20),
    ) {
        let mut history = History::new();
        for (write, (directives, step)) in steps.into_iter().enumerate() {
            history.take_step(write, directives, step);
        }
    }
}
