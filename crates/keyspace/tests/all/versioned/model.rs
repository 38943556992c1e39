//! Implements a simple reference model of etcd's semantics, which keeps a full copy of all keys for
//! each revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::versioned::{
    Compare, CompareOp, CompareTarget, DeleteRange, DeleteRangeResponse, Event, EventKind,
    KeyRange, KeyValue, Op, OpResponse, Put, PutResponse, RangeRequest, RangeResponse, Refusal,
    SortOrder, SortTarget, Txn, TxnResponse,
};

type Keys = BTreeMap<Bytes, KeyValue>;

#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// By revision, from 0 on: the keys, and the events that have led to them.
    states: Vec<std::rc::Rc<(Keys, Vec<Event>)>>,
    pub(crate) compacted: i64,
    /// The TTL and the deadline of each lease.
    pub(crate) leases: BTreeMap<i64, (i64, i64)>,
    /// True if the current request has begun a revision.
    is_open: bool,
}

impl Model {
    pub(crate) fn new() -> Self {
        let states = vec![Default::default(); 2];
        Self { states, compacted: -1, leases: BTreeMap::new(), is_open: false }
    }

    pub(crate) fn revision(&self) -> i64 {
        i64::try_from(self.states.len()).unwrap() - 1
    }

    fn keys(&self, revision: i64) -> &Keys {
        &self.states[usize::try_from(revision).unwrap()].0
    }

    pub(crate) fn present(&self) -> &Keys {
        self.keys(self.revision())
    }

    pub(crate) fn events(&self, revision: i64) -> &[Event] {
        &self.states[usize::try_from(revision).unwrap()].1
    }

    fn change(&mut self, kind: EventKind, make: impl FnOnce(i64) -> KeyValue) {
        if !std::mem::replace(&mut self.is_open, true) {
            self.states.push((self.present().clone(), Vec::new()).into());
        }
        let kv = make(self.revision());
        let before = self.keys(self.revision() - 1).get(&kv.key).cloned();
        let (keys, events) = std::rc::Rc::make_mut(self.states.last_mut().unwrap());
        match kind {
            EventKind::Put => keys.insert(kv.key.clone(), kv.clone()),
            EventKind::Delete => keys.remove(&kv.key),
        };
        events.push(Event { kind, prev_kv: before.filter(|_| kv.version != 1), kv });
    }

