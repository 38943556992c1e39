//! Encodes requests as the arguments of `VKV.*` commands. [`parse`](super::parse) decodes them.

use bytes::Bytes;

use super::{
    Changes, ChangesResponse, Compact, Compare, CompareOp, CompareTarget, DeleteRange,
    DeleteRangeResponse, Header, Import, ImportStep, KeyRange, LeaseGrant, LeaseKeepAlive,
    LeaseList, LeaseListResponse, LeaseResponse, LeaseRevoke, LeaseTimeToLive,
    LeaseTimeToLiveResponse, Op, Put, PutResponse, RangeRequest, RangeResponse, Request, SortOrder,
    SortTarget, Txn, TxnResponse,
};
use crate::args::ArgsBuilder;
use crate::{CommandId, OwnedArgs};

pub(super) const SORT_TARGETS: [(&str, SortTarget); 5] = [
    ("KEY", SortTarget::Key),
    ("VERSION", SortTarget::Version),
    ("CREATE", SortTarget::Create),
    ("MOD", SortTarget::Mod),
    ("VALUE", SortTarget::Value),
];

pub(super) const COMPARE_OPS: [(&str, CompareOp); 4] = [
    ("=", CompareOp::Equal),
    (">", CompareOp::Greater),
    ("<", CompareOp::Less),
    ("!=", CompareOp::NotEqual),
];

#[derive(Default)]
struct ArgWriter(ArgsBuilder);

impl ArgWriter {
    fn word(&mut self, word: impl AsRef<[u8]>) -> &mut Self {
        self.0.push(word.as_ref());
        self
    }

    fn number(&mut self, number: i64) -> &mut Self {
        self.word(number.to_string())
    }

    fn flag(&mut self, name: &str, is_set: bool) -> &mut Self {
        if is_set { self.word(name) } else { self }
    }

    fn option(&mut self, name: &str, number: i64) -> &mut Self {
        if number == 0 { self } else { self.word(name).number(number) }
    }

    fn named<T: PartialEq>(&mut self, names: &[(&str, T)], value: &T) -> &mut Self {
        self.word(names.iter().find(|(_, it)| it == value).map_or("", |(name, _)| name))
    }

    fn keys(&mut self, range: &KeyRange) -> &mut Self {
        self.word(&range.key);
        if range.is_single() { self } else { self.word("TO").word(&range.range_end) }
    }

    fn range(&mut self, request: &RangeRequest) -> &mut Self {
        self.keys(&request.range).option("LIMIT", request.limit).option("REV", request.revision);
        if request.sort_target != SortTarget::Key {
            self.word("SORTBY").named(&SORT_TARGETS, &request.sort_target);
        }
        self.flag("ASC", request.sort_order == SortOrder::Ascend)
            .flag("DESC", request.sort_order == SortOrder::Descend)
            .flag("KEYSONLY", request.keys_only)
            .flag("COUNTONLY", request.count_only)
            .option("MINMOD", request.min_mod_revision)
            .option("MAXMOD", request.max_mod_revision)
            .option("MINCREATE", request.min_create_revision)
            .option("MAXCREATE", request.max_create_revision)
    }

    fn put(&mut self, put: &Put) -> &mut Self {
        self.word(&put.key)
            .word(&put.value)
            .option("LEASE", put.lease)
            .flag("PREVKV", put.prev_kv)
            .flag("IGNOREVALUE", put.ignore_value)
            .flag("IGNORELEASE", put.ignore_lease)
    }

    fn delete(&mut self, delete: &DeleteRange) -> &mut Self {
        self.keys(&delete.range).flag("PREVKV", delete.prev_kv)
    }

    fn compare(&mut self, compare: &Compare) -> &mut Self {
        let (name, number): (_, Result<i64, &Bytes>) = match &compare.target {
            CompareTarget::Version(number) => ("VERSION", Ok(*number)),
            CompareTarget::Create(number) => ("CREATE", Ok(*number)),
            CompareTarget::Mod(number) => ("MOD", Ok(*number)),
            CompareTarget::Lease(number) => ("LEASE", Ok(*number)),
            CompareTarget::Value(value) => ("VALUE", Err(value)),
        };
        self.keys(&compare.range).word(name).named(&COMPARE_OPS, &compare.op);
        match number {
            Ok(number) => self.number(number),
            Err(value) => self.word(value),
        }
    }

