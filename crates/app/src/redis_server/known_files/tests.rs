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
enum Save {
    Skipped,
    KilledBeforeRename,
    KilledAfterRename,
    Complete,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Redis {
        saves: bool,
    },
    Quorate {
        may_import: bool,
        save: Save,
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
    let saves = [Save::Skipped, Save::KilledBeforeRename, Save::KilledAfterRename, Save::Complete];
    let step = prop_oneof![
        3 => any::<bool>().prop_map(|saves| Step::Redis { saves }),
        8 => (prop::bool::weighted(0.9), prop::sample::select(saves.to_vec()))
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
struct Node {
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
    node: Option<Node>,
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

fn loaded_by_redis(files: &DataFiles) -> Writes {
    let has_append_only = files.is_append_only && append_file(files).exists();
    writes_in(&if has_append_only { append_file(files) } else { files.dump() })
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
            is_append_only: directives.is_append_only,
            ..DataFiles::default()
        }
    }

    fn take_step(&mut self, write: usize, directives: Directives, step: Step) {
        let files = self.files(directives);
        match step {
            Step::Redis { saves } => {
                let mut writes = loaded_by_redis(&files);
                writes.insert(write);
                if files.is_append_only {
                    replace(&append_file(&files), Some(&encode(b"commands\n", &writes)));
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
            Step::RemoveAppendOnly => replace(&append_file(&files), None),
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
    fn start(&mut self, files: &DataFiles, directives: Directives, plan: &StartPlan) -> Node {
        let dump = contents(&files.dump());
        let node = if let Some(node) = self.node.take() {
            assert_eq!(plan.import, None, "a node has imported twice");
            assert_eq!(node.is_second, directives.is_second, "a server has the data of another");
            let is_unchanged = dump == node.dump || Some(&dump) == node.replaced.as_ref();
            assert!(dump.is_empty() || is_unchanged, "a changed RDB file was ignored");
            node
        } else {
            fs::create_dir(files.data_dir()).unwrap();
            let writes = plan.import.as_deref().map(writes_in).unwrap_or_default();
            assert_eq!(writes, loaded_by_redis(files));
            let ignored = &writes_in(&files.dump()) - &writes;
            assert!(ignored.is_empty() || dump.starts_with(REDIS_HEADER), "a save was ignored");
            Node { is_second: directives.is_second, writes, ignored, dump, replaced: None }
        };
        let is_complete = loaded_by_redis(files).is_subset(&(&node.writes | &node.ignored));
        assert!(is_complete, "Redis would serve a write that the node lacks");
        plan.known.write(&files.data_dir()).unwrap();
        node
    }
}

/// Adds `write` to `node`, and saves. Checks that the save destroys no file of Redis.
fn run(files: &DataFiles, mut node: Node, write: usize, save: Save) -> Node {
    node.writes.insert(write);
    let (old, new) = (contents(&files.dump()), encode(QUORATE_HEADER, &node.writes));
    if save == Save::Complete {
        files.save(export(&[&new, b""])).unwrap();
    } else if save != Save::Skipped {
        let partial = files.dir.join("partial");
        fs::write(&partial, &new).unwrap();
        files.prepare_replacement(&partial).unwrap();
        if save == Save::KilledAfterRename {
            fs::rename(partial, files.dump()).unwrap();
        }
    }
    let mut entries = fs::read_dir(&files.dir).unwrap();
    let is_kept = entries.any(|entry| contents(&entry.unwrap().path()) == old);
    assert!(is_kept || !old.starts_with(REDIS_HEADER), "a file of Redis was destroyed");
    node.dump = contents(&files.dump());
    node.replaced = (save == Save::KilledAfterRename).then_some(old);
    node
}

proptest! {
    #![proptest_config(Config { cases: 1_000, failure_persistence: None, ..Config::default() })]

    #[test]
    fn no_start_ignores_data_in_the_files_of_redis_or_serves_the_data_of_another_server(
        steps in prop::collection::vec(steps(), 1..20),
    ) {
        let mut history = History::new();
        for (write, (directives, step)) in steps.into_iter().enumerate() {
            history.take_step(write, directives, step);
        }
    }
}
