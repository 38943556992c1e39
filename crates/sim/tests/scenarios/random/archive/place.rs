//! Implements an in-memory backup location that hangs, fails and loses responses. It also provides
//! tasks that replace the backup and archive threads of `quorate serve`.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Read, Write};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_api::backup::archive::{Gap, UploadRequest};
use quorate_api::backup::{History, Schedule, ShardHistory, Success};
use quorate_api::status::Role;
use quorate_api::{Api, Consistency, OwnedCall};
use quorate_backup::{Destination, File, Name, Upload, archive};
use quorate_env::Env;
use quorate_node::Node;
use quorate_offline::backup::BlockReader;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::world::Random;
use tokio::sync::mpsc;

#[derive(Debug, Default)]
pub(crate) struct BucketState {
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// If set, some calls fail, either before or after they take effect.
    pub(crate) faults: Option<Random>,
    pub(crate) is_down: bool,
    /// The nodes whose archive requests hang.
    pub(crate) hanging: Vec<u64>,
    /// Makes the leader back up, although there is no gap.
    pub(crate) wants_backup: bool,
    /// Every archive gap that a node's status has reported.
    pub(crate) reported: Vec<Gap>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FakeBucket(Arc<Mutex<BucketState>>);

pub(crate) fn schedule() -> Schedule {
    let (every, archive_every) = (Duration::from_hours(1), Some(Duration::from_secs(1)));
    Schedule { destination: "place".to_owned(), every, archive_every, ..Schedule::default() }
}

impl FakeBucket {
    pub(crate) fn contents(&self) -> MutexGuard<'_, BucketState> {
        self.0.lock().unwrap()
    }

    fn is_struck(&self, one_in: u64) -> bool {
        self.contents().faults.as_mut().is_some_and(|random| random.one_in(one_in))
    }

    fn call<T>(&self, act: impl FnOnce(&mut BucketState) -> Option<T>) -> io::Result<T> {
        if self.is_struck(25) || self.contents().is_down {
            return Err(io::Error::other("the place has refused"));
        }
        let outcome = act(&mut self.contents()).ok_or(io::ErrorKind::NotFound)?;
        if self.is_struck(25) { Err(io::Error::other("the answer was lost")) } else { Ok(outcome) }
    }

    /// Starts the tasks that store the archive and the backups of a node.
    pub(crate) fn serve(&self, spec: &NodeSpec, node: &Node) {
        let NodeSpec { number, env, .. } = spec;
        let errands = node.archive_errands();
        env.tasks.spawn(Box::pin(self.clone().store_for(*number, env.clone(), errands)));
        env.tasks.spawn(Box::pin(self.clone().back_up_for(spec.clone(), node.clone())));
    }

    /// Serves the archive requests of node `number`, and randomly delays some requests or
    /// responses.
    async fn store_for(self, number: u64, env: Env, mut errands: mpsc::Receiver<UploadRequest>) {
        let hang = || env.clock.sleep(Duration::from_millis(env.rng.below(15_000)));
        while let Some(mut upload_request) = errands.recv().await {
            if self.is_struck(10) {
                hang().await;
            }
            while self.contents().hanging.contains(&number) {
                env.clock.sleep(Duration::from_millis(100)).await;
            }
            // The simulator has one thread, so all chunks must be buffered before the blocking
            // call.
            if let UploadRequest::Store { pieces, .. } = &mut upload_request {
                let (sender, all) = mpsc::channel(1 << 16);
                while let Some(piece) = pieces.recv().await {
                    sender.try_send(piece).unwrap();
                }
                *pieces = all;
            }
            if self.is_struck(20) {
                hang().await;
            }
            archive::carry_out(&self, upload_request);
        }
    }

