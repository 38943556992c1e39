//! Divides a multi-key command, or a transaction of cache writes, by its keys.
//!
//! A part identifies each of its keys by a *position*, which is the index of the key's argument. In
//! a transaction, positions count through the arguments of all commands.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_api::scope::{FullScope, Scope};
use quorate_api::{Args, Call, OwnedArgs, OwnedCall, Reply, Spec, Transaction};

use super::layout::Layout;
use super::part::{PartScope, RequestPart, SplitSide, first_slot_of};
use super::saved_request::RequestBody;

/// A key of a request.
pub(super) struct Key<'a> {
    pub(super) position: usize,
    db: u8,
    pub(super) name: &'a [u8],
}

/// Returns all keys of `work` in the order of their positions.
pub(super) fn keys_of<'a>(work: &'a RequestBody) -> Vec<Key<'a>> {
    let mut keys = Vec::new();
    let mut start = 0;
    let mut add = |Call { db, spec, args, .. }: Call<'a>| {
        let key = |at| Key { position: start + at, db, name: args.at(at) };
        keys.extend(spec.key_positions(args).map(key));
        start += args.len();
    };
    match work {
        RequestBody::Command(command) => add(command.as_call()),
        RequestBody::Transaction(transaction) => {
            transaction.calls.iter().map(OwnedCall::as_call).for_each(add);
        }
    }
    keys
}

/// Partitions `keys` into request parts, so that the keys of each part belong to one shard both
/// before and after the planned split.
pub(super) fn parts(layout: &Rc<Layout>, keys: &[Key<'_>]) -> Vec<RequestPart> {
    let mut groups = BTreeMap::<_, (FullScope, Vec<usize>)>::new();
    for &Key { position, db, name } in keys {
        let own = layout.map.namespaces().scope_of_key(db, name);
        let first_slot = match own.scope {
            Scope::Slots { first, .. } => layout.range_at(own.namespace, first).first,
            other => first_slot_of(other),
        };
        let new_namespace = layout.new_namespace.as_ref();
        let moves = new_namespace.is_some_and(|new| new.namespaces.of_key(db, name) == new.id);
        let (scope, positions) =
            groups.entry((own.namespace, first_slot, moves)).or_insert((own, Vec::new()));
        *scope = scope.with(own).expect("the keys of a group have the same kind of scope");
        positions.push(position);
    }
    let part = |((_, _, moves), (scope, positions))| {
        let side = if moves { SplitSide::Child } else { SplitSide::Parent };
        RequestPart::for_scope(layout, scope, |_| side).with_keys(positions)
    };
    groups.into_iter().map(part).collect()
}

/// Returns the arguments of a command that is reduced to the keys at the argument `indexes`.
pub(super) fn reduce_command(
    spec: &Spec,
    args: Args<'_>,
    indexes: impl Iterator<Item = usize>,
) -> OwnedArgs {
    if spec.has_single_key() {
        return args.into();
    }
    let kept = indexes.flat_map(|index| index..index + spec.args_per_key());
    // Every part needs the arguments after the last key, such as the path of JSON.MGET.
    let shared_count =
        usize::try_from(-1 - spec.keys.last).expect("the number of keys is variable");
    let shared = args.len() - shared_count..args.len();
    OwnedArgs::new([0].into_iter().chain(kept).chain(shared).map(|index| args.at(index)))
}

/// The position at which each command of a transaction starts.
pub(super) struct CommandStarts(Vec<usize>);

impl CommandStarts {
    pub(super) fn of(transaction: &Transaction) -> Self {
        let mut starts = Vec::with_capacity(transaction.calls.len());
        let mut next = 0;
        for call in &transaction.calls {
            starts.push(next);
            next += call.args.as_args().len();
        }
        Self(starts)
    }

    /// Converts `positions` into argument indexes, grouped by the index of their command.
    fn locate(&self, positions: &[usize]) -> BTreeMap<usize, Vec<usize>> {
        let mut commands = BTreeMap::<_, Vec<_>>::new();
        for position in positions {
            let command = self.0.partition_point(|start| start <= position) - 1;
            let start = self.0.get(command).expect("the first command starts at position 0");
            commands.entry(command).or_default().push(position - start);
        }
        commands
    }

    /// Merges the `EXEC` replies of all `parts` into one reply per command. Returns `None` if a
    /// command has succeeded in one part and failed in another.
    pub(super) fn merge(&self, lists: Vec<Vec<Reply>>, parts: &[RequestPart]) -> Option<Reply> {
        let mut all = vec![None; self.0.len()];
        for (replies, part) in lists.into_iter().zip(parts) {
            let PartScope::Keys(_, positions) = &part.target else { return None };
            for (command, reply) in self.locate(positions).into_keys().zip(replies) {
                let merged = all.get_mut(command)?;
                *merged = Some(match (merged.take(), reply) {
                    (Some(Reply::Int(sum)), Reply::Int(count)) => Reply::Int(sum + count),
                    (Some(earlier), reply) if earlier != reply => return None,
                    (_, reply) => reply,
                });
            }
        }
        all.into_iter().collect::<Option<_>>().map(Reply::Array)
    }
}

/// Returns a transaction with only the writes to the keys at `positions`.
pub(super) fn reduce_transaction(transaction: &Transaction, positions: &[usize]) -> Transaction {
    let mut calls = Vec::new();
    for (command, indexes) in CommandStarts::of(transaction).locate(positions) {
        let call: &OwnedCall = transaction.calls.get(command).expect("one start per command");
        let args = reduce_command(call.spec, call.args.as_args(), indexes.into_iter());
        calls.push(OwnedCall { args, idempotency: None, ..*call });
    }
    Transaction { calls, ..Transaction::default() }
}
