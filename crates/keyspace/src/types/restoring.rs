//! Defines the input that RESTORE and imports pass to a data type: the destination key and the
//! arguments that encode the elements.

use quorate_api::{Args, CommandId, Kind, Reply, command};

use super::editing::CollectionEditor;
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::RecordSummary;
use crate::store::KeyLocation;

/// The type of a hash whose fields come with deadlines.
const HASH_TIMES: &[u8] = b"hash-times";

/// What happens to the key's old value.
#[derive(Clone, Copy)]
pub(crate) enum ReplaceMode {
    Replaced(Option<RecordSummary>),
    /// The restored elements are added to the old value.
    Kept,
}

/// The key that is restored.
pub(crate) struct TargetKey<'k> {
    pub(crate) place: KeyLocation<'k>,
    pub(crate) old: ReplaceMode,
    pub(crate) expire_ms: Option<u64>,
}

/// The arguments that name a value's type and list its elements.
#[derive(Clone, Copy)]
pub(crate) struct ValueArgs<'a> {
    pub(crate) kind: Kind,
    pub(super) has_times: bool,
    pub(super) args: Args<'a>,
    pub(super) first: usize,
}

impl<'a> ValueArgs<'a> {
    /// Parses the type name in argument `at`; `None` for an unknown type, and for a string, which
    /// is restored by SET. A type that is newer than the cluster `format` counts as unknown, so
    /// that older members produce the same reply.
    pub(crate) fn of(args: Args<'a>, at: usize, format: u64) -> Option<Self> {
        let has_times = args.at(at) == HASH_TIMES;
        let is_named = |kind: &Kind| *kind != Kind::String && kind.name().as_bytes() == args.at(at);
        let kind = if has_times { Kind::Hash } else { Kind::ALL.into_iter().find(is_named)? };
        if kind.format() > format.max(command::spec(CommandId::KvRestore).format) {
            return None;
        }
        Some(Self { kind, has_times, args, first: at + 1 })
    }
}

impl<'k> TargetKey<'k> {
    /// Opens the key for `elements` that have names: those of a set, a sorted set or a hash.
    pub(super) fn edit(
        self,
        on: &mut WriteContext<'_>,
        ValueArgs { kind, has_times, args, first }: ValueArgs<'_>,
    ) -> Result<CollectionEditor<'k>, EarlyExit> {
        if !args.len().saturating_sub(first).is_multiple_of(2 + usize::from(has_times)) {
            return Err(Reply::syntax().into());
        }
        let mut collection = match self.old {
            ReplaceMode::Replaced(old) => CollectionEditor::new(on, self.place, old, kind),
            ReplaceMode::Kept => CollectionEditor::open(on, self.place.key, kind)?,
        };
        collection.expire_at(self.expire_ms);
        Ok(collection)
    }
}

pub(crate) fn has_passed(on: &WriteContext<'_>, deadline_ms: Option<u64>) -> bool {
    deadline_ms.is_some_and(|deadline_ms| deadline_ms <= on.expiry_clock())
}