    fn check_revision(&self, revision: i64) -> Result<(), Refusal> {
        match revision {
            _ if revision > self.revision() => Err(Refusal::FutureRevision),
            1.. if revision < self.compacted => {
                Err(Refusal::Compacted { revision: self.compacted })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Refusal> {
        self.check_revision(request.revision)?;
        let keys = if request.revision > 0 { self.keys(request.revision) } else { self.present() };
        let mut kvs: Vec<_> =
            keys.values().filter(|kv| request.range.contains(&kv.key)).cloned().collect();
        let count = i64::try_from(kvs.len()).unwrap();
        let limit = usize::try_from(request.limit).unwrap();
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        if request.count_only {
            kvs.clear();
        } else if limit > 0 && request.sort_order == SortOrder::None && filters == [0; 4] {
            kvs.truncate(limit + 1);
        }
        kvs.retain(|kv| {
            let values =
                [kv.mod_revision, -kv.mod_revision, kv.create_revision, -kv.create_revision];
            let bounds = [filters[0], -filters[1], filters[2], -filters[3]];
            values.iter().zip(bounds).all(|(value, bound)| bound == 0 || *value >= bound)
        });
        let rank = |kv: &KeyValue| match request.sort_target {
            SortTarget::Key => (0, kv.key.clone()),
            SortTarget::Value => (0, kv.value.clone()),
            SortTarget::Version => (kv.version, Bytes::new()),
            SortTarget::Create => (kv.create_revision, Bytes::new()),
            SortTarget::Mod => (kv.mod_revision, Bytes::new()),
        };
        match request.sort_order {
            SortOrder::Descend => kvs.sort_by_key(|kv| std::cmp::Reverse(rank(kv))),
            _ => kvs.sort_by_key(rank),
        }
        let more = limit > 0 && kvs.len() > limit;
        kvs.truncate(if more { limit } else { usize::MAX });
        kvs.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
        Ok(RangeResponse { revision: self.revision(), count, more, kvs })
    }

    fn put(&mut self, put: &Put) -> Result<PutResponse, Refusal> {
        let old = self.present().get(&put.key).cloned();
        if old.is_none() && (put.ignore_value || put.ignore_lease) {
            return Err(Refusal::KeyNotFound);
        }
        if put.lease != 0 && !self.leases.contains_key(&put.lease) {
            return Err(Refusal::LeaseNotFound);
        }
        let before = old.clone().unwrap_or_default();
        self.change(EventKind::Put, |revision| KeyValue {
            key: put.key.clone(),
            value: if put.ignore_value { before.value } else { put.value.clone() },
            create_revision: if old.is_some() { before.create_revision } else { revision },
            mod_revision: revision,
            version: before.version + 1,
            lease: if put.ignore_lease { before.lease } else { put.lease },
        });
        Ok(PutResponse { revision: self.revision(), prev_kv: old.filter(|_| put.prev_kv) })
    }

    fn delete_where(&mut self, test: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let doomed: Vec<_> = self.present().values().filter(|kv| test(kv)).cloned().collect();
        for kv in &doomed {
            let key = kv.key.clone();
            let deleted = |mod_revision| KeyValue { key, mod_revision, ..KeyValue::default() };
            self.change(EventKind::Delete, deleted);
        }
        doomed
    }

    fn delete(&mut self, delete: &DeleteRange) -> DeleteRangeResponse {
        let mut prev_kvs = self.delete_where(|kv| delete.range.contains(&kv.key));
        let deleted = i64::try_from(prev_kvs.len()).unwrap();
        prev_kvs.retain(|_| delete.prev_kv);
        DeleteRangeResponse { revision: self.revision(), deleted, prev_kvs }
    }

    pub(crate) fn revoke(&mut self, id: i64) -> Result<(), Refusal> {
        self.leases.remove(&id).ok_or(Refusal::LeaseNotFound)?;
        self.delete_where(|kv| kv.lease == id);
        self.is_open = false;
        Ok(())
    }

    fn holds(&self, Compare { range, target, op }: &Compare) -> bool {
        let mut kvs = self.range(&RangeRequest::new(KeyRange::clone(range))).unwrap().kvs;
        if kvs.is_empty() && matches!(target, CompareTarget::Value(_)) {
            return false;
        }
        kvs.extend(kvs.is_empty().then(KeyValue::default));
        kvs.iter().all(|kv| {
            let ordering = match target {
                CompareTarget::Version(it) => kv.version.cmp(it),
                CompareTarget::Create(it) => kv.create_revision.cmp(it),
                CompareTarget::Mod(it) => kv.mod_revision.cmp(it),
                CompareTarget::Lease(it) => kv.lease.cmp(it),
                CompareTarget::Value(it) => kv.value.cmp(it),
            };
            match op {
                CompareOp::Equal => ordering.is_eq(),
                CompareOp::NotEqual => ordering.is_ne(),
                CompareOp::Less => ordering.is_lt(),
                CompareOp::Greater => ordering.is_gt(),
            }
        })
    }

    /// Executes `txn` on a copy of the model, and adopts the copy unless an operation is rejected.
    pub(crate) fn txn(&mut self, txn: &Txn) -> Result<TxnResponse, Refusal> {
        let (mut copy, mut bad_read) = (self.clone(), Ok(()));
        let response = copy.execute(self, txn, &mut bad_read)?;
        bad_read?;
        *self = Self { is_open: false, ..copy };
        Ok(TxnResponse { revision: self.revision(), ..response })
    }

    fn execute(
        &mut self,
        before: &Self,
        txn: &Txn,
        bad_read: &mut Result<(), Refusal>,
    ) -> Result<TxnResponse, Refusal> {
        let succeeded = txn.compare.iter().all(|compare| before.holds(compare));
        let mut responses = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            responses.push(match op {
                Op::Put(put) => OpResponse::Put(self.put(put)?),
                Op::DeleteRange(delete) => OpResponse::DeleteRange(self.delete(delete)),
                Op::Txn(nested) => OpResponse::Txn(self.execute(before, nested, bad_read)?),
                Op::Range(read) => {
                    *bad_read = bad_read.clone().and(before.check_revision(read.revision));
                    OpResponse::Range(self.range(read).unwrap_or_default())
                }
            });
        }
        Ok(TxnResponse { revision: 0, succeeded, responses })
    }
}
