//! Imports all keys from etcd at a single revision, page by page, and preserves their revisions and
//! leases.
//!
//! The cluster rejects other requests for versioned keys until the final step, so clients never see
//! a partial import. Every step is safe to retry, and a failed import is discarded.

mod source;
mod users;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::limits::{KEY_BYTES_MAX, LEASE_SECONDS_MIN, VALUE_BYTES_MAX};
use quorate_api::versioned::{
    Import, ImportStep, ImportedLease, KeyRange, KeyValue, RangeRequest, Request,
};
use quorate_client::content::{Content, ToolSupport};
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::{self, Progress, Unit};
use quorate_client::redis::connection::{Endpoint, field};
use quorate_client::redis::{Cluster, unexpected};
use quorate_rdb::QuotedName;
use quorate_resp::Value;

use self::source::Source;
use super::options::Options;

/// The target size of one import step. The size of a page read from etcd is derived from it.
const PIECE_BYTES: usize = 1 << 20;
/// The maximum keys per page. The first page has one key, and the limit grows while pages are
/// small.
const PAGE_KEYS_MAX: usize = 512;
/// The number of attempts per step. With `PAUSE` between them, they outlast a leader election.
const ATTEMPTS: u32 = 15;
const BEGIN_ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

const STUCK: &str = "the cluster rejects requests for versioned keys until you repeat the import \
                     or send the command VKV.IMPORT ABORT";

struct EtcdImport<'a> {
    source: Source<'a>,
    /// `None` for `--check`.
    cluster: Option<Cluster>,
    is_stopped: &'a dyn Fn() -> bool,
    revision: i64,
    leases: BTreeSet<i64>,
    keys: i64,
    keys_without_lease: i64,
    bytes: usize,
}

/// The result of an import from etcd that has copied or checked all keys.
#[derive(Debug)]
pub struct EtcdReport {
    /// The statistics, with their names.
    pub facts: Vec<(&'static str, serde_json::Value)>,
    /// True if some users or roles could not be read or copied. Warnings have named them.
    pub lacks_users: bool,
    /// True if clients have changed etcd's keys after the revision that was copied.
    pub lacks_writes: bool,
}

/// Returns whether an import from etcd copies `content`.
pub fn coverage(content: Content) -> ToolSupport {
    match content {
        Content::VersionedKeys | Content::Leases | Content::Users | Content::Roles => {
            ToolSupport::Included
        }
        // etcd's API exposes no data type of Redis, even if the source is a Quorate cluster.
        Content::Keys(_)
        | Content::SearchIndexes
        | Content::Functions
        | Content::Scripts
        | Content::Caches
        | Content::Quotas
        | Content::ReplicatedSettings
        | Content::NodeSettings
        | Content::Members
        | Content::MemberPolicy
        | Content::ShardLayout => ToolSupport::Omitted,
    }
}

/// Imports from the etcd at `endpoint`.
///
/// # Errors
/// Some keys were not imported, or `--check` has found a problem.
pub fn run(
    options: &Options,
    endpoint: &Endpoint,
    is_stopped: &dyn Fn() -> bool,
) -> Outcome<EtcdReport> {
    let mut source = Source::new(endpoint)?;
    let (revision, total) = source.count()?;
    let cluster =
        (!options.checks).then(|| Cluster::new(options.cluster.clone(), options.addrs.clone()));
    let (leases, keys, keys_without_lease, bytes) = Default::default();
    let mut transfer = EtcdImport {
        source,
        cluster,
        is_stopped,
        revision,
        leases,
        keys,
        keys_without_lease,
        bytes,
    };
    let doubt =
        |why| StepError::Failed(format!("{why}; it is unknown whether the import completed"));
    match transfer.ask(&Import { revision, step: ImportStep::Begin }, BEGIN_ATTEMPTS) {
        Ok(refusal @ Value::Error(_)) => return Err(unexpected(&refusal)),
        Ok(_) => {}
        Err(why) => {
            return Err(StepError::Failed(format!("{why}; if the import has begun, {STUCK}")));
        }
    }
    if let Err(failure) = transfer.all(total) {
        let rest = match transfer.send(ImportStep::Abort, 1) {
            Ok(()) => "nothing was imported",
            Err(_) => STUCK,
        };
        return Err(StepError::Failed(format!("{failure}; {rest}")));
    }
    transfer.send(ImportStep::End, ATTEMPTS).map_err(doubt)?;
    transfer.check_count()?;
    // The import is complete, whether etcd still answers or not.
    let now = transfer.source.count().ok().map(|(now, _)| now);
    let lacks_writes = now.is_some_and(|now| now != revision) && !options.checks;
    let copied =
        users::copy(&mut transfer.source, transfer.cluster.as_ref().map(Cluster::endpoint));
    copied.notes.iter().for_each(|note| progress::say(&format!("warning: {note}")));
    let facts = vec![
        ("imported", (!options.checks).into()),
        ("revision", revision.to_string().into()),
        ("source_revision", now.map(|now| now.to_string()).into()),
        ("keys", transfer.keys.into()),
        ("leases", transfer.leases.len().into()),
        ("bytes", transfer.bytes.into()),
        ("users", copied.users.into()),
        ("roles", copied.roles.into()),
    ];
    Ok(EtcdReport { facts, lacks_users: copied.is_incomplete, lacks_writes })
}

fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}