    fn txn(&mut self, txn: &Txn) -> &mut Self {
        for compare in &txn.compare {
            self.word("IF").compare(compare);
        }
        for (branch, ops) in [("THEN", &txn.success), ("ELSE", &txn.failure)] {
            for op in ops {
                self.word(branch);
                match op {
                    Op::Range(request) => self.word("RANGE").range(request),
                    Op::Put(put) => self.word("PUT").put(put),
                    Op::DeleteRange(delete) => self.word("DEL").delete(delete),
                    Op::Txn(nested) => self.word("TXN").txn(nested).word("END"),
                };
            }
        }
        self
    }

    fn changes(&mut self, changes: &Changes) -> &mut Self {
        self.keys(&changes.range)
            .option("FROM", changes.start_revision)
            .option("LIMIT", changes.limit)
            .flag("PREVKV", changes.prev_kv);
        let Some(block) = changes.block else { return self };
        // Round up, because 0 would block indefinitely.
        let millis = block.as_nanos().div_ceil(1_000_000);
        self.word("BLOCK").number(i64::try_from(millis).unwrap_or(0))
    }

    fn import(&mut self, import: &Import) -> &mut Self {
        let (leases, kvs) = match &import.step {
            ImportStep::Begin => return self.word("BEGIN").number(import.revision),
            ImportStep::End => return self.word("END").number(import.revision),
            ImportStep::Abort => return self.word("ABORT"),
            ImportStep::Add { leases, kvs } => (leases, kvs),
        };
        self.word("ADD").number(import.revision);
        for lease in leases {
            self.word("LEASE").number(lease.id).number(lease.ttl);
        }
        for kv in kvs {
            self.word("KEY").word(&kv.key).word(&kv.value);
            self.number(kv.create_revision).number(kv.mod_revision);
            self.number(kv.version).number(kv.lease);
        }
        self
    }
}

/// Implements [`Request`], given the response type, the command's name, its ID and its other
/// arguments.
macro_rules! request {
    ($request:ty => $response:ty, $name:literal, |$it:pat_param, $words:ident| $id:expr, $spell:expr) => {
        impl Request for $request {
            type Response = $response;

            fn command(&self) -> CommandId {
                #[allow(unused_variables, reason = "most requests have only one command")]
                let $it = self;
                $id
            }

            fn args(&self) -> OwnedArgs {
                let ($it, mut $words) = (self, ArgWriter::default());
                $words.word($name);
                $spell;
                $words.0.finish()
            }
        }
    };
}

request!(RangeRequest => RangeResponse, "VKV.RANGE", |it, words| CommandId::VkvRange,
    words.range(it));
request!(Put => PutResponse, "VKV.PUT", |it, words| CommandId::VkvPut, words.put(it));
request!(DeleteRange => DeleteRangeResponse, "VKV.DEL", |it, words| CommandId::VkvDel,
    words.delete(it));
request!(Txn => TxnResponse, "VKV.TXN", |it, words| it.asked_for(), words.txn(it));
request!(Compact => Header, "VKV.COMPACT", |it, words| CommandId::VkvCompact,
    words.number(it.revision));
request!(LeaseGrant => LeaseResponse, "VKV.LEASE", |it, words| CommandId::VkvLease,
    words.word("GRANT").number(it.ttl).option("ID", it.id));
request!(LeaseRevoke => Header, "VKV.LEASE", |it, words| CommandId::VkvLeaseKeep,
    words.word("REVOKE").number(it.id));
request!(LeaseKeepAlive => LeaseResponse, "VKV.LEASE", |it, words| CommandId::VkvLeaseKeep,
    words.word("KEEPALIVE").number(it.id));
request!(LeaseTimeToLive => LeaseTimeToLiveResponse, "VKV.LEASE",
    |it, words| CommandId::VkvLeaseRo, words.word("TTL").number(it.id).flag("KEYS", it.keys));
request!(LeaseList => LeaseListResponse, "VKV.LEASE", |_, words| CommandId::VkvLeaseRo,
    words.word("LIST"));
request!(Changes => ChangesResponse, "VKV.CHANGES", |it, words| CommandId::VkvChanges,
    words.changes(it));
request!(Import => Header, "VKV.IMPORT", |it, words| it.step.asked_for(),
    words.import(it));

impl ImportStep {
    fn asked_for(&self) -> CommandId {
        let ends = matches!(self, Self::End | Self::Abort);
        if ends { CommandId::VkvImportEnd } else { CommandId::VkvImport }
    }
}

impl Txn {
    /// The command id for this transaction. A transaction without a put needs no free space, and
    /// one without any write is a read.
    pub(crate) fn asked_for(&self) -> CommandId {
        if self.any(&mut |op| matches!(op, Op::Put(_))) {
            CommandId::VkvTxn
        } else if self.is_read_only() {
            CommandId::VkvTxnRo
        } else {
            CommandId::VkvTxnDel
        }
    }
}