    /// Makes and records a backup when one is due. The leader does that, except for a gap in a
    /// shard's archive, which only that shard's nodes know of.
    async fn back_up_for(self, spec: NodeSpec, node: Node) {
        loop {
            spec.env.clock.sleep(Duration::from_millis(200)).await;
            let api = spec.watch.api(spec.host).unwrap_or_else(|| Rc::new(node.clone()));
            let status = api.status();
            let Some(backup) = status.backup else { return };
            let Some(archive) = backup.archive else { continue };
            self.contents().reported.extend(archive.gap);
            let is_due = backup.history.last.is_none()
                || archive.gap.is_some()
                || self.contents().wants_backup;
            if is_due && (status.role == Role::Leader || archive.shard_of_gap.is_some()) {
                // Ignore failures, because a failed backup stays due and is retried.
                self.back_up(&spec, &*api, &node, backup.version, backup.history)
                    .await
                    .unwrap_or_default();
            }
        }
    }

    async fn back_up(
        &self,
        spec: &NodeSpec,
        api: &dyn Api,
        node: &Node,
        version: u64,
        mut history: History,
    ) -> Option<()> {
        let at_ms = node.status().stamp_ms;
        let (mut backup, mut file) =
            (api.back_up(Consistency::Linearizable).await.ok()?, Vec::new());
        while let Some(piece) = backup.pieces.recv().await {
            file.extend(piece.ok()?);
        }
        let (index, place) = (backup.index, schedule().place());
        let contents = BlockReader::new(file.as_slice()).ok()?.contents().clone();
        let (cluster, shards) = (history.cluster.clone(), contents.count());
        let name = Name { at_ms, index, cluster, shards }.to_string();
        let indexes = contents.shards.iter().map(|part| part.state.index);
        history.shards = indexes.map(|last| ShardHistory { last, ..<_>::default() }).collect();
        self.call(|it| Some(it.files.insert(name.clone(), file))).ok()?;
        // The log of an idle root group has no timestamp yet. Use the wall clock, or the backup
        // would count as overdue.
        let (at_ms, by) = (spec.env.clock.wall_ms(), spec.name.clone());
        history.last = Some(Success { at_ms, index, name, place, by, ..Success::default() });
        history.restorable =
            archive::restorable(self, &history.cluster, history.restorable, &|| ()).ok()?;
        let words = [
            b"BACKUP.RECORD".to_vec(),
            version.to_string().into(),
            b"0".to_vec(),
            history.encode(),
        ];
        let mut session = node.open();
        session.submit(OwnedCall::new(words).unwrap().as_call());
        poll_fn(|cx| session.poll_answer(cx)).await.ok()?;
        self.contents().wants_backup = false;
        Some(())
    }
}

impl std::fmt::Display for FakeBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("place")
    }
}

struct FakeUpload<'a>(&'a FakeBucket, String, Vec<u8>);

impl Write for FakeUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.2.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FakeUpload<'_> {
    fn finish(self: Box<Self>) -> io::Result<u64> {
        let Self(place, name, mut bytes) = *self;
        if place.is_struck(25) {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        }
        let length = bytes.len() as u64;
        place.call(|it| Some(it.files.insert(name, bytes))).map(|_| length)
    }
}

impl Destination for FakeBucket {
    fn is_directory(&self) -> bool {
        false
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        let file = |(name, bytes): (&String, &Vec<u8>)| File {
            name: name.clone(),
            bytes: bytes.len() as u64,
        };
        self.call(|it| {
            Some(it.files.iter().filter(|it| it.0.starts_with(prefix)).map(file).collect())
        })
    }

    fn create(&self, name: &str, _: u64) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(FakeUpload(self, name.to_owned(), Vec::new())))
    }

    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(io::Cursor::new(self.call(|it| it.files.get(&file.name).cloned())?)))
    }

    fn rename(&self, file: &File, to: &str) -> io::Result<()> {
        let moved = self.call(|it| {
            it.files.remove(&file.name).map(|bytes| it.files.insert(to.to_owned(), bytes))
        });
        moved.map(drop)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.call(|it| Some(it.files.remove(name))).map(drop)
    }

    fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        Ok(())
    }
}