impl EtcdImport<'_> {
    fn all(&mut self, total: i64) -> Outcome<()> {
        // Copy all leases, because clients may still use a lease that has no keys.
        for ids in self.source.leases()?.chunks(PAGE_KEYS_MAX) {
            self.add(ids.iter().copied(), Vec::new())?;
        }
        let (mut from, mut limit, mut progress) = (KeyRange::all().key, 1, Progress::new());
        loop {
            let (kvs, more) = self.source.page(from, limit, self.revision)?;
            let Some(last) = kvs.last() else { break };
            from = [&*last.key, b"\0"].concat().into();
            let average = kvs.iter().map(size).sum::<usize>() / kvs.len();
            limit = (4 * PIECE_BYTES / average.max(1)).clamp(1, PAGE_KEYS_MAX.min(2 * limit));
            self.add_page(kvs)?;
            progress.show("etcd", Unit::Keys, self.keys.unsigned_abs(), Some(total.unsigned_abs()));
            if !more {
                break;
            }
        }
        if self.keys != total {
            let sent = self.keys;
            return Err(StepError::Failed(format!("etcd reported {total} keys, but sent {sent}")));
        }
        Ok(())
    }

    fn add_page(&mut self, kvs: Vec<KeyValue>) -> Outcome<()> {
        let mut kvs = kvs.into_iter().peekable();
        while kvs.peek().is_some() {
            let (mut piece, mut bytes) = (Vec::new(), 0);
            while let Some(kv) = kvs.next_if(|_| bytes < PIECE_BYTES) {
                if kv.key.len() > KEY_BYTES_MAX || kv.value.len() > VALUE_BYTES_MAX {
                    return Err(StepError::Failed(format!(
                        "key {} is too large: the limit is {KEY_BYTES_MAX} bytes for a key and \
                         {VALUE_BYTES_MAX} bytes for a value. Delete the key in etcd and retry",
                        QuotedName(&kv.key)
                    )));
                }
                bytes += size(&kv);
                self.keys += 1;
                self.keys_without_lease += i64::from(kv.lease == 0);
                piece.push(kv);
            }
            self.bytes += bytes;
            self.add(Vec::from_iter(piece.iter().map(|kv| kv.lease)), piece)?;
        }
        Ok(())
    }

    /// Sends `kvs`, together with the leases in `ids` that have not been sent yet.
    fn add(&mut self, ids: impl IntoIterator<Item = i64>, kvs: Vec<KeyValue>) -> Outcome<()> {
        let mut leases = Vec::new();
        for id in ids {
            if (self.is_stopped)() {
                return Err(StepError::Failed("stopped by a signal".to_owned()));
            }
            if id != 0 && self.leases.insert(id) {
                // An expired lease gets the minimum TTL, so its keys are soon deleted with events.
                let ttl = self.source.granted_ttl(id)?.max(LEASE_SECONDS_MIN);
                leases.push(ImportedLease { id, ttl });
            }
        }
        self.send(ImportStep::Add { leases, kvs }, ATTEMPTS)
    }

    fn send(&mut self, step: ImportStep, attempts: u32) -> Outcome<()> {
        self.call(&Import { revision: self.revision, step }, attempts).map(drop)
    }

    fn call(&mut self, request: &impl Request, attempts: u32) -> Outcome<Value> {
        match self.ask(request, attempts)? {
            refusal @ Value::Error(_) => Err(unexpected(&refusal)),
            reply => Ok(reply),
        }
    }

    /// Sends `request` with retries, and returns the reply, which may be an error reply.
    fn ask(&mut self, request: &impl Request, attempts: u32) -> Outcome<Value> {
        let Some(cluster) = &mut self.cluster else { return Ok(Value::Nil) };
        let args = request.args();
        let words = Vec::from_iter(args.as_args().iter_from(0));
        let mut left = attempts;
        loop {
            left -= 1;
            match cluster.read(&words) {
                Err(_) if left > 0 && !(self.is_stopped)() => std::thread::sleep(PAUSE),
                result => return result,
            }
        }
    }

    /// Detects whether a concurrent import has discarded part of this import. Only keys without a
    /// lease are required, because the others may have expired.
    fn check_count(&mut self) -> Outcome<()> {
        let request = RangeRequest { count_only: true, ..RangeRequest::new(KeyRange::all()) };
        match field(&self.call(&request, ATTEMPTS)?, "count") {
            Value::Int(count) if *count < self.keys_without_lease => {
                Err(StepError::Failed(format!(
                    "the cluster contains only {count} of {} keys, because another client imported \
                     or deleted keys concurrently. Import into a new cluster",
                    self.keys
                )))
            }
            _ => Ok(()),
        }
    }
}
