//! Implements the commands that delete, find or inspect keys of any type: DEL, UNLINK, EXISTS,
//! TOUCH, TYPE, KEYS and the internal KV.CONTENT.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::glob;
use crate::layout::record::Record;
use crate::layout::space;
use crate::store::hint;
use crate::types::data_type::TypeOps;

/// DEL key [key ...], UNLINK key [key ...].
pub(crate) fn delete(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut deleted = 0;
    for (nth, key) in args.iter_from(1).enumerate() {
        if hint::is_worth_it(nth, args) {
            on.store.expect(on.db, args.iter_from(1 + nth));
        }
        let place = on.place(key);
        if let Some(old) = on.find_brief(&place)? {
            on.remove(&place, &old)?;
            deleted += 1;
        }
    }
    Ok(Reply::Int(deleted))
}

/// EXISTS key [key ...], TOUCH key [key ...]: a key that is named twice counts twice.
pub(crate) fn exists(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let mut found = 0;
    for (nth, key) in args.iter_from(1).enumerate() {
        on.expect(nth, args);
        found += i64::from(on.find(key)?.is_some());
    }
    Ok(Reply::Int(found))
}

/// TYPE key.
pub(crate) fn type_of(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let found = on.find(args.at(1))?;
    Ok(Reply::Simple(found.map_or("none", |record| record.kind().name()).into()))
}

/// KEYS pattern, in the order of keys. Only keys that start with the pattern's literal prefix are
/// visited.
pub(crate) fn keys(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let pattern = args.at(1);
    let prefix = space::meta(on.row().physical, glob::literal_prefix(pattern));
    let (all, pattern) = (pattern == b"*", glob::Pattern::new(pattern));
    let (mut found, mut failed) = (on.list_reply(ReplyShape::Array), None);
    on.reader.visit(prefix.as_slice(), &prefix.end(), &mut |meta, value| {
        let mut take = || {
            let key = space::user_key_of_meta(meta)?;
            if on.owns(key)
                && (all || on.matches(&pattern, key)?)
                && on.visible(&Record::decode(value.lend())?)
            {
                on.budgeted.keep(key.len())?;
                found.push_uncounted(key);
            }
            Ok::<_, EngineError>(())
        };
        match take() {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    failed.map_or(Ok(found.finish()), |error| Err(error.into()))
}

/// KV.CONTENT key: the whole value, for DUMP. That is nil, a string, or a collection's elements as
/// a map, a set or a list. The list for a stream begins with the type.
pub(crate) fn content(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Nil) };
    (TypeOps::of(record.kind()).content)(on, &record)
}
